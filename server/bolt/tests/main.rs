//! Tests of bolt files: models, damage, failing disks, and files of upstream in both directions.

#![allow(clippy::unwrap_used, reason = "all of this is test code")]

mod change;
mod damage;
mod disks;
mod member;
mod model;
mod peers;
mod snapshot;
mod store;
mod store_damage;
mod store_faults;
mod store_upstream;
mod tree;
mod upstream;

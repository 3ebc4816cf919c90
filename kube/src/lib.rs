//! Kubernetes objects as the API server stores them in etcd. This crate gets keys and values from
//! its caller, and knows neither vaults nor agents.
//!
//! [`layout`] says which object a key holds. A [`Keyring`] opens values with the keys of an
//! [`encryption`] configuration, and [`Object::read`] turns them into what the API server returns.
//! A [`State`] has the objects of one moment: a [`selection`] names some, [`print`] shows them, and
//! [`serve`] gives them to kubectl. [`deletions`] finds what was deleted together, and [`undelete`]
//! creates it again through a [`client`]. Only `serve`, `undelete` and `client` use
//! the network.

pub mod client;
mod decode;
pub mod deletions;
pub mod encryption;
pub mod key_ids;
pub mod keyring;
pub mod layout;
mod lifecycle;
mod object;
pub mod print;
pub mod providers;
pub mod resources;
pub mod revert;
mod schema;
pub mod secrecy;
pub mod selection;
pub mod selector;
pub mod serve;
mod served;
pub mod state;
pub mod undelete;

pub use decode::{DecodeError, Unknown, is_well_formed};
pub use keyring::Keyring;
pub use lifecycle::Lifecycle;
pub use object::{Object, ReadError};
pub use state::State;

//! Code that the whole-system tests, the demo and the benchmarks share.

pub mod accounts;
pub mod azure;
pub mod browser;
pub mod console;
pub mod contents;
pub mod crowd;
pub mod delay;
pub mod etcd;
pub mod google;
pub mod history;
pub mod holdfast;
pub mod kms;
pub mod kubernetes;
pub mod objects;
pub mod pki;
pub mod recorder;
pub mod s3;
pub mod seed;
pub mod site;
pub mod watch_proxy;
pub mod workload;

//! Kubernetes objects as the API server stores them in etcd. This crate gets keys and values from
//! its caller, and knows neither vaults nor agents.
//!
//! [`layout`] says which object a key holds. A [`Keyring`] opens values with the keys of an
//! [`encryption`] configuration, and [`Object::read`] turns them into what the API server returns.

mod decode;
pub mod encryption;
pub mod key_ids;
pub mod keyring;
pub mod layout;
mod lifecycle;
mod object;
mod schema;
mod served;

pub use decode::{DecodeError, Unknown};
pub use keyring::Keyring;
pub use lifecycle::Lifecycle;
pub use object::{Object, ReadError};

//! The bundled etcd server: flags, listeners, pages, metrics, logs, gateway, and the engine.
//!
//! [`run::run`] is the whole process. It reads the configuration ([`config`]), opens the log
//! ([`log`]), binds the listeners ([`listen`], [`tls`]) and has a [`run::Boot`] start the member.
//! It serves RPCs ([`grpc`]), pages ([`http`]) and the JSON gateway ([`gateway`]); they access the
//! member through [`member::Member`]. [`engine`] is the real member on top of `holdfast_core`.
//! It talks to other members through `peer`, and `discovery` finds them at the first start.

pub mod config;
mod discovery;
mod dns;
pub mod engine;
pub mod gateway;
pub mod grpc;
pub mod http;
pub mod listen;
mod locks;
pub mod log;
pub mod member;
pub mod metrics;
mod peer;
pub mod run;
pub mod tls;
pub mod version;

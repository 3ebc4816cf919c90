//! Stores with deliberate faults, for tests. They implement `ObjectStore`.
//!
//! `Faulty` causes a given fault at the n-th call or for every object with a certain name.
//! `FlakyNetwork` delays, loses and repeats requests and responses, controlled by a seed, in the
//! runtime's time (which simulations pause). Both wrap any other store, so tests run the production
//! code.

mod clocked;
mod faulty;
mod flaky_network;
pub mod turns;

pub use clocked::Clocked;
pub use faulty::{Fault, Faulty};
pub use flaky_network::{FlakyNetwork, FlakyNetworkOptions};

use futures::StreamExt;
use futures::stream::BoxStream;
use object_store::ObjectMeta;

/// An error like that of a broken network connection.
pub(crate) fn network_error(what: &str) -> object_store::Error {
    let source = std::io::Error::new(std::io::ErrorKind::ConnectionReset, what.to_owned());
    object_store::Error::Generic { store: "faulty", source: Box::new(source) }
}

/// Converts a future listing to a stream.
pub(crate) fn flatten_list(
    listing: impl Future<Output = object_store::Result<Vec<ObjectMeta>>> + Send + 'static,
) -> BoxStream<'static, object_store::Result<ObjectMeta>> {
    futures::stream::once(listing)
        .flat_map(|outcome| match outcome {
            Ok(items) => futures::stream::iter(items.into_iter().map(Ok).collect::<Vec<_>>()),
            Err(error) => futures::stream::iter(vec![Err(error)]),
        })
        .boxed()
}

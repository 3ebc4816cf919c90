//! Finds the checksum that a server takes with an upload.
//!
//! SHA-256 is tried first. Cloudflare R2 refuses it on parts, and some servers refuse all checksum
//! headers; the signature of a request covers the SHA-256 of its body all the same. A bucket with
//! object lock needs a header, so CRC-64 comes last. Only an upload that succeeds settles the
//! choice.

use crate::store::StoreError;
use crate::store::error::classify;
use object_store::aws::{AmazonS3, AmazonS3Builder, Checksum};
use object_store::path::Path;
use object_store::{ObjectStore, PutOptions, PutPayload, PutResult, Result};
use std::sync::{Arc, OnceLock};

const CHOICES: [Option<Checksum>; 3] = [Some(Checksum::SHA256), None, Some(Checksum::CRC64NVME)];

/// A bucket's client for each checksum.
pub(in crate::store) struct Checksums {
    builder: AmazonS3Builder,
    clients: [OnceLock<Arc<AmazonS3>>; CHOICES.len()],
    /// The choice that the server has taken with a whole object.
    of_objects: OnceLock<usize>,
    /// The same for a part.
    pub(in crate::store) of_parts: OnceLock<usize>,
}

/// Whether the server has refused a request as such, so that it had no effect.
pub(in crate::store) fn is_unsupported(error: &object_store::Error) -> bool {
    matches!(classify("", error), StoreError::Unsupported { .. })
}

impl Checksums {
    /// `builder` must have no checksum. Returns the client of the first choice too.
    pub(super) fn new(builder: AmazonS3Builder) -> Result<(Checksums, AmazonS3)> {
        let first = builder.clone().with_checksum_algorithm(Checksum::SHA256).build()?;
        let checksums = Checksums {
            builder: builder.with_credentials(first.credentials().clone()),
            clients: [Arc::new(first.clone()).into(), OnceLock::new(), OnceLock::new()],
            of_objects: OnceLock::new(),
            of_parts: OnceLock::new(),
        };
        Ok((checksums, first))
    }

    /// The client of a choice; `None`: there is no further one.
    pub(in crate::store) fn client(&self, choice: usize) -> Option<Arc<AmazonS3>> {
        let (known, builder) = (self.clients.get(choice)?, self.builder.clone());
        if known.get().is_none() {
            let builder =
                CHOICES[choice].into_iter().fold(builder, AmazonS3Builder::with_checksum_algorithm);
            drop(known.set(Arc::new(builder.build().ok()?)));
        }
        known.get().cloned()
    }

    /// Writes a whole object. If the server takes no checksum, the first refusal is returned.
    pub(in crate::store) async fn put(
        &self,
        path: &Path,
        bytes: PutPayload,
        options: PutOptions,
    ) -> Result<PutResult> {
        let choices = self.of_objects.get().map_or(0..CHOICES.len(), |known| *known..known + 1);
        let mut refusal = None;
        for choice in choices {
            let Some(client) = self.client(choice) else { break };
            match client.put_opts(path, bytes.clone(), options.clone()).await {
                Err(error) if is_unsupported(&error) => drop(refusal.get_or_insert(error)),
                answer => return answer.inspect(|_| _ = self.of_objects.set(choice)),
            }
        }
        Err(refusal.expect("the first choice and a settled one have a client"))
    }
}

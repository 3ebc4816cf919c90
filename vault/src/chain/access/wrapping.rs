//! Wraps seeds and stores the wraps.
//!
//! A wrap is stored under both of its names and read back from both before anything refers to it. A
//! wrap by the first provider is also opened.

use super::wraps::{COPIES, WRAP_LIMIT, is_recovery};
use super::{Access, AccessError};
use crate::format::keys::{NewWrap, Providers, Recipient, SealedWrap, Seed};
use crate::proto::WrapRef;

impl Access {
    /// Wraps a seed under the first provider, stores the wrap, reads it back and opens it.
    #[crate::boxed]
    pub(crate) async fn store_wrap(&self, seed: &Seed) -> Result<WrapRef, AccessError> {
        self.store_wrap_with(&self.providers, seed).await
    }

    /// Wraps a seed under the first of `providers`, stores the wrap, reads it back and opens it.
    #[crate::boxed]
    pub(crate) async fn store_wrap_with(
        &self,
        providers: &Providers,
        seed: &Seed,
    ) -> Result<WrapRef, AccessError> {
        self.put_wrap(seed, &self.wrap_with(providers, seed).await?).await
    }

    /// Wraps a seed under the first of `providers`, and proves that the wrap opens.
    #[crate::boxed]
    pub(crate) async fn wrap_with(
        &self,
        providers: &Providers,
        seed: &Seed,
    ) -> Result<SealedWrap, AccessError> {
        let new = match providers.is_recovery_only() {
            true => NewWrap::for_recovery(&mut **self.entropy()),
            false => NewWrap::random(&mut **self.entropy()),
        };
        let now_ms = self.clock.now_ms();
        let wrapped = providers.wrap(seed, self.owner(), self.unsealed, now_ms, new).await?;
        let opened = providers.open_bytes(&wrapped.bytes, seed.id(), self.owner(), self.unsealed);
        if opened.await?.seed.secret() != seed.secret() {
            return Err(AccessError::WrapMismatch { seed: seed.id() });
        }
        Ok(wrapped)
    }

    /// Wraps a seed for the recovery key, stores the wrap and reads it back. It is not opened: that
    /// needs the printed recovery key.
    pub(crate) async fn store_recovery_wrap(
        &self,
        seed: &Seed,
        recipient: Recipient,
    ) -> Result<WrapRef, AccessError> {
        let new = NewWrap::for_recovery(&mut **self.entropy());
        let now_ms = self.clock.now_ms();
        let wrapped = self.providers.wrap_for(recipient, seed, self.owner(), now_ms, new)?;
        self.put_wrap(seed, &wrapped).await
    }

    /// Stores both copies and compares what the store returns.
    async fn put_wrap(&self, seed: &Seed, wrapped: &SealedWrap) -> Result<WrapRef, AccessError> {
        for name in self.names.wrap(seed.id(), wrapped.id) {
            self.store.put(&name, wrapped.bytes.clone().into()).await?;
            let found = self.store.get(&name, WRAP_LIMIT).await?;
            if found[..] != wrapped.bytes[..] {
                return Err(AccessError::WrapMismatch { seed: seed.id() });
            }
        }
        Ok(WrapRef { copies: COPIES, ..wrapped.reference.clone() })
    }

    /// Wraps and stores a new seed, under the first provider and for the recovery key if there is
    /// one, and returns the seed's entry for a commit. If the KMS is unreachable, the seed
    /// is wrapped for the recovery key only; a rewrap adds the other wrap.
    pub(crate) async fn store_seed(&self, seed: &Seed) -> Result<crate::proto::Seed, AccessError> {
        self.store_wrapped_seed(seed, self.wrap_with(&self.providers, seed).await).await
    }

    /// Like [`Access::store_seed`], after the first provider was asked and has given `wrapped`.
    pub(crate) async fn store_wrapped_seed(
        &self,
        seed: &Seed,
        wrapped: Result<SealedWrap, AccessError>,
    ) -> Result<crate::proto::Seed, AccessError> {
        let mut wraps = Vec::new();
        let recipient = self.recipient();
        match (wrapped, recipient) {
            (Ok(wrapped), _) => wraps.push(self.put_wrap(seed, &wrapped).await?),
            (Err(error), Some(recipient)) if error.is_kms() => {
                let (seed, key) = (seed.id(), recipient.key_id());
                tracing::warn!(
                    %seed,
                    key,
                    %error,
                    "the KMS failed: a new data key is wrapped only for the recovery key"
                );
            }
            (Err(error), _) => return Err(error),
        }
        if let Some(recipient) = recipient
            && !wraps.iter().any(|wrap| is_recovery(wrap, Some(recipient)))
        {
            wraps.push(self.store_recovery_wrap(seed, recipient).await?);
        }
        Ok(crate::proto::Seed {
            seed_id: seed.id().to_bytes(),
            kind: seed.kind().into(),
            created_ms: self.clock.now_ms(),
            wraps,
            condemned_wraps: vec![],
        })
    }
}

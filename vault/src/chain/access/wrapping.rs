//! Wraps sealing keys and stores the wraps.
//!
//! A wrap is stored under both of its names and read back from both before anything refers to it. A
//! wrap by the first provider is also opened.

use super::wraps::{COPIES, WRAP_LIMIT, is_recovery};
use super::{Access, AccessError};
use crate::format::keys::{NewWrap, Providers, Recipient, SealedWrap, SealingKey};
use crate::proto::WrapRef;

impl Access {
    /// Wraps a sealing key under the first provider, stores the wrap, reads it back and opens it.
    #[crate::boxed]
    pub(crate) async fn store_wrap(&self, key: &SealingKey) -> Result<WrapRef, AccessError> {
        self.store_wrap_with(&self.providers, key).await
    }

    /// Wraps a sealing key under the first of `providers`, stores the wrap, reads it back and opens
    /// it.
    #[crate::boxed]
    pub(crate) async fn store_wrap_with(
        &self,
        providers: &Providers,
        key: &SealingKey,
    ) -> Result<WrapRef, AccessError> {
        self.put_wrap(key, &self.wrap_with(providers, key).await?).await
    }

    /// Wraps a sealing key under the first of `providers`, and proves that the wrap opens.
    #[crate::boxed]
    pub(crate) async fn wrap_with(
        &self,
        providers: &Providers,
        key: &SealingKey,
    ) -> Result<SealedWrap, AccessError> {
        let new = match providers.is_recovery_only() {
            true => NewWrap::for_recovery(&mut **self.entropy()),
            false => NewWrap::random(&mut **self.entropy()),
        };
        let now_ms = self.clock.now_ms();
        let wrapped = providers.wrap(key, self.owner(), self.unsealed, now_ms, new).await?;
        let opened = providers.open_bytes(&wrapped.bytes, key.id(), self.owner(), self.unsealed);
        if opened.await?.sealing_key.secret() != key.secret() {
            return Err(AccessError::WrapMismatch { sealing_key: key.id() });
        }
        Ok(wrapped)
    }

    /// Wraps a sealing key for the recovery key, stores the wrap and reads it back. It is not
    /// opened: that needs the printed recovery key.
    pub(crate) async fn store_recovery_wrap(
        &self,
        key: &SealingKey,
        recipient: Recipient,
    ) -> Result<WrapRef, AccessError> {
        let new = NewWrap::for_recovery(&mut **self.entropy());
        let now_ms = self.clock.now_ms();
        let wrapped = self.providers.wrap_for(recipient, key, self.owner(), now_ms, new)?;
        self.put_wrap(key, &wrapped).await
    }

    /// Stores both copies and compares what the store returns.
    async fn put_wrap(
        &self,
        key: &SealingKey,
        wrapped: &SealedWrap,
    ) -> Result<WrapRef, AccessError> {
        for name in self.names.wrap(key.id(), wrapped.id) {
            self.store.put(&name, wrapped.bytes.clone().into()).await?;
            let found = self.store.get(&name, WRAP_LIMIT).await?;
            if found[..] != wrapped.bytes[..] {
                return Err(AccessError::WrapMismatch { sealing_key: key.id() });
            }
        }
        Ok(WrapRef { copies: COPIES, ..wrapped.reference.clone() })
    }

    /// Wraps and stores a new sealing key, under the first provider and for the recovery key if
    /// there is one, and returns its entry for a commit. If the KMS is unreachable, it is wrapped
    /// for the recovery key only; a rewrap adds the other wrap.
    pub(crate) async fn store_key(
        &self,
        key: &SealingKey,
    ) -> Result<crate::proto::SealingKey, AccessError> {
        self.store_wrapped_key(key, self.wrap_with(&self.providers, key).await).await
    }

    /// Like [`Access::store_key`], after the first provider was asked and has given `wrapped`.
    pub(crate) async fn store_wrapped_key(
        &self,
        sealing_key: &SealingKey,
        wrapped: Result<SealedWrap, AccessError>,
    ) -> Result<crate::proto::SealingKey, AccessError> {
        let mut wraps = Vec::new();
        let recipient = self.recipient();
        match (wrapped, recipient) {
            (Ok(wrapped), _) => wraps.push(self.put_wrap(sealing_key, &wrapped).await?),
            (Err(error), Some(recipient)) if error.is_kms() => {
                let (sealing_key, key) = (sealing_key.id(), recipient.key_id());
                tracing::warn!(
                    seed = %sealing_key,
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
            wraps.push(self.store_recovery_wrap(sealing_key, recipient).await?);
        }
        Ok(crate::proto::SealingKey {
            id: sealing_key.id().to_bytes(),
            kind: sealing_key.kind().into(),
            created_ms: self.clock.now_ms(),
            wraps,
            condemned_wraps: vec![],
        })
    }
}

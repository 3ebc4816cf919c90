//! The recovery key: a key pair whose secret half is kept on paper. The public half is enough to
//! wrap sealing keys but cannot open them. So an agent can continue while its KMS is unreachable,
//! and the printed half opens a vault whose KMS is permanently lost.
//!
//! ```text
//! shared        X25519(ephemeral secret, public half) = X25519(secret half, ephemeral public)
//! wrapping key  HKDF-Expand-SHA256(HKDF-Extract-SHA256("holdfast/1/recovery", shared),
//!                                  "holdfast/1/wrap/recovery/" ‖ ephemeral public ‖ public half,
//!                                  32)
//! sealed key    ephemeral public 32 | AES-256-GCM(wrapping key, nonce 12, key 32, associated data
//!               of the place) = 80 bytes
//! check value   HKDF-Expand(HKDF-Extract(none, public half), "holdfast/1/recovery/id", 8)
//! key id        check value in hex
//! ```
//! The public half (the recipient) must not be published: whoever has it and can write to the store
//! can make a vault that the recovery key opens (SECURITY.md). So it is only in local
//! configurations and in sealed commits, and never unencrypted in the store. The key id does not
//! reveal it.

use super::local::{CHECK_BYTES, open_sealed, seal_with};
use super::recovery_text::{Half, RecoveryTextError};
use crate::format::{Entropy, hex};
use hkdf::Hkdf;
use sha2::Sha256;
use std::fmt;
use x25519_dalek::{PublicKey, SharedSecret, StaticSecret};
use zeroize::Zeroizing;

const PUBLIC_BYTES: usize = 32;
/// Length of a sealed key.
pub(crate) const SEALED_BYTES: usize = PUBLIC_BYTES + 48;

/// The public half, which wraps sealing keys.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Recipient([u8; PUBLIC_BYTES]);

/// Both halves, which open and wrap sealing keys.
#[derive(Clone)]
pub struct RecoveryKey {
    secret: StaticSecret,
    recipient: Recipient,
}

impl fmt::Debug for Recipient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Recipient({})", self.key_id())
    }
}

impl fmt::Debug for RecoveryKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RecoveryKey({})", self.recipient.key_id())
    }
}

impl RecoveryKey {
    /// A new random recovery key.
    pub fn random(entropy: &mut dyn Entropy) -> RecoveryKey {
        let mut secret = Zeroizing::new([0; 32]);
        entropy.fill(&mut *secret);
        RecoveryKey::from_secret(&secret)
    }

    /// Parses the printed text.
    pub fn parse(text: &str) -> Result<RecoveryKey, RecoveryTextError> {
        Ok(RecoveryKey::from_secret(&*Half::Secret.read(text)?))
    }

    fn from_secret(secret: &[u8; 32]) -> RecoveryKey {
        let secret = StaticSecret::from(*secret);
        let recipient = Recipient(PublicKey::from(&secret).to_bytes());
        RecoveryKey { secret, recipient }
    }

    /// The text to print.
    pub fn to_text(&self) -> Zeroizing<String> {
        Half::Secret.write(self.secret.as_bytes())
    }

    /// The public half.
    pub fn recipient(&self) -> Recipient {
        self.recipient
    }

    /// Opens a sealing key; `None`: it was not sealed for this key with this nonce and data.
    pub(crate) fn open(
        &self,
        nonce: &[u8; 12],
        data: &[u8],
        sealed: &[u8],
    ) -> Option<Zeroizing<[u8; 32]>> {
        let (ephemeral, sealed) = sealed.split_first_chunk::<PUBLIC_BYTES>()?;
        let shared = self.secret.diffie_hellman(&PublicKey::from(*ephemeral));
        open_sealed(&*self.recipient.wrapping_key(&shared, ephemeral)?, nonce, data, sealed)
    }
}

impl Recipient {
    /// Parses the text that `holdfast vault recovery-key` printed.
    pub fn parse(text: &str) -> Result<Recipient, RecoveryTextError> {
        Ok(Recipient(*Half::Public.read(text)?))
    }

    /// From its 32 bytes in a commit; `None` if the length is different.
    pub fn from_bytes(bytes: &[u8]) -> Option<Recipient> {
        bytes.try_into().ok().map(Recipient)
    }

    /// Its bytes.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// As text, for configurations.
    pub fn to_text(&self) -> String {
        Half::Public.write(&self.0).to_string()
    }

    /// The check value, which distinguishes a wrong key from a damaged wrap.
    pub(crate) fn check(&self) -> [u8; CHECK_BYTES] {
        let (_, hkdf) = Hkdf::<Sha256>::extract(None, &self.0);
        let mut check = [0; CHECK_BYTES];
        hkdf.expand(b"holdfast/1/recovery/id", &mut check).expect("8 bytes are within the limit");
        check
    }

    /// The key id.
    pub fn key_id(&self) -> String {
        key_id(&self.check())
    }

    /// Encrypts a sealing key. `ephemeral`: 32 random bytes, used once. `None`: the public half is
    /// a weak point of the curve and cannot protect it.
    pub(crate) fn seal(
        &self,
        ephemeral: &[u8; 32],
        nonce: &[u8; 12],
        data: &[u8],
        key: &[u8; 32],
    ) -> Option<Vec<u8>> {
        let ephemeral = StaticSecret::from(*ephemeral);
        let public = PublicKey::from(&ephemeral).to_bytes();
        let shared = ephemeral.diffie_hellman(&PublicKey::from(self.0));
        let mut sealed = public.to_vec();
        sealed.extend(seal_with(&*self.wrapping_key(&shared, &public)?, nonce, data, key));
        assert_eq!(sealed.len(), SEALED_BYTES, "a public half, a sealing key, a tag");
        Some(sealed)
    }

    fn wrapping_key(
        &self,
        shared: &SharedSecret,
        ephemeral: &[u8; PUBLIC_BYTES],
    ) -> Option<Zeroizing<[u8; 32]>> {
        if !shared.was_contributory() {
            return None;
        }
        let (_, hkdf) = Hkdf::<Sha256>::extract(Some(b"holdfast/1/recovery"), shared.as_bytes());
        let mut key = Zeroizing::new([0; 32]);
        let info: [&[u8]; 3] = [b"holdfast/1/wrap/recovery/", ephemeral, &self.0];
        hkdf.expand_multi_info(&info, &mut *key).expect("32 bytes are within HKDF's limit");
        Some(key)
    }
}

/// The key id of a check value.
pub(crate) fn key_id(check: &[u8]) -> String {
    hex(check)
}

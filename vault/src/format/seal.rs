//! The keys of one object, and the encryption of its parts.
//!
//! `HKDF-Expand-SHA256(key, "holdfast/1/" ‖ class ‖ header with both commitments zeroed, 64)`
//! turns a sealing key into the AES-256-GCM key (32 bytes) and its commitment (32 bytes). A nonce
//! is never used twice with the same key: the salt makes the keys of each object unique, and the
//! writer counts the frames.
//!
//! ```text
//! nonce (12)            class u8 | last u8 | zero u16 | counter u64
//! associated data (56)  SHA-256(header) 32 | class u8 | last u8 | codec u8 | zero 5 |
//!                       counter u64 | plain length u64
//! ```

use super::header::{HEADER_BYTES, Header};
use super::{Codec, FrameClass};
use crate::format::keys::SealingKey;
use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use aws_lc_rs::{digest, hmac};
use hkdf::Hkdf;
use sha2::Sha256;
use std::sync::Arc;
use zeroize::Zeroizing;

/// Bytes that encryption adds to a frame.
pub(crate) const TAG_BYTES: usize = 16;

/// One of an object's two keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum KeyClass {
    Data,
    Index,
}

impl KeyClass {
    fn label(self) -> &'static [u8] {
        match self {
            KeyClass::Data => b"data",
            KeyClass::Index => b"index",
        }
    }
}

/// One key of one object.
#[derive(Clone)]
pub(crate) struct ObjectKey {
    cipher: Arc<LessSafeKey>,
    key: Zeroizing<[u8; 32]>,
    pub(crate) commitment: [u8; 32],
}

impl std::fmt::Debug for ObjectKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ObjectKey(..)")
    }
}

impl ObjectKey {
    pub(crate) fn derive(
        sealing_key: &SealingKey,
        class: KeyClass,
        header: &[u8; HEADER_BYTES],
    ) -> ObjectKey {
        let input = Header::key_input(header);
        let okm = expand::<64>(sealing_key.secret(), &[b"holdfast/1/", class.label(), &input]);
        let mut key = Zeroizing::new([0; 32]);
        key.copy_from_slice(&okm[..32]);
        let mut commitment = [0; 32];
        commitment.copy_from_slice(&okm[32..]);
        let cipher = UnboundKey::new(&AES_256_GCM, &*key).expect("32 bytes are its key");
        ObjectKey { cipher: Arc::new(LessSafeKey::new(cipher)), key, commitment }
    }

    /// The key of the record digests in this object.
    pub(crate) fn digest_key(&self) -> DigestKey {
        DigestKey::new(&expand::<32>(&self.key, &[b"holdfast/1/digest"]))
    }

    /// Encrypts `plain` into `sealed`, which must have the same length, and returns the tag.
    pub(crate) fn seal(&self, place: &Place, plain: &[u8], sealed: &mut [u8]) -> [u8; TAG_BYTES] {
        let mut tag = [0; TAG_BYTES];
        let data = Aad::from(place.associated_data());
        self.cipher
            .seal_out_of_place_scatter(place.nonce(), data, plain, sealed, b"", &mut tag)
            .expect("equal lengths, far below the cipher's limit of 64 GiB");
        tag
    }

    /// Encrypts in place and appends the tag.
    pub(crate) fn seal_in_place(&self, place: &Place, buffer: &mut Vec<u8>) {
        let data = Aad::from(place.associated_data());
        self.cipher
            .seal_in_place_append_tag(place.nonce(), data, buffer)
            .expect("a frame is far below the cipher's limit of 64 GiB");
    }

    /// Decrypts `sealed` (with its tag at the end) into `plain`, which is resized. Returns false if
    /// that fails; `plain` is then empty.
    pub(crate) fn open(&self, place: &Place, sealed: &[u8], plain: &mut Vec<u8>) -> bool {
        plain.clear();
        let Some((body, tag)) = sealed.split_last_chunk::<TAG_BYTES>() else { return false };
        plain.resize(body.len(), 0);
        let data = Aad::from(place.associated_data());
        let opened = self.cipher.open_separate_gather(place.nonce(), data, body, tag, plain);
        if opened.is_err() {
            plain.clear();
        }
        opened.is_ok()
    }
}

/// The position of a frame: all values that its encryption is bound to.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Place {
    pub(crate) header_sha256: [u8; 32],
    pub(crate) class: FrameClass,
    pub(crate) codec: Codec,
    pub(crate) last: bool,
    pub(crate) counter: u64,
    pub(crate) plain_len: u64,
}

impl Place {
    /// The position of the index section. Its stored length is its plain length plus the tag.
    pub(crate) fn index(header_sha256: [u8; 32], plain_len: u64) -> Place {
        let (class, codec) = (FrameClass::Index, Codec::None);
        Place { header_sha256, class, codec, last: true, counter: 0, plain_len }
    }

    fn nonce(&self) -> Nonce {
        let mut nonce = [0; 12];
        nonce[0] = self.class as u8;
        nonce[1] = u8::from(self.last);
        nonce[4..].copy_from_slice(&self.counter.to_le_bytes());
        Nonce::assume_unique_for_key(nonce)
    }

    fn associated_data(&self) -> [u8; 56] {
        let mut data = [0; 56];
        data[..32].copy_from_slice(&self.header_sha256);
        data[32] = self.class as u8;
        data[33] = u8::from(self.last);
        data[34] = self.codec as u8;
        data[40..48].copy_from_slice(&self.counter.to_le_bytes());
        data[48..].copy_from_slice(&self.plain_len.to_le_bytes());
        data
    }
}

/// A key for 32-bit digests: the first 4 bytes of an HMAC-SHA-256, little-endian.
#[derive(Clone)]
pub struct DigestKey {
    mac: hmac::Key,
    secret: Zeroizing<[u8; DIGEST_KEY_BYTES]>,
}

/// Length of a [`DigestKey`]'s secret.
pub(crate) const DIGEST_KEY_BYTES: usize = 32;

impl std::fmt::Debug for DigestKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("DigestKey(..)")
    }
}

impl DigestKey {
    pub(crate) fn new(secret: &[u8; DIGEST_KEY_BYTES]) -> DigestKey {
        let mac = hmac::Key::new(hmac::HMAC_SHA256, secret);
        DigestKey { mac, secret: Zeroizing::new(*secret) }
    }

    /// Its secret, for a process that must compute the same digests. It cannot decrypt anything.
    pub fn secret(&self) -> [u8; DIGEST_KEY_BYTES] {
        *self.secret
    }

    /// The digest of the joined parts.
    pub(crate) fn digest(&self, parts: &[&[u8]]) -> u32 {
        let mut mac = hmac::Context::with_key(&self.mac);
        parts.iter().for_each(|part| mac.update(part));
        let full = mac.sign();
        let mut first = [0; 4];
        first.copy_from_slice(&full.as_ref()[..4]);
        u32::from_le_bytes(first)
    }
}

/// HKDF-Expand with a 32-byte pseudorandom key.
pub(crate) fn expand<const N: usize>(prk: &[u8; 32], info: &[&[u8]]) -> Zeroizing<[u8; N]> {
    let mut okm = Zeroizing::new([0; N]);
    Hkdf::<Sha256>::from_prk(prk)
        .expect("32 bytes are a whole SHA-256 key")
        .expand_multi_info(info, &mut *okm)
        .expect("far below HKDF's limit of 8,160 bytes");
    okm
}

/// SHA-256 of some bytes.
pub(crate) fn sha256(bytes: &[u8]) -> [u8; 32] {
    digest_bytes(&digest::digest(&digest::SHA256, bytes))
}

/// The bytes of a SHA-256 digest.
pub(crate) fn digest_bytes(digest: &digest::Digest) -> [u8; 32] {
    let mut bytes = [0; 32];
    bytes.copy_from_slice(digest.as_ref());
    bytes
}

/// Compares secrets and digests in constant time.
pub(crate) fn equal_in_constant_time(a: &[u8], b: &[u8]) -> bool {
    subtle::ConstantTimeEq::ct_eq(a, b).into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::SeededEntropy;
    use crate::format::keys::DataKey;
    use aes_gcm::aead::{Aead, KeyInit, Payload};
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn encryption_matches_another_implementation(
            plain in proptest::collection::vec(any::<u8>(), 0..700),
            counter in any::<u64>(),
            last in any::<bool>(),
        ) {
            let data = DataKey::random(&mut SeededEntropy::new(3));
            let key = ObjectKey::derive(data.sealing_key(), KeyClass::Data, &[7; HEADER_BYTES]);
            let (class, codec, plain_len) = (FrameClass::Normal, Codec::Zstd, plain.len() as u64);
            let place = Place { header_sha256: [9; 32], class, codec, last, counter, plain_len };
            let other = aes_gcm::Aes256Gcm::new((&*key.key).into());
            let payload = Payload { msg: &plain, aad: &place.associated_data() };
            let wanted = other.encrypt(&(*place.nonce().as_ref()).into(), payload).unwrap();

            let mut in_place = plain.clone();
            key.seal_in_place(&place, &mut in_place);
            prop_assert_eq!(&in_place, &wanted);
            let mut beside = vec![0; plain.len()];
            let tag = key.seal(&place, &plain, &mut beside);
            prop_assert_eq!(&[&beside[..], &tag].concat(), &wanted);
            let mut opened = Vec::new();
            prop_assert!(key.open(&place, &wanted, &mut opened));
            prop_assert_eq!(opened, plain);
        }
    }
}

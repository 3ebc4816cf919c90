//! Identifiers: 16 random bytes each, printed as 32 hex digits. Each kind of id has its own type.
//!
//! An id is never all zero, since zero means "none" in headers. The separate types prevent that ids
//! of different kinds are confused.

use super::Entropy;
use bytes::Bytes;
use data_encoding::HEXLOWER;

/// The text or bytes are not an id.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("not an id: expected 32 hex digits that are not all zero")]
pub struct NotAnId;

macro_rules! id {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name([u8; 16]);

        impl $name {
            /// A new random id.
            pub fn random(entropy: &mut dyn Entropy) -> Self {
                loop {
                    let mut bytes = [0; 16];
                    entropy.fill(&mut bytes);
                    if bytes != [0; 16] {
                        return Self(bytes);
                    }
                }
            }

            /// From 16 bytes that are not all zero.
            pub fn from_bytes(bytes: &[u8]) -> Result<Self, NotAnId> {
                let bytes: [u8; 16] = bytes.try_into().map_err(|_| NotAnId)?;
                if bytes == [0; 16] { Err(NotAnId) } else { Ok(Self(bytes)) }
            }

            /// The 16 bytes.
            pub fn as_bytes(&self) -> &[u8; 16] {
                &self.0
            }

            /// The 16 bytes, for protobuf messages.
            pub fn to_bytes(&self) -> Bytes {
                Bytes::copy_from_slice(&self.0)
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                write_hex(&self.0, f)
            }
        }

        impl std::fmt::Debug for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                write!(f, concat!(stringify!($name), "({})"), self)
            }
        }

        impl std::str::FromStr for $name {
            type Err = NotAnId;

            /// Accepts exactly what `Display` prints.
            fn from_str(text: &str) -> Result<Self, NotAnId> {
                Self::from_bytes(&parse_hex(text).ok_or(NotAnId)?)
            }
        }
    };
}

id!(
    /// A vault: one root object and all clusters under it.
    VaultId
);
id!(
    /// A cluster in a vault. This is not etcd's cluster id, which is not unique.
    ClusterId
);
id!(
    /// An object: segment, body, page, ledger, spill, report. For a commit it is the attempt id.
    ObjectId
);
id!(
    /// A data key or an index key.
    SealingKeyId
);
id!(
    /// One wrap of a sealing key.
    WrapId
);
id!(
    /// A process that writes commits.
    WriterId
);
id!(
    /// A history of a cluster. A restore from outside begins a new one.
    TimelineId
);
id!(
    /// A store among a vault's stores.
    StoreId
);
id!(
    /// A hold on snapshots.
    HoldId
);
id!(
    /// A drill's report.
    ReportId
);

impl From<ReportId> for ObjectId {
    fn from(id: ReportId) -> ObjectId {
        ObjectId(id.0)
    }
}

/// Lower-case hex digits.
pub fn hex(bytes: &[u8]) -> String {
    HEXLOWER.encode(bytes)
}

fn write_hex(bytes: &[u8; 16], f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
    HEXLOWER.encode_write(bytes, f)
}

/// 16 bytes from 32 lower-case hex digits.
fn parse_hex(text: &str) -> Option<[u8; 16]> {
    HEXLOWER.decode(text.as_bytes()).ok()?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::SeededEntropy;

    #[test]
    fn text_and_bytes_round_trip() {
        let id = VaultId::random(&mut SeededEntropy::new(1));
        assert_eq!(id.to_string().parse::<VaultId>(), Ok(id));
        assert_eq!(VaultId::from_bytes(id.as_bytes()), Ok(id));
    }

    #[test]
    fn invalid_ids_are_refused() {
        assert_eq!(VaultId::from_bytes(&[0; 16]), Err(NotAnId));
        assert_eq!(VaultId::from_bytes(&[1; 15]), Err(NotAnId));
        for text in ["", "00", &"0".repeat(32), &"g".repeat(32), &"A".repeat(32), &"é".repeat(16)]
        {
            assert_eq!(text.parse::<VaultId>(), Err(NotAnId), "{text}");
        }
    }
}

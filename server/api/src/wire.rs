//! prost as the generated messages see it: the same, but it decodes whatever etcd's own decoder
//! does. An entry that upstream has committed and that we could not read would stop the member.
//!
//! - Go's strings are any bytes. Names and passwords are therefore generated as bytes (`ANY_BYTES`
//!   in build.rs). In all other strings each invalid byte becomes U+FFFD, as it does when upstream
//!   stores them as JSON.
//! - Transactions may be nested more deeply than the 50 levels that prost allows.

pub use prost::*;

/// The deepest nesting of transactions that is decoded; it bounds the stack. Upstream takes no more
/// levels than `--max-txn-ops`, which is 128 by default.
pub const MAX_TXN_DEPTH: usize = 256;

/// The codecs of fields.
pub mod encoding {
    pub use prost::encoding::*;

    /// Strings.
    pub mod string {
        pub use prost::encoding::string::*;

        use super::{DecodeContext, WireType};
        use prost::DecodeError;
        use prost::bytes::Buf;

        /// Decodes a string of any bytes.
        pub fn merge(
            wire_type: WireType,
            value: &mut String,
            buf: &mut impl Buf,
            context: DecodeContext,
        ) -> Result<(), DecodeError> {
            let mut bytes = Vec::new();
            super::bytes::merge(wire_type, &mut bytes, buf, context)?;
            *value =
                String::from_utf8(bytes).unwrap_or_else(|error| crate::go_text(error.as_bytes()));
            Ok(())
        }

        /// Decodes one more string of a list.
        pub fn merge_repeated(
            wire_type: WireType,
            values: &mut Vec<String>,
            buf: &mut impl Buf,
            context: DecodeContext,
        ) -> Result<(), DecodeError> {
            let mut value = String::new();
            merge(wire_type, &mut value, buf, context).map(|()| values.push(value))
        }
    }

    /// Messages inside of messages.
    pub mod message {
        pub use prost::encoding::message::*;

        use super::{DecodeContext, WireType};
        use prost::bytes::Buf;
        use prost::{DecodeError, Message};
        use std::cell::Cell;

        thread_local! {
            /// Lists around the message that is being decoded. prost's context cannot count higher.
            static DEPTH: Cell<usize> = const { Cell::new(0) };
        }

        /// Decodes one more message of a list. Each level of a transaction is such a list, and a
        /// range in the innermost one has another.
        pub fn merge_repeated<M: Message + Default>(
            wire_type: WireType,
            messages: &mut Vec<M>,
            buf: &mut impl Buf,
            _: DecodeContext,
        ) -> Result<(), DecodeError> {
            let depth = DEPTH.get();
            if depth > crate::MAX_TXN_DEPTH {
                #[expect(deprecated, reason = "there is no other way to make the error")]
                return Err(DecodeError::new("transactions are nested too deeply"));
            }
            DEPTH.set(depth + 1);
            let context = DecodeContext::default();
            let merged =
                prost::encoding::message::merge_repeated(wire_type, messages, buf, context);
            DEPTH.set(depth);
            merged
        }
    }
}

/// Bytes as text, as Go's JSON encoder writes them: U+FFFD for each byte that is not UTF-8.
pub fn go_text(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().iter().map(|_| char::REPLACEMENT_CHARACTER));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::etcdserverpb::request_op::Request;
    use crate::etcdserverpb::{AuthUserGrantRoleRequest, Member, TxnRequest};
    use crate::txn::step;

    #[test]
    fn strings_may_hold_any_bytes() {
        let member = Member::decode(&b"\x12\x04a\xe2\x82b\x1a\x01\xff"[..]).unwrap();
        assert_eq!(member.name, "a\u{fffd}\u{fffd}b");
        assert_eq!(member.peer_urls, ["\u{fffd}"]);
        let grant = b"\x0a\x01\xfe\x12\x01\xff";
        assert_eq!(AuthUserGrantRoleRequest::decode(&grant[..]).unwrap().encode_to_vec(), grant);
    }

    #[test]
    fn transactions_are_decoded_up_to_their_limit() {
        let nested = |levels| {
            let wrap = |inner, _| TxnRequest {
                failure: vec![step(Request::RequestTxn(inner))],
                ..TxnRequest::default()
            };
            (0..levels).fold(TxnRequest::default(), wrap).encode_to_vec()
        };
        assert!(TxnRequest::decode(&nested(MAX_TXN_DEPTH + 2)[..]).is_err());
        assert!(TxnRequest::decode(&nested(MAX_TXN_DEPTH)[..]).is_ok());
    }
}

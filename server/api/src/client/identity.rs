//! Compares the header of each answer with the member that was to give it.

use super::mark::Mark;
use crate::etcdserverpb::ResponseHeader;
use bytes::Bytes;
use hyper::body::Frame;
use prost::Message;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tonic::Status;
use tonic::body::Body;

/// gRPC's prefix of a message, and the tag of its first field, which in etcd is the header.
const PREFIX_BYTES: usize = 6;
const HEADER_TAG: u8 = 0x0a;

/// Who must answer. A cluster id of 0 is not compared.
#[derive(Debug, Clone, Copy)]
pub(super) struct Identity {
    pub(super) cluster_id: u64,
    pub(super) member_id: u64,
}

impl Identity {
    /// The same body, which fails if its first message is from another member.
    pub(super) fn checking(self, body: Body) -> Body {
        Body::new(Checked { body, identity: self, start: Some(Vec::new()) })
    }

    /// `None`: more bytes are needed. Some answers, as that of Defragment, have no header.
    fn check(self, start: &[u8]) -> Option<Result<(), Status>> {
        let (prefix, rest) = start.split_at_checked(PREFIX_BYTES)?;
        if prefix[PREFIX_BYTES - 1] != HEADER_TAG {
            return Some(Ok(()));
        }
        // Four numbers are shorter than 128 bytes, so their length takes one.
        let (length, rest) = rest.split_first()?;
        let found = ResponseHeader::decode(rest.get(..usize::from(*length))?).unwrap_or_default();
        let text = match found {
            ResponseHeader { member_id: 0, .. } => return Some(Ok(())),
            ResponseHeader { cluster_id, .. } if ![0, cluster_id].contains(&self.cluster_id) => {
                format!("a member of another cluster, {cluster_id:x}, answers there")
            }
            ResponseHeader { member_id, .. } if member_id != self.member_id => {
                format!("member {member_id:x} answers there, and not {:x}", self.member_id)
            }
            _ => return Some(Ok(())),
        };
        Some(Err(Mark::OtherMember.on(Status::unavailable(text))))
    }
}

struct Checked {
    body: Body,
    identity: Identity,
    /// The bytes so far; `None`: the header is checked.
    start: Option<Vec<u8>>,
}

impl hyper::body::Body for Checked {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = self.get_mut();
        let frame = ready!(Pin::new(&mut this.body).poll_frame(context));
        if let (Some(Ok(frame)), Some(start)) = (&frame, &mut this.start) {
            start.extend(frame.data_ref().into_iter().flatten().take(512));
            if let Some(checked) = this.identity.check(start) {
                this.start = None;
                checked?;
            }
        }
        Poll::Ready(frame)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::etcdserverpb::RangeResponse;

    #[test]
    fn a_header_is_judged_as_soon_as_it_is_whole() {
        let identity = Identity { cluster_id: 1, member_id: u64::MAX };
        for (cluster_id, member_id, is_right) in
            [(1, u64::MAX, true), (1, 7, false), (2, u64::MAX, false), (0, 0, true)]
        {
            let header = Some(ResponseHeader { cluster_id, member_id, revision: 9, raft_term: 1 });
            let message = RangeResponse { header, ..RangeResponse::default() }.encode_to_vec();
            let bytes = [&[0; 5][..], &message].concat();
            assert!((0..bytes.len()).all(|end| identity.check(&bytes[..end]).is_none()));
            assert_eq!(identity.check(&bytes).unwrap().is_ok(), is_right);
        }
    }
}

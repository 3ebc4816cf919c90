//! The bytes of the two streams on which a member sends raft messages to another.
//!
//! Numbers are big-endian and have 8 bytes. A *block* is a length and that many bytes of protobuf.
//!
//! | stream | frame | bytes |
//! |---|---|---|
//! | `message` | any message | a block |
//! | | link heartbeat | a block: a heartbeat without sender and receiver |
//! | `msgapp` | link heartbeat | 0 |
//! | | append that continues the last one | 1, a count, a block per entry, the commit index |
//! | | any other append | 2, a block |
//!
//! Invariants: no input makes the decoder panic, and it never reserves memory for a length that it
//! was only told. A frame above the limit is an error as soon as that is known.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use holdfast_api::raftpb as pb;

use super::message::{DecodeError, Entry, EntryId, Message, MessageKind, NOBODY};

const TAG_HEARTBEAT: u8 = 0;
const TAG_CONTINUED: u8 = 1;
const TAG_WHOLE: u8 = 2;

/// One of the two streams.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StreamKind {
    /// Everything but appends and snapshots.
    Messages,
    /// Appends. They have their own stream so that heartbeats never wait behind them.
    Appends,
}

/// Why a stream can't be read any further.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// A frame is above the limit.
    #[error("a raft message is larger than the limit of {0} bytes")]
    TooLarge(usize),
    /// The first byte of a frame has no meaning.
    #[error("unknown frame type {0}")]
    Tag(u8),
    /// A block is not protobuf.
    #[error(transparent)]
    Protobuf(#[from] prost::DecodeError),
    /// A block has an unknown kind of message or entry.
    #[error(transparent)]
    Message(#[from] DecodeError),
}

/// Decodes the protobuf form of one message.
///
/// # Errors
/// It is not a raft message.
pub fn parse_message(bytes: Bytes) -> Result<Message, FrameError> {
    Ok(Message::decode(<pb::Message as prost::Message>::decode(bytes)?)?)
}

/// Where an append ends: the next one continues it if it starts there, in the same term.
fn end_of(append: &Message) -> EntryId {
    EntryId { term: append.term, index: append.entries.last().map_or(append.index, |it| it.index) }
}

/// Writes the frames of one stream.
#[derive(Debug)]
pub struct Encoder {
    kind: StreamKind,
    last: EntryId,
}

impl Encoder {
    /// For a new connection.
    pub fn new(kind: StreamKind) -> Encoder {
        Encoder { kind, last: EntryId::default() }
    }

    /// Writes a frame that only shows that the connection is alive.
    pub fn heartbeat(&mut self, out: &mut Vec<u8>) {
        match self.kind {
            StreamKind::Messages => self.message(Message::new(MessageKind::Heartbeat, NOBODY), out),
            StreamKind::Appends => out.push(TAG_HEARTBEAT),
        }
    }

    /// Writes a message.
    pub fn message(&mut self, message: Message, out: &mut Vec<u8>) {
        if self.kind == StreamKind::Appends {
            let start = EntryId { term: message.log_term, index: message.index };
            let last = std::mem::replace(&mut self.last, end_of(&message));
            if start == last && message.term == last.term {
                out.push(TAG_CONTINUED);
                out.put_u64(message.entries.len() as u64);
                message.entries.into_iter().for_each(|entry| put_block(&entry.encode(), out));
                return out.put_u64(message.commit);
            }
            out.push(TAG_WHOLE);
        }
        put_block(&message.encode(), out);
    }
}

fn put_block(value: &impl prost::Message, out: &mut Vec<u8>) {
    out.put_u64(value.encoded_len() as u64);
    // A vector always has room.
    let _ = value.encode(out);
}

/// Reads the frames of one stream from chunks of any size.
#[derive(Debug)]
pub struct Decoder {
    kind: StreamKind,
    from: u64,
    to: u64,
    max_bytes: usize,
    last: EntryId,
    buffer: BytesMut,
}

impl Decoder {
    /// For a new connection on which `from` sends frames of at most `max_bytes` to `to`.
    pub fn new(kind: StreamKind, from: u64, to: u64, max_bytes: usize) -> Decoder {
        Decoder { kind, from, to, max_bytes, last: EntryId::default(), buffer: BytesMut::new() }
    }

    /// Adds received bytes.
    pub fn push(&mut self, chunk: &[u8]) {
        self.buffer.extend_from_slice(chunk);
    }

    /// The bytes behind the last message.
    pub fn into_rest(self) -> Bytes {
        self.buffer.freeze()
    }

    /// The next message; `None` until it is complete. Link heartbeats are skipped.
    ///
    /// # Errors
    /// [`FrameError`]; the connection must be closed.
    pub fn next_message(&mut self) -> Result<Option<Message>, FrameError> {
        while let Some(length) = self.frame_length()? {
            // A copy, so that an entry in the log doesn't keep the whole buffer alive.
            let mut frame = Bytes::copy_from_slice(&self.buffer[..length]);
            self.buffer.advance(length);
            let tag = if self.kind == StreamKind::Appends { frame.get_u8() } else { TAG_WHOLE };
            let message = match tag {
                TAG_HEARTBEAT => continue,
                TAG_CONTINUED => self.continued(frame)?,
                _ => parse_message(take_block(&mut frame))?,
            };
            if (message.kind, message.from, message.to) != (MessageKind::Heartbeat, NOBODY, NOBODY)
            {
                self.last = end_of(&message);
                return Ok(Some(message));
            }
        }
        Ok(None)
    }

    /// The length of the first frame, if all of it has arrived.
    fn frame_length(&self) -> Result<Option<usize>, FrameError> {
        let number =
            |at: usize| self.buffer.get(at..)?.first_chunk().map(|it| u64::from_be_bytes(*it));
        let (mut end, blocks, trailer) = match (self.kind, self.buffer.first(), number(1)) {
            (StreamKind::Messages, ..) => (0, 1, 0),
            (_, None, _) | (_, Some(&TAG_CONTINUED), None) => return Ok(None),
            (_, Some(&TAG_CONTINUED), Some(count)) => (9, count, 8),
            (_, Some(&TAG_HEARTBEAT), _) => (1, 0, 0),
            (_, Some(&TAG_WHOLE), _) => (1, 1, 0),
            (_, Some(&tag), _) => return Err(FrameError::Tag(tag)),
        };
        for _ in 0..blocks {
            let Some(length) = number(end) else { return Ok(None) };
            end = usize::try_from(length).unwrap_or(usize::MAX).saturating_add(end + 8);
            if end > self.max_bytes {
                return Err(FrameError::TooLarge(self.max_bytes));
            }
        }
        Ok(Some(end + trailer).filter(|end| *end <= self.buffer.len()))
    }

    fn continued(&self, mut frame: Bytes) -> Result<Message, FrameError> {
        let mut entries = Vec::new();
        for _ in 0..frame.get_u64() {
            entries.push(Entry::decode(prost::Message::decode(take_block(&mut frame))?)?);
        }
        let (EntryId { term, index }, commit) = (self.last, frame.get_u64());
        let append = Message::new(MessageKind::Append, self.to);
        Ok(Message { from: self.from, term, log_term: term, index, entries, commit, ..append })
    }
}

/// Takes a block from a frame whose lengths were checked.
fn take_block(frame: &mut Bytes) -> Bytes {
    let length = usize::try_from(frame.get_u64()).unwrap_or_default();
    frame.split_to(length)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raftpb::EntryKind;
    use proptest::prelude::*;

    const KINDS: [StreamKind; 2] = [StreamKind::Messages, StreamKind::Appends];

    /// Small numbers, so that appends often continue each other.
    fn appends() -> impl Strategy<Value = Vec<Message>> {
        let append = (1..3u64, 1..3u64, 0..4u64, 0..3u64, any::<u64>()).prop_map(
            |(term, log_term, index, count, commit)| {
                let entry =
                    |index| Entry { kind: EntryKind::Normal, term, index, data: "value".into() };
                let entries = (index + 1..=index + count).map(entry).collect();
                Message {
                    from: 1,
                    term,
                    log_term,
                    index,
                    entries,
                    commit,
                    ..Message::new(MessageKind::Append, 2)
                }
            },
        );
        prop::collection::vec(append, 1..30)
    }

    fn encode(kind: StreamKind, messages: &[Message]) -> Vec<u8> {
        let (mut encoder, mut out) = (Encoder::new(kind), Vec::new());
        for message in messages {
            encoder.heartbeat(&mut out);
            encoder.message(message.clone(), &mut out);
        }
        out
    }

    fn decode(kind: StreamKind, bytes: &[u8], step: usize) -> Result<Vec<Message>, FrameError> {
        let (mut decoder, mut found) = (Decoder::new(kind, 1, 2, 4096), Vec::new());
        for chunk in bytes.chunks(step) {
            decoder.push(chunk);
            while let Some(message) = decoder.next_message()? {
                found.push(message);
            }
        }
        Ok(found)
    }

    proptest! {
        #[test]
        fn messages_survive_any_chunking(sent in appends(), step in 1..80usize) {
            for kind in KINDS {
                prop_assert_eq!(&decode(kind, &encode(kind, &sent), step).unwrap(), &sent);
            }
        }

        #[test]
        fn cut_or_damaged_streams_never_panic(sent in appends(), at: usize, byte: u8) {
            for kind in KINDS {
                let mut bytes = encode(kind, &sent);
                let at = at % bytes.len();
                prop_assert!(sent.starts_with(&decode(kind, &bytes[..at], 7).unwrap()));
                bytes[at] = byte;
                let _ = decode(kind, &bytes, 7);
            }
        }
    }

    #[test]
    fn frames_above_the_limit_are_refused_before_they_arrive() {
        assert_eq!(decode(KINDS[0], &[0xff; 8], 8), Err(FrameError::TooLarge(4096)));
        let endless = [&[TAG_CONTINUED][..], &[0xff; 8], &[0; 4096]].concat();
        assert_eq!(decode(KINDS[1], &endless, 64), Err(FrameError::TooLarge(4096)));
    }
}

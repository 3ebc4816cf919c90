//! Checks a large object piece by piece: first the header and the index section, then the data
//! frames in order, then the trailer.
//!
//! If all bytes were passed in and `finish` returns no error, they are exactly the object that the
//! chain recorded. At most one frame is open at a time. Errors name the damaged part, as for an
//! object that is read whole.

use super::bucket::BucketCheck;
use super::open::{IndexSlice, TRAILER_BYTES, Trailer, open_index};
use super::seal::sha256;
use super::{
    Bound, Expected, FormatError, FrameBuffer, FrameEntry, FrameOpener, HEADER_BYTES, OpenedObject,
    Part, SegmentIndex,
};
use crate::format::keys::Keyring;
use crate::proto::{ObjectRef, SegmentRef, SmallBucket};
use aws_lc_rs::digest::{Context, SHA256};

/// How a body describes an object's content.
#[derive(Debug, Clone, Copy)]
pub enum ObjectDescription<'a> {
    /// It is this segment.
    Segment(&'a SegmentRef),
    /// It is this bucket.
    Spill(&'a SmallBucket),
    /// No readable body describes it: frames are opened, but their content is not checked.
    Not,
}

/// The parts of an object that are read before its frames.
#[derive(Debug, Clone, Copy)]
pub struct EndParts<'a> {
    /// Its first 272 bytes.
    pub header: &'a [u8],
    /// The sealed index section.
    pub index: &'a [u8],
    /// Its last 64 bytes.
    pub trailer: &'a [u8],
}

enum Content {
    Records(Box<SegmentIndex>),
    Bucket(Box<(OpenedObject, BucketCheck)>),
    Unchecked(Box<OpenedObject>),
}

/// A check in progress.
pub struct StreamCheck {
    content: Content,
    opener: Option<FrameOpener>,
    hasher: Context,
    next: usize,
    buffer: FrameBuffer,
}

impl StreamCheck {
    /// Begins the check of the object `expected`. With `deep`, frames are opened and their content
    /// is checked, which needs the data key; otherwise only their digests are compared.
    pub fn new(
        ends: EndParts<'_>,
        expected: &Expected<'_>,
        described: ObjectDescription<'_>,
        keyring: &Keyring,
        deep: bool,
    ) -> Result<StreamCheck, FormatError> {
        let name = expected.name();
        let damaged = |part, reason: &'static str| FormatError::Damaged {
            object: name,
            part,
            reason: reason.into(),
        };
        let size = (HEADER_BYTES + TRAILER_BYTES + ends.index.len()) as u64;
        let size = expected.reference.map_or(size, |reference| reference.size_bytes);
        let trailer = Trailer::parse(ends.trailer, size, name)?;
        if trailer.index_length != ends.index.len() as u64 {
            return Err(damaged(Part::Trailer, "it gives a wrong position of the index section"));
        }
        let own = sha256(ends.index);
        let slice = |own| IndexSlice {
            header: ends.header,
            sealed: ends.index,
            offset: trailer.index_offset,
            sha256: own,
        };
        let content = match described {
            ObjectDescription::Segment(segment) => {
                let owner = (expected.vault, expected.cluster);
                if segment.index_offset != trailer.index_offset {
                    return Err(damaged(
                        Part::Trailer,
                        "it gives another position of the index section than the body",
                    ));
                }
                let (header, index) = (ends.header, ends.index);
                let opened = SegmentIndex::open_ranges(header, index, segment, owner, keyring);
                Content::Records(Box::new(opened?))
            }
            ObjectDescription::Spill(bucket) => {
                let opened = open_index(&slice(&own), expected, keyring)?;
                let check = BucketCheck::of_spill(&opened, bucket)?;
                Content::Bucket(Box::new((opened, check)))
            }
            ObjectDescription::Not => {
                Content::Unchecked(Box::new(open_index(&slice(&own), expected, keyring)?))
            }
        };
        let mut hasher = Context::new(&SHA256);
        hasher.update(ends.header);
        let (buffer, next) = (FrameBuffer::new(), 0);
        let mut check = StreamCheck { content, opener: None, hasher, next, buffer };
        if deep && !check.frames().is_empty() {
            check.opener = Some(check.object().frames_opener(keyring)?);
        }
        Ok(check)
    }

    /// The data frames, in the order in which they must be passed to `frame`.
    pub fn frames(&self) -> &[FrameEntry] {
        &self.object().frames
    }

    fn object(&self) -> &OpenedObject {
        match &self.content {
            Content::Records(index) => index.object(),
            Content::Bucket(bucket) => &bucket.0,
            Content::Unchecked(object) => object,
        }
    }

    /// Checks the next frame's bytes as stored.
    pub fn frame(&mut self, sealed: &[u8]) -> Result<(), FormatError> {
        let frame = self.frames()[self.next];
        self.hasher.update(sealed);
        if sha256(sealed) != frame.sha256 {
            return Err(FormatError::Damaged {
                object: self.object().name,
                part: Part::Frame(frame.number),
                reason: "its SHA-256 does not match the recorded one".into(),
            });
        }
        if let Some(opener) = &self.opener {
            // The frame's digest was compared above.
            let plain = opener.open(sealed, &frame, Bound::ByObject, &mut self.buffer)?;
            match &mut self.content {
                Content::Records(index) => index.check_frame(&index.frames()[self.next], plain)?,
                Content::Bucket(bucket) => bucket.1.frame(&bucket.0, &frame, plain)?,
                Content::Unchecked(_) => {}
            }
        }
        self.next += 1;
        Ok(())
    }

    /// Ends the check after the last frame and compares the digest of the whole object.
    pub fn finish(mut self, ends: EndParts<'_>, recorded: &ObjectRef) -> Result<(), FormatError> {
        let object = self.object().name;
        assert!(self.next == self.frames().len(), "every frame must be checked");
        self.hasher.update(ends.index);
        let (front, digest) = ends.trailer.split_at(ends.trailer.len() - 32);
        self.hasher.update(front);
        let own = self.hasher.clone().finish();
        self.hasher.update(digest);
        if own.as_ref() != digest {
            let (part, reason) =
                (Part::Trailer, "its SHA-256 does not match the recorded one".into());
            return Err(FormatError::Damaged { object, part, reason });
        }
        if self.hasher.finish().as_ref() != recorded.sha256 {
            let reason = "its SHA-256 does not match the chain".into();
            return Err(FormatError::Exchanged { object, reason });
        }
        match (&self.content, &self.opener) {
            (Content::Bucket(bucket), Some(_)) => bucket.1.finish(&bucket.0),
            _ => Ok(()),
        }
    }
}

//! A temporary file that no other process can read, for sorted runs that do not fit into memory.
//!
//! The data on disk is sealed under a key that exists only in this process, as frames of an object
//! that is never finished. The file already has no name when it is written, so it disappears when
//! the process ends for any reason.

use super::{
    ClusterId, Compression, Entropy, FormatError, FrameBuffer, FrameClass, FrameEntry, FrameOpener,
    NewObject, ObjectContext, ObjectWriter, VaultId,
};
use crate::format::frame::Bound;
use crate::keys::{DataSeed, IndexSeed};
use crate::proto::ObjectKind;
use std::fs::File;
use std::os::unix::fs::FileExt;

/// A sealed temporary file. It is written in frames, which can be read in any order.
#[derive(Debug)]
pub struct Scratch {
    writer: ObjectWriter<File>,
    opener: FrameOpener,
    file: File,
    sealed: Vec<u8>,
}

impl Scratch {
    /// Uses an empty file without a name.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn new(file: File, entropy: &mut dyn Entropy) -> Result<Scratch, FormatError> {
        let (data, index) = (DataSeed::random(entropy), IndexSeed::random(entropy));
        let new = NewObject::random(entropy);
        let context = ObjectContext {
            vault: VaultId::random(entropy),
            cluster: ClusterId::random(entropy),
            data: Some(&data),
            index: &index,
        };
        let sink = |source| FormatError::Sink {
            object: super::ObjectName { kind: ObjectKind::Spill, id: Some(new.id()) },
            source,
        };
        let reading = file.try_clone().map_err(sink)?;
        let writer = ObjectWriter::new(ObjectKind::Spill, &context, &new, file)?;
        let opener = writer.frames_opener().expect("a data seed was given");
        Ok(Scratch { writer, opener, file: reading, sealed: Vec::new() })
    }

    /// Seals and compresses a piece and returns its location.
    ///
    /// # Errors
    /// The piece is empty or above [`MAX_FRAME_BYTES`](super::MAX_FRAME_BYTES), or the disk is
    /// full.
    pub fn put(&mut self, plain: &[u8]) -> Result<FrameEntry, FormatError> {
        self.writer.frame(FrameClass::Bucket, Compression::Zstd(1), plain, false)
    }

    /// Reads a piece.
    ///
    /// # Errors
    /// The disk returns other bytes than were written.
    pub fn get<'b>(
        &mut self,
        piece: &FrameEntry,
        buffer: &'b mut FrameBuffer,
    ) -> Result<&'b [u8], FormatError> {
        self.sealed.resize(piece.sealed_len as usize, 0);
        let read = self.file.read_exact_at(&mut self.sealed, piece.offset);
        read.map_err(|source| FormatError::Sink { object: self.writer.name(), source })?;
        self.opener.open(&self.sealed, piece, Bound::ByFrame, buffer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::SeededEntropy;

    #[test]
    fn scratch_data_is_encrypted_and_readable_in_any_order() {
        let file = tempfile::tempfile().unwrap();
        let disk = file.try_clone().unwrap();
        let mut scratch = Scratch::new(file, &mut SeededEntropy::new(1)).unwrap();
        // Compression leaves random bytes as they are, so only encryption can hide them.
        let plain = |n: u8| {
            let mut bytes = vec![0; 1000 * usize::from(n) + 40];
            SeededEntropy::new(100 + u64::from(n)).fill(&mut bytes);
            bytes
        };
        let sample = &plain(3)[1000..1040];
        let has_sample = |bytes: &[u8]| bytes.windows(sample.len()).any(|part| part == sample);
        assert!(has_sample(&zstd::bulk::compress(&plain(3), 1).unwrap()));
        let pieces: Vec<FrameEntry> = (0..9).map(|n| scratch.put(&plain(n)).unwrap()).collect();
        let mut buffer = FrameBuffer::new();
        for n in [8, 0, 3, 3] {
            let piece = &pieces[usize::from(n)];
            assert_eq!(scratch.get(piece, &mut buffer).unwrap(), plain(n));
        }
        let length = usize::try_from(disk.metadata().unwrap().len()).unwrap();
        let mut bytes = vec![0; length];
        disk.read_exact_at(&mut bytes, 0).unwrap();
        assert!(!has_sample(&bytes));
        disk.write_all_at(&[1; 4], pieces[2].offset).unwrap();
        assert!(scratch.get(&pieces[2], &mut buffer).is_err());
    }
}

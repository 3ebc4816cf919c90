//! Tests of the spool against plain bytes: any pieces written, any ranges read, and what the disk
//! holds.

use super::*;
use holdfast_bolt::PageSource;
use proptest::prelude::*;

fn pattern(len: usize) -> Vec<u8> {
    (0..len).map(|at| (at as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes()[0]).collect()
}

fn spool_of(bytes: &[u8], piece: usize) -> Spool {
    let directory = tempfile::tempdir().unwrap();
    let mut writer = SpoolWriter::create(directory.path(), 1 << 30).unwrap();
    for part in bytes.chunks(piece.max(1)) {
        writer.write(part).unwrap();
    }
    writer.finish().unwrap()
}

#[test]
fn the_file_has_no_name_and_no_plain_text() {
    let directory = tempfile::tempdir().unwrap();
    let mut writer = SpoolWriter::create(directory.path(), 1 << 30).unwrap();
    assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0);
    let secret = b"a secret that repeats; ".repeat(20_000);
    writer.write(&secret).unwrap();
    let spool = writer.finish().unwrap();
    let mut stored = vec![0; secret.len().div_ceil(BLOCK_BYTES) * TAG_BYTES + secret.len()];
    assert_eq!(spool.file.metadata().unwrap().len(), stored.len() as u64);
    spool.file.read_exact_at(&mut stored, 0).unwrap();
    assert!(stored.len() > secret.len());
    assert!(!stored.windows(8).any(|window| window == &secret[..8]));
    assert_eq!(&*spool.read_at(0, secret.len()).unwrap(), &secret[..]);
}

#[test]
fn two_spools_have_two_keys() {
    let (one, two) = (spool_of(&[7; 100], 100), spool_of(&[7; 100], 100));
    let (mut a, mut b) = ([0; 116], [0; 116]);
    one.file.read_exact_at(&mut a, 0).unwrap();
    two.file.read_exact_at(&mut b, 0).unwrap();
    assert_ne!(a, b);
}

#[test]
fn a_changed_or_moved_block_cannot_be_read() {
    let bytes = pattern(3 * BLOCK_BYTES);
    let spool = spool_of(&bytes, 1 << 20);
    let stride = SEALED_BYTES as u64;
    let mut byte = [0];
    spool.file.read_exact_at(&mut byte, stride + 5).unwrap();
    spool.file.write_all_at(&[byte[0] ^ 1], stride + 5).unwrap();
    for _ in 0..2 {
        let error = spool.read_at(BLOCK_BYTES as u64 + 100, 10).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
        assert!(error.to_string().contains("block 1"), "{error}");
    }
    assert!(spool.read_at(0, BLOCK_BYTES).is_ok());
    let mut third = vec![0; SEALED_BYTES];
    spool.file.read_exact_at(&mut third, 2 * stride).unwrap();
    spool.file.write_all_at(&third, stride).unwrap();
    assert!(spool.read_at(BLOCK_BYTES as u64, 1).is_err(), "a block at the place of another");
}

#[test]
fn a_failed_read_leaves_no_wrong_bytes_in_the_cache() {
    let bytes = pattern(3 * BLOCK_BYTES);
    let spool = spool_of(&bytes, 1 << 20);
    assert_eq!(&*spool.read_at(10, 10).unwrap(), &bytes[10..20]);
    spool.file.write_all_at(&[0xff; 64], SEALED_BYTES as u64).unwrap();
    for _ in 0..2 {
        assert!(spool.read_at(BLOCK_BYTES as u64 + 10, 10).is_err());
        assert!(spool.read_at(0, 2 * BLOCK_BYTES).is_err());
    }
    for block in [0, 2] {
        let at = block * BLOCK_BYTES;
        assert_eq!(&*spool.read_at(at as u64, 10).unwrap(), &bytes[at..at + 10]);
    }
}

#[test]
fn the_size_limit_and_a_wrong_directory_are_errors() {
    let directory = tempfile::tempdir().unwrap();
    let mut writer = SpoolWriter::create(directory.path(), 10).unwrap();
    writer.write(&[0; 10]).unwrap();
    assert!(matches!(writer.write(&[0]), Err(SpoolError::TooLarge { limit_bytes: 10 })));
    let file = directory.path().join("none");
    std::fs::write(&file, "").unwrap();
    let error = SpoolWriter::create(&file, 10).unwrap_err().to_string();
    assert!(error.contains("none") && error.contains("writable"), "{error}");
}

#[test]
fn a_missing_directory_is_created_with_mode_0700() {
    let state = tempfile::tempdir().unwrap();
    let directory = state.path().join("spool/of one");
    SpoolWriter::create(&directory, 10).unwrap();
    let mode = std::os::unix::fs::MetadataExt::mode(&std::fs::metadata(directory).unwrap());
    assert_eq!(mode & 0o777, 0o700);
}

#[test]
fn a_full_disk_has_its_own_error() {
    // /dev/full answers every write with ENOSPC.
    let full = std::fs::OpenOptions::new().read(true).write(true).open("/dev/full").unwrap();
    let directory = tempfile::tempdir().unwrap();
    let mut writer = SpoolWriter::create(directory.path(), 1 << 30).unwrap();
    writer.file = full;
    let error = writer.write(&pattern(RUN_BLOCKS * BLOCK_BYTES)).unwrap_err();
    assert!(matches!(error, SpoolError::DiskFull { .. }), "{error}");
    assert!(error.to_string().contains("spool.directory"));
}

#[test]
fn memory_for_reading_is_limited_to_a_run_of_blocks() {
    let bytes = pattern(3 * RUN_BLOCKS * BLOCK_BYTES + 100);
    let spool = spool_of(&bytes, 1 << 20);
    assert_eq!(&*spool.read_at(0, bytes.len()).unwrap(), &bytes[..]);
    let opened = spool.opened.lock().unwrap();
    assert!(opened.sealed.capacity() <= RUN_BLOCKS * SEALED_BYTES);
    assert!(opened.plain.capacity() <= BLOCK_BYTES);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]
    #[test]
    fn any_range_reads_the_bytes_that_were_written(
        len in 0usize..5 * BLOCK_BYTES,
        piece in 1usize..2 * BLOCK_BYTES,
        ranges in proptest::collection::vec(
            (0usize..6 * BLOCK_BYTES, 0usize..3 * BLOCK_BYTES),
            1..30,
        ),
    ) {
        let bytes = pattern(len);
        let spool = spool_of(&bytes, piece);
        prop_assert_eq!(spool.size_bytes(), len as u64);
        for (offset, count) in ranges {
            let want = bytes.get(offset..offset.saturating_add(count));
            match (want, spool.read_at(offset as u64, count)) {
                (Some(want), Ok(got)) => prop_assert_eq!(want, &*got),
                (None, Err(error)) => prop_assert_eq!(error.kind(), io::ErrorKind::UnexpectedEof),
                (want, got) => prop_assert!(false, "{:?} {:?}", want.is_some(), got.is_ok()),
            }
        }
    }
}

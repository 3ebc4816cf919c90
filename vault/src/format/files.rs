//! The files of a control-plane node: one message in one data frame, never compressed.
//!
//! Opened files are checked: their paths are absolute and lead nowhere else, and they ascend.

use super::{
    Bound, Compression, Expected, FinishedObject, FormatError, FrameBuffer, FrameClass, NewObject,
    ObjectContext, ObjectWriter, open_object,
};
use crate::format::keys::Keyring;
use crate::proto::{NodeFile, NodeFiles, ObjectKind};
use bytes::Bytes;
use prost::Message;
use zeroize::Zeroizing;

/// The most files of one node, and the most entries in each of its other lists.
pub const MAX_FILES: usize = 1_000;
/// The most bytes in all files of one node.
pub const MAX_FILES_BYTES: usize = 8 << 20;

impl std::fmt::Debug for NodeFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "NodeFile({:?})", self.path)
    }
}

/// Whether a path is absolute, has no part that is empty, `.` or `..`, and can be printed.
pub fn is_plain_path(path: &str) -> bool {
    let is_name = |part: &str| !matches!(part, "" | "." | "..");
    path.len() <= 1024
        && !path.contains(char::is_control)
        && path.strip_prefix('/').is_some_and(|rest| rest.split('/').all(is_name))
}

/// Checks the rules of the message; `Err` describes the first broken one.
pub fn check_files(node: &NodeFiles) -> Result<(), String> {
    let is_letter = |it: char| it.is_ascii_alphanumeric() || "-._".contains(it);
    if !(1..=253).contains(&node.node.len()) || !node.node.chars().all(is_letter) {
        return Err(format!("{:?} is not the name of a node", node.node));
    }
    let bytes: usize = node.files.iter().map(|file| file.content.len()).sum();
    let counts = [node.files.len(), node.omitted.len(), node.folders.len(), node.excluded.len()];
    if counts.iter().any(|count| *count > MAX_FILES) || bytes > MAX_FILES_BYTES {
        return Err("it has too many or too large files".to_owned());
    }
    let omitted = node.omitted.iter().map(|it| &it.path).chain(&node.excluded);
    let links = node.folders.iter().map(|folder| &folder.link).filter(|link| !link.is_empty());
    let folders = node.folders.iter().map(|folder| &folder.path).chain(links);
    let config = Some(&node.agent_config).filter(|it| !it.is_empty());
    let mut paths =
        node.files.iter().map(|it| &it.path).chain(omitted).chain(config).chain(folders);
    if let Some(path) = paths.find(|path| !is_plain_path(path)) {
        return Err(format!("{path:?} is not a plain, absolute path"));
    }
    if !node.files.is_sorted_by(|a, b| a.path < b.path) {
        return Err("its paths do not ascend".to_owned());
    }
    let has_special_bits = node.files.iter().any(|file| file.mode > 0o777)
        || node.folders.iter().any(|folder| folder.mode > 0o7777);
    if has_special_bits || node.omitted.iter().any(|it| it.reason.contains(char::is_control)) {
        return Err("a mode or a reason is not valid".to_owned());
    }
    Ok(())
}

/// Seals the files of a node; `context.data` must be set.
pub(crate) fn seal_files(
    context: &ObjectContext<'_>,
    new: NewObject,
    node: &NodeFiles,
) -> Result<(FinishedObject, Vec<u8>), FormatError> {
    let mut object = ObjectWriter::new(ObjectKind::Files, context, new, Vec::new())?;
    check_files(node).map_err(|reason| object.refused(reason.into()))?;
    let plain = Zeroizing::new(node.encode_to_vec());
    object.frame(FrameClass::Bucket, Compression::Never, &plain, true)?;
    object.finish(&[])
}

/// Opens and checks them. Their contents are wiped when the last of them is dropped.
pub fn open_files(
    bytes: &[u8],
    expected: &Expected<'_>,
    keyring: &Keyring,
) -> Result<NodeFiles, FormatError> {
    let object = open_object(bytes, expected, keyring)?;
    let [frame] = &object.frames[..] else {
        return Err(object.index_error("it does not have exactly one frame"));
    };
    let mut buffer = Zeroizing::new(FrameBuffer::new());
    let sealed = frame.slice(bytes).unwrap_or_default();
    let plain = object.frames_opener(keyring)?.open(sealed, frame, Bound::ByFrame, &mut buffer)?;
    let node = NodeFiles::decode(Bytes::from_owner(Zeroizing::new(plain.to_vec())))
        .map_err(|error| object.index_error(format!("its files cannot be decoded: {error}")))?;
    check_files(&node).map_err(|reason| object.index_error(reason))?;
    Ok(node)
}

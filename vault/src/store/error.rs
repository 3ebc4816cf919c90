//! Errors of stores, with one variant for each failure that callers handle differently.
//!
//! A message names the cause and then what to do. It never contains credentials or a URL with its
//! query.

use super::damage::Condition;
use super::error_response::{CREDENTIALS, ErrorResponse, server};
use std::error::Error as _;

/// What to do if a directory refuses a call.
const PERMISSIONS: &str =
    "check owner and permissions of the directory, and the user of this process";

/// What a store has denied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Denial {
    /// This call, because of the credentials or of one object.
    Rights,
    /// One object, which is archived, or forbidden while others can be read.
    Object,
    /// Something else, which the error names.
    Other,
}

/// Why a call to a store failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// No object has this name.
    #[error("{name}: does not exist in the store")]
    NotFound {
        /// The object's name, relative to the store's address.
        name: String,
    },
    /// The name of a create is taken, or another create runs at the same time: read the object
    /// back.
    #[error("{name}: exists already")]
    AlreadyExists {
        /// The object's name.
        name: String,
    },
    /// No response, or a temporary error. A write may or may not have taken effect. Try again.
    #[error(
        "{name}: the store cannot be reached: {detail}; try again, or check its address and the \
         network"
    )]
    Unreachable {
        /// The object's name.
        name: String,
        /// The message of the store or the network.
        detail: String,
    },
    /// The store asks for fewer calls. Unlike `Unreachable`, it responds, and waiting helps.
    #[error("{name}: the store is busy: {detail}; try again later")]
    Busy {
        /// The object's name.
        name: String,
        /// The store's message.
        detail: String,
    },
    /// The bucket does not exist.
    #[error("{name}: bucket {bucket:?} does not exist{server}; create it, or correct the address")]
    NoBucket {
        /// The object's name.
        name: String,
        /// The bucket.
        bucket: String,
        /// ` at HOST`, if that is known.
        server: String,
    },
    /// The disk of the store does not return what was written. Repeating the call does not help.
    #[error(
        "{name}: cannot be read: {detail}; the disk may be failing: check the system log, and run \
         `holdfast vault check`"
    )]
    Unreadable {
        /// The object's name.
        name: String,
        /// The system's message.
        detail: String,
    },
    /// The store refuses these credentials or this call.
    #[error("{name}: the store denies access: {detail}; {advice}")]
    Denied {
        /// The object's name.
        name: String,
        /// The cause.
        detail: String,
        /// What to do.
        advice: String,
        /// What is denied.
        kind: Denial,
    },
    /// A retention policy or a lock forbids replacing or deleting the object yet.
    #[error("{name}: the store's retention policy protects it: {detail}")]
    Retained {
        /// The object's name.
        name: String,
        /// The store's message.
        detail: String,
    },
    /// No space or quota left.
    #[error("{name}: the store is full: {detail}; free space or raise the quota")]
    Full {
        /// The object's name.
        name: String,
        /// The store's message.
        detail: String,
    },
    /// An object is larger than the reader allows, or shorter than the requested range.
    #[error("{name}: unexpected size: {detail}")]
    Size {
        /// The object's name.
        name: String,
        /// What was expected and found.
        detail: String,
    },
    /// The store lacks a required feature.
    #[error("{name}: the store does not support this: {detail}")]
    Unsupported {
        /// The object's name.
        name: String,
        /// What is missing.
        detail: String,
    },
    /// The directory of the address does not exist.
    #[error(
        "store address: the directory does not exist; is it mounted? Check the address, {path}. \
         For a first backup, `holdfast vault init` creates a vault"
    )]
    NoDirectory {
        /// The directory.
        path: String,
    },
    /// The address or the environment is not valid.
    #[error("store address: {detail}")]
    Configuration {
        /// What is wrong and what is expected.
        detail: String,
    },
}

impl StoreError {
    /// Whether the same call may succeed later.
    pub fn is_temporary(&self) -> bool {
        matches!(self, StoreError::Unreachable { .. } | StoreError::Busy { .. })
    }

    /// Whether the object is missing, unreadable, or has another length. Another attempt does not
    /// help.
    pub fn is_loss(&self) -> bool {
        use StoreError as E;
        matches!(self, E::NotFound { .. } | E::Unreadable { .. } | E::Size { .. })
    }

    /// Describes the loss of an object; `None` for errors that are not a loss.
    pub fn loss(&self) -> Option<String> {
        match self {
            StoreError::NotFound { .. } => Some("it is missing".to_owned()),
            error => error.is_loss().then(|| error.to_string()),
        }
    }

    /// Whether the store has the object but does not return it: it is archived, or forbidden while
    /// other objects can be read. That is no loss.
    pub fn is_unavailable(&self) -> bool {
        matches!(self, StoreError::Denied { kind: Denial::Object, .. })
    }

    /// Whether a reader must do without the object. Who deletes asks [`StoreError::is_loss`].
    pub fn is_lost_or_unavailable(&self) -> bool {
        self.is_loss() || self.is_unavailable()
    }

    /// Describes why an object is lost or unavailable; `None` for other errors.
    pub(crate) fn fault(&self) -> Option<String> {
        match self {
            StoreError::Denied { detail, advice, .. } if self.is_unavailable() => {
                Some(format!("it is unavailable ({detail}); {advice}"))
            }
            error => error.loss(),
        }
    }

    /// The condition of the object `name`, if this error says that it is unavailable.
    pub(crate) fn unavailability(&self, name: &str) -> Option<Condition> {
        let fault = self.fault().filter(|_| self.is_unavailable())?;
        Some(Condition::Unavailable(format!("{name}: {fault}")))
    }

    /// The error of an object in an archive.
    pub(super) fn archived(name: String) -> StoreError {
        let detail = "a lifecycle rule moved it to an archive".to_owned();
        let advice = "restore it from the archive first, and exclude vaults from such rules".into();
        StoreError::Denied { name, detail, advice, kind: Denial::Object }
    }

    /// Whether it is a refusal that may concern the credentials or only one object.
    pub(super) fn is_refusal(&self) -> bool {
        matches!(self, StoreError::Denied { kind: Denial::Rights, .. })
    }

    /// Turns a refusal into that of a single object. Other errors stay as they are.
    pub(super) fn into_forbidden(mut self) -> StoreError {
        if let StoreError::Denied { advice, kind: kind @ Denial::Rights, .. } = &mut self {
            *kind = Denial::Object;
            *advice = "other objects can be read, so check the permissions of this one".into();
        }
        self
    }

    /// Whether the object does not exist.
    pub fn is_not_found(&self) -> bool {
        matches!(self, StoreError::NotFound { .. })
    }

    /// A store lists an absent folder as empty, so a 404 comes from another server.
    pub(super) fn of_listing(self) -> StoreError {
        let StoreError::NotFound { name } = self else { return self };
        StoreError::Unreachable { name, detail: "it answers a listing with 404".to_owned() }
    }

    /// Whether the name was taken.
    pub fn is_already_exists(&self) -> bool {
        matches!(self, StoreError::AlreadyExists { .. })
    }
}

/// Converts object_store's error about object `name`.
pub(crate) fn classify(name: &str, error: &object_store::Error) -> StoreError {
    use object_store::Error as E;
    let text = error.to_string();
    if let Some((detail, advice)) = lacking_setting(&text, error) {
        let (name, advice) = (name.to_owned(), advice.to_owned());
        return StoreError::Denied { name, detail, advice, kind: Denial::Other };
    }
    let answer = ErrorResponse::find(&text);
    if let Some(known) = answer.and_then(|answer| answer.store_error(name)) {
        return known;
    }
    let name = name.to_owned();
    match error {
        E::NotFound { .. } => StoreError::NotFound { name },
        E::AlreadyExists { .. } => StoreError::AlreadyExists { name },
        E::NotImplemented { .. } | E::NotSupported { .. } => {
            StoreError::Unsupported { name, detail: brief(error) }
        }
        E::InvalidPath { .. } | E::UnknownConfigurationKey { .. } => {
            StoreError::Configuration { detail: brief(error) }
        }
        _ => match (answer, io_error(error)) {
            (None, Some(io)) => classify_io(name, io, server(&text)),
            // A directory's error for a range after the end.
            (None, None)
                if ["Requested range", "Out of range"].iter().any(|it| text.contains(it)) =>
            {
                StoreError::Size { name, detail: brief(error) }
            }
            _ => StoreError::Unreachable { name, detail: brief(error) },
        },
    }
}

/// Parts of the paths at which object_store asks the machine for credentials if it has none, and
/// what to do.
const NO_CREDENTIALS: [(&[&str], &str); 3] = [
    (
        &["/latest/api/token", "/latest/meta-data/iam/"],
        "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or put them into ~/.aws/credentials; a \
         machine at Amazon can have a role instead",
    ),
    (
        &["/metadata/identity/"],
        "set AZURE_STORAGE_KEY or AZURE_STORAGE_SAS_TOKEN; a machine in Azure can have a managed \
         identity instead",
    ),
    (
        &["/computeMetadata/"],
        "set GOOGLE_APPLICATION_CREDENTIALS; a machine at Google can have an account instead",
    ),
];

/// The cause and the advice if a call failed for lack of credentials or of a certificate authority.
fn lacking_setting(text: &str, error: &object_store::Error) -> Option<(String, &'static str)> {
    let is_asked = |paths: &[&str]| paths.iter().any(|path| text.contains(path));
    if let Some((_, advice)) = NO_CREDENTIALS.iter().find(|(paths, _)| is_asked(paths)) {
        return Some(("there are no credentials".to_owned(), advice));
    }
    if text.contains("Error reading federated token file") {
        let detail = "the federated token cannot be read".to_owned();
        return Some((detail, "check AZURE_FEDERATED_TOKEN_FILE"));
    }
    let advice = "if a private authority has signed the store's certificate, name its PEM file in \
                  SSL_CERT_FILE or, for S3, AWS_CA_BUNDLE";
    Some((brief(error), advice)).filter(|(cause, _)| cause.contains("invalid peer certificate"))
}

/// The same for a call that reads an object. A bad sector is permanent, unlike a network error.
/// Without this distinction, backups would fail for ever and a check would end at that object.
pub(crate) fn classify_read(name: &str, error: &object_store::Error) -> StoreError {
    match io_error(error) {
        Some(io) if is_bad_medium(io) => {
            StoreError::Unreadable { name: name.to_owned(), detail: brief(error) }
        }
        _ => classify(name, error),
    }
}

/// Whether the medium itself is damaged: EIO, EBADMSG, EUCLEAN and similar errors (errno.h).
pub(crate) fn is_bad_medium(error: &std::io::Error) -> bool {
    const EIO: i32 = 5;
    const EBADMSG: i32 = 74;
    const EUCLEAN: i32 = 117;
    const EREMOTEIO: i32 = 121;
    matches!(error.raw_os_error(), Some(EIO | EBADMSG | EUCLEAN | EREMOTEIO))
}

fn classify_io(name: String, error: &std::io::Error, server: Option<&str>) -> StoreError {
    use std::io::ErrorKind as K;
    let detail = match server {
        Some(server) => format!("{server}: {error}"),
        None => error.to_string(),
    };
    match error.kind() {
        K::StorageFull | K::QuotaExceeded | K::FileTooLarge => StoreError::Full { name, detail },
        K::PermissionDenied | K::ReadOnlyFilesystem => {
            let advice = if server.is_some() { CREDENTIALS } else { PERMISSIONS };
            StoreError::Denied { name, detail, advice: advice.to_owned(), kind: Denial::Rights }
        }
        K::Unsupported => StoreError::Unsupported { name, detail },
        K::NotFound => StoreError::NotFound { name },
        _ => StoreError::Unreachable { name, detail },
    }
}

/// The innermost I/O error, if there is one.
fn io_error(error: &object_store::Error) -> Option<&std::io::Error> {
    let mut found = None;
    let mut source = error.source();
    while let Some(inner) = source {
        if let Some(io) = inner.downcast_ref::<std::io::Error>() {
            found = Some(io);
        }
        source = inner.source();
    }
    found
}

/// The part of an error that is useful and safe to print: the server's message or the innermost
/// cause. The outer errors repeat the call with its URL.
pub(super) fn brief(error: &object_store::Error) -> String {
    let text = error.to_string();
    if let Some(answer) = ErrorResponse::find(&text) {
        return answer.brief();
    }
    let mut cause = None;
    let mut next = error.source();
    while let Some(inner) = next {
        cause = Some(inner.to_string());
        next = inner.source();
    }
    let cause = cause.unwrap_or_else(|| text.clone());
    shorten(match server(&text) {
        Some(server) => format!("{server}: {cause}"),
        None => cause,
    })
}

/// At most 300 characters.
pub(super) fn shorten(mut text: String) -> String {
    if let Some((cut, _)) = text.char_indices().nth(300) {
        text.truncate(cut);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn generic(text: &str) -> object_store::Error {
        object_store::Error::Generic { store: "S3", source: text.to_owned().into() }
    }

    #[test]
    fn network_errors_name_the_innermost_cause_and_the_server() {
        let text = "Error performing GET http://key:hidden@127.0.0.1:1/b/a?sig=hidden in 1ms - x";
        let io = std::io::Error::from_raw_os_error(111);
        let source = Box::new(Wrapped(text, io));
        let message =
            classify("a", &object_store::Error::Generic { store: "S3", source }).to_string();
        assert!(message.contains("127.0.0.1:1: Connection refused"), "{message}");
        assert!(!message.contains("hidden") && !message.contains("http"), "{message}");
    }

    #[test]
    fn a_failed_metadata_request_means_missing_credentials() {
        let error = generic(
            "Error performing PUT http://metadata/latest/api/token in 3s, after 2 retries - timeout",
        );
        let message = classify("s3://b/vault", &error).to_string();
        assert!(
            message.contains("no credentials") && message.contains("AWS_ACCESS_KEY_ID"),
            "{message}"
        );
    }

    #[derive(Debug, thiserror::Error)]
    #[error("{0}")]
    struct Wrapped(&'static str, #[source] std::io::Error);

    #[test]
    fn a_bad_sector_is_a_loss_and_not_a_temporary_error() {
        let io = |io| object_store::Error::Generic { store: "local", source: Box::new(io) };
        let error = io(std::io::Error::from_raw_os_error(5));
        let ours = classify_read("a", &error);
        assert!(ours.is_loss() && !ours.is_temporary(), "{ours}");
        assert!(classify("a", &error).is_temporary(), "a write may have taken effect");
        let reset = io(std::io::Error::from(std::io::ErrorKind::ConnectionReset));
        assert!(classify_read("a", &reset).is_temporary());
    }

    #[test]
    fn a_full_disk_is_not_a_temporary_error() {
        assert!(classify("a", &generic("reset")).is_temporary());
        let io = std::io::Error::from(std::io::ErrorKind::StorageFull);
        let error = object_store::Error::Generic { store: "local", source: Box::new(io) };
        assert!(matches!(classify("a", &error), StoreError::Full { .. }));
    }
}

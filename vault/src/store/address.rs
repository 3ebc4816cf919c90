//! Parses store addresses: a path, `file:///path`, or `s3://`, `az://` or `gs://bucket/prefix`.
//!
//! Parsing has no side effects: the folder for relative paths and the users' home directories are
//! arguments. In a path, every character is literal; in a URL, `%20` is a space. Anything else is
//! refused with a suggestion of the likely intended form, and never becomes a folder name. A
//! printed address is a single shell word, and every command parses it as the same place.
//! Credentials never occur in an address or in error messages about it.

mod mistyped;
#[cfg(test)]
mod tests;

use super::StoreError;
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, percent_encode};
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

/// The location of a vault.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Address {
    /// An absolute path on this machine.
    Local(PathBuf),
    /// A bucket, which Azure calls a container, and a prefix in it (empty: none).
    Bucket {
        /// Its interface.
        service: Service,
        /// The bucket's name.
        bucket: String,
        /// Without leading and trailing slashes.
        prefix: String,
    },
}

/// The interface of a bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Service {
    /// Amazon S3 and compatible servers.
    S3,
    /// Azure Blob Storage.
    Azure,
    /// Google Cloud Storage.
    Google,
}

impl Service {
    /// The beginning of its addresses.
    pub fn scheme(self) -> &'static str {
        match self {
            Service::S3 => "s3://",
            Service::Azure => "az://",
            Service::Google => "gs://",
        }
    }

    /// The beginning of its variables.
    pub(super) fn family(self) -> &'static str {
        match self {
            Service::S3 => "AWS_",
            Service::Azure => "AZURE_",
            Service::Google => "GOOGLE_",
        }
    }
}

/// Resolves what an address may leave out.
pub struct PathContext<'a> {
    /// The base of relative paths.
    pub folder: &'a Path,
    /// The home directory of a user by name. An empty name is the user that runs this process.
    pub home: &'a dyn Fn(&str) -> Option<PathBuf>,
}

/// ASCII characters that are printed as `%xx`, because URLs or shells interpret them.
const ENCODED: &AsciiSet = &CONTROLS
    .add(b' ')
    .add(b'!')
    .add(b'"')
    .add(b'#')
    .add(b'$')
    .add(b'%')
    .add(b'&')
    .add(b'\'')
    .add(b'(')
    .add(b')')
    .add(b'*')
    .add(b';')
    .add(b'<')
    .add(b'>')
    .add(b'?')
    .add(b'[')
    .add(b'\\')
    .add(b']')
    .add(b'`')
    .add(b'{')
    .add(b'|')
    .add(b'}');

impl Address {
    /// Parses an address.
    ///
    /// # Errors
    /// `Configuration`, with a form that works.
    pub fn parse(text: &OsStr, context: &PathContext<'_>) -> Result<Address, StoreError> {
        parse(text, context).map_err(|detail| StoreError::Configuration { detail })
    }

    /// The address of a folder in it.
    #[must_use]
    pub fn join(&self, folder: &str) -> Address {
        let mut joined = self.clone();
        match &mut joined {
            Address::Local(path) => path.push(folder),
            Address::Bucket { prefix, .. } if prefix.is_empty() => prefix.push_str(folder),
            Address::Bucket { prefix, .. } => *prefix = format!("{prefix}/{folder}"),
        }
        joined
    }

    /// Whether this is a directory that does not exist. `vault init` creates it.
    pub fn is_missing_folder(&self) -> bool {
        matches!(self, Address::Local(path) if !path.exists())
    }
}

fn parse(text: &OsStr, context: &PathContext<'_>) -> Result<Address, String> {
    let shown = text.to_string_lossy();
    let url = shown.trim();
    if url.is_empty() {
        return Err("it is empty; expected a path, file:///path or s3://bucket/prefix".to_owned());
    }
    let service = [Service::S3, Service::Azure, Service::Google]
        .into_iter()
        .find(|service| url.starts_with(service.scheme()));
    if service.is_some() || url.starts_with("file://") {
        if text.to_str().is_none() {
            return Err("a URL must be valid UTF-8: write other bytes as %xx".to_owned());
        }
        let rest = url.split_once("://").unwrap_or_default().1;
        return match service {
            Some(service) => bucket(service, rest),
            None => file(rest).map(Address::Local),
        };
    }
    if let Some(why) = mistyped::explain(&shown) {
        return Err(why);
    }
    let path = match text.as_bytes().strip_prefix(b"~") {
        None => PathBuf::from(text),
        Some(rest) => {
            let end = rest.iter().position(|byte| *byte == b'/').unwrap_or(rest.len());
            let (user, below) = rest.split_at(end);
            let user = String::from_utf8_lossy(user);
            let home = (context.home)(&user).ok_or_else(|| {
                format!(
                    "the home directory of ~{user} is unknown; write the absolute path, or \
                     ./~{user} for a folder with that name"
                )
            })?;
            let below = below.iter().position(|byte| *byte != b'/').map(|start| &below[start..]);
            home.join(OsStr::from_bytes(below.unwrap_or_default()))
        }
    };
    let address = Address::Local(normalized(&context.folder.join(path)));
    if shown.chars().any(char::is_control) {
        return Err(format!(
            "it contains a line break or another invisible character; remove it, or write \
             {address} if the folder really has that name"
        ));
    }
    Ok(address)
}

/// Removes `.` and doubled slashes. `..` stays, because after a symbolic link it leads elsewhere
/// than the text suggests.
fn normalized(path: &Path) -> PathBuf {
    path.components().collect()
}

/// Parses what follows `file://`.
fn file(rest: &str) -> Result<PathBuf, String> {
    let path = rest.strip_prefix("localhost").filter(|path| path.starts_with('/')).unwrap_or(rest);
    if !path.starts_with('/') {
        let path = if path.is_empty() { "path" } else { path };
        return Err(format!(
            "file:// needs an absolute path, with three slashes: file:///{path}; write a relative \
             path without file://: ./{path}"
        ));
    }
    if let Some(bad) = path.chars().find(|one| "?#".contains(*one)) {
        return Err(format!(
            "{bad:?} has a special meaning in a URL: write %{:02X} instead, or the path without \
             file://",
            u32::from(bad)
        ));
    }
    let bytes: Vec<u8> = percent_decode_str(path).collect();
    if bytes.contains(&0) {
        return Err("a path cannot contain %00".to_owned());
    }
    Ok(normalized(Path::new(&OsString::from_vec(bytes))))
}

/// Parses what follows a service's scheme.
fn bucket(service: Service, rest: &str) -> Result<Address, String> {
    let scheme = service.scheme();
    let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
    if rest.contains('?') || bucket.contains('@') {
        return Err(format!(
            "an address must not contain credentials or options; set them in the environment ({}*)",
            service.family()
        ));
    }
    if bucket.is_empty() {
        return Err(match prefix.trim_matches('/') {
            "" => format!("{scheme} needs a bucket: {scheme}bucket/prefix"),
            prefix => format!("{scheme} needs a bucket after its two slashes: {scheme}{prefix}"),
        });
    }
    if service == Service::S3 && (bucket.contains(':') || bucket.ends_with(".amazonaws.com")) {
        return Err(mistyped::server(bucket, prefix));
    }
    let named = |one: char| one.is_ascii_alphanumeric() || "-._".contains(one);
    if let Some(bad) = bucket.chars().find(|one| !named(*one)) {
        return Err(format!("a bucket's name cannot contain {bad:?}: {scheme}bucket/prefix"));
    }
    Ok(Address::Bucket {
        service,
        bucket: bucket.to_owned(),
        prefix: bucket_prefix(prefix.trim_matches('/'))?,
    })
}

/// Decodes the prefix in a bucket.
fn bucket_prefix(written: &str) -> Result<String, String> {
    let wrong =
        |detail: &str| format!("the prefix {written:?}: {detail}; use letters, digits, - and _");
    let prefix =
        percent_decode_str(written).decode_utf8().map_err(|_| wrong("it is not valid UTF-8"))?;
    // When the address is read again, these characters could not be distinguished from an encoded
    // character, a query or a fragment, and S3 servers interpret them differently.
    if let Some(bad) = prefix.chars().find(|one| one.is_control() || "%?#\\".contains(*one)) {
        return Err(wrong(&format!("it cannot contain {bad:?}")));
    }
    let empty = |part: &str| matches!(part, "" | "." | "..");
    if !prefix.is_empty() && prefix.split('/').any(empty) {
        return Err(wrong("one of its parts is empty or consists only of dots"));
    }
    Ok(prefix.into_owned())
}

impl std::fmt::Display for Address {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Address::Local(path) => {
                write!(f, "file://")?;
                write_encoded(f, path.as_os_str().as_bytes())
            }
            Address::Bucket { service, bucket, prefix } if prefix.is_empty() => {
                write!(f, "{}{bucket}", service.scheme())
            }
            Address::Bucket { service, bucket, prefix } => {
                write!(f, "{}{bucket}/", service.scheme())?;
                write_encoded(f, prefix.as_bytes())
            }
        }
    }
}

/// Writes the bytes percent-encoded, except letters and digits of all languages.
fn write_encoded(f: &mut std::fmt::Formatter<'_>, bytes: &[u8]) -> std::fmt::Result {
    for chunk in bytes.utf8_chunks() {
        for one in chunk.valid().chars() {
            let mut buffer = [0; 4];
            let text = one.encode_utf8(&mut buffer);
            match one.is_alphanumeric() {
                true => write!(f, "{text}")?,
                false => write!(f, "{}", percent_encode(text.as_bytes(), ENCODED))?,
            }
        }
        write!(f, "{}", percent_encode(chunk.invalid(), ENCODED))?;
    }
    Ok(())
}

//! Recognises addresses of other programs and typing errors, and suggests the likely intended form.
//!
//! Messages never repeat anything that may be a credential or an option.

/// Longest address that is repeated in a message.
const MAX_REPEATED: usize = 200;
/// Advice for addresses of other machines.
const MOUNT: &str = "a vault must be in a directory or in S3; mount the other machine's directory \
                     (NFS, sshfs) and use its path, such as /mnt/backup, or use s3://bucket/prefix";

/// Explains why `text` is not a path, with the form that works; `None` if it is a path.
pub(super) fn explain(text: &str) -> Option<String> {
    let trimmed = text.trim();
    let quoted = ['"', '\''].into_iter().find(|quote| trimmed.starts_with(*quote));
    if let Some(quote) = quoted.filter(|quote| trimmed.len() > 1 && trimmed.ends_with(*quote)) {
        return Some(format!("it includes quotation marks ({quote}): remove them"));
    }
    if trimmed.len() < text.len() && text.starts_with(char::is_whitespace) {
        return Some("it begins with a space: remove it".to_owned());
    }
    for scheme in ["s3", "file"] {
        let rest = text.strip_prefix(scheme).and_then(|rest| rest.strip_prefix("//"));
        if let Some(rest) = rest {
            return Some(format!("a colon is missing: {scheme}://{}", repeatable(rest)));
        }
    }
    let (scheme, rest) = text.split_once(':').filter(|(scheme, _)| !scheme.contains('/'))?;
    let suggestion = suggestion(scheme, rest);
    let path = match is_harmless(text) {
        true => format!(": ./{text}"),
        false => String::new(),
    };
    Some(format!(
        "{suggestion}. If a vault is already in a folder with this name, open it with ./ in \
         front{path}"
    ))
}

/// Handles `s3://SERVER/bucket/prefix`. The server belongs in a variable.
pub(super) fn server(host: &str, rest: &str) -> String {
    at_server("https", host, rest)
}

fn suggestion(scheme: &str, rest: &str) -> String {
    let known = scheme.to_ascii_lowercase();
    let below = rest.trim_start_matches(['/', '\\']);
    match known.as_str() {
        "s3" | "s3a" | "s3n" => match below.split_once("://") {
            Some((way, place)) => with_server(way, place),
            None => {
                let (first, more) = below.split_once('/').unwrap_or((below, ""));
                // Restic writes s3:SERVER/BUCKET, but a bucket's name may contain dots too.
                let is_server = first.contains(['.', ':']) || first == "localhost";
                match is_server && !more.is_empty() {
                    true => at_server("https", first, more),
                    false => format!("an S3 address must be written {}", s3(below)),
                }
            }
        },
        "http" | "https" => with_server(&known, below),
        "file" if rest.starts_with('/') => {
            format!("a directory must be written file:///{0} or /{0}", repeatable(below))
        }
        "file" => format!("a directory must be written ./{0} or file:///path", repeatable(below)),
        "b2" => format!(
            "use the S3 interface of Backblaze: {} with \
             AWS_ENDPOINT_URL=https://s3.REGION.backblazeb2.com",
            s3(&below.replacen(':', "/", 1))
        ),
        "az" | "azure" | "abfs" | "abfss" => {
            "an Azure address must be written az://container/prefix".to_owned()
        }
        "gs" | "gcs" => "a Google address must be written gs://bucket/prefix".to_owned(),
        "swift" => "swift: addresses are not supported; use its S3 interface: s3://bucket/prefix"
            .to_owned(),
        _ if scheme.len() == 1 && rest.starts_with(['/', '\\']) => format!(
            "Windows drives are not supported; write the path where the drive is mounted, such as \
             /mnt/{known}/{}",
            repeatable(&below.replace('\\', "/"))
        ),
        "sftp" | "ssh" | "scp" | "rsync" | "nfs" | "smb" | "cifs" | "ftp" | "rest" | "rclone"
        | "webdav" | "dav" => format!("{known}: addresses are not supported: {MOUNT}"),
        _ if scheme.contains('@') || rest.starts_with('/') && !rest.starts_with("//") => {
            format!("this is an address on another machine: {MOUNT}")
        }
        _ => format!(
            "{}: is not a known scheme; use a path, file:///path or s3://bucket/prefix",
            repeatable(scheme)
        ),
    }
}

/// Handles `https://…`: an S3 server followed by the bucket.
fn with_server(scheme: &str, place: &str) -> String {
    let place = place.trim_start_matches('/');
    let (host, rest) = place.split_once('/').unwrap_or((place, ""));
    at_server(scheme, host, rest)
}

fn at_server(scheme: &str, host: &str, rest: &str) -> String {
    let host = host.rsplit('@').next().unwrap_or_default();
    let Some(amazon) = host.strip_suffix(".amazonaws.com") else {
        return format!(
            "set the S3 server in a variable: {} with AWS_ENDPOINT_URL={scheme}://{host}",
            s3(rest)
        );
    };
    // s3.REGION, BUCKET.s3.REGION; the region may be missing.
    let (bucket, region) = match amazon.split_once(".s3") {
        Some((bucket, region)) => (Some(bucket), region),
        None => (None, amazon.trim_start_matches("s3")),
    };
    let address = match bucket {
        Some(bucket) => s3(&format!("{bucket}/{rest}")),
        None => s3(rest),
    };
    match region.trim_start_matches(['.', '-']) {
        "" => format!("an S3 address must be written {address}"),
        region => format!("an S3 address must be written {address}, with AWS_REGION={region}"),
    }
}

/// The address for the part after the server.
fn s3(rest: &str) -> String {
    match repeatable(rest.trim_matches('/')).as_str() {
        "" => "s3://bucket/prefix".to_owned(),
        rest => format!("s3://{rest}"),
    }
}

/// The part of a text that may be repeated: without a query, and empty if it may contain
/// credentials.
fn repeatable(text: &str) -> String {
    let text = text.split(['?', '#']).next().unwrap_or_default();
    match is_harmless(text) {
        true => text.to_owned(),
        false => String::new(),
    }
}

fn is_harmless(text: &str) -> bool {
    text.len() <= MAX_REPEATED
        && !text.contains(['@', '?', '#'])
        && !text.chars().any(char::is_control)
}

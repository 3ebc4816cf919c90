//! Store settings for all who use the agent's configuration: the variables of the process, or
//! those in `agent.env` beside the configuration, which systemd reads for the agent's unit.
//!
//! The file's `AWS_…` variables count only if the process has none, and likewise for the other
//! services. A file that cannot be read counts as missing.

use holdfast_vault::store::Environment;
use std::fs::File;
use std::io::Read;
use std::path::Path;
use zeroize::Zeroizing;

/// The file's name.
pub const FILE: &str = "agent.env";
/// The largest file that is read.
const MAX_BYTES: u64 = 64 << 10;

/// The settings for a configuration in `folder`; `None`: those of the process.
pub fn environment(folder: Option<&Path>) -> Environment {
    match folder.and_then(|folder| read(&folder.join(FILE))) {
        Some(text) => Environment::of_process().or(Environment::new(variables(&text), None)),
        None => Environment::of_process(),
    }
}

fn read(path: &Path) -> Option<Zeroizing<String>> {
    let mut text = Zeroizing::new(String::new());
    File::open(path).ok()?.take(MAX_BYTES).read_to_string(&mut text).ok()?;
    Some(text)
}

/// `NAME=value` lines as systemd reads them: quotes around a value are removed, and lines that
/// begin with `#` or `;` are comments. A leading `export`, which shells need, is accepted.
fn variables(text: &str) -> Vec<(String, String)> {
    let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim);
    let lines = lines.filter(|line| !line.starts_with(['#', ';']));
    let pairs = lines.filter_map(|line| line.split_once('='));
    let unquoted = |value: &str| {
        let value = value.trim();
        let quoted = ['"', '\''].iter().find_map(|quote| {
            value.strip_prefix(*quote).and_then(|value| value.strip_suffix(*quote))
        });
        quoted.unwrap_or(value).to_owned()
    };
    pairs
        .map(|(name, value)| {
            let name = name.trim();
            let name = name.strip_prefix("export ").unwrap_or(name).trim();
            (name.to_owned(), unquoted(value))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_read_as_systemd_and_a_shell_read_them() {
        let text = "\u{feff}# S3\r\nAWS_REGION = eu-1\r\n; AWS_A=1\nexport AWS_SECRET_ACCESS_KEY=\"a=b'c\"\n\nx\n";
        let expected = [("AWS_REGION", "eu-1"), ("AWS_SECRET_ACCESS_KEY", "a=b'c")];
        let expected = expected.map(|(name, value)| (name.to_owned(), value.to_owned()));
        assert_eq!(variables(text), expected);
    }

    #[test]
    fn a_missing_file_is_no_error() {
        assert!(read(Path::new("/nowhere/agent.env")).is_none());
    }
}

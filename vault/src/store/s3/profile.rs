//! Reads credentials from ~/.aws/credentials and ~/.aws/config, in the format of Amazon's own
//! tools.
//!
//! Both files are lists of `[sections]` with `name = value` lines. In `config`, sections are called
//! `[profile NAME]`. Indented lines belong to the value above them and are ignored. Values are
//! wiped when they are dropped. A profile that gets its keys in another way (single sign-on, a
//! command, a role) gives another error than one without keys.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::path::{Path, PathBuf};
use zeroize::Zeroizing;

/// Longest file that is read.
const LIMIT_BYTES: u64 = 1 << 20;
/// Settings that provide a profile's keys if the file has none.
const OTHER_SOURCES: [&str; 5] =
    ["sso_session", "sso_start_url", "credential_process", "role_arn", "web_identity_token_file"];

/// One profile's settings.
pub(super) struct Profile {
    name: String,
    /// Whether a variable has named it.
    is_chosen: bool,
    settings: BTreeMap<String, Zeroizing<String>>,
    /// The names of all profiles.
    known: BTreeSet<String>,
}

impl Profile {
    /// Reads the profile `wanted`, or `default`, from the files `credentials` and `config`.
    pub(super) fn read(files: &[Option<PathBuf>; 2], wanted: Option<&str>) -> Profile {
        let texts = files.each_ref().map(|file| file.as_deref().map(read).unwrap_or_default());
        let name = wanted.unwrap_or("default");
        Profile { is_chosen: wanted.is_some(), ..find(&texts[0], &texts[1], name) }
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.settings.get(name).map(|value| value.as_str()).filter(|value| !value.is_empty())
    }

    /// Whether it has keys.
    ///
    /// # Errors
    /// It was chosen, and does not exist or has no keys of its own.
    pub(super) fn logs_in(&self) -> Result<bool, String> {
        if self.get("aws_access_key_id").and(self.get("aws_secret_access_key")).is_some() {
            return Ok(true);
        }
        let (name, other) = (&self.name, OTHER_SOURCES.iter().find(|way| self.get(way).is_some()));
        let why = match other {
            Some(way) => format!(
                "profile {name:?} gets its credentials by {way}, which is not supported; export \
                 them to the environment: eval \"$(aws configure export-credentials --profile \
                 {name} --format env)\""
            ),
            None if self.known.contains(name) => format!(
                "profile {name:?} has no aws_access_key_id with an aws_secret_access_key in \
                 ~/.aws/credentials"
            ),
            None => {
                let known = Vec::from_iter(self.known.iter().cloned()).join(", ");
                let known = if known.is_empty() { "none".to_owned() } else { known };
                format!(
                    "profile {name:?} (AWS_PROFILE) is not in ~/.aws/credentials, which has: \
                     {known}"
                )
            }
        };
        match (self.is_chosen, other) {
            (true, _) => return Err(why),
            // The machine may have a role that provides credentials.
            (false, Some(_)) => tracing::warn!("{why}"),
            (false, None) => {}
        }
        Ok(false)
    }
}

/// A file's text; empty if the file does not exist.
fn read(file: &Path) -> Zeroizing<String> {
    let mut text = Zeroizing::new(String::new());
    let opened = std::fs::File::open(file);
    let outcome = opened.and_then(|opened| opened.take(LIMIT_BYTES).read_to_string(&mut text));
    match outcome {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            tracing::warn!("cannot read {}: {error}", file.display());
            Zeroizing::default()
        }
        _ => text,
    }
}

fn find(credentials: &str, config: &str, wanted: &str) -> Profile {
    let (mut settings, mut known) = (BTreeMap::new(), BTreeSet::new());
    // Values in `credentials` take precedence.
    for text in [config, credentials] {
        let mut here = false;
        for line in text.trim_start_matches('\u{feff}').lines() {
            if let Some(section) = line.trim().strip_prefix('[') {
                let name = section.split(']').next().unwrap_or_default().trim();
                let name = name.strip_prefix("profile ").unwrap_or(name).trim().trim_matches('"');
                here = name == wanted;
                known.insert(name.to_owned());
            } else if here
                && !line.starts_with([' ', '\t', '#', ';'])
                && let Some((name, value)) = line.split_once('=')
            {
                let value = Zeroizing::new(value.trim().to_owned());
                settings.insert(name.trim().to_ascii_lowercase(), value);
            }
        }
    }
    Profile { name: wanted.to_owned(), is_chosen: false, settings, known }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CREDENTIALS: &str = "\u{feff}# written by hand\r\n[default]\r\naws_access_key_id = AKIA1\r\n\
        aws_secret_access_key=a/b+c=\r\n\r\n[prod]\r\nAWS_ACCESS_KEY_ID=AKIA2\r\n\
        aws_secret_access_key = two\r\naws_session_token = t==\r\n";
    const CONFIG: &str = "[default]\nregion = eu-west-1\ns3 =\n  region = wrong\n\
        [profile prod]\nendpoint_url = https://s3.example.com\n[profile office]\nsso_session = o\n";

    fn keys(profile: &Profile) -> (&str, &str) {
        (profile.get("aws_access_key_id").unwrap(), profile.get("aws_secret_access_key").unwrap())
    }

    #[test]
    fn a_profile_combines_both_files() {
        let profile = find(CREDENTIALS, CONFIG, "default");
        assert_eq!(keys(&profile), ("AKIA1", "a/b+c="));
        assert_eq!(profile.get("region"), Some("eu-west-1"));
        assert_eq!(profile.known.into_iter().collect::<Vec<_>>(), ["default", "office", "prod"]);
        let profile = find(CREDENTIALS, CONFIG, "prod");
        assert_eq!(keys(&profile), ("AKIA2", "two"));
        assert_eq!(profile.get("aws_session_token"), Some("t=="));
        assert_eq!(profile.get("endpoint_url"), Some("https://s3.example.com"));
    }

    #[test]
    fn a_profile_without_keys_gives_advice() {
        let folder = tempfile::tempdir().unwrap();
        let files = ["credentials", "config"].map(|name| Some(folder.path().join(name)));
        assert!(
            !Profile::read(&files, None).logs_in().unwrap(),
            "no files and no requested profile"
        );
        std::fs::write(folder.path().join("credentials"), CREDENTIALS).unwrap();
        std::fs::write(folder.path().join("config"), CONFIG).unwrap();
        for (wanted, words) in [
            ("office", "export-credentials --profile office"),
            ("prdo", "which has: default, office, prod"),
        ] {
            let why = Profile::read(&files, Some(wanted)).logs_in().err().unwrap();
            assert!(why.contains(words), "{why}");
        }
        assert_eq!(keys(&Profile::read(&files, Some("prod"))).1, "two");
    }
}

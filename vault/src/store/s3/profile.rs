//! Reads credentials from ~/.aws/credentials and ~/.aws/config, in the format of Amazon's own
//! tools.
//!
//! Both files are lists of `[sections]` with `name = value` or `name: value`. In `config`, they are
//! `[profile NAME]`. Lines with a deeper indent belong to the setting above them. Values are
//! wiped when they are dropped. A profile that gets its keys in another way (single sign-on, a
//! command, a role) gives another error than one without keys.

use crate::store::environment::read_file;
use holdfast_policies::document::read_text;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use zeroize::Zeroizing;

/// Settings that provide a profile's keys if the file has none.
const OTHER_SOURCES: [&str; 5] =
    ["sso_session", "sso_start_url", "credential_process", "role_arn", "web_identity_token_file"];

/// One profile's settings.
pub(super) struct Profile {
    name: String,
    /// Whether a variable has named it.
    is_chosen: bool,
    settings: BTreeMap<String, Zeroizing<String>>,
    /// For each `[services NAME]`, the URL that it has for S3.
    services: BTreeMap<String, Option<String>>,
    /// The names of all profiles.
    known: BTreeSet<String>,
}

/// The setting for an `endpoint_url` that is indented below `s3 =`.
const NESTED: &str = "s3.endpoint_url";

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

    /// The URL of its S3 server.
    ///
    /// # Errors
    /// It names a section that is missing.
    pub(super) fn server(&self) -> Result<Option<&str>, String> {
        let own = self.get(NESTED).or(self.get("endpoint_url"));
        let Some(section) = self.get("services") else { return Ok(own) };
        let found = self.services.get(section).ok_or_else(|| {
            format!("profile {:?} names [services {section}], which ~/.aws/config lacks", self.name)
        })?;
        Ok(found.as_deref().or(own))
    }

    /// Whether it has keys.
    ///
    /// # Errors
    /// It was chosen, and does not exist or has no keys of its own; or it has a role.
    pub(super) fn logs_in(&self) -> Result<bool, String> {
        let has_keys =
            self.get("aws_access_key_id").and(self.get("aws_secret_access_key")).is_some();
        // With a role, its keys are only good for assuming that.
        if has_keys && self.get("role_arn").is_none() {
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
        match (self.is_chosen || has_keys, other) {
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
    let text = read_file(file).and_then(|bytes| read_text(&bytes).map_err(std::io::Error::other));
    text.unwrap_or_else(|error| {
        if error.kind() != std::io::ErrorKind::NotFound {
            tracing::warn!("cannot read {}: {error}", file.display());
        }
        Zeroizing::default()
    })
}

fn find(credentials: &str, config: &str, wanted: &str) -> Profile {
    let (mut settings, mut services, mut known) =
        (BTreeMap::new(), BTreeMap::new(), BTreeSet::new());
    // Values in `credentials` take precedence.
    for text in [config, credentials] {
        // The section, and the indent and the name of the last setting in it.
        let (mut section, mut outer) = (("", ""), None::<(usize, &str)>);
        for line in text.lines() {
            let (indent, line) = (line.len() - line.trim_start().len(), line.trim());
            let parent = outer.filter(|(own, _)| *own < indent).map(|(_, name)| name);
            if let Some(title) = line.strip_prefix('[') {
                let title = title.split(']').next().unwrap_or_default().trim();
                let kind =
                    title.split_once(' ').filter(|it| ["profile", "services"].contains(&it.0));
                let (kind, name) = kind.unwrap_or(("profile", title));
                (section, outer) = ((kind, name.trim().trim_matches('"')), None);
                match kind {
                    "services" => _ = services.entry(section.1.to_owned()).or_default(),
                    _ => _ = known.insert(section.1.to_owned()),
                }
            } else if let Some((name, value)) = line.split_once(['=', ':'])
                && !line.starts_with(['#', ';'])
            {
                let (name, value) = (name.trim(), value.trim());
                outer = outer.filter(|_| parent.is_some()).or(Some((indent, name)));
                let is_of_s3 = parent.is_some_and(|parent| parent.eq_ignore_ascii_case("s3"))
                    && name.eq_ignore_ascii_case("endpoint_url");
                match (section, parent) {
                    (("profile", own), None) if own == wanted => {
                        settings
                            .insert(name.to_ascii_lowercase(), Zeroizing::new(value.to_owned()));
                    }
                    _ if !is_of_s3 => {}
                    (("profile", own), _) if own == wanted => {
                        settings.insert(NESTED.to_owned(), Zeroizing::new(value.to_owned()));
                    }
                    (("services", own), _) => {
                        services.insert(own.to_owned(), Some(value.to_owned()));
                    }
                    _ => {}
                }
            }
        }
    }
    Profile { name: wanted.to_owned(), is_chosen: false, settings, services, known }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CREDENTIALS: &str = "# written by hand\r\n[default]\r\naws_access_key_id = AKIA1\r\n\
        aws_secret_access_key=a/b+c=\r\n\r\n[prod]\r\nAWS_ACCESS_KEY_ID=AKIA2\r\n\
        aws_secret_access_key = two\r\naws_session_token = t==\r\n";
    const CONFIG: &str = "[default]\nregion = eu-west-1\ns3 =\n  region = wrong\n\
        [profile prod]\nendpoint_url = https://s3.example.com\n[profile office]\nsso_session = o\n";

    fn keys(profile: &Profile) -> (&str, &str) {
        (profile.get("aws_access_key_id").unwrap(), profile.get("aws_secret_access_key").unwrap())
    }

    #[test]
    fn the_server_for_s3_comes_before_the_general_one() {
        for rest in ["s3 =", "services = a\n[services a]\nS3 ="] {
            let config = format!("[default]\nendpoint_url = all\n{rest}\n  endpoint_url = own\n");
            assert_eq!(find("", &config, "default").server(), Ok(Some("own")), "{rest}");
        }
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
    fn the_server_for_s3_goes_before_that_for_all_services() {
        let server = |config: &str| {
            let config = format!("[default]\n  endpoint_url: http://all\n{config}");
            find("", &config, "default").server().map(|url| url.unwrap().to_owned())
        };
        let services = "  services = own\n[services own]\nsts =\n  endpoint_url = http://sts\n";
        assert_eq!(server("").unwrap(), "http://all");
        assert_eq!(server(services).unwrap(), "http://all");
        assert_eq!(
            server(&format!("{services}s3 =\n\tendpoint_url=http://s3")).unwrap(),
            "http://s3"
        );
        assert!(server("services = own").unwrap_err().contains("[services own]"));
    }

    #[test]
    fn the_keys_beside_a_role_are_not_used() {
        let why =
            find(CREDENTIALS, "[default]\nrole_arn = arn:aws:iam::1:role/a", "default").logs_in();
        assert!(why.unwrap_err().contains("role_arn"));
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

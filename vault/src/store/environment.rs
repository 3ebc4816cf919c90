//! The variables that give the endpoints and credentials of stores. Values are never printed.

use super::address::{Address, Service};
use super::{azure, google, s3};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use zeroize::Zeroizing;

/// The beginnings of the names that count. Each is a family of its own.
const FAMILIES: [&str; 6] = ["AWS_CA_BUNDLE", "AWS_", "AZURE_", "GOOGLE_", "REPLICA", CA_FILE];
/// Names further certificate authorities for every store.
pub(super) const CA_FILE: &str = "SSL_CERT_FILE";
/// The variables that name a file which is read when a store is opened: one with authorities or
/// settings, and one with credentials.
const PUBLIC_FILES: [&str; 3] = [CA_FILE, "AWS_CA_BUNDLE", "AWS_CONFIG_FILE"];
const SECRET_FILES: [&str; 4] = [
    "AWS_SHARED_CREDENTIALS_FILE",
    "GOOGLE_APPLICATION_CREDENTIALS",
    "GOOGLE_SERVICE_ACCOUNT",
    "GOOGLE_SERVICE_ACCOUNT_PATH",
];
/// The variables that say where a store is, and not who logs in there.
const REGIONS: [&str; 2] = ["AWS_REGION", "AWS_DEFAULT_REGION"];
const ACCOUNTS: [&str; 3] =
    ["AZURE_STORAGE_ACCOUNT", "AZURE_STORAGE_ACCOUNT_NAME", "AZURE_STORAGE_ENDPOINT"];
/// What the agent's unit does not see.
const HIDDEN_FOLDERS: [&str; 5] = ["/home", "/root", "/run/user", "/tmp", "/var/tmp"];
/// Longest such file.
const MAX_FILE_BYTES: u64 = 4 << 20;
/// The beginnings of the names that may hold a secret. Not all of `AZURE_` and `GOOGLE_`, because
/// other programs have settings there, such as GOOGLE_CHAT_WEBHOOK.
const SECRETS: [&str; 8] = [
    "AWS_",
    "AZURE_STORAGE_",
    "AZURE_CLIENT_SECRET",
    "AZURE_FABRIC_SESSION_TOKEN",
    "AZURE_FEDERATED_TOKEN_FILE",
    "GOOGLE_APPLICATION_CREDENTIALS",
    "GOOGLE_SERVICE_ACCOUNT",
    "GOOGLE_BEARER_TOKEN",
];
/// The variables that choose a proxy, in either case. HTTP clients read them from the process.
const PROXIES: [&str; 4] = ["HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY", "NO_PROXY"];
/// Stands above them in a file, and keeps that file out of the vault. The proxy's password cannot
/// serve for that: kubeadm and k3s copy it into files that a recovery needs.
const PROXY_HEADING: &str = "# The proxy of the Holdfast agent. This file is never backed up.";

/// The store settings of a process: its variables, and the home directory with ~/.aws.
#[derive(Clone, Default)]
pub struct Environment {
    variables: BTreeMap<String, String>,
    /// Only those of the process, since no others take effect.
    proxies: BTreeMap<String, String>,
    pub(super) home: Option<PathBuf>,
}

impl std::fmt::Debug for Environment {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.variables.keys()).finish()
    }
}

impl Environment {
    /// The settings of this process.
    pub fn of_process() -> Environment {
        let variables = std::env::vars_os().filter_map(|(name, value)| {
            Some((name.into_string().ok()?, value.into_string().ok()?))
        });
        let (proxies, variables): (BTreeMap<_, _>, _) =
            variables.partition(|(name, value)| Environment::is_proxy(name) && !value.is_empty());
        Environment { proxies, ..Environment::new(variables, std::env::home_dir()) }
    }

    /// Whether a variable of this name chooses a proxy.
    pub fn is_proxy(name: &str) -> bool {
        PROXIES.iter().any(|proxy| name.eq_ignore_ascii_case(proxy))
    }

    /// Uses these variables, except empty ones and those that concern no store.
    pub fn new(
        variables: impl IntoIterator<Item = (String, String)>,
        home: Option<PathBuf>,
    ) -> Environment {
        let variables = variables
            .into_iter()
            .map(|(name, value)| (name, value.trim().to_owned()))
            .filter(|(name, value)| family(name).is_some() && !value.is_empty());
        Environment { variables: variables.collect(), proxies: BTreeMap::new(), home }
    }

    /// Adds the variables of `other`. Two logins at one service are never mixed, and neither are
    /// the settings for two servers. But one may have the login, and the other a region or an
    /// account.
    pub fn or(mut self, mut other: Environment) -> Environment {
        let of_aws = self.s3_endpoint() == other.s3_endpoint();
        let account = |all: &Environment| ACCOUNTS.map(|name| all.get(name).map(str::to_owned));
        let of_azure = self.get(azure::CONNECTION_STRING).is_none()
            && (account(&self) == account(&other)
                || account(&self) == [None, None, None]
                || account(&other) == [None, None, None]
                    && other.get(azure::CONNECTION_STRING).is_none());
        other.variables.retain(|name, _| {
            let may_mix = match family(name) {
                Some("AWS_") => of_aws,
                Some("AZURE_") => of_azure,
                _ => false,
            };
            let mut own = self.variables.keys().filter(|own| family(own) == family(name));
            own.all(|own| may_mix && is_place(own) != is_place(name))
        });
        self.variables.append(&mut other.variables);
        self.proxies.append(&mut other.proxies);
        Environment { home: self.home.or(other.home), ..self }
    }

    fn s3_endpoint(&self) -> Option<&str> {
        s3::ENDPOINTS.iter().find_map(|name| self.get(name))
    }

    /// The same with variables for what these stores take from the home directory, which the
    /// agent's unit does not see. The vault comes first, and then its replicas.
    #[must_use]
    pub fn without_home<'a>(&self, stores: impl IntoIterator<Item = &'a Address>) -> Environment {
        let mut all = Environment { home: None, ..self.clone() };
        for (number, address) in stores.into_iter().enumerate() {
            let prefix = Some(format!("REPLICA{number}_")).filter(|prefix| self.has_any(prefix));
            let own = self.clone().for_replica(number);
            let found = match address {
                Address::Bucket { service: Service::S3, .. } => s3::variables_of_profile(&own),
                Address::Bucket { service: Service::Google, .. } => google::file_of_gcloud(&own),
                _ => Vec::new(),
            };
            for (name, value) in found {
                let name = format!("{}{name}", prefix.as_deref().unwrap_or_default());
                all.variables.insert(name, value);
            }
        }
        all
    }

    /// Whether this variable names a file that the agent's unit would not find.
    pub fn names_hidden_file(name: &str, value: &str) -> bool {
        PUBLIC_FILES.iter().chain(&SECRET_FILES).any(|known| name.ends_with(known))
            && is_hidden(Path::new(value))
    }

    /// Adds the variables that a file has `now`. Where this process was started with what the file
    /// had `at_start`, as systemd does it, the file's newer values win.
    pub fn following(mut self, at_start: &Environment, now: Environment) -> Environment {
        // systemd takes backslashes for escapes.
        let plain = |value: &String| value.replace('\\', "");
        for group in FAMILIES {
            let is_in = |(name, _): &(&String, &String)| family(name) == Some(group);
            let old: Vec<_> = at_start.variables.iter().filter(is_in).collect();
            let is_own = |(name, value): &(&String, &String)| {
                self.variables.get(*name).is_some_and(|own| plain(own) == plain(value))
            };
            let new: Vec<_> = now.variables.iter().filter(is_in).collect();
            if !old.is_empty() && !new.is_empty() && old.iter().all(is_own) {
                self.variables.retain(|name, _| !old.iter().any(|(known, _)| *known == name));
                self.variables.extend(new.into_iter().map(|(a, b)| (a.clone(), b.clone())));
            }
        }
        self.or(now)
    }

    /// Whether both have the same endpoints and accounts of Azure.
    pub fn has_servers_of(&self, other: &Environment) -> bool {
        let is_server = |(name, _): &(&String, &String)| {
            name.contains("ENDPOINT")
                || ["BASE_URL", "STORAGE_ACCOUNT", "STORAGE_ACCOUNT_NAME"]
                    .iter()
                    .any(|end| name.ends_with(end))
        };
        self.variables.iter().filter(is_server).eq(other.variables.iter().filter(is_server))
    }

    /// Whether it has no variable.
    pub fn is_empty(&self) -> bool {
        self.variables.is_empty()
    }

    /// Whether it has a variable that begins so.
    pub(super) fn has_any(&self, family: &str) -> bool {
        self.variables.keys().any(|name| name.starts_with(family))
    }

    /// Changes with the variables, and with the files that they name.
    pub(super) fn digest(&self) -> [u8; 32] {
        let mut hash = Sha256::new();
        for (name, value) in &self.variables {
            [name, "=", value, "\0"].iter().for_each(|part| hash.update(part));
        }
        let named = PUBLIC_FILES
            .iter()
            .chain(&SECRET_FILES)
            .filter_map(|name| self.get(name))
            .map(PathBuf::from);
        for file in named.chain(self.home.as_ref().map(|home| home.join(".aws/credentials"))) {
            hash.update(&*read_file(&file).unwrap_or_default());
        }
        hash.finalize().into()
    }

    /// The settings for replica `number`, from 1: only the variables that begin with `REPLICA1_`,
    /// without that beginning, if there are any.
    pub fn for_replica(self, number: usize) -> Environment {
        let prefix = format!("REPLICA{number}_");
        let own = self.variables.iter().filter_map(|(name, value)| {
            Some((name.strip_prefix(&prefix)?.to_owned(), value.clone()))
        });
        let mut own = Environment::new(own, self.home.clone());
        // The default profile may name the vault's server, which must not get the replica's keys.
        let has = |names: &[&str]| names.iter().any(|name| own.get(name).is_some());
        let chooses =
            ["AWS_PROFILE", "AWS_DEFAULT_PROFILE", "AWS_CONFIG_FILE", s3::IGNORES_PROFILE_SERVER];
        if (has(&["AWS_ACCESS_KEY_ID"]) || has(&s3::PROVIDERS.map(|it| it.0))) && !has(&chooses) {
            own.variables.insert(s3::IGNORES_PROFILE_SERVER.to_owned(), "true".to_owned());
        }
        let shared = self.get(CA_FILE).map(|file| (CA_FILE.to_owned(), file.to_owned()));
        if own.is_empty() { self } else { own.or(Environment::new(shared, None)) }
    }

    /// Whether a variable of this name may hold a secret of the store or of a replica.
    pub fn may_hold_secret(name: &str) -> bool {
        let replica = name.strip_prefix("REPLICA");
        replica.is_some_and(|rest| rest.starts_with(|first: char| first.is_ascii_digit()))
            || SECRETS.iter().any(|secret| name.starts_with(secret))
    }

    /// The secret values, the contents of the files with credentials, and the proxy's heading.
    pub fn secrets(&self) -> Vec<Zeroizing<Vec<u8>>> {
        let home = self.home.iter().map(|home| home.join(".aws/credentials"));
        let (mut files, mut secrets) = (Vec::from_iter(home), Vec::new());
        for (name, value) in &self.variables {
            if SECRET_FILES.iter().any(|file| name.ends_with(file)) {
                files.push(value.into());
            } else if ["_KEY", "SECRET", "TOKEN"].iter().any(|end| name.ends_with(end)) {
                secrets.push(Zeroizing::new(value.clone().into_bytes()));
            }
        }
        secrets.extend(files.iter().filter_map(|file| read_file(file).ok()));
        secrets.push(Zeroizing::new(PROXY_HEADING.into()));
        secrets
    }

    /// The variables, with those of the proxy, as the lines of an environment file.
    pub fn as_file(&self) -> Zeroizing<String> {
        let proxy = self.proxy_as_file();
        let room = self.variables.iter().map(|(name, value)| name.len() + value.len() + 4);
        let mut text = Zeroizing::new(String::with_capacity(room.sum::<usize>() + proxy.len()));
        for (name, value) in &self.variables {
            text.extend([name, "='"]);
            // A key in JSON may have several lines.
            text.extend(value.chars().map(|it| if it.is_control() { ' ' } else { it }));
            text.push_str("'\n");
        }
        text.push_str(&proxy);
        text
    }

    /// Only the lines about the proxy; empty if the process has none.
    pub fn proxy_as_file(&self) -> Zeroizing<String> {
        let mut text = Zeroizing::new(String::new());
        if !self.proxies.is_empty() {
            text.extend([PROXY_HEADING, "\n"]);
        }
        for (name, value) in &self.proxies {
            // A quote can only be part of a URL's user or password.
            let value = value.replace('\'', "%27").replace(char::is_control, " ");
            text.extend([name.as_str(), "='", value.as_str(), "'\n"]);
        }
        text
    }

    /// The variables of a family that object_store knows.
    pub(super) fn settings<K: FromStr>(&self, family: &str) -> impl Iterator<Item = (K, &String)> {
        let own = self.variables.iter().filter(move |(name, _)| name.starts_with(family));
        own.filter_map(|(name, value)| Some((name.to_ascii_lowercase().parse().ok()?, value)))
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.variables.get(name).map(String::as_str)
    }
}

/// Reads a file that a variable names.
pub(super) fn read_file(path: &Path) -> std::io::Result<Zeroizing<Vec<u8>>> {
    let file = std::fs::File::open(path)?;
    let length = file.metadata()?.len();
    if length > MAX_FILE_BYTES {
        return Err(std::io::Error::other("it is larger than 4 MiB"));
    }
    let mut bytes = Zeroizing::new(Vec::with_capacity(usize::try_from(length).unwrap_or(0) + 1));
    file.take(MAX_FILE_BYTES).read_to_end(&mut bytes)?;
    Ok(bytes)
}

pub(super) fn is_hidden(path: &Path) -> bool {
    path.is_relative() || HIDDEN_FOLDERS.iter().any(|folder| path.starts_with(folder))
}

fn is_place(name: &str) -> bool {
    REGIONS.contains(&name) || ACCOUNTS.contains(&name)
}

fn family(name: &str) -> Option<&'static str> {
    FAMILIES.into_iter().find(|family| name.starts_with(family))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(pairs: &[(&str, &str)]) -> Environment {
        Environment::new(
            pairs.iter().map(|(name, value)| (name.to_string(), value.to_string())),
            None,
        )
    }

    #[test]
    fn a_file_renews_only_what_the_process_got_from_it() {
        let start = of(&[("AWS_ACCESS_KEY_ID", "old"), ("AWS_SESSION_TOKEN", "old")]);
        let now = of(&[("AWS_ACCESS_KEY_ID", "new")]);
        let seen = |process: Environment| {
            let all = process.following(&start, now.clone());
            ["AWS_ACCESS_KEY_ID", "AWS_SESSION_TOKEN", "AWS_REGION"]
                .map(|name| all.get(name).unwrap_or("-").to_owned())
        };
        let mut exported = start.clone();
        exported.variables.insert("AWS_REGION".into(), "own".into());
        assert_eq!(seen(exported), ["new", "-", "own"]);
        assert_eq!(seen(of(&[])), ["new", "-", "-"]);
        assert_eq!(seen(of(&[("AWS_ACCESS_KEY_ID", "own")])), ["own", "-", "-"]);
    }

    #[test]
    fn a_region_or_an_account_goes_with_another_login_for_the_same_server() {
        let parse = |text: &str| {
            let short = text.replace("A_", "AZURE_STORAGE_");
            of(&Vec::from_iter(short.split(' ').filter_map(|pair| pair.split_once('='))))
        };
        for (first, second, added) in [
            ("AWS_ROLE_ARN=a", "AWS_REGION=b AWS_ACCESS_KEY_ID=b", "AWS_REGION=b"),
            ("AWS_REGION=a", "AWS_DEFAULT_REGION=b AWS_ACCESS_KEY_ID=b", "AWS_ACCESS_KEY_ID=b"),
            ("AWS_ROLE_ARN=a", "AWS_REGION=b AWS_ENDPOINT_URL=b", ""),
            ("AWS_ENDPOINT=a", "AWS_REGION=b", ""),
            ("AWS_REGION=a", "AWS_ACCESS_KEY_ID=b AWS_ENDPOINT=b", ""),
            ("AZURE_CLIENT_ID=a", "A_ACCOUNT=b A_ENDPOINT=b A_KEY=b", "A_ACCOUNT=b A_ENDPOINT=b"),
            ("A_ACCOUNT=a", "AZURE_CLIENT_ID=b", "AZURE_CLIENT_ID=b"),
            ("A_ACCOUNT=a", "A_ACCOUNT=a A_KEY=b", "A_KEY=b"),
            ("A_ACCOUNT=a", "A_ACCOUNT=b A_KEY=b", ""),
            ("A_ACCOUNT=a", "A_CONNECTION_STRING=b", ""),
            ("A_CONNECTION_STRING=a", "A_ACCOUNT=b", ""),
        ] {
            let expected = parse(&format!("{first} {added}")).variables;
            assert_eq!(parse(first).or(parse(second)).variables, expected, "{first}, {second}");
        }
    }

    #[test]
    fn a_unit_gets_only_the_profile_and_the_key_that_its_stores_use() {
        let home = tempfile::tempdir_in("/tmp").unwrap();
        let gcloud = ".config/gcloud/application_default_credentials.json";
        let keys = "aws_access_key_id = id\naws_secret_access_key = ";
        for (path, text) in [
            (".aws/credentials", format!("[default]\n{keys}one\n[far]\n{keys}two\n")),
            (".aws/config", "[default]\nregion = north\n".to_owned()),
            (gcloud, "{}".to_owned()),
        ] {
            let path = home.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        let file = |pairs: &[(&str, &str)], stores: &[&str]| {
            let own = Environment { home: Some(home.path().into()), ..of(pairs) };
            let parse = |url: &&str| crate::store::locate::from_argument(url.as_ref()).unwrap();
            own.without_home(&Vec::from_iter(stores.iter().map(parse))).as_file().to_string()
        };
        assert_eq!(file(&[], &["/srv/vault", "az://backups"]), "");
        assert!(file(&[], &["gs://backups"]).ends_with(&format!("{gcloud}'\n")));
        let both = file(&[("REPLICA1_AWS_PROFILE", "far")], &["s3://near", "s3://far"]);
        for line in ["\nAWS_SECRET_ACCESS_KEY='one'", "1_AWS_SECRET_ACCESS_KEY='two'", "'north'"] {
            assert!(both.contains(line), "{both}");
        }
        let exported = file(&[("AWS_ACCESS_KEY_ID", "own")], &["s3://near"]);
        assert_eq!(exported, "AWS_ACCESS_KEY_ID='own'\nAWS_REGION='north'\n");
    }

    #[test]
    fn accounts_are_never_mixed() {
        let file = of(&[
            ("AWS_ACCESS_KEY_ID", "file"),
            ("AZURE_CLIENT_ID", "file"),
            ("REPLICA2_AWS_REGION", "far"),
        ]);
        let all = of(&[("AWS_PROFILE", "own")]).or(file);
        assert_eq!(
            (all.get("AWS_ACCESS_KEY_ID"), all.get("AZURE_CLIENT_ID")),
            (None, Some("file"))
        );
        assert_eq!(all.clone().for_replica(1).get("AWS_PROFILE"), Some("own"));
        let second = all.for_replica(2);
        assert_eq!((second.get("AWS_REGION"), second.get("AWS_PROFILE")), (Some("far"), None));
    }
}

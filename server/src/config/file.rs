//! The configuration file: YAML with the flags' names as keys, and groups for TLS, sockets and
//! discovery.
//!
//! Invariants:
//! - A file that upstream accepts has the same meaning here. Upstream converts it to JSON with
//!   sorted keys, so the last of two equal keys counts, and upper and lower case are the same.
//! - Whatever has no effect causes a warning.
//!
//! Unlike upstream, unknown keys and a second YAML document cause a warning, numbers and booleans
//! are accepted as text (`1.10` becomes `1.1`), and `!!binary` is not decoded.

use super::flags::{self, Flag, Kind};
use super::values::{Value, Values};
use super::{ConfigError, Notice};
use crate::log::Level;
use holdfast_policies::document::{LONGEST_BYTES, Node, read_document};
use std::collections::BTreeMap;
use std::io::{self, Read};

/// Keys that are not the name of their flag, with their groups and in lower case.
const FLAG_OF_KEY: [(&str, &str); 37] = [
    ("client-transport-security.cert-file", "cert-file"),
    ("client-transport-security.key-file", "key-file"),
    ("client-transport-security.client-cert-file", "client-cert-file"),
    ("client-transport-security.client-key-file", "client-key-file"),
    ("client-transport-security.client-cert-auth", "client-cert-auth"),
    ("client-transport-security.trusted-ca-file", "trusted-ca-file"),
    ("client-transport-security.auto-tls", "auto-tls"),
    ("client-transport-security.allowed-cn", CLIENT_ALLOWED_CN),
    ("client-transport-security.allowed-hostname", "client-cert-allowed-hostname"),
    ("peer-transport-security.cert-file", "peer-cert-file"),
    ("peer-transport-security.key-file", "peer-key-file"),
    ("peer-transport-security.client-cert-file", "peer-client-cert-file"),
    ("peer-transport-security.client-key-file", "peer-client-key-file"),
    ("peer-transport-security.client-cert-auth", "peer-client-cert-auth"),
    ("peer-transport-security.trusted-ca-file", "peer-trusted-ca-file"),
    ("peer-transport-security.auto-tls", "peer-auto-tls"),
    ("peer-transport-security.allowed-cn", "peer-cert-allowed-cn"),
    ("peer-transport-security.allowed-hostname", "peer-cert-allowed-hostname"),
    ("peer-transport-security.skip-client-san-verification", "peer-skip-client-san-verification"),
    // Upstream's groups have no key for revocation lists; the names of its Go fields work.
    ("clienttlsinfo.crlfile", "client-crl-file"),
    ("peertlsinfo.crlfile", "peer-crl-file"),
    ("socket-options.reuse-port", "socket-reuse-port"),
    ("socket-options.reuse-address", "socket-reuse-address"),
    ("experimental-snapshot-catch-up-entries", "experimental-snapshot-catchup-entries"),
    ("discovery-config.token", "discovery-token"),
    ("discovery-config.endpoints", "discovery-endpoints"),
    ("discovery-config.dial-timeout", "discovery-dial-timeout"),
    ("discovery-config.request-timeout", "discovery-request-timeout"),
    ("discovery-config.keepalive-time", "discovery-keepalive-time"),
    ("discovery-config.keepalive-timeout", "discovery-keepalive-timeout"),
    ("discovery-config.secure.cert", "discovery-cert"),
    ("discovery-config.secure.key", "discovery-key"),
    ("discovery-config.secure.cacert", "discovery-cacert"),
    ("discovery-config.secure.insecure-transport", "discovery-insecure-transport"),
    ("discovery-config.secure.insecure-skip-tls-verify", "discovery-insecure-skip-tls-verify"),
    ("discovery-config.auth.username", "discovery-user"),
    ("discovery-config.auth.password", "discovery-password"),
];
/// The common names that clients may have. No flag sets them.
pub(super) const CLIENT_ALLOWED_CN: &str = "client-cert-allowed-cn";
/// Upstream's group for the client of discovery. Its keys may also stand one level higher.
const DISCOVERY_CLIENT: &str = "discovery-config.client";
/// Go fields that upstream fills from the file although it documents other keys for them. They
/// decide who can connect, so a warning would not do.
const REFUSED_KEYS: [&str; 9] = [
    "clienttlsinfo.",
    "peertlsinfo.",
    "listenpeerurls",
    "listenclienturls",
    "listenclienthttpurls",
    "listenmetricsurls",
    "advertisepeerurls",
    "advertiseclienturls",
    "hostwhitelist",
];

/// Reads the file.
///
/// # Errors
/// It cannot be read, isn't YAML, or has an invalid value.
pub(super) fn read(path: &str, notices: &mut Vec<Notice>) -> Result<Values, ConfigError> {
    let mut bytes = zeroize::Zeroizing::new(Vec::new());
    let file = std::fs::File::open(path);
    file.and_then(|file| file.take(LONGEST_BYTES + 1).read_to_end(&mut bytes)).map_err(
        |error| {
            let why = match error.kind() {
                io::ErrorKind::NotFound => "no such file or directory".to_owned(),
                io::ErrorKind::PermissionDenied => "permission denied".to_owned(),
                _ => error.to_string(),
            };
            ConfigError::Invalid(format!("open {path}: {why}"))
        },
    )?;
    parse(&bytes, notices)
}

fn parse(bytes: &[u8], notices: &mut Vec<Notice>) -> Result<Values, ConfigError> {
    let wrong = |why: String| ConfigError::Invalid(format!("error unmarshaling YAML: {why}"));
    let document = read_document(bytes).map_err(|error| match error.line() {
        Some(line) => wrong(format!("line {line}: {error}")),
        None => wrong(error.to_string()),
    })?;
    if !matches!(document.root, Node::Map(_) | Node::Null) {
        return Err(wrong("the file must be a mapping of keys to values".to_owned()));
    }
    if document.has_further_content {
        let text = "the configuration file has several YAML documents; only the first is read";
        notices.push(Notice::new(Level::Warn, text));
    }
    let mut settings = Vec::new();
    flatten(&document.root, "", &mut settings)?;
    // Upstream reads a flag that has a key of its own only there, so that key wins.
    settings.sort_by_key(|(key, _)| flag_of_key(key).is_some());
    let mut last = BTreeMap::new();
    for (key, value) in &settings {
        let setting = last.entry(flag_of_key(key).unwrap_or(key)).or_insert(*value);
        if !matches!(value, Node::Null) {
            *setting = value;
        }
    }
    let mut values = Values::default();
    for (name, value) in last {
        match flags::find(name).filter(|flag| !matches!(flag.name, "version" | "config-file")) {
            Some(flag) => set(&mut values, flag, value)?,
            None if name == CLIENT_ALLOWED_CN => {
                values.put(CLIENT_ALLOWED_CN, Value::Texts(texts(name, value)?));
            }
            None if REFUSED_KEYS.iter().any(|refused| name.starts_with(refused)) => {
                let why = format!("{name} is not supported in the file; use the flag's name");
                return Err(ConfigError::Invalid(why));
            }
            None => {
                let text = "unknown key in the configuration file; it has no effect";
                notices.push(Notice::new(Level::Warn, text).with("key", name));
            }
        }
    }
    Ok(values)
}

fn flag_of_key(key: &str) -> Option<&'static str> {
    FLAG_OF_KEY.iter().find(|(known, _)| *known == key).map(|(_, flag)| *flag)
}

/// Lists the settings of a mapping and of its groups, each with its whole key in lower case.
fn flatten<'n>(
    mapping: &'n Node,
    prefix: &str,
    settings: &mut Vec<(String, &'n Node)>,
) -> Result<(), ConfigError> {
    let Node::Map(entries) = mapping else { return Ok(()) };
    let sorted: BTreeMap<&str, &Node> =
        entries.iter().map(|entry| (entry.key.as_str(), &entry.value)).collect();
    for (key, value) in sorted {
        // A dot in a key does not name a group.
        let key = format!("{prefix}{}", key.to_lowercase().replace('.', "\\."));
        let inner = match key.as_str() {
            DISCOVERY_CLIENT => prefix.to_owned(),
            _ => format!("{key}."),
        };
        if !FLAG_OF_KEY.iter().any(|(known, _)| known.starts_with(&inner)) {
            settings.push((key, value));
        } else if matches!(value, Node::Map(_) | Node::Null) {
            flatten(value, &inner, settings)?;
        } else {
            return Err(ConfigError::Invalid(format!("invalid {key}")));
        }
    }
    Ok(())
}

/// The items of a list, or the parts of a text between its commas.
fn texts(key: &str, value: &Node) -> Result<Vec<String>, ConfigError> {
    let text = |node: &'_ Node| match (node.scalar(), node) {
        (Some(text), _) => Ok(text.to_owned()),
        (None, Node::Null) => Ok(String::new()),
        (None, _) => Err(ConfigError::Invalid(format!("{key} must not be {}", node.what()))),
    };
    match value {
        Node::List(items) => items.iter().map(text).collect(),
        _ => Ok(text(value)?.split_terminator(',').map(str::to_owned).collect()),
    }
}

fn set(values: &mut Values, flag: &Flag, value: &Node) -> Result<(), ConfigError> {
    let key = flag.name;
    values.note(key);
    let written = match (value.scalar(), value) {
        (Some(text), _) => text.to_owned(),
        (None, Node::Null) => return Ok(()),
        (None, _) if flag.kind == Kind::List => {
            // Joined, an item with a comma would become two.
            values.put(key, Value::Texts(texts(key, value)?));
            return Ok(());
        }
        (None, _) => texts(key, value)?.join(","),
    };
    let text = match flag.kind {
        Kind::Urls | Kind::Origins | Kind::Set | Kind::OneOf(_) if written.is_empty() => {
            return Ok(());
        }
        Kind::Bool => switch(&written).map(|on| on.to_string()),
        Kind::Unsigned | Kind::Unsigned32 | Kind::Signed => whole_number(&written),
        // Go treats a plain number as nanoseconds.
        Kind::Duration => whole_number(&written).map(|number| format!("{number}ns")),
        _ => None,
    };
    values.set(flag, text.as_ref().unwrap_or(&written)).map_err(|why| match flag.kind {
        Kind::Urls => ConfigError::Url { key, why },
        _ => ConfigError::Invalid(format!("invalid value {written:?} for {key}: {why}")),
    })
}

/// The words for true and false that YAML 1.1 has beside those two.
fn switch(text: &str) -> Option<bool> {
    match text.to_lowercase().as_str() {
        "y" | "yes" | "on" => Some(true),
        "n" | "no" | "off" => Some(false),
        _ => None,
    }
}

/// A number of YAML 1.1 in decimal digits: `1_000`, `0644`, `1_0e3`.
fn whole_number(text: &str) -> Option<String> {
    let text = text.replace('_', "");
    match super::values::number(&text, i128::MIN, i128::MAX) {
        Ok(Value::Number(number)) => Some(number.to_string()),
        _ => text.parse::<f64>().ok().filter(|number| number.fract() == 0.0).map(|n| n.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn parse(text: &str) -> Result<Values, ConfigError> {
        super::parse(text.as_bytes(), &mut Vec::new())
    }

    const SAMPLE: &str = "
name: infra0
data-dir: /var/lib/etcd
heartbeat-interval: 50
election-timeout: 600
pre-vote: false
listen-client-urls: https://127.0.0.1:2379,http://127.0.0.1:2378
watch-progress-notify-interval: 1000000000
downgrade-check-time: 7s
log-outputs: [stderr]
what-nobody-knows: {a: 1}
feature-gates: CompactHashCheck=true
client-transport-security:
  cert-file: c.pem
  key-file: k.pem
  client-cert-auth: true
peer-transport-security:
  auto-tls: true
  allowed-cn: [a, b]
";

    #[test]
    fn file_keys_set_flags_and_tls_groups() {
        let values = parse(SAMPLE).unwrap();
        assert_eq!(values.text("name"), "infra0");
        assert_eq!(values.number("heartbeat-interval", 0_u64), 50);
        assert!(!values.is_on("pre-vote") && values.gates().enabled("CompactHashCheck"));
        assert_eq!(values.urls("listen-client-urls").len(), 2);
        assert_eq!(values.duration("watch-progress-notify-interval").seconds(), 1.0);
        assert_eq!(values.duration("downgrade-check-time").seconds(), 7.0);
        assert!(values.is_on("client-cert-auth") && values.is_on("peer-auto-tls"));
        assert_eq!(values.texts("peer-cert-allowed-cn"), ["a", "b"]);
    }

    #[test]
    fn no_spelling_of_a_group_loses_a_restriction() {
        for text in [
            "x: &x {client-cert-auth: on, allowed-cn: [7, 'a,b']}\nclient-transport-security: {<<: *x}",
            "Client-Transport-Security: {Client-Cert-Auth: Y, ALLOWED-CN: [7, 'a,b']}",
            "<<: {client-transport-security: {client-cert-auth: true, allowed-cn: [7, 'a,b']}}",
            "client-transport-security: {client-cert-auth: yes, allowed-cn: [7, 'a,b']}\n\
             client-cert-auth: false\nclient-transport-security.client-cert-auth: false",
        ] {
            let values = parse(text).unwrap();
            assert!(values.is_on("client-cert-auth"), "{text}");
            assert_eq!(values.texts(CLIENT_ALLOWED_CN), ["7", "a,b"], "{text}");
        }
    }

    #[test]
    fn groups_of_sockets_discovery_and_revocation_lists_set_their_flags() {
        let text = "socket-options: {reuse-port: true}\nPeerTLSInfo: {CRLFile: r.crl}\n\
            discovery-config: {token: t, client: {endpoints: [a, b], auth: {username: u}}}";
        let values = parse(text).unwrap();
        assert!(values.is_on("socket-reuse-port"));
        assert_eq!(values.text("peer-crl-file"), "r.crl");
        assert_eq!(values.texts("discovery-endpoints"), ["a", "b"]);
        assert_eq!(values.text("discovery-user"), "u");
    }

    #[test]
    fn whatever_has_no_effect_causes_a_warning() {
        let text = "nmae: a\npeer-transport-security: {crl-file: b}\nversion: 3\n---\nname: c\n";
        let mut notices = Vec::new();
        let values = super::parse(text.as_bytes(), &mut notices).unwrap();
        assert_eq!(values.text("name"), "default");
        assert!(notices[0].message.contains("several YAML documents"));
        let keys: Vec<_> = notices[1..].iter().map(|notice| &notice.fields[0].1).collect();
        assert_eq!(keys, ["nmae", "peer-transport-security.crl-file", "version"]);
    }

    #[test]
    fn invalid_files_are_refused_with_a_reason() {
        let error_text = |text: &str| parse(text).unwrap_err().to_string();
        assert_eq!(
            error_text("listen-peer-urls: foo"),
            "unexpected error setting up listen-peer-urls: URL scheme must be http, https, unix, or unixs: foo"
        );
        assert!(error_text("- a\n- b").contains("must be a mapping"));
        assert!(error_text("PeerTLSInfo: {AllowedCN: a}").contains("is not supported"));
        assert!(error_text("name: [").starts_with("error unmarshaling YAML"));
        assert!(error_text("snapshot-count: x").contains("snapshot-count"));
        assert_eq!(
            read("/nowhere/x", &mut Vec::new()).unwrap_err().to_string(),
            "open /nowhere/x: no such file or directory"
        );
    }

    proptest! {
        #[test]
        fn parser_never_panics(text in "[a-z:{}\\[\\]\\-,& *\n0-9]{0,80}") {
            let _ = parse(&text);
        }
    }
}

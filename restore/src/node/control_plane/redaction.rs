//! Keeps secrets out of printed settings.

use std::net::{IpAddr, SocketAddr};

use super::files::is_below;
use super::layout::KUBERNETES;

/// The words in the name of a setting whose value is not shown.
const SECRET_WORDS: [&str; 7] = ["secret", "token", "pass", "key", "credential", "bearer", "value"];
/// How the names end of the settings whose value is harmless in any form.
const HARMLESS_NAMES: [&str; 12] = [
    "driver", "image", "kind", "level", "mode", "name", "plugins", "policy", "restart", "state",
    "type", "version",
];
/// Where paths begin. A random secret may begin with a slash too.
const ROOTS: [&str; 12] = [
    "/bin", "/data", "/etc", "/home", "/lib", "/mnt", "/opt", "/root", "/run", "/srv", "/usr",
    "/var",
];
const UNITS: [&str; 12] = ["", "%", "ms", "s", "m", "h", "M", "G", "Mi", "Gi", "MB", "GB"];

/// Whether a printed command may have a setting: its value is a path, or its name tells of no
/// secret.
pub(crate) fn is_printable(name: &str, value: &str) -> bool {
    let (name, value) = (name.to_lowercase(), value.trim_matches([' ', '"', '\'', '\r', '\n']));
    let is_path = value.starts_with('/') && (value.contains('.') || name.ends_with("file"));
    let is_public = name.replace('_', "-").ends_with("cluster-token");
    let has_login = value.contains("://") && value.contains('@')
        || (name.ends_with("user") || name == "-u") && value.contains(':')
        || ["authorization", "vpn-auth", "vpn_auth", "-t"].iter().any(|end| name.ends_with(end));
    !has_login
        && (is_path
            || is_public
            || ["true", "false"].contains(&value)
            || !SECRET_WORDS.iter().any(|word| name.contains(word)))
}

/// A line of settings with only their names, and the values that are known to be harmless.
pub(super) fn masked(line: &str) -> String {
    let is_gap = |letter: char| letter.is_whitespace() || "\"'\\,{}#".contains(letter);
    let (mut shown, mut name, mut rest) = (String::new(), "", line);
    while let Some(start) = rest.find(|letter| !is_gap(letter)) {
        shown += &rest[..start];
        rest = &rest[start..];
        let word = rest.split(is_gap).next().unwrap_or(rest);
        let known = match name_at(rest) {
            // As in `Environment=ARGS=--flag`, a value may hold further settings.
            Some(next)
                if is_printable(name, word) || next.starts_with("--") && !shown.ends_with('=') =>
            {
                name = next.trim_end_matches(['=', ':']);
                next
            }
            _ if is_harmless(name, word) => word,
            _ => {
                shown += "(hidden)";
                rest = rest.find(" --").map_or("", |flag| &rest[flag..]);
                continue;
            }
        };
        shown += known;
        rest = &rest[known.len()..];
    }
    shown + rest
}

/// The `--flag`, `key:` or `VARIABLE=` with which a text begins.
fn name_at(text: &str) -> Option<&str> {
    let after = text.trim_start_matches(|letter: char| {
        letter.is_ascii_alphanumeric() || "-_.".contains(letter)
    });
    let name = Some(&text[..text.len() - after.len()]).filter(|name| !name.is_empty())?;
    // Base64 may end with `=`.
    let has_value =
        !after.trim_matches(['=', '"', '\'', ' ', '\\']).is_empty() || name == "ExecStart";
    if after.starts_with('=') && has_value || after == ":" || after.starts_with(": ") {
        return Some(&text[..=name.len()]);
    }
    Some(name).filter(|name| name.starts_with("--") || name.starts_with('-') && name.len() == 2)
}

fn is_harmless(name: &str, value: &str) -> bool {
    let is_keyword = ["-", "=", "true", "false", "etcd", "server", "[Service]", "[Unit]"]
        .iter()
        .chain(&KUBERNETES)
        .any(|word| *word == value);
    let is_path = is_below(value.trim_start_matches("unix://").trim_start_matches('-'), &ROOTS);
    let is_address = value.parse::<SocketAddr>().is_ok()
        || value.split('/').enumerate().all(|(at, part)| {
            if at == 0 { part.parse::<IpAddr>().is_ok() } else { part.parse::<u8>().is_ok() }
        })
        || value.split_once("://").is_some_and(|(scheme, host)| {
            scheme.starts_with("http")
                && !host.contains(['@', '/', '?'])
                && url::Url::parse(value).is_ok()
        });
    let is_number = UNITS.contains(
        &value.trim_start_matches(|letter: char| letter.is_ascii_digit() || letter == '.'),
    );
    let is_named = HARMLESS_NAMES.iter().any(|end| name.to_lowercase().ends_with(end));
    is_keyword
        || is_path
        || is_address
        || !name.is_empty() && is_printable(name, value) && (is_number || is_named)
}

#[cfg(test)]
mod tests {
    use super::masked;

    #[test]
    fn harmless_settings_are_shown_whole() {
        for line in [
            "    - --etcd-server=https://127.0.0.1:2379",
            "    - --audit-log-maxages=30",
            "    image: registry.k8s.io/etcd:3.6.5-0",
            "Environment=\"ARGS=--typo --key-file=/etc/a.key --feature-gates=A=true,B=false\"",
            "ETCD_INITIAL_CLUSTER='a=https://[::1]:2380,b=https://b:2380'",
            "cluster-cidr: 10.42.0.0/16",
        ] {
            assert_eq!(masked(line), line);
        }
    }

    #[test]
    fn any_other_value_is_hidden_whatever_its_name() {
        for name in ["--pin=", "--auth ", "DSN=", "login: ", "  - ", "# it is ", "\t'", ""] {
            for secret in [
                "hush",
                "hush==",
                "/hush.1",
                "a:hush",
                "https://a/hush",
                "https://a:hush,b@c",
                "é hush",
            ] {
                let shown = masked(&format!("{name}{secret}"));
                assert!(!shown.contains("hush"), "{shown}");
            }
        }
        assert_eq!(
            masked("--password=1234 --token a=b --v=2"),
            "--password=(hidden) --token (hidden) --v=2"
        );
    }
}

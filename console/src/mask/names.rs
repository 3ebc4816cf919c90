//! The names of the fields and keys whose values `--show-values` does not show. Pure.

const ENVIRONMENT: [&str; 5] = ["env", "envs", "envvar", "envvars", "environment"];
/// How a word for a credential ends, in the singular.
const CREDENTIALS: [&str; 11] = [
    "password",
    "passwd",
    "passphrase",
    "pwd",
    "pw",
    "pass",
    "secret",
    "token",
    "key",
    "credential",
    "authorization",
];
/// A name that ends with one of these words tells about a credential, and does not hold it.
const REFERENCES: &str = "name namespace ref file path dir directory url endpoint type kind id size \
    length ttl second expiration audience enabled policy mode usage algorithm selector";
/// Words that only look like one for a credential, or make a key a harmless one.
const HARMLESS: [&str; 6] = ["public", "topology", "label", "bypass", "proxy_pass", "fastcgi_pass"];

/// The words of `extraEnvVars`, `DB_PASSWORD` or `/spec/env/0`, in lower case.
fn words(name: &str) -> impl Iterator<Item = String> {
    let is_one_word = |a: &u8, b: &u8| {
        a.is_ascii_alphabetic() && b.is_ascii_lowercase()
            || a.is_ascii_uppercase() && b.is_ascii_uppercase()
    };
    let all = name.as_bytes().chunk_by(is_one_word).filter(|word| word[0].is_ascii_alphabetic());
    all.map(|word| String::from_utf8_lossy(word).to_lowercase())
}

pub(super) fn names_environment(name: &str) -> bool {
    words(name).any(|word| ENVIRONMENT.contains(&word.as_str()))
}

/// As in `env` and `NODE_ENV`, but not in `ENV_DATABASE`.
pub(super) fn ends_with_environment(name: &str) -> bool {
    words(name).last().is_some_and(|word| ENVIRONMENT.contains(&word.as_str()))
}

/// Whether it holds what another field names.
pub(super) fn names_value(name: &str) -> bool {
    ["value", "values", "default"].iter().any(|known| name.eq_ignore_ascii_case(known))
}

fn ends_with(word: &str, ending: &str) -> bool {
    word.ends_with(ending) || word.strip_suffix('s').is_some_and(|word| word.ends_with(ending))
}

/// Whether it names something that belongs to a credential, such as `secretName`.
pub(super) fn is_reference(name: &str) -> bool {
    let all = Vec::from_iter(words(name));
    let last = match &all[..] {
        // That of Vault's AppRole is a password.
        [.., secret, id] if secret == "secret" && id == "id" => return false,
        _ => all.last().cloned().unwrap_or_default(),
    };
    REFERENCES
        .split_whitespace()
        .any(|known| last == known || last.strip_suffix('s') == Some(known))
}

pub(super) fn names_credential(name: &str) -> bool {
    let (all, lower) = (Vec::from_iter(words(name)), name.to_lowercase());
    let has =
        |endings: &[&str]| all.iter().any(|word| endings.iter().any(|end| ends_with(word, end)));
    let is_harmless =
        HARMLESS.iter().any(|word| lower.contains(word)) && !has(&["password", "secret", "token"]);
    has(&CREDENTIALS) && !is_reference(name) && !is_harmless
}

/// Whether a key is named like a credential, or a folder of it. The folders in its first `allowed`
/// bytes do not count, since they were named on purpose.
pub(super) fn is_key_of_credential(key: &[u8], allowed: usize) -> bool {
    let key = key.strip_suffix(b"/").unwrap_or(key);
    let named = key[..allowed.min(key.len())].iter().rposition(|byte| *byte == b'/').unwrap_or(0);
    let mut parts = key[named..].split(|byte| *byte == b'/');
    parts.any(|part| names_credential(&String::from_utf8_lossy(part)))
}

//! Finds secrets in a file: as they are, in Base64, in a URL or in JSON.

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use holdfast_policies::document::read_text;
use holdfast_vault::store::Environment;
use zeroize::Zeroizing;

/// A shorter secret could stand in a file by chance.
const SHORTEST: usize = 8;
/// How the names of the secret fields end, in a file of credentials.
const FIELDS: [&str; 4] = ["secret", "access_key", "private_key", "token"];

/// All forms of some secrets.
pub(super) struct Secrets(Vec<Zeroizing<String>>);

fn as_text(content: &[u8]) -> Zeroizing<String> {
    read_text(content).unwrap_or_else(|_| String::from_utf8_lossy(content).into_owned().into())
}

impl Secrets {
    /// Each is a single value, or a whole file of credentials.
    pub(super) fn new<'a>(secrets: impl Iterator<Item = &'a [u8]>) -> Secrets {
        let mut forms = Secrets(Vec::new());
        for whole in secrets.map(as_text) {
            let fields = whole.split(['\n', ',']).filter_map(|line| line.split_once(['=', ':']));
            let is_secret = |name: &str| {
                FIELDS.iter().any(|end| name.trim_end_matches([' ', '"']).ends_with(end))
            };
            let values = fields
                .filter(|(name, _)| is_secret(name))
                .map(|(_, value)| value.trim_matches([' ', '"', '}', '\r']));
            values.chain([whole.trim()]).for_each(|secret| forms.add(secret.as_bytes()));
        }
        forms
    }

    fn add(&mut self, secret: &[u8]) {
        let plain = Secrets::searchable(secret);
        if plain.len() < SHORTEST {
            return;
        }
        self.0.push(plain);
        self.0.push(Zeroizing::new(url::form_urlencoded::byte_serialize(secret).collect()));
        // Base64 takes three bytes at a time, and the secret may begin at any of them.
        for rest in (0..3).map(|skipped| &secret[skipped..]) {
            self.0.push(Zeroizing::new(STANDARD_NO_PAD.encode(&rest[..rest.len() / 3 * 3])));
        }
    }

    /// A file's text without what wrapping and escaping add.
    pub(super) fn searchable(content: &[u8]) -> Zeroizing<String> {
        let mut text = as_text(content);
        text.retain(|letter| !letter.is_ascii_whitespace() && letter != '\\');
        text
    }

    /// Whether one of them is in a [`Secrets::searchable`] text.
    pub(super) fn are_in(&self, text: &str) -> bool {
        self.0.iter().any(|form| text.contains(form.as_str()))
    }
}

/// Whether a unit sets a secret of a store. A shell that takes a backup may have other credentials.
pub(super) fn sets_credentials(unit: &[u8]) -> bool {
    let text = as_text(unit);
    let lines = text.lines().filter_map(|line| line.trim().strip_prefix("Environment="));
    let mut names = lines
        .flat_map(|line| line.split([' ', '"', '\'']))
        .filter_map(|word| Some(word.split_once('=')?.0));
    names.any(|name| {
        Environment::may_hold_secret(name)
            && ["_KEY", "SECRET", "TOKEN"].iter().any(|end| name.ends_with(end))
    })
}

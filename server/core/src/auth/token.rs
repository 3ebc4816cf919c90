//! Simple tokens: `<16 letters>.<index of the entry before the login>`.
//!
//! Each member makes the token itself when it applies the login, and keeps it in memory only. It
//! expires five minutes after its last use.
//!
//! Only digests of the tokens are kept. A token ends when it expires, when its user is deleted or
//! gets another password, and when authentication is turned off.

use std::collections::HashMap;
use std::time::Duration;

use sha2::{Digest, Sha256};
use zeroize::Zeroizing;

use super::{AuthError, LoggedOut, Name};

/// How long an unused token is valid without `--auth-token-ttl`.
pub(crate) const DEFAULT_TTL: Duration = Duration::from_secs(300);
/// The metadata keys for a token. The second is used if the first is missing.
pub const METADATA: [&str; 2] = ["token", "authorization"];
/// Letters before the point (auth/simple_token.go).
const PREFIX_LEN: usize = 16;
const LETTERS: &[u8; 52] = b"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ";
/// The limit of stored tokens. Above it, the token that would expire first is dropped. Each token
/// costs a bcrypt hash, so only some thousands can be made within their lifetime.
const MAX_TOKENS: usize = 1 << 20;

/// A token's digest.
type Fingerprint = [u8; 32];

/// The simple tokens of a member.
#[derive(Debug, Clone)]
pub struct SimpleTokens {
    ttl: Duration,
    tokens: HashMap<Fingerprint, Token>,
}

#[derive(Debug, Clone)]
struct Token {
    user: Name,
    /// The index of the login's entry.
    index: u64,
    /// The token is valid until this time since the member's start.
    until: Duration,
}

/// The token in a metadata value, without the optional prefix `Bearer `.
pub fn bearer(value: &str) -> &str {
    value.strip_prefix("Bearer ").unwrap_or(value)
}

/// Makes the secret part of a token from random bits. It is sent in the login's entry.
pub fn prefix(random: u128) -> Zeroizing<String> {
    let mut rest = random;
    let mut out = Zeroizing::new(String::with_capacity(PREFIX_LEN));
    for _ in 0..PREFIX_LEN {
        let digit = usize::try_from(rest % LETTERS.len() as u128).unwrap_or(0);
        out.push(char::from(LETTERS[digit]));
        rest /= LETTERS.len() as u128;
    }
    out
}

/// The log index in a token. `None` if it is not a simple token.
pub fn index_of(token: &str) -> Option<u64> {
    let (_, index) = token.split_once('.')?;
    let is_number = !index.is_empty() && index.bytes().all(|byte| byte.is_ascii_digit());
    if is_number { index.parse().ok() } else { None }
}

impl SimpleTokens {
    /// Starts without tokens. A TTL of zero means the default.
    pub fn new(ttl: Duration) -> Self {
        let ttl = if ttl.is_zero() { DEFAULT_TTL } else { ttl };
        SimpleTokens { ttl, tokens: HashMap::new() }
    }

    /// Stores the token of the login at `index` and returns it for the response.
    pub fn assign(
        &mut self,
        prefix: &[u8],
        index: u64,
        user: &[u8],
        now: Duration,
    ) -> Zeroizing<String> {
        if self.tokens.len() >= MAX_TOKENS {
            self.make_room(now);
        }
        let until = now.saturating_add(self.ttl);
        self.tokens.insert(fingerprint(prefix), Token { user: user.to_owned(), index, until });
        let prefix = String::from_utf8_lossy(prefix);
        Zeroizing::new(format!("{prefix}.{}", index.saturating_sub(1)))
    }

    /// The user of a token. Each use extends the token's lifetime.
    ///
    /// # Errors
    /// The token is unknown or expired.
    pub fn user_of(&mut self, token: &str, now: Duration) -> Result<&[u8], AuthError> {
        let (prefix, _) = token.split_once('.').ok_or(AuthError::InvalidToken)?;
        let known = self.tokens.get_mut(&fingerprint(prefix.as_bytes()));
        let known = known.ok_or(AuthError::InvalidToken)?;
        let behind = index_of(token).and_then(|index| known.index.checked_sub(index));
        if known.until < now || behind != Some(1) {
            return Err(AuthError::InvalidToken);
        }
        known.until = now.saturating_add(self.ttl);
        Ok(&known.user)
    }

    /// Removes the tokens of the given users.
    pub fn log_out(&mut self, whom: &LoggedOut) {
        match whom {
            LoggedOut::Nobody => {}
            LoggedOut::User(name) => self.tokens.retain(|_, token| token.user != *name),
            LoggedOut::Everybody => self.tokens.clear(),
        }
    }

    /// Removes expired tokens. Called once a second.
    pub fn sweep(&mut self, now: Duration) {
        self.tokens.retain(|_, token| token.until >= now);
    }

    /// The number of tokens.
    pub fn len(&self) -> usize {
        self.tokens.len()
    }

    /// Whether there are no tokens.
    pub fn is_empty(&self) -> bool {
        self.tokens.is_empty()
    }

    fn make_room(&mut self, now: Duration) {
        self.sweep(now);
        if self.tokens.len() < MAX_TOKENS {
            return;
        }
        let first = self.tokens.iter().min_by_key(|(_, token)| token.until);
        if let Some(first) = first.map(|(fingerprint, _)| *fingerprint) {
            self.tokens.remove(&first);
        }
    }
}

fn fingerprint(prefix: &[u8]) -> Fingerprint {
    Sha256::digest(prefix).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn token_expires_five_minutes_after_its_last_use() {
        let mut tokens = SimpleTokens::new(Duration::ZERO);
        let token = tokens.assign(prefix(7).as_bytes(), 42, b"alice", at(0));
        assert_eq!(index_of(&token), Some(41));
        for (index, is_valid) in [("40", false), ("41", true), ("42", false), ("43", false)] {
            assert_eq!(tokens.user_of(&token.replace("41", index), at(0)).is_ok(), is_valid);
        }
        assert_eq!(tokens.user_of(&token, at(300)), Ok(&b"alice"[..]));
        assert_eq!(tokens.user_of(&token, at(600)), Ok(&b"alice"[..]), "each use extends it");
        assert_eq!(tokens.user_of(&token, at(901)), Err(AuthError::InvalidToken));
        tokens.sweep(at(900));
        assert_eq!(tokens.len(), 1);
        tokens.sweep(at(901));
        assert!(tokens.is_empty());
        assert_eq!(tokens.user_of("nobody.1", at(0)), Err(AuthError::InvalidToken));
    }

    #[test]
    fn logout_ends_the_tokens_of_one_user_or_of_all() {
        let mut tokens = SimpleTokens::new(at(10));
        let all = [(b"a", 1), (b"a", 2), (b"b", 3)].map(|(user, index)| {
            tokens.assign(prefix(u128::from(index)).as_bytes(), index, user, at(0))
        });
        tokens.log_out(&LoggedOut::Nobody);
        assert_eq!(tokens.len(), 3);
        tokens.log_out(&LoggedOut::User("a".into()));
        assert!(tokens.user_of(&all[0], at(1)).is_err() && tokens.user_of(&all[1], at(1)).is_err());
        assert_eq!(tokens.user_of(&all[2], at(1)), Ok(&b"b"[..]));
        tokens.log_out(&LoggedOut::Everybody);
        assert!(tokens.is_empty());
    }

    #[test]
    fn prefixes_are_letters_and_indexes_are_numbers() {
        assert_eq!(prefix(0).as_str(), "aaaaaaaaaaaaaaaa");
        let two = [prefix(u128::MAX), prefix(u128::MAX - 1)];
        assert_ne!(two[0], two[1]);
        for one in two {
            assert!(one.len() == 16 && one.bytes().all(|byte| byte.is_ascii_alphabetic()));
        }
        for bad in ["", "a", "a.", ".", "a.b", "a.1.2", "a.+1", "a.-1", "a.18446744073709551616"] {
            assert_eq!(index_of(bad), None, "{bad}");
        }
        assert_eq!(index_of("a.18446744073709551615"), Some(u64::MAX));
        assert_eq!((bearer("Bearer a.1"), bearer("a.1")), ("a.1", "a.1"));
    }

    #[test]
    fn debug_output_hides_tokens() {
        let mut tokens = SimpleTokens::new(at(10));
        let token = tokens.assign(b"SecretSecretSecr", 2, b"a", at(0));
        assert!(!format!("{tokens:?}").contains("SecretSecretSecr"));
        assert_eq!(token.as_str(), "SecretSecretSecr.1");
    }
}

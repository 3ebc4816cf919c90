//! Tokens, the link that logs in once, and sessions. Only their digests are kept and compared, so
//! the time of a comparison says nothing about a secret.

use std::collections::VecDeque;
use std::io::Read;
use std::path::Path;
use std::sync::Mutex;

use anyhow::{Context, ensure};
use holdfast_policies::document::read_text;
use holdfast_vault::access::sha256;
use holdfast_vault::format::hex;
use zeroize::Zeroizing;

use crate::lock;

pub(crate) const PATH: &str = "/login";
pub(crate) const LOGOUT_PATH: &str = "/logout";
pub(crate) const SESSION_MS: i64 = 12 * 3_600_000;
const LINK_MS: i64 = 15 * 60_000;
/// A further login ends the oldest session.
const MAX_SESSIONS: usize = 1024;
const MAX_FILE_BYTES: usize = 64 << 10;

/// The digest of a secret.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Token([u8; 32]);

/// Who may see the pages.
#[derive(Default)]
pub struct Login {
    token: Option<Token>,
    link: Mutex<Option<Grant>>,
    sessions: Mutex<VecDeque<Grant>>,
}

struct Grant {
    token: Token,
    until_ms: i64,
}

/// Reads a small file with a secret, in any usual encoding.
pub(crate) fn read_secret(path: &Path) -> anyhow::Result<Zeroizing<String>> {
    let read = || {
        let mut bytes = Zeroizing::new(Vec::with_capacity(MAX_FILE_BYTES + 2));
        std::fs::File::open(path)?.take(MAX_FILE_BYTES as u64 + 1).read_to_end(&mut bytes)?;
        ensure!(bytes.len() <= MAX_FILE_BYTES, "it is larger than 64 KiB");
        Ok(read_text(&bytes)?)
    };
    read().with_context(|| format!("cannot read {}", path.display()))
}

impl Token {
    /// The token in a file.
    pub fn read(path: &Path) -> anyhow::Result<Token> {
        let text = read_secret(path)?;
        let text = text.trim();
        ensure!(
            (20..=1024).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_graphic()),
            "{} must hold one word of 20 to 1,024 ASCII characters; `openssl rand -hex 32` makes one",
            path.display()
        );
        Ok(Token::of(text))
    }

    pub(crate) fn of(text: &str) -> Token {
        Token(sha256(text.trim().as_bytes()))
    }
}

impl Grant {
    fn new(until_ms: i64) -> anyhow::Result<(Grant, Zeroizing<String>)> {
        let mut bytes = Zeroizing::new([0; 16]);
        getrandom::fill(&mut *bytes).ok().context("cannot read random bytes from the system")?;
        let secret = Zeroizing::new(hex(&*bytes));
        Ok((Grant { token: Token::of(&secret), until_ms }, secret))
    }

    fn admits(&self, token: Token, now_ms: i64) -> bool {
        self.token == token && now_ms < self.until_ms
    }
}

impl Login {
    pub(crate) fn new(token: Option<Token>) -> Login {
        Login { token, ..Login::default() }
    }

    pub(crate) fn has_token(&self) -> bool {
        self.token.is_some()
    }

    /// The path of a link that logs in once. It replaces the last one.
    pub fn new_link(&self, now_ms: i64) -> anyhow::Result<Zeroizing<String>> {
        let (grant, secret) = Grant::new(now_ms + LINK_MS)?;
        *lock(&self.link) = Some(grant);
        Ok(format!("{PATH}?code={}", *secret).into())
    }

    /// Uses up the link, and gives a session.
    pub(crate) fn by_link(&self, code: &str, now_ms: i64) -> Option<Zeroizing<String>> {
        lock(&self.link).take_if(|link| link.admits(Token::of(code), now_ms))?;
        self.begin_session(now_ms)
    }

    /// Gives a session for the token.
    pub(crate) fn by_token(&self, token: &str, now_ms: i64) -> Option<Zeroizing<String>> {
        (self.token? == Token::of(token)).then(|| self.begin_session(now_ms))?
    }

    pub(crate) fn has_session(&self, secret: &str, now_ms: i64) -> bool {
        let token = Token::of(secret);
        lock(&self.sessions).iter().any(|session| session.admits(token, now_ms))
    }

    pub(crate) fn end_session(&self, secret: &str) {
        let token = Token::of(secret);
        lock(&self.sessions).retain(|session| session.token != token);
    }

    fn begin_session(&self, now_ms: i64) -> Option<Zeroizing<String>> {
        let (grant, secret) = Grant::new(now_ms + SESSION_MS).ok()?;
        let mut sessions = lock(&self.sessions);
        sessions.push_front(grant);
        sessions.truncate(MAX_SESSIONS);
        Some(secret)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_works_once_and_both_it_and_its_session_expire() {
        let login = Login::default();
        let new_code = || login.new_link(0).unwrap().split_once('=').unwrap().1.to_owned();
        let (replaced, code) = (new_code(), new_code());
        for (code, now_ms) in [("", 0), (&replaced, 0), (&code, LINK_MS)] {
            assert!(login.by_link(code, now_ms).or(login.by_token(code, now_ms)).is_none());
        }
        let session = login.by_link(&code, 0).unwrap();
        assert!(login.by_link(&code, 0).is_none() && !login.has_session(&code, 0));
        assert!(login.has_session(&session, SESSION_MS - 1));
        assert!(!login.has_session(&session, SESSION_MS));
    }
}

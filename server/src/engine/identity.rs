//! Finds out which user sent a request: by token, by client certificate, or none.
//!
//! Invariants:
//! - An unknown token is refused, never treated as no token.
//! - Tokens are never printed.
//! - A token type that is configured but cannot be set up ends the start.

use std::sync::Mutex;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use holdfast_core::auth::jwt::Jwt;
use holdfast_core::auth::options::TokenOptions;
use holdfast_core::auth::token::SimpleTokens;
use holdfast_core::auth::{AuthError, Identity, LoggedOut};
use http::HeaderMap;
use tonic::Status;
use zeroize::Zeroizing;

use super::machine::{Shared, status};
use crate::grpc::metadata::{self, Peer};
use crate::locks::{lock, read};

/// The tokens of the type that `--auth-token` selects.
pub(crate) struct Authenticator {
    kind: Kind,
}

enum Kind {
    Simple(Mutex<SimpleTokens>),
    Signed(Box<Jwt>),
    Off,
}

impl Authenticator {
    /// Sets up `--auth-token`. Simple tokens expire `ttl` after their last use.
    ///
    /// # Errors
    /// Invalid options or unreadable keys, as text for the log.
    pub(crate) fn new(options: &str, ttl: Duration) -> Result<Authenticator, String> {
        let kind = match TokenOptions::parse(options).map_err(|error| error.to_string())? {
            TokenOptions::Simple => Kind::Simple(Mutex::new(SimpleTokens::new(ttl))),
            TokenOptions::Off => Kind::Off,
            TokenOptions::Jwt(options) => {
                let key = |path: &Option<String>| {
                    let read = path.as_ref().map(|path| {
                        let bytes = std::fs::read(path).map(Zeroizing::new);
                        bytes.map_err(|error| format!("--auth-token: cannot read {path}: {error}"))
                    });
                    read.transpose()
                };
                let (public, private) = (key(&options.public_key)?, key(&options.private_key)?);
                let jwt = Jwt::new(
                    options.method,
                    options.ttl,
                    public.as_ref().map(|bytes| bytes.as_slice()),
                    private.as_ref().map(|bytes| bytes.as_slice()),
                );
                Kind::Signed(Box::new(jwt.map_err(|error| format!("--auth-token: {error}"))?))
            }
        };
        Ok(Authenticator { kind })
    }

    /// The user that sent a request with these headers over this connection. It is empty while
    /// authentication is off, or if the request has neither a token nor a certificate with a name.
    pub(crate) fn identify(
        &self,
        headers: &HeaderMap,
        peer: Option<&Peer>,
        shared: &Shared,
        now: Duration,
    ) -> Result<Identity, Status> {
        let auth = read(&shared.auth);
        if !auth.is_enabled() {
            return Ok(Identity::default());
        }
        if let Some(token) = metadata::token(headers) {
            let known = match &self.kind {
                Kind::Simple(tokens) => {
                    lock(tokens).user_of(token, now).map(|user| auth.token_identity(user))
                }
                Kind::Signed(jwt) => jwt.verify(token, unix_seconds()),
                Kind::Off => Err(AuthError::InvalidToken),
            };
            return known.map_err(status);
        }
        let named = peer.and_then(|peer| metadata::certificate_user(headers, peer));
        Ok(named.map_or_else(Identity::default, |name| auth.certificate_identity(name)))
    }

    /// Creates the token for a login at log index `index`.
    pub(crate) fn log_in(
        &self,
        prefix: &[u8],
        index: u64,
        identity: &Identity,
        now: Duration,
    ) -> Result<Zeroizing<String>, AuthError> {
        match &self.kind {
            Kind::Simple(tokens) => Ok(lock(tokens).assign(prefix, index, &identity.user, now)),
            Kind::Signed(jwt) => jwt.sign(identity, unix_seconds()),
            Kind::Off => Err(AuthError::AuthFailed),
        }
    }

    /// Ends the tokens that an entry invalidated.
    pub(crate) fn log_out(&self, whom: &LoggedOut) {
        if let Kind::Simple(tokens) = &self.kind {
            lock(tokens).log_out(whom);
        }
    }

    /// Removes expired tokens.
    pub(crate) fn sweep(&self, now: Duration) {
        if let Kind::Simple(tokens) = &self.kind {
            lock(tokens).sweep(now);
        }
    }
}

/// Signed tokens (JWT) use the wall clock.
fn unix_seconds() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs())
}

//! Signed tokens: `base64url(header).base64url(claims).base64url(signature)` (RFC 7515, RFC 7519).
//!
//! The claims are `username`, `revision` (the auth revision at login) and `exp`. The crypto library
//! makes and checks the signatures. The token around them is built here, because the time has to be
//! an argument and the header has to be the same as etcd's. A token signed with any other method
//! than the configured one is refused.
//!
//! After any change of users or roles, requests with an older token are refused and the client has
//! to log in again. The server stores no tokens, so a single token cannot be revoked.

mod key;

use std::fmt;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::Value;
use zeroize::Zeroizing;

use super::{AuthError, Identity};
pub use key::KeyError;
use key::{Signer, Verifier};

/// Longer tokens are refused without being parsed.
const MAX_LEN: usize = 16 * 1024;

/// How tokens are signed (RFC 7518; RFC 8037 for `EdDSA`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs, reason = "the names are the registered ones")]
pub enum Method {
    Hs256,
    Hs384,
    Hs512,
    Rs256,
    Rs384,
    Rs512,
    Ps256,
    Ps384,
    Ps512,
    Es256,
    Es384,
    Es512,
    EdDsa,
}

impl Method {
    /// All methods.
    pub const ALL: [Method; 13] = [
        Method::Hs256,
        Method::Hs384,
        Method::Hs512,
        Method::Rs256,
        Method::Rs384,
        Method::Rs512,
        Method::Ps256,
        Method::Ps384,
        Method::Ps512,
        Method::Es256,
        Method::Es384,
        Method::Es512,
        Method::EdDsa,
    ];

    /// The registered name (RFC 7518).
    pub fn name(self) -> &'static str {
        match self {
            Method::Hs256 => "HS256",
            Method::Hs384 => "HS384",
            Method::Hs512 => "HS512",
            Method::Rs256 => "RS256",
            Method::Rs384 => "RS384",
            Method::Rs512 => "RS512",
            Method::Ps256 => "PS256",
            Method::Ps384 => "PS384",
            Method::Ps512 => "PS512",
            Method::Es256 => "ES256",
            Method::Es384 => "ES384",
            Method::Es512 => "ES512",
            Method::EdDsa => "EdDSA",
        }
    }

    /// Finds a method by its registered name; case matters.
    pub fn parse(name: &str) -> Option<Self> {
        Method::ALL.into_iter().find(|method| method.name() == name)
    }
}

/// Signs and verifies tokens.
pub struct Jwt {
    method: Method,
    ttl: Duration,
    /// `None` if only a public key is configured.
    signer: Option<Signer>,
    verifier: Verifier,
}

impl Jwt {
    /// Takes the content of the key files: PEM, or for HS* the raw secret.
    ///
    /// # Errors
    /// No key is given, a key cannot be read or does not fit the method, or the two keys are not a
    /// pair.
    pub fn new(
        method: Method,
        ttl: Duration,
        public_key: Option<&[u8]>,
        private_key: Option<&[u8]>,
    ) -> Result<Self, KeyError> {
        let (signer, verifier) = key::load(method, public_key, private_key)?;
        Ok(Jwt { method, ttl, signer, verifier })
    }

    /// Whether only a public key is configured: tokens are issued elsewhere, and logins fail.
    pub(crate) fn is_verify_only(&self) -> bool {
        self.signer.is_none()
    }

    /// Creates a token for a user who has logged in. `unix_now` is in seconds.
    ///
    /// # Errors
    /// Only a public key is configured, or signing failed.
    pub fn sign(&self, who: &Identity, unix_now: u64) -> Result<Zeroizing<String>, AuthError> {
        let signer = self.signer.as_ref().ok_or(AuthError::VerifyOnly)?;
        let header = format!(r#"{{"alg":"{}","typ":"JWT"}}"#, self.method.name());
        let claims = serde_json::json!({
            "exp": unix_now.saturating_add(self.ttl.as_secs()),
            "revision": who.revision,
            "username": holdfast_api::go_text(&who.user),
        });
        let mut token = Zeroizing::new(format!(
            "{}.{}",
            URL_SAFE_NO_PAD.encode(header),
            URL_SAFE_NO_PAD.encode(claims.to_string())
        ));
        let signature = signer.sign(token.as_bytes()).ok_or(AuthError::Signing)?;
        token.push('.');
        token.push_str(&URL_SAFE_NO_PAD.encode(signature));
        Ok(token)
    }

    /// Verifies a token. Returns its user and the auth revision at which it was issued. `unix_now`
    /// is in seconds.
    ///
    /// # Errors
    /// The token is malformed, not signed with our key and method, expired, or not valid yet.
    pub fn verify(&self, token: &str, unix_now: u64) -> Result<Identity, AuthError> {
        self.claims(token, unix_now).ok_or(AuthError::InvalidToken)
    }

    fn claims(&self, token: &str, unix_now: u64) -> Option<Identity> {
        if token.len() > MAX_LEN {
            return None;
        }
        let (signed, signature) = token.rsplit_once('.')?;
        let (header, claims) = signed.split_once('.').filter(|(_, rest)| !rest.contains('.'))?;
        let json = |part: &str| -> Option<Value> {
            serde_json::from_slice(&URL_SAFE_NO_PAD.decode(part).ok()?).ok()
        };
        if json(header)?.get("alg")?.as_str()? != self.method.name() {
            return None;
        }
        if !self.verifier.verify(signed.as_bytes(), &URL_SAFE_NO_PAD.decode(signature).ok()?) {
            return None;
        }
        let claims = json(claims)?;
        // Whole seconds are compared, as in etcd. 0 means that the claim is not set.
        let until = time_claim(&claims, "exp")?;
        let from = time_claim(&claims, "nbf")?;
        if until.is_some_and(|until| unix_now >= until) || from.is_some_and(|from| unix_now < from)
        {
            return None;
        }
        let user = claims.get("username")?.as_str()?;
        let revision = whole(claims.get("revision")?)?;
        Some(Identity { user: user.into(), revision })
    }
}

/// Reads a time claim. `None`: the claim is not a number. `Some(None)`: the claim is missing or 0.
fn time_claim(claims: &Value, name: &str) -> Option<Option<u64>> {
    match claims.get(name) {
        None => Some(None),
        Some(value) => Some(Some(whole(value)?).filter(|time| *time != 0)),
    }
}

/// Truncates a JSON number to an integer. Negative numbers become 0.
fn whole(value: &Value) -> Option<u64> {
    value.as_u64().or_else(|| {
        let number = value.as_f64()?;
        // Out-of-range values saturate in this cast.
        #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)]
        let whole = number as u64;
        Some(whole)
    })
}

impl fmt::Debug for Jwt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Jwt")
            .field("method", &self.method)
            .field("ttl", &self.ttl)
            .field("is_verify_only", &self.is_verify_only())
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;

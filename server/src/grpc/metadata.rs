//! A call's metadata: token, leader requirement, API version; and the client's certificate.

use crate::grpc::Refusal;
use holdfast_core::auth::token::{METADATA, bearer};
use http::{HeaderMap, HeaderName};
use std::net::SocketAddr;
use std::sync::Arc;

/// The header that requires a leader. Unlike a string, a name is not parsed at each lookup.
const LEADER: HeaderName = HeaderName::from_static("hasleader");
/// The client's API version.
const VERSION: HeaderName = HeaderName::from_static("client-api-version");

/// The other side of a connection; in the extensions of every request.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Peer {
    /// Its address; none for a unix socket and for internal calls.
    pub address: Option<SocketAddr>,
    /// Whether the connection is encrypted.
    pub is_secure: bool,
    /// The common name of the verified client certificate, if it has one.
    pub common_name: Option<Arc<str>>,
    /// Whether the request came through the JSON gateway.
    pub through_gateway: bool,
}

impl Peer {
    /// The address for log lines.
    pub fn name(&self) -> String {
        self.address.map_or_else(|| "@".to_owned(), |address| address.to_string())
    }
}

/// The token, without the prefix `Bearer`.
pub fn token(headers: &HeaderMap) -> Option<&str> {
    METADATA.iter().find_map(|name| headers.get(*name)?.to_str().ok()).map(bearer)
}

/// Whether the client requires a leader.
pub(crate) fn wants_leader(headers: &HeaderMap) -> bool {
    headers.get(LEADER).is_some_and(|value| value == "true")
}

/// The client's API version, or `unknown`.
///
/// # Errors
/// [`Refusal::InvalidClientAPIVersion`] if it isn't UTF-8.
pub fn api_version(headers: &HeaderMap) -> Result<&str, Refusal> {
    match headers.get(VERSION) {
        None => Ok("unknown"),
        Some(value) => {
            std::str::from_utf8(value.as_bytes()).map_err(|_| Refusal::InvalidClientAPIVersion)
        }
    }
}

/// The user in a client's certificate. It doesn't count if there is a token, or if the request came
/// through the gateway, since upstream's gateway calls the member over its own connection.
pub(crate) fn certificate_user<'a>(headers: &HeaderMap, peer: &'a Peer) -> Option<&'a str> {
    if peer.through_gateway || token(headers).is_some() {
        return None;
    }
    peer.common_name.as_deref().filter(|name| !name.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::HeaderValue;

    #[test]
    fn token_is_read_from_both_headers() {
        let mut headers = HeaderMap::new();
        assert_eq!(token(&headers), None);
        headers.insert("authorization", HeaderValue::from_static("Bearer b"));
        assert_eq!(token(&headers), Some("b"));
        headers.insert("token", HeaderValue::from_static("a"));
        assert_eq!(token(&headers), Some("a"));
    }

    #[test]
    fn certificate_user_is_ignored_with_a_token_or_the_gateway() {
        let mut headers = HeaderMap::new();
        let mut peer = Peer { common_name: Some("root".into()), ..Peer::default() };
        assert_eq!(certificate_user(&headers, &peer), Some("root"));
        headers.insert("token", HeaderValue::from_static("a"));
        assert_eq!(certificate_user(&headers, &peer), None, "a token takes precedence");
        headers.clear();
        peer.through_gateway = true;
        assert_eq!(certificate_user(&headers, &peer), None);
    }

    #[test]
    fn invalid_api_version_is_refused() {
        let mut headers = HeaderMap::new();
        assert_eq!(api_version(&headers), Ok("unknown"));
        headers.insert(VERSION, HeaderValue::from_bytes(b"\xff\xfe").unwrap());
        assert_eq!(api_version(&headers), Err(Refusal::InvalidClientAPIVersion));
        headers.insert("hasleader", HeaderValue::from_static("false"));
        assert!(!wants_leader(&headers));
    }
}

//! The address under which a reverse proxy serves the console.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use anyhow::{Context, ensure};
use axum::http::Uri;

/// A proxy may pass the base on or take it off, so it must not look like a path of the console.
const OWN_PATHS: [&str; 7] =
    ["clusters", "login", "livez", "metrics", "console.css", "console.js", "icon.svg"];

/// Such as `https://ops.example/holdfast/`.
#[derive(Debug, Clone)]
pub struct ExternalUrl {
    /// As a browser sends it: in lower case, and without the scheme's own port.
    pub(crate) origin: String,
    pub(crate) host: String,
    /// Its path without the last slash.
    pub(crate) base: String,
    pub(crate) is_secure: bool,
}

impl FromStr for ExternalUrl {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<ExternalUrl> {
        const FORM: &str = "write it like https://ops.example/holdfast/";
        let uri = text.trim().parse::<Uri>().ok().context(FORM)?;
        let (scheme, authority) = uri.scheme_str().zip(uri.authority()).context(FORM)?;
        let (host, base) = (authority.host().to_lowercase(), uri.path().trim_end_matches('/'));
        let has_port = authority.as_str().len() > host.len();
        ensure!(
            !text.contains(['@', '?', '#']) && has_port == authority.port_u16().is_some(),
            FORM
        );
        let is_plain = |part: &str| {
            !part.trim_matches('.').is_empty()
                && part.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte))
        };
        ensure!(
            base.split('/').skip(1).all(is_plain),
            "its path may have only letters, digits and - . _ ~ between single slashes"
        );
        let first = base.split('/').nth(1).unwrap_or_default();
        ensure!(
            !OWN_PATHS.contains(&first),
            "the console has /{first} itself; choose another path"
        );
        let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
        let is_local = host == "localhost" || address.is_ok_and(|address| address.is_loopback());
        let is_secure = scheme == "https";
        ensure!(is_secure || scheme == "http" && is_local, "it must begin with https://");
        let port = authority.port_u16().filter(|port| *port != if is_secure { 443 } else { 80 });
        let origin =
            format!("{scheme}://{host}{}", port.map(|own| format!(":{own}")).unwrap_or_default());
        Ok(ExternalUrl { origin, host, base: base.to_owned(), is_secure })
    }
}

impl fmt::Display for ExternalUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.origin, self.base)
    }
}

impl ExternalUrl {
    /// The same without the base, if the proxy has passed that on.
    pub(crate) fn without_base(&self, uri: &Uri) -> Option<Uri> {
        let rest = uri.path().strip_prefix(&self.base).filter(|_| !self.base.is_empty())?;
        let path = if rest.is_empty() { "/" } else { rest.starts_with('/').then_some(rest)? };
        format!("{path}{}", uri.query().map(|own| format!("?{own}")).unwrap_or_default())
            .parse()
            .ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_plain_address_with_tls_is_taken() {
        let read = |text: &str| text.parse::<ExternalUrl>().ok().map(|url| url.to_string());
        assert_eq!(read("https://Ops.Example:443/a/b/").unwrap(), "https://ops.example/a/b");
        assert_eq!(read("http://[::1]:8080").unwrap(), "http://[::1]:8080");
        let refused = "ops.example /a http://ops.example/ https://a@b/ https://b//c https://b/a;b \
            https://b/../a https://b/clusters/ https://b/?a https://b:99999/";
        refused.split_whitespace().for_each(|text| assert_eq!(read(text), None, "{text}"));
    }
}

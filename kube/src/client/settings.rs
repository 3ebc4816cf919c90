//! What the fields of a kubeconfig's cluster and user mean for a connection.

use std::net::IpAddr;

use holdfast_policies::document::Node;
use hyper::Uri;
use hyper::header::{HeaderMap, HeaderName, HeaderValue};
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use url::Url;

use super::connection::{Connection, Settings, Trust};
use super::credentials::{Credentials, basic};
use super::kubeconfig::{Kubeconfig, KubeconfigError};

const PROXY_SCHEMES: [&str; 4] = ["http", "https", "socks5", "socks5h"];

impl Kubeconfig {
    /// A connection with these credentials.
    pub(super) fn connect(&self, credentials: Credentials) -> Result<Connection, KubeconfigError> {
        let cluster = &self.cluster;
        let trust = match cluster.content("certificate-authority")? {
            Some(pem) => Trust::Authorities(pem.to_vec()),
            None if cluster.is_on("insecure-skip-tls-verify") => Trust::Any,
            None => Trust::System,
        };
        let scheme = if self.server().contains("://") { "" } else { "http://" };
        let url = Url::parse(&[scheme, self.server()].concat());
        let url = url.map_err(|error| cluster.wrong(format!("server: {error}")))?;
        let decoded = |text| percent_decode_str(text).decode_utf8_lossy();
        let in_url = url.password().map(|word| basic(&decoded(url.username()), &decoded(word)));
        let authorization =
            credentials.authorization.filter(|_| url.scheme() == "https").or(in_url);
        let server =
            [url.scheme(), "://", &url[url::Position::BeforeHost..url::Position::AfterPath]];
        let settings = Settings {
            server_name: cluster.text("tls-server-name").map(str::to_owned),
            identity: credentials.identity,
            headers: self.headers(authorization.as_deref().map(String::as_str))?,
            proxy: self.proxy(&url, |name| std::env::var(name).ok())?,
            ..Settings::new(trust)
        };
        Connection::new(&server.concat(), &settings).map_err(|error| cluster.wrong(error))
    }

    /// `proxy-url`, or else what the variables say. They never apply to this machine.
    fn proxy(
        &self,
        server: &Url,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<Option<Intercept>, KubeconfigError> {
        let either = |name: &str| {
            let values = [name.to_uppercase(), name.to_owned()].map(|name| variable(&name));
            values.into_iter().flatten().find(|value| !value.is_empty())
        };
        let host = server.host_str().unwrap_or_default();
        let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
        let is_local = host == "localhost" || address.is_ok_and(|address| address.is_loopback());
        let name = format!("{}_proxy", server.scheme());
        let (source, proxy, exceptions) = match (self.cluster.text("proxy-url"), either(&name)) {
            (Some(proxy), _) => ("proxy-url".to_owned(), proxy.to_owned(), None),
            (None, Some(proxy)) if !is_local => (name.to_uppercase(), proxy, either("no_proxy")),
            (None, _) => return Ok(None),
        };
        let target = format!("https://{host}").parse::<Uri>();
        let target = target.map_err(|error| self.cluster.wrong(format!("server: {error}")))?;
        let through = |proxy: &str, exceptions: &str| {
            Matcher::builder().all(proxy).no(exceptions).build_lossy().intercept(&target)
        };
        let exceptions = exceptions.unwrap_or_default();
        // The matcher's `*` covers only names, and it takes a malformed proxy for none.
        if exceptions.trim() == "*" || through("proxy", &exceptions).is_none() {
            return Ok(None);
        }
        let is_usable =
            |found: &Intercept| PROXY_SCHEMES.contains(&found.uri().scheme_str().unwrap_or(""));
        through(&proxy, "").filter(is_usable).map(Some).ok_or_else(|| {
            self.cluster.wrong(format!("{source} is not an address with http, https or socks5"))
        })
    }

    /// A request without one of the impersonation headers would have other rights, so a field of
    /// the wrong form is an error.
    fn headers(&self, authorization: Option<&str>) -> Result<HeaderMap, KubeconfigError> {
        let (user, mut headers) = (&self.user, HeaderMap::new());
        let mut add = |name: &str, value: &str| {
            let pair = HeaderName::try_from(name).ok().zip(HeaderValue::from_str(value).ok());
            let (name, mut value) = pair.ok_or_else(|| {
                user.wrong(format!("the value for the header {name} has a control character"))
            })?;
            value.set_sensitive(true);
            headers.append(name, value);
            Ok(())
        };
        authorization.into_iter().try_for_each(|value| add("authorization", value))?;
        for (field, header) in [("as", "impersonate-user"), ("as-uid", "impersonate-uid")] {
            if matches!(user.field(field), Node::List(_) | Node::Map(_)) {
                return Err(user.wrong(format!("{field} must be text")));
            }
            user.text(field).into_iter().try_for_each(|value| add(header, value))?;
        }
        let mut lists =
            vec![("as-groups", "impersonate-group".to_owned(), user.field("as-groups"))];
        match user.field("as-user-extra") {
            Node::Null => {}
            Node::Map(entries) => lists.extend(entries.iter().map(|entry| {
                let key = utf8_percent_encode(&entry.key, NON_ALPHANUMERIC);
                ("each value of as-user-extra", format!("impersonate-extra-{key}"), &entry.value)
            })),
            _ => return Err(user.wrong("as-user-extra must be a mapping")),
        }
        for (field, header, list) in lists {
            let values = list.items().iter().map(Node::scalar).collect::<Option<Vec<_>>>();
            let values = values.filter(|_| matches!(list, Node::Null | Node::List(_)));
            let wrong = || user.wrong(format!("{field} must be a list of texts"));
            values.ok_or_else(wrong)?.into_iter().try_for_each(|value| add(&header, value))?;
        }
        Ok(headers)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_choose_the_proxy_as_for_kubectl() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let config = "{contexts: [{name: c, context: {cluster: c}}], clusters: [{name: c}]}";
        std::fs::write(&file, config).unwrap();
        let config = Kubeconfig::load(&[file.path().into()], Some("c")).unwrap();
        let proxy = |server: &str, variables: &str| {
            let variable = |name: &str| {
                let mut pairs = variables.split(' ').filter_map(|pair| pair.split_once('='));
                pairs.find(|pair| pair.0 == name).map(|pair| pair.1.to_owned())
            };
            let found = config.proxy(&server.parse().unwrap(), variable).ok()?;
            Some(found.map(|proxy| proxy.uri().to_string()).unwrap_or_default())
        };
        for (server, variables, expected) in [
            ("https://api.test", "https_proxy=p.test:3128", Some("http://p.test:3128/")),
            ("https://192.0.2.1", "HTTPS_PROXY=socks5://p.test", Some("socks5://p.test/")),
            ("https://api.test", "HTTP_PROXY=p.test ALL_PROXY=p.test", Some("")),
            ("https://127.0.0.2", "HTTPS_PROXY=p.test", Some("")),
            ("https://192.0.2.1", "HTTPS_PROXY=p.test no_proxy=192.0.2.0/24", Some("")),
            ("https://192.0.2.1", "HTTPS_PROXY=p.test NO_PROXY=*", Some("")),
            ("https://api.test", "HTTPS_PROXY=ftp://p.test NO_PROXY=.test", Some("")),
            ("https://api.test", "HTTPS_PROXY=ftp://p.test", None),
        ] {
            assert_eq!(proxy(server, variables).as_deref(), expected, "{server} {variables}");
        }
    }
}

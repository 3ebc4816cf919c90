//! Sends the requests of a webhook.
//!
//! The headers may hold a token, and the address itself may be secret, so errors name neither.
//! Redirects are not followed, so neither reaches another server.

use super::Message;
use super::formats::Request;
use crate::config::{Format, Receiver};
use holdfast_api::client::Network;
use holdfast_policies::document::read_text;
use holdfast_restore::text::causes;
use holdfast_vault::access::sha256;
use reqwest::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use reqwest::redirect::Policy;
use reqwest::{Certificate, Client, Url};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use zeroize::Zeroizing;

/// Longest file of headers or certificates.
const FILE_LIMIT_BYTES: u64 = 1 << 20;

/// A configured webhook.
#[derive(Debug, Clone)]
pub(super) struct Webhook {
    pub(super) receiver: Receiver,
    pub(super) timeout: Duration,
    pub(super) network: Option<Arc<dyn Network>>,
}

impl Webhook {
    /// Sends the message; `None`: its format has no request for it. The files are read again each
    /// time, so that renewed ones are used.
    pub(super) async fn send(
        &self,
        message: &Message,
        notified: &[String],
        now: jiff::Timestamp,
    ) -> Result<Option<String>, String> {
        let mut answer = None;
        for request in self.receiver.format.requests(message, notified, now) {
            answer = Some(self.call(self.url(&message.host)?, request).await?);
        }
        Ok(answer)
    }

    /// A digest of where its messages go; `None`: a file cannot be read.
    pub(super) fn id(&self) -> Option<[u8; 32]> {
        let url = self.url(&crate::config::machine::host()).ok()?;
        let key = self.receiver.routing_key_file.as_deref().map(read_line).transpose().ok()?;
        let (format, key) = (self.receiver.format.name(), key.as_deref().map_or("", |key| key));
        Some(sha256(Zeroizing::new(format!("{format}\n{url}\n{key}")).as_bytes()))
    }

    /// Prepares a request without sending it.
    pub(super) fn check(&self) -> Result<(), String> {
        self.headers()?;
        self.receiver.routing_key_file.as_deref().map(read_line).transpose()?;
        self.client(&self.url("host")?).map(drop)
    }

    async fn call(&self, mut url: Url, request: Request) -> Result<String, String> {
        let client = self.client(&url)?;
        let json = |url, body: String| {
            client.post(url).header(CONTENT_TYPE, "application/json").body(body)
        };
        let request = match request {
            Request::Get => client.get(url),
            Request::Whole(message) => {
                json(url, serde_json::to_string(&message).map_err(|it| it.to_string())?)
            }
            Request::Json(mut body) => {
                if let Some(path) = &self.receiver.routing_key_file {
                    body["routing_key"] = read_line(path)?.as_str().into();
                }
                json(url, body.to_string())
            }
            Request::Text(part, text) => {
                if let (Some(part), Ok(mut path)) = (part, url.path_segments_mut()) {
                    path.pop_if_empty().push(part);
                }
                client.post(url).header(CONTENT_TYPE, "text/plain; charset=utf-8").body(text)
            }
        };
        let request = request.headers(self.headers()?);
        if let Some(network) = &self.network {
            let request = request.build().and_then(hyper::Request::<reqwest::Body>::try_from);
            let request = request.map_err(|error| causes(&error.without_url()))?;
            let answer = network.send(request.map(tonic::body::Body::new)).await;
            return answer.map(|it| it.status().to_string()).map_err(|it| it.to_string());
        }
        let sent = request.send().await;
        let mut answer = sent.map_err(|error| causes(&error.without_url()))?;
        let status = answer.status();
        if !status.is_success() {
            return Err(format!("it answered {status}"));
        }
        // healthchecks.io has the status 200 also for a ping that it ignores.
        if matches!(self.receiver.format, Format::Healthchecks | Format::Heartbeat)
            && let Ok(Some(body)) = answer.chunk().await
            && body.starts_with(b"OK (")
        {
            return Err("it ignored the ping: the check is unknown, or called too often".to_owned());
        }
        Ok(status.to_string())
    }

    fn url(&self, host: &str) -> Result<Url, String> {
        let text = match &self.receiver.url_file {
            Some(path) => read_line(path)?,
            None => Zeroizing::new(self.receiver.url.clone().unwrap_or_default()),
        };
        let url = Url::parse(&Zeroizing::new(text.replace("{host}", host))).ok();
        let mut url = url
            .filter(|url| matches!(url.scheme(), "http" | "https"))
            .ok_or("its URL is not valid; write it whole, with https://")?;
        let path = url.path().trim_end_matches('/').to_owned();
        if self.receiver.format == Format::Alertmanager && !path.ends_with("/alerts") {
            url.set_path(&format!("{path}/api/v2/alerts"));
        }
        Ok(url)
    }

    fn client(&self, url: &Url) -> Result<Client, String> {
        let client = Client::builder().timeout(self.timeout).redirect(Policy::none());
        let client = match &self.receiver.ca_file {
            _ if url.scheme() == "http" => client.tls_certs_only([]),
            Some(path) => {
                let found = Certificate::from_pem_bundle(&read(path)?).unwrap_or_default();
                if found.is_empty() {
                    return Err(format!("{}: the file holds no PEM certificate", path.display()));
                }
                client.tls_certs_only(found)
            }
            None => client,
        };
        let failed = |error: reqwest::Error| {
            format!("cannot set up TLS: {}; name the CA in caFile", causes(&error.without_url()))
        };
        client.user_agent(concat!("holdfast/", env!("CARGO_PKG_VERSION"))).build().map_err(failed)
    }

    fn headers(&self) -> Result<HeaderMap, String> {
        let mut headers = HeaderMap::new();
        let Some(path) = &self.receiver.headers_file else { return Ok(headers) };
        let bytes = Zeroizing::new(read(path)?);
        let text = read_text(&bytes).map_err(|error| format!("{}: {error}", path.display()))?;
        for (number, line) in text.lines().enumerate() {
            let line = line.trim();
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let (name, value) = header(line).ok_or_else(|| {
                let number = number + 1;
                format!("{}:{number}: write `Name: value`, one header per line", path.display())
            })?;
            headers.insert(name, value);
        }
        Ok(headers)
    }
}

fn header(line: &str) -> Option<(HeaderName, HeaderValue)> {
    let (name, value) = line.split_once(':')?;
    let mut value = HeaderValue::from_str(value.trim()).ok()?;
    value.set_sensitive(true);
    Some((name.trim().parse().ok()?, value))
}

/// The one line of a file with a secret.
fn read_line(path: &Path) -> Result<Zeroizing<String>, String> {
    let bytes = Zeroizing::new(read(path)?);
    let text = read_text(&bytes).map_err(|error| format!("{}: {error}", path.display()))?;
    match text.trim() {
        line if line.lines().count() == 1 => Ok(Zeroizing::new(line.to_owned())),
        _ => Err(format!("{}: the file must have exactly one line", path.display())),
    }
}

fn read(path: &Path) -> Result<Vec<u8>, String> {
    let wrong = |error: std::io::Error| format!("{}: {error}", path.display());
    if std::fs::metadata(path).map_err(wrong)?.len() > FILE_LIMIT_BYTES {
        return Err(format!("{}: larger than 1 MiB", path.display()));
    }
    std::fs::read(path).map_err(wrong)
}

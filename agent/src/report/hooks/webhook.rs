//! The webhook: one POST request with the message as JSON.
//!
//! The headers may hold a token, and the address itself may be secret, so errors name neither.
//! Redirects are not followed, so neither reaches another server.

use super::Message;
use crate::config::HooksConfig;
use holdfast_policies::document::read_text;
use reqwest::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use reqwest::redirect::Policy;
use reqwest::{Certificate, Client};
use std::path::{Path, PathBuf};
use std::time::Duration;
use zeroize::Zeroizing;

/// Longest file of headers or certificates.
const FILE_LIMIT_BYTES: u64 = 1 << 20;

/// A configured webhook.
#[derive(Clone)]
pub(super) struct Webhook {
    url: String,
    headers_file: Option<PathBuf>,
    ca_file: Option<PathBuf>,
    timeout: Duration,
}

impl std::fmt::Debug for Webhook {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Webhook")
    }
}

impl Webhook {
    pub(super) fn of(config: &HooksConfig) -> Option<Webhook> {
        Some(Webhook {
            url: config.url.clone()?,
            headers_file: config.headers_file.clone(),
            ca_file: config.ca_file.clone(),
            timeout: config.timeout,
        })
    }

    /// Sends the message. The files are read again each time, so that renewed ones are used.
    pub(super) async fn send(&self, message: &Message) -> Result<String, String> {
        let body = serde_json::to_vec(message).map_err(|error| error.to_string())?;
        let request = self.client()?.post(&self.url).headers(self.headers()?).body(body);
        let answer = request.send().await.map_err(|error| causes(&error.without_url()))?;
        let status = answer.status();
        if status.is_success() {
            Ok(status.to_string())
        } else {
            Err(format!("it answered {status}"))
        }
    }

    fn client(&self) -> Result<Client, String> {
        let client = Client::builder().timeout(self.timeout).redirect(Policy::none());
        let client = match &self.ca_file {
            _ if self.url.starts_with("http://") => client.tls_certs_only([]),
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
            format!(
                "cannot set up TLS: {}; name the certificate authority in hooks.caFile",
                causes(&error.without_url())
            )
        };
        client.user_agent(concat!("holdfast/", env!("CARGO_PKG_VERSION"))).build().map_err(failed)
    }

    fn headers(&self) -> Result<HeaderMap, String> {
        let mut headers = HeaderMap::new();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        let Some(path) = &self.headers_file else { return Ok(headers) };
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

fn read(path: &Path) -> Result<Vec<u8>, String> {
    let wrong = |error: std::io::Error| format!("{}: {error}", path.display());
    if std::fs::metadata(path).map_err(wrong)?.len() > FILE_LIMIT_BYTES {
        return Err(format!("{}: larger than 1 MiB", path.display()));
    }
    std::fs::read(path).map_err(wrong)
}

/// The error's message with those of its causes, because the outermost one says little.
fn causes(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let words = error.to_string();
        if !text.contains(&words) {
            text = format!("{text}: {words}");
        }
        cause = error.source();
    }
    text
}

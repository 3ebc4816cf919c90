//! Calls an API server with the credentials of a kubeconfig.

mod credentials;
mod kubeconfig;

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

pub use reqwest::Method;
use serde_json::Value;

use credentials::Credentials;
pub use kubeconfig::{Kubeconfig, KubeconfigError};

/// The largest answer that is read.
const MOST_BYTES: usize = 64 << 20;

/// A call has failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct ApiError {
    /// The HTTP status; 0 if there was no answer.
    pub code: u16,
    /// What the server or the network said.
    pub message: String,
}

impl ApiError {
    fn local(error: &dyn std::error::Error) -> ApiError {
        let cause = std::iter::successors(Some(error), |it| it.source()).last();
        ApiError { code: 0, message: cause.unwrap_or(error).to_string() }
    }
}

/// An API server.
pub struct Client {
    config: Kubeconfig,
    /// The client, and how often it was made anew.
    http: Mutex<(reqwest::Client, u32)>,
    url: String,
}

impl Client {
    /// Gets the credentials, which may run a plugin. Nothing is sent yet.
    ///
    /// # Errors
    /// See [`KubeconfigError`].
    pub fn new(config: Kubeconfig) -> Result<Client, KubeconfigError> {
        let (http, url) = config.client(&Credentials::of(&config)?)?;
        Ok(Client { config, http: Mutex::new((http, 0)), url })
    }

    /// Where its settings come from.
    pub fn config(&self) -> &Kubeconfig {
        &self.config
    }

    /// The object at a path; `None` if there is none.
    ///
    /// # Errors
    /// See [`ApiError`].
    pub async fn get(&self, path: &str) -> Result<Option<Value>, ApiError> {
        match self.call(Method::GET, path, None).await {
            Err(error) if error.code == 404 => Ok(None),
            other => other.map(Some),
        }
    }

    /// Sends a request. The body of a PATCH is a JSON merge patch. After a 401 the credentials are
    /// fetched once more, since tokens expire.
    ///
    /// # Errors
    /// See [`ApiError`].
    pub async fn call(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Value, ApiError> {
        let lock = || self.http.lock().unwrap_or_else(PoisonError::into_inner);
        let (http, generation) = lock().clone();
        let answer = self.send(&http, method.clone(), path, body).await;
        if !matches!(&answer, Err(error) if error.code == 401) {
            return answer;
        }
        let http = {
            let mut current = lock();
            if current.1 == generation {
                let made = Credentials::of(&self.config).and_then(|it| self.config.client(&it));
                *current = (made.map_err(|error| ApiError::local(&error))?.0, generation + 1);
            }
            current.0.clone()
        };
        self.send(&http, method, path, body).await
    }

    async fn send(
        &self,
        http: &reqwest::Client,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Value, ApiError> {
        let failed = |error: reqwest::Error| {
            let message =
                format!("no answer from {}: {}", self.config.server(), ApiError::local(&error));
            ApiError { code: 0, message }
        };
        let kind = if method == Method::PATCH {
            "application/merge-patch+json"
        } else {
            "application/json"
        };
        let mut request = http.request(method, format!("{}{path}", self.url));
        request = request.header("accept", "application/json").timeout(Duration::from_secs(65));
        if let Some(body) = body {
            request = request.header("content-type", kind).body(as_go_writes(body));
        }
        let (mut answer, mut bytes) = (request.send().await.map_err(failed)?, Vec::new());
        while let Some(part) = answer.chunk().await.map_err(failed)?
            && bytes.len() < MOST_BYTES
        {
            bytes.extend(part);
        }
        let (status, value) =
            (answer.status(), serde_json::from_slice::<Value>(&bytes).unwrap_or_default());
        let message = match value["message"].as_str() {
            _ if status.is_success() && value.is_object() => return Ok(value),
            Some(message) => crate::print::plain(message).into_owned(),
            None => format!("{} answered {status}, and not as an API server", self.config.server()),
        };
        Err(ApiError { code: status.as_u16(), message })
    }
}

/// The API server keeps a ControllerRevision's `data` as it was sent, and later compares it byte by
/// byte with what Go writes. If it differs, no controller can adopt the revision.
fn as_go_writes(body: &Value) -> String {
    let escape =
        |text: String, letter: char| text.replace(letter, &format!("\\u{:04x}", u32::from(letter)));
    ['<', '>', '&', '\u{2028}', '\u{2029}'].into_iter().fold(body.to_string(), escape)
}

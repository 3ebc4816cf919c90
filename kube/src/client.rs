//! Calls an API server with the credentials of a kubeconfig.

mod connection;
mod credentials;
mod kubeconfig;
mod settings;
mod transport;

use std::sync::{Mutex, PoisonError};

pub use hyper::Method;
use serde_json::Value;

pub use connection::{Connection, Settings, SettingsError, Trust};
use credentials::Credentials;
pub use kubeconfig::{Kubeconfig, KubeconfigError};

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
    /// The connection, and how often it was made anew.
    http: Mutex<(Connection, u32)>,
}

impl Client {
    /// Gets the credentials, which may run a plugin. Nothing is sent yet.
    ///
    /// # Errors
    /// See [`KubeconfigError`].
    pub fn new(config: Kubeconfig) -> Result<Client, KubeconfigError> {
        let http = config.connect(Credentials::of(&config)?)?;
        Ok(Client { config, http: Mutex::new((http, 0)) })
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
        let answer = http.call(method.clone(), path, body).await;
        if !matches!(&answer, Err(error) if error.code == 401) {
            return answer;
        }
        let http = {
            let mut current = lock();
            if current.1 == generation {
                let made = Credentials::of(&self.config).and_then(|own| self.config.connect(own));
                *current = (made.map_err(|error| ApiError::local(&error))?, generation + 1);
            }
            current.0.clone()
        };
        http.call(method, path, body).await
    }
}

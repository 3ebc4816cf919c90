//! Sends requests to one API server, with credentials that do not change.

use reqwest::Method;
use serde_json::Value;

use super::ApiError;

/// The form in which an answer is asked for.
#[derive(Clone, Copy)]
struct Form {
    media_type: &'static str,
    /// The largest answer that is read.
    max_bytes: usize,
}

const OBJECT: Form = Form { media_type: "application/json", max_bytes: 64 << 20 };
/// The server decrypts each object, but sends only its metadata, with up to 256 KiB of annotations.
const METADATA: Form = Form {
    media_type: "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1",
    max_bytes: 256 << 20,
};

/// An API server's address, and a client that has the credentials and the time limits for it.
#[derive(Clone)]
pub struct Connection {
    pub(super) http: reqwest::Client,
    pub(super) url: String,
    /// The address in messages. The URL may have the certificate's name in its place.
    pub(super) server: String,
}

impl Connection {
    /// Nothing is sent yet.
    pub fn new(url: &str, http: reqwest::Client) -> Connection {
        Connection { http, url: url.to_owned(), server: url.to_owned() }
    }

    /// The API server's address.
    pub fn server(&self) -> &str {
        &self.server
    }

    /// Sends a request. The body of a PATCH is a JSON merge patch.
    ///
    /// # Errors
    /// See [`ApiError`].
    pub async fn call(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Value, ApiError> {
        self.send(OBJECT, method, path, body).await
    }

    /// Reads the list at a path, with only the metadata of each object.
    ///
    /// # Errors
    /// See [`ApiError`].
    pub async fn list_metadata(&self, path: &str) -> Result<Value, ApiError> {
        self.send(METADATA, Method::GET, path, None).await
    }

    async fn send(
        &self,
        form: Form,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Value, ApiError> {
        let failed = |error: reqwest::Error| {
            let message = format!("no answer from {}: {}", self.server, ApiError::local(&error));
            ApiError { code: 0, message }
        };
        let kind = if method == Method::PATCH {
            "application/merge-patch+json"
        } else {
            "application/json"
        };
        let mut request = self.http.request(method, format!("{}{path}", self.url));
        request = request.header("accept", form.media_type);
        if let Some(body) = body {
            request = request.header("content-type", kind).body(as_go_writes(body));
        }
        let (mut answer, mut bytes) = (request.send().await.map_err(failed)?, Vec::new());
        while let Some(part) = answer.chunk().await.map_err(failed)?
            && bytes.len() < form.max_bytes
        {
            bytes.extend(part);
        }
        let (status, value) =
            (answer.status(), serde_json::from_slice::<Value>(&bytes).unwrap_or_default());
        let message = match value["message"].as_str() {
            _ if status.is_success() && value.is_object() => return Ok(value),
            Some(message) => crate::print::plain(message).into_owned(),
            None => format!("{} answered {status}, and not as an API server", self.server),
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

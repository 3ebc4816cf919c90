//! Gives up a request to a bucket that has gone silent. A slow transfer may go on.
//!
//! The HTTP library does not tell how far an upload has come. So an upload gets time by its size,
//! and the kernel ends a connection that has taken no data for 30 seconds.

use async_trait::async_trait;
use http_body_util::BodyExt;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse,
    HttpResponseBody, HttpService, ReqwestConnector,
};
use std::time::Duration;
use tower_http::timeout::TimeoutBody;

/// How long a store may send nothing.
pub(super) const LIMIT: Duration = Duration::from_secs(15);
/// Azure documents that its server may work for 30 seconds.
pub(super) const AZURE_LIMIT: Duration = Duration::from_secs(35);
/// For joining the parts of an upload, which S3 and Azure document as slow, and for a deletion of
/// a thousand objects.
const BATCH_LIMIT: Duration = Duration::from_secs(120);
const SLOWEST_UPLOAD_BYTES_PER_SECOND: u64 = 32 << 10;

/// Makes clients with this limit.
#[derive(Debug, Clone, Copy)]
pub(super) struct Impatient(pub(super) Duration);

impl HttpConnector for Impatient {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let inner = ReqwestConnector::default().connect(options)?;
        Ok(HttpClient::new(Client { inner, limit: self.0 }))
    }
}

#[derive(Debug)]
struct Client {
    inner: HttpClient,
    limit: Duration,
}

#[async_trait]
impl HttpService for Client {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let mut query = request.uri().query().unwrap_or_default().split('&');
        let is_batch = query.any(|pair| match pair.split('=').next() {
            Some("uploadId" | "delete") => request.method() == "POST",
            _ => ["comp=blocklist", "comp=batch"].contains(&pair),
        });
        let limit = if is_batch { BATCH_LIMIT } else { self.limit };
        let upload = request.body().content_length() as u64 / SLOWEST_UPLOAD_BYTES_PER_SECOND;
        let first = limit + Duration::from_secs(upload);
        let answer = tokio::time::timeout(first, self.inner.execute(request)).await;
        Ok(answer.map_err(|_| silent(first))??.map(|body| {
            let own = move |error: Box<dyn std::error::Error + Send + Sync>| {
                error.downcast().map_or_else(|_| silent(limit), |error| *error)
            };
            HttpResponseBody::new(TimeoutBody::new(limit, body).map_err(own))
        }))
    }
}

/// object_store does not repeat a request after this kind of error. The store's own policy does.
fn silent(time: Duration) -> HttpError {
    let cause = std::io::Error::other(format!("no response for {}s", time.as_secs()));
    HttpError::new(HttpErrorKind::Unknown, cause)
}

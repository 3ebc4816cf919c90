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

/// A second for each 2 KiB, up to two minutes; but at least one for each 32 KiB.
fn upload_time(bytes: u64) -> Duration {
    Duration::from_secs((bytes >> 11).min(120).max(bytes >> 15))
}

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
        let first = limit + upload_time(request.body().content_length() as u64);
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

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use futures::StreamExt;
    use http_body_util::StreamBody;
    use tokio::time::sleep;

    /// Sends its head, and then each byte of its body, after so many seconds.
    #[derive(Debug)]
    struct Server(u64, Vec<u64>);

    #[async_trait]
    impl HttpService for Server {
        async fn call(&self, _: HttpRequest) -> Result<HttpResponse, HttpError> {
            sleep(Duration::from_secs(self.0)).await;
            let pieces = futures::stream::iter(self.1.clone()).then(async |seconds| {
                sleep(Duration::from_secs(seconds)).await;
                Ok(hyper::body::Frame::data(Bytes::from_static(b"x")))
            });
            Ok(HttpResponse::new(HttpResponseBody::new(StreamBody::new(pieces))))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn silence_ends_a_request_and_slowness_does_not() {
        for (query, bytes, server, works) in [
            ("", 0, Server(14, vec![14; 100]), true),
            ("", 0, Server(16, vec![]), false),
            ("", 0, Server(0, vec![1, 16]), false),
            ("", 500_000, Server(120, vec![]), true),
            ("", 8 << 20, Server(200, vec![]), true),
            ("?uploadId=1", 0, Server(100, vec![100]), true),
        ] {
            let mut request = HttpRequest::new(vec![0; bytes].into());
            *request.uri_mut() = format!("http://store/a{query}").parse().unwrap();
            *request.method_mut() = "POST".parse().unwrap();
            let (name, client) =
                (format!("{server:?}"), Client { inner: HttpClient::new(server), limit: LIMIT });
            let read = async { client.call(request).await?.into_body().bytes().await };
            assert_eq!(read.await.is_ok(), works, "{name}");
        }
    }
}

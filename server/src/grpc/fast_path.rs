//! A fast path for frequent unary calls, without the general router with its boxed bodies and
//! message streams.
//!
//! Invariants:
//! - Clients see no difference from the general path: codes, texts and headers are the same.
//! - A message above the limit is refused before all of it is in memory.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures::future::BoxFuture;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, header};
use http_body_util::BodyExt;
use hyper::body::{Frame, SizeHint};
use prost::Message;
use tonic::Status;
use tonic::body::Body;

use super::frames::HEADER_BYTES;
use super::methods::Method;

/// The header for compression; compressed messages take the general path.
const ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");
/// The trailer of a complete response.
const STATUS: HeaderName = HeaderName::from_static("grpc-status");

/// Services that answer some methods on the fast path.
pub trait FastPath: Send + Sync + 'static {
    /// Whether it answers this method.
    fn serves(&self, method: &Method) -> bool;

    /// Answers a call with a framed message from [`answer`].
    fn answer(
        &self,
        method: &Method,
        request: tonic::Request<Bytes>,
    ) -> BoxFuture<'_, Result<Bytes, Status>>;
}

/// Decodes the request, calls `call` and frames the response.
///
/// # Errors
/// The message is invalid, or the call fails.
pub async fn answer<Q, A, F>(
    request: tonic::Request<Bytes>,
    call: impl FnOnce(tonic::Request<Q>) -> F,
) -> Result<Bytes, Status>
where
    Q: Message + Default,
    A: Message,
    F: Future<Output = Result<tonic::Response<A>, Status>>,
{
    let (metadata, extensions, message) = request.into_parts();
    let message = Q::decode(message).map_err(|error| Status::internal(error.to_string()))?;
    let request = tonic::Request::from_parts(metadata, extensions, message);
    let answer = call(request).await?.into_inner();
    let length = answer.encoded_len();
    let prefix = u32::try_from(length).map_err(|_| {
        let text = format!("grpc: message too large ({length} bytes)");
        Status::resource_exhausted(text)
    })?;
    // Varints are written byte by byte, which costs a call for each with `BytesMut`.
    let mut frame = Vec::with_capacity(HEADER_BYTES + length);
    frame.put_u8(0);
    frame.put_u32(prefix);
    answer.encode(&mut frame).map_err(|error| Status::internal(error.to_string()))?;
    Ok(frame.into())
}

/// Whether the message is uncompressed.
pub(super) fn is_uncompressed(headers: &HeaderMap) -> bool {
    headers.get(ENCODING).is_none_or(|encoding| encoding.as_bytes() == b"identity")
}

/// Reads the single message of a call, of at most `max_bytes` bytes, and the rest of the body. Also
/// returns the number of received bytes, with frames.
pub(super) async fn receive(
    request: Request<Body>,
    max_bytes: usize,
) -> Result<(tonic::Request<Bytes>, u64), Status> {
    let (parts, mut body) = request.into_parts();
    let (mut gathered, mut total, mut message) = (BytesMut::new(), 0, None);
    while let Some(frame) = body.frame().await {
        let Ok(mut data) = frame?.into_data() else { continue };
        total += data.len() as u64;
        // Ignore anything after the first message.
        if message.is_some() {
            continue;
        }
        if gathered.is_empty()
            && let Some(length) = length(&data, max_bytes)?
            && data.len() >= HEADER_BYTES + length
        {
            // The usual case: the whole message is in one piece and isn't copied.
            data.advance(HEADER_BYTES);
            message = Some(data.split_to(length));
            continue;
        }
        gathered.extend_from_slice(&data);
        if let Some(length) = length(&gathered, max_bytes)? {
            if gathered.len() >= HEADER_BYTES + length {
                gathered.advance(HEADER_BYTES);
                message = Some(gathered.split_to(length).freeze());
            } else {
                gathered.reserve(HEADER_BYTES + length - gathered.len());
            }
        }
    }
    let Some(message) = message else {
        return Err(Status::internal(if gathered.is_empty() {
            "Missing request message."
        } else {
            "Unexpected EOF decoding stream."
        }));
    };
    let metadata = tonic::metadata::MetadataMap::from_headers(parts.headers);
    Ok((tonic::Request::from_parts(metadata, parts.extensions, message), total))
}

/// Length of the message at the start of `gathered`, once its header is complete.
fn length(gathered: &[u8], max_bytes: usize) -> Result<Option<usize>, Status> {
    let [compressed, a, b, c, d, ..] = gathered[..] else { return Ok(None) };
    if compressed != 0 {
        let text = "protocol error: received message with compressed-flag but no grpc-encoding \
                    was specified";
        return Err(Status::internal(text));
    }
    let length = u32::from_be_bytes([a, b, c, d]) as usize;
    if length > max_bytes {
        let text = format!("grpc: received message larger than max ({length} vs. {max_bytes})");
        return Err(Status::resource_exhausted(text));
    }
    Ok(Some(length))
}

/// A response with a single message. `sent` is called with the frame once all of it is taken, and
/// dropped if the client goes away before.
pub(super) fn response<S>(frame: Bytes, sent: S) -> Response<Body>
where
    S: FnOnce(&Bytes) + Send + Unpin + 'static,
{
    let body = OneMessage { rest: Rest::Message(frame, sent) };
    let mut response = Response::new(Body::new(body));
    let kind = HeaderValue::from_static("application/grpc");
    response.headers_mut().insert(header::CONTENT_TYPE, kind);
    response
}

/// A body with one message and successful trailers.
struct OneMessage<S> {
    rest: Rest<S>,
}

/// The rest of the body.
enum Rest<S> {
    Message(Bytes, S),
    End(Bytes, S),
    Nothing,
}

impl<S: FnOnce(&Bytes) + Unpin> hyper::body::Body for OneMessage<S> {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        Poll::Ready(match std::mem::replace(&mut self.rest, Rest::Nothing) {
            Rest::Message(frame, sent) => {
                self.rest = Rest::End(frame.clone(), sent);
                Some(Ok(Frame::data(frame)))
            }
            Rest::End(frame, sent) => {
                sent(&frame);
                let mut trailers = HeaderMap::with_capacity(1);
                trailers.insert(STATUS, HeaderValue::from_static("0"));
                Some(Ok(Frame::trailers(trailers)))
            }
            Rest::Nothing => None,
        })
    }

    fn is_end_stream(&self) -> bool {
        matches!(self.rest, Rest::Nothing)
    }

    /// No size: otherwise hyper would add a content length to the headers.
    fn size_hint(&self) -> SizeHint {
        SizeHint::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::grpc::frames::framed;
    use futures::stream;
    use http_body_util::StreamBody;

    async fn received(pieces: Vec<Bytes>, max_bytes: usize) -> Result<(Bytes, u64), Status> {
        let frames = pieces.into_iter().map(|piece| Ok::<_, Status>(Frame::data(piece)));
        let body = Body::new(StreamBody::new(stream::iter(frames.collect::<Vec<_>>())));
        let (request, bytes) = receive(Request::new(body), max_bytes).await?;
        Ok((request.into_inner(), bytes))
    }

    #[tokio::test]
    async fn message_is_found_however_it_is_split() {
        let body = framed(b"some message").unwrap();
        for cut in 1..=body.len() {
            let mut pieces: Vec<Bytes> = body.chunks(cut).map(Bytes::copy_from_slice).collect();
            pieces.push(Bytes::from_static(b"what follows"));
            let (message, bytes) = received(pieces, 12).await.unwrap();
            assert_eq!((&message[..], bytes), (&b"some message"[..], 29));
        }
    }

    #[tokio::test]
    async fn invalid_and_oversized_messages_are_refused() {
        let body = framed(b"some message").unwrap();
        let refused = received(vec![body.slice(..6)], 11).await.unwrap_err();
        assert_eq!(refused.code(), tonic::Code::ResourceExhausted);
        assert_eq!(refused.message(), "grpc: received message larger than max (12 vs. 11)");
        for (pieces, says) in [
            (vec![], "Missing request message."),
            (vec![body.slice(..3)], "Unexpected EOF decoding stream."),
            (vec![body.slice(..9)], "Unexpected EOF decoding stream."),
            (vec![Bytes::from_static(&[1, 0, 0, 0, 0])], "protocol error"),
        ] {
            let refused = received(pieces, 12).await.unwrap_err();
            assert_eq!(refused.code(), tonic::Code::Internal);
            assert!(refused.message().starts_with(says), "{refused:?}");
        }
    }

    #[tokio::test]
    async fn response_is_counted_only_if_it_was_taken() {
        let (sent_bytes, mut received_bytes) = tokio::sync::mpsc::unbounded_channel();
        let frame = framed(b"answer").unwrap();
        let on_sent = sent_bytes.clone();
        let mut body = response(frame.clone(), move |sent| on_sent.send(sent.len()).unwrap());
        let first = body.body_mut().frame().await.unwrap().unwrap();
        assert_eq!(first.into_data().unwrap(), frame);
        assert!(received_bytes.try_recv().is_err());
        let last = body.body_mut().frame().await.unwrap().unwrap();
        assert_eq!(last.into_trailers().unwrap().get(STATUS).unwrap(), "0");
        assert_eq!(received_bytes.try_recv(), Ok(frame.len()));
        assert!(body.body_mut().frame().await.is_none());
        assert_eq!(body.headers().len(), 1);
        drop(response(frame, move |sent| sent_bytes.send(sent.len()).unwrap()));
        assert!(received_bytes.try_recv().is_err());
    }

    #[test]
    fn compressed_messages_take_the_general_path() {
        let mut headers = HeaderMap::new();
        assert!(is_uncompressed(&headers));
        for (encoding, plain) in [("identity", true), ("gzip", false), ("", false)] {
            headers.insert(ENCODING, HeaderValue::from_static(encoding));
            assert_eq!(is_uncompressed(&headers), plain, "{encoding}");
        }
    }
}

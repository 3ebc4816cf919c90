//! The Watch method on the wire, with a codec that accepts events in encoded form.
//!
//! The generated stubs accept only messages, and would encode the events again for each watcher.
//!
//! Invariant: clients see no difference from the generated service.

use std::convert::Infallible;
use std::task::{Context, Poll};

use bytes::{BufMut, Bytes};
use futures::future::BoxFuture;
use holdfast_api::etcdserverpb::watch_server::SERVICE_NAME;
use holdfast_api::etcdserverpb::{WatchRequest, WatchResponse};
use http::{Request, Response};
use prost::Message;
use tonic::body::Body;
use tonic::codec::{
    BufferSettings, Codec, CompressionEncoding, DecodeBuf, Decoder, EncodeBuf, Encoder,
};
use tonic::server::{Grpc, NamedService, StreamingService};
use tonic::{Status, Streaming};

use super::Answers;
use crate::engine::handle::Handle;

/// The service's method.
const METHOD: &str = "/etcdserverpb.Watch/Watch";
/// Initial size of a stream's buffers. There may be very many streams, and most are idle.
const IDLE_BUFFER: usize = 256;
/// Bytes of responses that are collected into one frame of the body.
const PIECE: usize = 32 << 10;

/// A response whose events are already encoded.
#[derive(Debug, Default)]
pub(crate) struct Outgoing {
    /// The whole response, or the part before the events.
    pub(super) head: WatchResponse,
    /// The encoded events: whole protobuf fields that follow the head.
    pub(super) events: Bytes,
}

/// The Watch service.
#[derive(Clone)]
pub(crate) struct WatchService {
    handle: Handle,
    most_bytes: usize,
}

impl WatchService {
    /// Refuses messages above `most_bytes`.
    pub(crate) fn new(handle: Handle, most_bytes: usize) -> WatchService {
        WatchService { handle, most_bytes }
    }
}

impl NamedService for WatchService {
    const NAME: &'static str = SERVICE_NAME;
}

impl tower::Service<Request<Body>> for WatchService {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let service = self.clone();
        Box::pin(async move {
            if request.uri().path() != METHOD {
                return Ok(Status::unimplemented("").into_http());
            }
            let most_bytes = service.most_bytes;
            let mut grpc = Grpc::new(WatchCodec)
                .max_decoding_message_size(most_bytes)
                .accept_compressed(CompressionEncoding::Gzip);
            Ok(grpc.streaming(service, request).await)
        })
    }
}

impl StreamingService<WatchRequest> for WatchService {
    type Response = Outgoing;
    type ResponseStream = Answers;
    type Future = BoxFuture<'static, Result<tonic::Response<Answers>, Status>>;

    fn call(&mut self, request: tonic::Request<Streaming<WatchRequest>>) -> Self::Future {
        let answers = self.handle.watch(request);
        Box::pin(std::future::ready(Ok(tonic::Response::new(answers))))
    }
}

/// Encodes and decodes the messages.
struct WatchCodec;

impl Codec for WatchCodec {
    type Encode = Outgoing;
    type Decode = WatchRequest;
    type Encoder = WatchCodec;
    type Decoder = WatchCodec;

    fn encoder(&mut self) -> WatchCodec {
        WatchCodec
    }

    fn decoder(&mut self) -> WatchCodec {
        WatchCodec
    }
}

impl Encoder for WatchCodec {
    type Item = Outgoing;
    type Error = Status;

    fn encode(&mut self, answer: Outgoing, to: &mut EncodeBuf<'_>) -> Result<(), Status> {
        // Varints are written byte by byte, which would cost a call for each with `to`.
        let head = answer.head.encode_to_vec();
        to.reserve(head.len() + answer.events.len());
        to.put_slice(&head);
        to.put_slice(&answer.events);
        Ok(())
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(IDLE_BUFFER, PIECE)
    }
}

impl Decoder for WatchCodec {
    type Item = WatchRequest;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<WatchRequest>, Status> {
        let request = WatchRequest::decode(from);
        request.map(Some).map_err(|error| Status::internal(error.to_string()))
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(IDLE_BUFFER, PIECE)
    }
}

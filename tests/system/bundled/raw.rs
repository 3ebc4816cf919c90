//! A minimal gRPC client with one call per connection. Client libraries end calls at their deadline
//! by themselves; this one does not.

use std::time::{Duration, Instant};

use futures::StreamExt;
use holdfast_tests::etcd::Etcd;
use http::{HeaderMap, Request};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Bytes, Frame};
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use tonic::Status;
use tonic::body::Body;

/// The timeout for a call.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The size of the prefix of a message.
const HEAD: usize = 5;

/// The end of a call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CallResult {
    /// HTTP status, gRPC code and message.
    Status(u16, i32, String),
    /// The server reset the stream; with the HTTP/2 error.
    Reset(String),
}

/// A call that has ended.
#[derive(Debug)]
pub struct EndedCall {
    pub result: CallResult,
    /// The first message of the response.
    pub first: Option<Bytes>,
    pub took: Duration,
}

/// A call.
#[derive(Debug, Clone)]
pub struct Call {
    path: String,
    times: Vec<String>,
    frame: Option<Bytes>,
    /// Whether the client closes its side after the message.
    ends: bool,
}

impl Call {
    /// A call of a method such as `KV/Put`, with one message.
    pub fn new(method: &str, message: &impl Message) -> Call {
        let package = match method.split('/').next().unwrap() {
            "Lock" => "v3lockpb",
            "Election" => "v3electionpb",
            "Health" => "grpc.health.v1",
            _ => "etcdserverpb",
        };
        let message = message.encode_to_vec();
        let length = u32::try_from(message.len()).unwrap();
        let frame = [&[0][..], &length.to_be_bytes(), &message].concat();
        Call {
            path: format!("/{package}.{method}"),
            times: Vec::new(),
            frame: Some(frame.into()),
            ends: true,
        }
    }

    /// Leaves the client's side open after the message.
    pub fn open(self) -> Call {
        Call { ends: false, ..self }
    }

    /// Sends no message, and leaves the client's side open.
    pub fn silent(self) -> Call {
        Call { frame: None, ends: false, ..self }
    }

    /// Adds a `grpc-timeout` header.
    pub fn within(mut self, time: &str) -> Call {
        self.times.push(time.to_owned());
        self
    }

    /// Sends the call and waits for its end.
    pub async fn make(self, etcd: &Etcd) -> EndedCall {
        tokio::time::timeout(TIMEOUT, self.run(etcd)).await.expect("a call that ends")
    }

    async fn run(self, etcd: &Etcd) -> EndedCall {
        let address = etcd.endpoint().trim_start_matches("http://").to_owned();
        let stream = tokio::net::TcpStream::connect(&address).await.unwrap();
        let io = TokioIo::new(stream);
        let (mut sender, connection) =
            hyper::client::conn::http2::handshake(TokioExecutor::new(), io).await.unwrap();
        let connection = tokio::spawn(connection);
        let mut request = Request::post(format!("http://{address}{}", self.path))
            .header("te", "trailers")
            .header("content-type", "application/grpc");
        for time in &self.times {
            request = request.header("grpc-timeout", time);
        }
        let frames = self.frame.into_iter().map(|frame| Ok::<_, Status>(Frame::data(frame)));
        let frames = futures::stream::iter(frames.collect::<Vec<_>>());
        let body = match self.ends {
            true => Body::new(StreamBody::new(frames)),
            false => Body::new(StreamBody::new(frames.chain(futures::stream::pending()))),
        };
        let began = Instant::now();
        let mut data = Vec::new();
        let answer = sender.send_request(request.body(body).unwrap()).await;
        let result = match answer {
            Ok(response) => {
                let (head, mut body) = response.into_parts();
                let mut result = status(head.status.as_u16(), &head.headers);
                while let Some(frame) = body.frame().await {
                    match frame.map(Frame::into_data) {
                        Ok(Ok(piece)) => data.extend_from_slice(&piece),
                        Ok(Err(trailers)) => {
                            let trailers = trailers.into_trailers().unwrap();
                            result = status(head.status.as_u16(), &trailers);
                        }
                        Err(error) => {
                            result = Some(reset(&error));
                            break;
                        }
                    }
                }
                result.expect("a status")
            }
            Err(error) => reset(&error),
        };
        connection.abort();
        let first = (data.len() >= HEAD).then(|| {
            let length = u32::from_be_bytes(data[1..HEAD].try_into().unwrap()) as usize;
            Bytes::from(data[HEAD..HEAD + length].to_vec())
        });
        EndedCall { result, first, took: began.elapsed() }
    }
}

fn status(http: u16, headers: &HeaderMap) -> Option<CallResult> {
    let status = Status::from_header_map(headers)?;
    Some(CallResult::Status(http, status.code().into(), status.message().to_owned()))
}

fn reset(error: &hyper::Error) -> CallResult {
    let mut text = error.to_string();
    let mut source = std::error::Error::source(error);
    while let Some(error) = source {
        text = error.to_string();
        source = error.source();
    }
    CallResult::Reset(text)
}

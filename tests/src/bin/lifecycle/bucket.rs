//! An S3 server with what no emulator has: a clock that can be moved, and an archive class.
//!
//! A bucket is a folder and an object is a file in it, so a step loses objects in the same way as
//! in a directory. It checks no credentials, and has no versions, locks or multipart uploads.

use crate::site;
use bytes::Bytes;
use http::{Method, Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::Metadata;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, SystemTime};
use tokio::net::TcpListener;
use tokio::task::JoinSet;

/// A running server. Dropping it closes its port.
pub(crate) struct Buckets {
    endpoint: String,
    state: Arc<Mutex<State>>,
    _accepting: JoinSet<()>,
}

pub(crate) struct State {
    folder: PathBuf,
    /// How far its clock is ahead of the machine's.
    pub(crate) ahead: Duration,
    /// The files that are listed, but cannot be downloaded.
    pub(crate) archived: BTreeSet<PathBuf>,
}

type Answer = Response<Bytes>;
type Query = BTreeMap<String, String>;

impl Buckets {
    /// Serves each folder in `folder` as a bucket. A folder that does not exist is an empty bucket.
    pub(crate) async fn start(folder: &Path) -> Buckets {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let endpoint = format!("http://{}", listener.local_addr().expect("its address"));
        let state =
            State { folder: folder.to_owned(), ahead: Duration::ZERO, archived: BTreeSet::new() };
        let state = Arc::new(Mutex::new(state));
        let shared = Arc::clone(&state);
        let mut accepting = JoinSet::new();
        accepting.spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                let _ = socket.set_nodelay(true);
                let state = Arc::clone(&shared);
                let service =
                    hyper::service::service_fn(move |request| serve(Arc::clone(&state), request));
                tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(socket), service));
            }
        });
        Buckets { endpoint, state, _accepting: accepting }
    }

    /// The variables for a client.
    pub(crate) fn environment(&self) -> [(&str, &str); 6] {
        [
            ("AWS_ACCESS_KEY_ID", "lifecycle"),
            ("AWS_SECRET_ACCESS_KEY", "lifecycle-secret"),
            ("AWS_ENDPOINT_URL", &self.endpoint),
            ("AWS_REGION", "us-east-1"),
            ("AWS_ALLOW_HTTP", "true"),
            ("NO_PROXY", "127.0.0.1"),
        ]
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().expect("no panic while it is held")
}

async fn serve(
    state: Arc<Mutex<State>>,
    request: Request<Incoming>,
) -> hyper::Result<Response<Full<Bytes>>> {
    let (head, body) = request.into_parts();
    let request = Request::from_parts(head, body.collect().await?.to_bytes());
    let mut state = lock(&state);
    let answer = state.answer(&request).unwrap_or_else(|error| match error.kind() {
        io::ErrorKind::NotFound | io::ErrorKind::IsADirectory => failure(404, "NoSuchKey"),
        _ => failure(500, "InternalError"),
    });
    Ok(with(answer, "date", &http_date(state.now())).map(Full::new))
}

impl State {
    fn now(&self) -> SystemTime {
        SystemTime::now() + self.ahead
    }

    fn answer(&mut self, request: &Request<Bytes>) -> io::Result<Answer> {
        let query = request.uri().query().unwrap_or_default().as_bytes();
        let query: Query = url::form_urlencoded::parse(query).into_owned().collect();
        let name = percent_encoding::percent_decode_str(request.uri().path()).decode_utf8_lossy();
        let name = name.trim_matches('/');
        let path = self.folder.join(name);
        if !name.contains('/') {
            return Ok(if query.contains_key("delete") {
                self.delete_many(&path, &String::from_utf8_lossy(request.body()))
            } else if query.contains_key("list-type") {
                self.list(&path, &query)?
            } else {
                answer(200, "<Nothing/>")
            });
        }
        match *request.method() {
            _ if query.contains_key("retention") => {
                Ok(failure(404, "NoSuchObjectLockConfiguration"))
            }
            Method::GET | Method::HEAD => self.get(&path, request),
            Method::PUT if request.headers().contains_key("if-none-match") && path.is_file() => {
                Ok(failure(412, "PreconditionFailed"))
            }
            Method::PUT => self.put(&path, request.body()),
            Method::DELETE => {
                self.delete(&path);
                Ok(answer(204, ""))
            }
            _ => Ok(failure(501, "NotImplemented")),
        }
    }

    fn get(&self, path: &Path, request: &Request<Bytes>) -> io::Result<Answer> {
        let bytes = Bytes::from(std::fs::read(path)?);
        let facts = path.metadata()?;
        let is_archived = self.archived.contains(path);
        if is_archived && request.method() == Method::GET {
            return Ok(failure(403, "InvalidObjectState"));
        }
        let size = bytes.len();
        let range = request.headers().get("range").and_then(|range| range.to_str().ok());
        let mut found = match range.and_then(|range| range.strip_prefix("bytes=")?.split_once('-'))
        {
            None => answer(200, bytes),
            Some((first, last)) => {
                let last = last.parse().unwrap_or(size);
                let (first, end) = match first.parse() {
                    Ok(first) => (first, size.min(last + 1)),
                    Err(_) => (size.saturating_sub(last), size),
                };
                if first >= end {
                    return Ok(failure(416, "InvalidRange"));
                }
                let range = format!("bytes {first}-{}/{size}", end - 1);
                with(answer(206, bytes.slice(first..end)), "content-range", &range)
            }
        };
        if is_archived {
            found = with(found, "x-amz-storage-class", "GLACIER");
        }
        let found = with(found, "last-modified", &http_date(facts.modified()?));
        Ok(with(found, "etag", &etag(&facts)?))
    }

    fn put(&mut self, path: &Path, bytes: &[u8]) -> io::Result<Answer> {
        let mut draft = tempfile::NamedTempFile::new_in(&self.folder)?;
        draft.write_all(bytes)?;
        draft.as_file().set_modified(self.now())?;
        std::fs::create_dir_all(path.parent().unwrap_or(path))?;
        let file = draft.persist(path)?;
        self.archived.remove(path);
        Ok(with(answer(200, ""), "etag", &etag(&file.metadata()?)?))
    }

    fn delete(&mut self, path: &Path) {
        let _ = std::fs::remove_file(path);
        self.archived.remove(path);
    }

    fn delete_many(&mut self, bucket: &Path, request: &str) -> Answer {
        let mut rows = String::new();
        for key in request.split("<Key>").skip(1).filter_map(|rest| rest.split('<').next()) {
            self.delete(&bucket.join(key));
            rows += &format!("<Deleted><Key>{key}</Key></Deleted>");
        }
        answer(200, format!("<DeleteResult>{rows}</DeleteResult>"))
    }

    /// Gives all keys on one page.
    fn list(&self, bucket: &Path, query: &Query) -> io::Result<Answer> {
        let value = |name: &str| query.get(name).map_or("", String::as_str);
        let prefix = value("prefix");
        let mut paths = site::files(&bucket.join(prefix.rsplit_once('/').unwrap_or_default().0));
        paths.sort_by(|one, other| one.as_os_str().cmp(other.as_os_str()));
        let mut rows = String::new();
        let mut folders = BTreeSet::new();
        for path in &paths {
            let key = path.strip_prefix(bucket).unwrap_or(path).to_string_lossy();
            let rest = key.strip_prefix(prefix).filter(|_| *key > *value("start-after"));
            let (Some(rest), Ok(facts)) = (rest, path.metadata()) else { continue };
            if let Some((folder, _)) = rest.split_once('/').filter(|_| value("delimiter") == "/") {
                let row = format!("<Prefix>{prefix}{folder}/</Prefix>");
                folders.insert(format!("<CommonPrefixes>{row}</CommonPrefixes>"));
                continue;
            }
            let class = if self.archived.contains(path) { "GLACIER" } else { "STANDARD" };
            rows += &format!(
                "<Contents><Key>{key}</Key><Size>{}</Size><ETag>{}</ETag><StorageClass>{class}\
                 </StorageClass><LastModified>{:.3}</LastModified></Contents>",
                facts.len(),
                etag(&facts)?,
                timestamp(facts.modified()?)
            );
        }
        rows.extend(folders);
        Ok(answer(200, format!("<ListBucketResult>{rows}</ListBucketResult>")))
    }
}

fn answer(status: u16, body: impl Into<Bytes>) -> Answer {
    let body: Bytes = body.into();
    let head = Response::builder().status(status).header("content-length", body.len());
    head.body(body).expect("a valid status")
}

fn failure(status: u16, code: &str) -> Answer {
    answer(status, format!("<Error><Code>{code}</Code></Error>"))
}

fn with(mut answer: Answer, header: &'static str, value: &str) -> Answer {
    answer.headers_mut().insert(header, value.parse().expect("a header's value"));
    answer
}

fn etag(facts: &Metadata) -> io::Result<String> {
    Ok(format!("\"{:x}-{:x}\"", timestamp(facts.modified()?).as_nanosecond(), facts.len()))
}

fn timestamp(time: SystemTime) -> jiff::Timestamp {
    time.try_into().unwrap_or_default()
}

fn http_date(time: SystemTime) -> String {
    timestamp(time).strftime("%a, %d %b %Y %H:%M:%S GMT").to_string()
}

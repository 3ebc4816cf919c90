//! A small server on loopback for the clients of S3, Google and Azure. A test can tell it to return
//! errors that real servers don't return on demand. It doesn't check signatures.

#![allow(clippy::unwrap_used, unreachable_pub)]

mod azure;

use holdfast_vault::store::{Address, Environment, Service};
use holdfast_vault::{Store, StoreError, StoreOptions};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// A client's request.
#[derive(Debug, Clone)]
pub struct Request {
    pub method: String,
    /// The object's key, without the bucket.
    pub key: String,
    pub query: BTreeMap<String, String>,
    pub headers: String,
    body: Vec<u8>,
}

impl Request {
    pub fn has(&self, name: &str) -> bool {
        self.query.contains_key(name)
    }

    /// Whether this uploads a part.
    pub fn is_part(&self) -> bool {
        self.method == "PUT" && (self.has("partNumber") || self.has("blockid"))
    }

    /// Whether this completes a multipart upload.
    pub fn is_completion(&self) -> bool {
        self.method == "POST" && self.has("uploadId") || self.get("comp") == "blocklist"
    }

    fn is_azure(&self) -> bool {
        self.headers.contains("x-ms-version")
    }

    fn get(&self, name: &str) -> &str {
        self.query.get(name).map_or("", String::as_str)
    }
}

/// The answer to a request; `None`: the one that S3 gives.
type Script = dyn Fn(&Request) -> Option<(u16, String)> + Send + Sync;

#[derive(Default)]
pub struct State {
    objects: BTreeMap<String, Vec<u8>>,
    /// When each object was written.
    pub written: BTreeMap<String, jiff::Timestamp>,
    /// Younger objects can be neither replaced nor deleted.
    pub retention: Duration,
    /// The objects in an archive class, and whether each was restored for reading.
    pub archived: BTreeMap<String, bool>,
    /// Azure's parts, by key and block id.
    blocks: BTreeMap<(String, String), Vec<u8>>,
    /// The key and parts of each upload, by the upload's id.
    pub uploads: BTreeMap<String, (String, BTreeMap<usize, Vec<u8>>)>,
    pub requests: Vec<Request>,
}

pub struct Scripted {
    port: u16,
    pub state: Arc<Mutex<State>>,
}

/// An error in S3's format.
pub fn refusal(status: u16, code: &str) -> Option<(u16, String)> {
    let text = format!(
        "<Error><Code>{code}</Code><Message>A description.</Message><AWSAccessKeyId>hidden</AWSAccessKeyId></Error>"
    );
    Some((status, text))
}

impl Scripted {
    /// Starts a server that runs until the process ends.
    pub fn start(
        script: impl Fn(&Request) -> Option<(u16, String)> + Send + Sync + 'static,
    ) -> Scripted {
        let listener = TcpListener::bind(("127.0.0.1", 0)).unwrap();
        let port = listener.local_addr().unwrap().port();
        let (state, script): (Arc<Mutex<State>>, Arc<Script>) = (Arc::default(), Arc::new(script));
        let shared = state.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let (state, script) = (shared.clone(), script.clone());
                // In some tests the client disconnects in the middle of a request.
                std::thread::spawn(move || answer(stream, &state, &*script).ok());
            }
        });
        Scripted { port, state }
    }

    pub fn endpoint(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    /// The store at `s3://backups/prod`, with these additional variables.
    pub fn store_with(&self, more: &[(&str, &str)]) -> Store {
        open(Service::S3, &[&[("AWS_ENDPOINT_URL", &*self.endpoint())], more].concat()).unwrap()
    }

    /// The store at `backups/prod` of a service, with dummy credentials.
    pub fn store_of(&self, service: Service) -> Store {
        let endpoint = self.endpoint();
        let account =
            r#"{"disable_oauth":true,"client_email":"","private_key":"","private_key_id":""}"#;
        let variables = [
            ("AWS_ENDPOINT_URL", &*endpoint),
            ("AWS_ACCESS_KEY_ID", "id"),
            ("AWS_SECRET_ACCESS_KEY", "hidden"),
            ("AZURE_STORAGE_ENDPOINT", &endpoint),
            ("AZURE_STORAGE_ACCOUNT", "account"),
            ("AZURE_STORAGE_KEY", "aGlkZGVu"),
            ("GOOGLE_BASE_URL", &endpoint),
            ("GOOGLE_SERVICE_ACCOUNT_KEY", account),
        ];
        open(service, &variables).unwrap()
    }

    /// Makes all objects older.
    pub fn age(&self, by: Duration) {
        self.state.lock().unwrap().written.values_mut().for_each(|time| *time -= by);
    }

    /// The keys that contain `part`, sorted.
    pub fn keys(&self, part: &str) -> Vec<String> {
        let state = self.state.lock().unwrap();
        state.objects.keys().filter(|key| key.contains(part)).cloned().collect()
    }

    pub fn store(&self) -> Store {
        self.store_of(Service::S3)
    }

    pub fn unfinished(&self) -> usize {
        self.state.lock().unwrap().uploads.len()
    }

    pub fn asked(&self, which: impl Fn(&Request) -> bool) -> usize {
        self.state.lock().unwrap().requests.iter().filter(|one| which(one)).count()
    }
}

pub fn address(service: Service) -> Address {
    Address::Bucket { service, bucket: "backups".into(), prefix: "prod".into() }
}

pub fn environment(variables: &[(&str, &str)]) -> Environment {
    let owned = variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    Environment::new(owned, None)
}

/// A store with these variables, and with short pauses.
pub fn open(service: Service, variables: &[(&str, &str)]) -> Result<Store, StoreError> {
    let options = StoreOptions {
        first_pause: Duration::from_millis(1),
        max_pause: Duration::from_millis(2),
        jitter_seed: Some(1),
        ..StoreOptions::default()
    };
    Store::at(&address(service), &environment(variables), options)
}

fn decoded(text: &str) -> String {
    percent_encoding::percent_decode_str(text).decode_utf8().unwrap().into_owned()
}

fn answer(stream: TcpStream, state: &Mutex<State>, script: &Script) -> std::io::Result<()> {
    let mut reader = BufReader::new(stream);
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        if reader.read_line(&mut head)? == 0 {
            return Ok(());
        }
    }
    let lower = head.to_ascii_lowercase();
    let length = lower.lines().find_map(|line| line.strip_prefix("content-length:"));
    let mut body = vec![0; length.map_or(0, |length| length.trim().parse().unwrap())];
    reader.read_exact(&mut body)?;
    let mut parts = head.split(' ');
    let (method, target) = (parts.next().unwrap().to_owned(), parts.next().unwrap());
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let key = decoded(path.trim_start_matches('/').split_once('/').map_or("", |two| two.1));
    let pair = |pair: &str| pair.split_once('=').map(|(a, b)| (a.to_owned(), decoded(b)));
    let query = query.split('&').map(|text| pair(text).unwrap_or((text.to_owned(), String::new())));
    let request = Request { method, key, query: query.collect(), headers: head, body };
    let is_batch = request.get("comp") == "batch";
    let request = if is_batch { azure::deletion(request) } else { request };
    let scripted = script(&request);
    let answer = {
        let mut state = state.lock().unwrap();
        state.requests.push(request.clone());
        match scripted {
            Some((status, text)) => (status, String::new(), text.into_bytes()),
            None => state.serve(&request),
        }
    };
    let (status, headers, body) = if is_batch { azure::batch(&answer) } else { answer };
    let mut stream = reader.into_inner();
    write!(stream, "HTTP/1.1 {status} Status\r\nConnection: close\r\n{headers}")?;
    write!(stream, "Content-Length: {}\r\n\r\n", body.len())?;
    stream.write_all(if request.method == "HEAD" { b"" } else { &body })
}

type Answer = (u16, String, Vec<u8>);

/// The start time of every upload.
const LONG_AGO: &str = "2020-01-02T03:04:05.000Z";

impl State {
    fn serve(&mut self, request: &Request) -> Answer {
        let ok = |text: String| (200, "ETag: \"e\"\r\n".to_owned(), text.into_bytes());
        let refused = |status, code| {
            let (status, text) = refusal(status, code).unwrap();
            (status, String::new(), text.into_bytes())
        };
        let (key, id) = (request.key.clone(), request.get("uploadId").to_owned());
        let is_change = ["PUT", "POST", "DELETE"].contains(&request.method.as_str());
        let is_young = |time: &jiff::Timestamp| *time + self.retention > jiff::Timestamp::now();
        if is_change && !self.retention.is_zero() && self.written.get(&key).is_some_and(is_young) {
            return match request.is_azure() {
                true => refused(409, "BlobImmutableDueToPolicy"),
                false => refused(403, "RetentionPolicyNotMet"),
            };
        }
        match request.method.as_str() {
            _ if request.has("comp") => ok(self.serve_azure(request)),
            "POST" if request.has("uploads") => {
                let id = format!("upload-{}", self.requests.len());
                self.uploads.insert(id.clone(), (key, BTreeMap::new()));
                ok(format!("<R><Bucket>b</Bucket><Key>k</Key><UploadId>{id}</UploadId></R>"))
            }
            "POST" if request.has("delete") => ok(self.delete_all(request)),
            "POST" if !id.is_empty() => match self.uploads.remove(&id) {
                Some((key, parts)) => {
                    self.write(key, parts.into_values().collect::<Vec<_>>().concat());
                    ok("<R><ETag>e</ETag></R>".to_owned())
                }
                None => refused(404, "NoSuchUpload"),
            },
            "PUT" if request.is_part() => match self.uploads.get_mut(&id) {
                Some((_, parts)) => {
                    let number = request.get("partNumber").parse().unwrap();
                    parts.insert(number, request.body.clone());
                    ok(String::new())
                }
                None => refused(404, "NoSuchUpload"),
            },
            "PUT" => {
                let conditions = ["if-none-match", "x-goog-if-generation-match: 0"];
                let headers = request.headers.to_ascii_lowercase();
                let creates = conditions.iter().any(|condition| headers.contains(condition));
                if creates && self.objects.contains_key(&key) {
                    return match request.is_azure() {
                        true => refused(409, "BlobAlreadyExists"),
                        false => refused(412, "PreconditionFailed"),
                    };
                }
                self.write(key, request.body.clone());
                ok(String::new())
            }
            "DELETE" if !id.is_empty() => match self.uploads.remove(&id) {
                Some(_) => (204, String::new(), Vec::new()),
                None => refused(404, "NoSuchUpload"),
            },
            "DELETE" => {
                self.objects.remove(&key);
                self.written.remove(&key);
                (204, String::new(), Vec::new())
            }
            _ if request.has("uploads") => ok(self.list_uploads(request.get("prefix"))),
            _ if request.has("versions") => ok("<R/>".to_owned()),
            _ if key.is_empty() => ok(self.list(request)),
            _ => match self.objects.get(&key) {
                Some(bytes) => self.download(&key, bytes, request),
                None => refused(404, "NoSuchKey"),
            },
        }
    }

    fn download(&self, key: &str, bytes: &[u8], request: &Request) -> Answer {
        let (status, code, header) = match request.is_azure() {
            true => (409, "BlobArchived", "x-ms-access-tier"),
            false => (403, "InvalidObjectState", "x-amz-storage-class"),
        };
        if request.method == "GET" && self.archived.get(key) == Some(&false) {
            let (status, text) = refusal(status, code).unwrap();
            return (status, String::new(), text.into_bytes());
        }
        let (status, headers, body) = read(bytes, self.written[key], request);
        (status, format!("{headers}{header}: {}\r\n", self.class(key, request)), body)
    }

    /// A restored object keeps its class in S3, and leaves the archive tier in Azure.
    fn class(&self, key: &str, request: &Request) -> &'static str {
        match (request.is_azure(), self.archived.get(key)) {
            (true, Some(false)) => "Archive",
            (true, _) => "Hot",
            (false, Some(_)) => "DEEP_ARCHIVE",
            (false, None) => "STANDARD",
        }
    }

    fn write(&mut self, key: String, bytes: Vec<u8>) {
        self.archived.remove(&key);
        self.written.insert(key.clone(), jiff::Timestamp::now());
        self.objects.insert(key, bytes);
    }

    fn delete_all(&mut self, request: &Request) -> String {
        let (mut text, body) = ("<R>".to_owned(), String::from_utf8_lossy(&request.body));
        for key in body.split("<Key>").filter_map(|rest| Some(rest.split_once("</Key>")?.0)) {
            let single = Request { method: "DELETE".into(), key: key.into(), ..request.clone() };
            let tag = if self.serve(&single).0 == 204 { "Deleted" } else { "Error" };
            write!(text, "<{tag}><Key>{key}</Key></{tag}>").unwrap();
        }
        text + "</R>"
    }

    fn list_uploads(&self, prefix: &str) -> String {
        let mut text = "<R><IsTruncated>false</IsTruncated>".to_owned();
        for (id, (key, _)) in self.uploads.iter().filter(|(_, (key, _))| key.starts_with(prefix)) {
            let key = format!("<Key>{key}</Key><UploadId>{id}</UploadId>");
            write!(text, "<Upload>{key}<Initiated>{LONG_AGO}</Initiated></Upload>").unwrap();
        }
        text + "</R>"
    }

    fn list(&self, request: &Request) -> String {
        let mut text = "<R><IsTruncated>false</IsTruncated>".to_owned();
        let (keys, folders) = self.listed(request);
        for key in keys {
            let (size, time) = (self.objects[key].len(), self.written[key]);
            let about = format!("<LastModified>{time}</LastModified><Size>{size}</Size>");
            let class = format!("<StorageClass>{}</StorageClass>", self.class(key, request));
            write!(text, "<Contents><Key>{key}</Key>{about}{class}</Contents>").unwrap();
        }
        for folder in folders {
            write!(text, "<CommonPrefixes><Prefix>{folder}</Prefix></CommonPrefixes>").unwrap();
        }
        text + "</R>"
    }

    /// The keys and the folders of a listing.
    fn listed(&self, request: &Request) -> (Vec<&String>, BTreeSet<String>) {
        let (prefix, after) = (request.get("prefix"), request.get("start-after"));
        let (mut keys, mut folders) = (Vec::new(), BTreeSet::new());
        for key in self.objects.keys() {
            let Some(rest) = key.strip_prefix(prefix).filter(|_| key.as_str() > after) else {
                continue;
            };
            match rest.split_once('/').filter(|_| request.has("delimiter")) {
                Some((folder, _)) => drop(folders.insert(format!("{prefix}{folder}/"))),
                None => keys.push(key),
            }
        }
        (keys, folders)
    }
}

fn http_date(time: jiff::Timestamp) -> String {
    time.strftime("%a, %d %b %Y %H:%M:%S GMT").to_string()
}

fn read(bytes: &[u8], written: jiff::Timestamp, request: &Request) -> Answer {
    let date = format!("ETag: \"e\"\r\nLast-Modified: {}\r\n", http_date(written));
    let lower = request.headers.to_ascii_lowercase();
    let Some(range) = lower.lines().find_map(|line| line.strip_prefix("range: bytes=")) else {
        return (200, date, bytes.to_vec());
    };
    let (start, end) = range.trim().split_once('-').unwrap();
    let (start, end) = (start.parse::<usize>().unwrap(), end.parse::<usize>().unwrap());
    let end = end.min(bytes.len() - 1);
    let headers = format!("{date}Content-Range: bytes {start}-{end}/{}\r\n", bytes.len());
    (206, headers, bytes[start..=end].to_vec())
}

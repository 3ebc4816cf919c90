//! The calls of Google's XML API on one bucket in memory: objects with generations and
//! preconditions, ranges, listings in pages, and multipart uploads.

use bytes::Bytes;
use http::{Request, Response};
use jiff::Timestamp;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

/// Google gives up to 1,000 entries a page, and may give fewer.
const PAGE: usize = 200;
const LEAST_PART_BYTES: usize = 5 << 20;

struct Object {
    bytes: Bytes,
    generation: u64,
    modified: Timestamp,
}

#[derive(Default)]
pub(super) struct Bucket {
    objects: BTreeMap<String, Object>,
    uploads: BTreeMap<String, BTreeMap<u32, Bytes>>,
    counter: u64,
}

type Query = BTreeMap<String, String>;

fn response(status: u16, headers: &[(&str, String)], body: impl Into<Bytes>) -> Response<Bytes> {
    let builder =
        headers.iter().fold(Response::builder().status(status), |builder, (name, value)| {
            builder.header(*name, value)
        });
    builder.body(body.into()).expect("valid headers")
}

pub(super) fn failure(status: u16, code: &str) -> Response<Bytes> {
    response(status, &[], format!("<Error><Code>{code}</Code></Error>"))
}

/// Empty for a call on the bucket itself.
pub(super) fn object_name(request: &Request<Bytes>) -> String {
    let name = request.uri().path().splitn(3, '/').nth(2).unwrap_or_default();
    percent_encoding::percent_decode_str(name).decode_utf8_lossy().into_owned()
}

impl Bucket {
    pub(super) fn names(&self) -> impl Iterator<Item = &String> {
        self.objects.keys()
    }

    pub(super) fn remove(&mut self, name: &str) {
        self.objects.remove(name);
    }

    pub(super) fn answer(&mut self, request: &Request<Bytes>) -> Response<Bytes> {
        let query: Query =
            url::form_urlencoded::parse(request.uri().query().unwrap_or_default().as_bytes())
                .into_owned()
                .collect();
        let header = |name| {
            request.headers().get(name).and_then(|value: &http::HeaderValue| value.to_str().ok())
        };
        let name = object_name(request);
        let generation = self.objects.get(&name).map_or(0, |object| object.generation);
        if header("x-goog-if-generation-match")
            .is_some_and(|wanted| wanted != generation.to_string())
        {
            return failure(412, "PreconditionFailed");
        }
        self.counter += 1;
        match request.method().as_str() {
            _ if query.contains_key("uploadId") => self.continue_upload(request, &query),
            "POST" if query.contains_key("uploads") => {
                let id = self.counter;
                self.uploads.insert(id.to_string(), BTreeMap::new());
                response(
                    200,
                    &[],
                    format!(
                        "<InitiateMultipartUploadResult><UploadId>{id}</UploadId></InitiateMultipartUploadResult>"
                    ),
                )
            }
            "GET" if name.is_empty() => self.list(&query),
            "PUT" => response(200, &self.put(name, request.body().clone()), ""),
            _ if generation == 0 => failure(404, "NoSuchKey"),
            "GET" | "HEAD" => self.objects[&name].read(header("range")),
            "DELETE" => {
                self.objects.remove(&name);
                response(204, &[], "")
            }
            _ => failure(405, "MethodNotAllowed"),
        }
    }

    fn put(&mut self, name: String, bytes: Bytes) -> Vec<(&'static str, String)> {
        let object = Object { bytes, generation: self.counter, modified: Timestamp::now() };
        let headers = object.headers();
        self.objects.insert(name, object);
        headers
    }

    fn continue_upload(&mut self, request: &Request<Bytes>, query: &Query) -> Response<Bytes> {
        let Some(mut parts) = self.uploads.remove(&query["uploadId"]) else {
            return failure(404, "NoSuchUpload");
        };
        match (
            request.method().as_str(),
            query.get("partNumber").and_then(|number| number.parse().ok()),
        ) {
            ("PUT", Some(number)) => {
                parts.insert(number, request.body().clone());
                self.uploads.insert(query["uploadId"].clone(), parts);
                response(200, &[("etag", format!("\"{number}\""))], "")
            }
            ("DELETE", _) => response(204, &[], ""),
            ("POST", _)
                if parts.values().rev().skip(1).all(|part| part.len() >= LEAST_PART_BYTES) =>
            {
                let headers = self.put(
                    object_name(request),
                    parts.into_values().collect::<Vec<_>>().concat().into(),
                );
                let tag = self.counter;
                response(
                    200,
                    &headers,
                    format!(
                        "<CompleteMultipartUploadResult><ETag>{tag}</ETag></CompleteMultipartUploadResult>"
                    ),
                )
            }
            _ => failure(400, "InvalidArgument"),
        }
    }

    fn list(&self, query: &Query) -> Response<Bytes> {
        let field = |name: &str| query.get(name).map_or("", String::as_str);
        let (prefix, after) =
            (field("prefix"), field("start-after").max(field("continuation-token")));
        let entries = self.objects.keys().filter_map(|name| {
            let slash = name.strip_prefix(prefix)?.find('/').filter(|_| field("delimiter") == "/");
            Some(slash.map_or(&name[..], |at| &name[..=prefix.len() + at]))
        });
        let entries: BTreeSet<&str> = entries.filter(|entry| *entry > after).collect();
        let (mut xml, mut folders) = (String::new(), String::new());
        for entry in entries.iter().take(PAGE) {
            let _ = match self.objects.get(*entry) {
                Some(Object { bytes, modified, .. }) => write!(
                    xml,
                    "<Contents><Key>{entry}</Key><LastModified>{modified:.3}</LastModified><Size>{}</Size></Contents>",
                    bytes.len()
                ),
                None => {
                    write!(folders, "<CommonPrefixes><Prefix>{entry}</Prefix></CommonPrefixes>")
                }
            };
        }
        let last = entries.iter().nth(PAGE - 1).filter(|_| entries.len() > PAGE);
        let next = last
            .map(|last| format!("<NextContinuationToken>{last}</NextContinuationToken>"))
            .unwrap_or_default();
        response(200, &[], format!("<ListBucketResult>{xml}{folders}{next}</ListBucketResult>"))
    }
}

impl Object {
    fn headers(&self) -> Vec<(&'static str, String)> {
        vec![
            ("etag", format!("\"{}\"", self.generation)),
            ("x-goog-generation", self.generation.to_string()),
            ("last-modified", self.modified.strftime("%a, %d %b %Y %H:%M:%S GMT").to_string()),
        ]
    }

    fn read(&self, range: Option<&str>) -> Response<Bytes> {
        let (mut headers, size) = (self.headers(), self.bytes.len());
        let bounds = range.and_then(|range| range.strip_prefix("bytes=")?.split_once('-'));
        let Some((first, last)) = bounds else {
            headers.push(("content-length", size.to_string()));
            return response(200, &headers, self.bytes.clone());
        };
        let Some(first) = first.parse().ok().filter(|first: &usize| *first < size) else {
            return failure(416, "InvalidRange");
        };
        let last = last.parse().unwrap_or(size).min(size - 1);
        headers.push(("content-range", format!("bytes {first}-{last}/{size}")));
        response(206, &headers, self.bytes.slice(first..=last))
    }
}

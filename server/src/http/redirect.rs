//! Redirects paths with empty or dot segments to the clean path, as Go's server does.
//!
//! A client whose base URL ends in a slash sends paths such as `//health`.
//!
//! Invariant: a clean path is never redirected, so there are no redirect loops.

use super::page;
use http::header::LOCATION;
use http::{HeaderValue, Method, Request, Response, StatusCode, Uri};
use tonic::body::Body;

/// The redirect for a request, unless its path is clean.
pub(super) fn to_clean_path(request: &Request<Body>) -> Option<Response<Body>> {
    let path = request.uri().path();
    if path.starts_with('/') && !path.contains("//") && !path.contains("/.") {
        return None;
    }
    let clean = clean(path);
    (clean != path).then(|| redirect_to(request.method(), request.uri(), &clean))
}

fn redirect_to(method: &Method, from: &Uri, clean: &str) -> Response<Body> {
    let query = from.query().map(|query| format!("?{query}")).unwrap_or_default();
    let to = format!("{clean}{query}");
    let has_text = method == Method::GET;
    let mut response = if has_text || method == Method::HEAD {
        let text = to.replace('&', "&amp;").replace('"', "&#34;").replace('\'', "&#39;");
        let text = text.replace('<', "&lt;").replace('>', "&gt;");
        let text = format!("<a href=\"{text}\">Temporary Redirect</a>.\n\n");
        let kind = HeaderValue::from_static("text/html; charset=utf-8");
        page(kind, if has_text { text } else { String::new() })
    } else {
        Response::new(Body::empty())
    };
    *response.status_mut() = StatusCode::TEMPORARY_REDIRECT;
    // A path from a request always fits into a header.
    if let Ok(to) = HeaderValue::from_str(&to) {
        response.headers_mut().insert(LOCATION, to);
    }
    response
}

/// Removes empty segments, `.` and `..`; keeps a slash at the end.
fn clean(path: &str) -> String {
    let mut segments: Vec<&str> = Vec::new();
    for segment in path.split('/') {
        match segment {
            "" | "." => {}
            ".." => drop(segments.pop()),
            _ => segments.push(segment),
        }
    }
    let end = if path.ends_with('/') && !segments.is_empty() { "/" } else { "" };
    format!("/{}{end}", segments.join("/"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_cleaned_once() {
        for (path, expected) in [
            ("//version", "/version"),
            ("/a/../version", "/version"),
            ("/./v3//kv/range/", "/v3/kv/range/"),
            ("/../..", "/"),
            ("//", "/"),
            ("/.well-known", "/.well-known"),
            ("/a/b..", "/a/b.."),
        ] {
            assert_eq!(clean(path), expected);
            assert_eq!(clean(expected), expected);
        }
    }
}

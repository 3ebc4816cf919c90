//! Stands before every route: it checks the Host, the Origin and the login, and adds the headers
//! that keep other sites out.

use std::net::IpAddr;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use askama::Template;
use axum::extract::{Request, State};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{Html, IntoResponse, Redirect, Response};
use base64::prelude::{BASE64_STANDARD, Engine};
use holdfast_vault::access::sha256;

use crate::external::ExternalUrl;
use crate::login::{self, Login, SESSION_MS, Token};
use crate::query::Query;
use crate::tls::Tls;
use crate::{metrics, now_ms};

/// Tells a probe that the process answers, and nothing else.
const LIVENESS: &str = "/livez";
const MAX_FORM_BYTES: usize = 16 << 10;
const FORM_TIMEOUT: Duration = Duration::from_secs(10);
/// Without a login not even the style sheet is served, so the login's page has its own.
const LOGIN_STYLE: &str = include_str!("../assets/login.css");
const HEADERS: [(&str, &str); 5] = [
    ("cache-control", "no-store"),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "same-origin"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
];
static POLICY: LazyLock<HeaderValue> = LazyLock::new(|| {
    let style = BASE64_STANDARD.encode(sha256(LOGIN_STYLE.as_bytes()));
    let policy = format!(
        "default-src 'none'; script-src 'self'; style-src 'self' 'sha256-{style}'; img-src 'self'; \
         connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'"
    );
    policy.try_into().expect("it is ASCII")
});

pub(crate) struct Guard {
    pub(crate) login: Arc<Login>,
    pub(crate) metrics_token: Option<Token>,
    pub(crate) tls: Option<Tls>,
    pub(crate) external: Option<ExternalUrl>,
    /// Whether the browser speaks TLS, to the console or to its proxy.
    pub(crate) is_secure: bool,
    /// Browsers share cookies between the ports of a host, so it has the port in it.
    pub(crate) cookie_name: String,
}

/// The address at which a request has arrived.
#[derive(Clone, Copy)]
pub(crate) struct LocalAddress(pub(crate) IpAddr);

#[derive(Template)]
#[template(path = "login.html")]
struct LoginPage<'a> {
    style: &'a str,
    base: &'a str,
    has_token: bool,
    was_refused: bool,
    /// The page that follows the login.
    next: &'a str,
}

pub(crate) async fn admit(
    State(guard): State<Arc<Guard>>,
    request: Request,
    next: Next,
) -> Response {
    let mut response = guard.answer(request, next).await;
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_SECURITY_POLICY, POLICY.clone());
    for (name, value) in HEADERS {
        headers.insert(name, HeaderValue::from_static(value));
    }
    response
}

/// A header that is no text counts as empty, and not as missing.
fn value<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name).map(|value| value.to_str().unwrap_or_default())
}

impl Guard {
    pub(crate) fn scheme(&self) -> &'static str {
        if self.tls.is_some() { "https" } else { "http" }
    }

    /// What stands before the path of each link.
    pub(crate) fn base(&self) -> &str {
        self.external.as_ref().map_or("", |url| &url.base)
    }

    async fn answer(&self, mut request: Request, next: Next) -> Response {
        if let Some(uri) = self.external.as_ref().and_then(|url| url.without_base(request.uri())) {
            *request.uri_mut() = uri;
        }
        if request.uri().path() == LIVENESS {
            return "ok\n".into_response();
        }
        let headers = request.headers();
        let host = value(headers, "host").unwrap_or_default();
        if !self.is_own_host(host, request.extensions().get()) {
            let text = "The console answers only under its own address, a name in its certificate, \
                or that of --external-url.\n";
            return (StatusCode::MISDIRECTED_REQUEST, text).into_response();
        }
        if self.is_from_other_site(headers, host) {
            return (StatusCode::FORBIDDEN, "The console does not answer other sites.\n")
                .into_response();
        }
        match request.uri().path() {
            metrics::PATH if self.has_metrics_token(headers) => next.run(request).await,
            metrics::PATH => {
                let text = "This needs the bearer token of --metrics-token-file.\n";
                (StatusCode::UNAUTHORIZED, [(header::WWW_AUTHENTICATE, "Bearer")], text)
                    .into_response()
            }
            login::PATH => self.log_in(request).await,
            login::LOGOUT_PATH if request.method() == Method::POST => self.log_out(headers),
            _ if self.has_session(headers) => next.run(request).await,
            _ => self.login_page(false, &request.uri().to_string()),
        }
    }

    /// Another site can point its own name at this machine. The port is free, for tunnels.
    fn is_own_host(&self, host: &str, local: Option<&LocalAddress>) -> bool {
        let (Ok(authority), Some(LocalAddress(local))) = (host.parse::<Authority>(), local) else {
            return false;
        };
        let name = authority.host().trim_matches(['[', ']']);
        let address = name.parse::<IpAddr>().ok();
        let is_loopback =
            name.eq_ignore_ascii_case("localhost") || address.is_some_and(|ip| ip.is_loopback());
        let is_own = address == Some(*local)
            || is_loopback && local.is_loopback()
            || self.tls.as_ref().is_some_and(|tls| tls.has_name(name))
            || self
                .external
                .as_ref()
                .is_some_and(|url| url.host.eq_ignore_ascii_case(authority.host()));
        is_own && !host.contains('@')
    }

    /// Another site may link to a page, but not load one.
    fn is_from_other_site(&self, headers: &HeaderMap, host: &str) -> bool {
        let own = self.external.as_ref().map(|url| url.origin.clone());
        let own = own.unwrap_or_else(|| format!("{}://{host}", self.scheme()));
        value(headers, "origin").is_some_and(|origin| origin != own)
            || matches!(value(headers, "sec-fetch-site"), Some("cross-site" | "same-site"))
                && value(headers, "sec-fetch-dest") != Some("document")
    }

    fn has_metrics_token(&self, headers: &HeaderMap) -> bool {
        let given = value(headers, "authorization").and_then(|text| text.split_once(' '));
        given.is_some_and(|(scheme, token)| {
            scheme.eq_ignore_ascii_case("bearer") && self.metrics_token == Some(Token::of(token))
        })
    }

    /// The values of the session's cookie.
    fn secrets<'a>(&'a self, headers: &'a HeaderMap) -> impl Iterator<Item = &'a str> {
        let lines = headers.get_all(header::COOKIE).iter();
        let cookies = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
        let pairs =
            cookies.filter_map(|cookie| str::from_utf8(cookie).ok()?.trim().split_once('='));
        pairs.filter(|(name, _)| *name == self.cookie_name).map(|(_, secret)| secret)
    }

    fn has_session(&self, headers: &HeaderMap) -> bool {
        self.secrets(headers).any(|secret| self.login.has_session(secret, now_ms()))
    }

    fn cookie(&self, secret: &str, seconds: i64) -> [(header::HeaderName, String); 1] {
        let (name, secure) = (&self.cookie_name, if self.is_secure { "; Secure" } else { "" });
        let path = if self.base().is_empty() { "/" } else { self.base() };
        let attributes = format!("Path={path}; Max-Age={seconds}; HttpOnly; SameSite=Lax{secure}");
        [(header::SET_COOKIE, format!("{name}={secret}; {attributes}"))]
    }

    fn log_out(&self, headers: &HeaderMap) -> Response {
        self.secrets(headers).for_each(|secret| self.login.end_session(secret));
        (self.cookie("", 0), Redirect::to(&format!("{}/", self.base()))).into_response()
    }

    async fn log_in(&self, request: Request) -> Response {
        let (head, body) = request.into_parts();
        let body =
            tokio::time::timeout(FORM_TIMEOUT, axum::body::to_bytes(body, MAX_FORM_BYTES)).await;
        let form = Query::parse(&String::from_utf8_lossy(
            &body.ok().and_then(Result::ok).unwrap_or_default(),
        ));
        let query = Query::parse(head.uri.query().unwrap_or_default());
        let session = match head.method {
            Method::GET => self.login.by_link(query.text("code"), now_ms()),
            Method::POST => self.login.by_token(form.text("token"), now_ms()),
            _ => None,
        };
        let is_own = |path: &&str| {
            path.starts_with("/clusters/") && path.bytes().all(|byte| byte.is_ascii_graphic())
        };
        let next = Some(form.text("next")).filter(is_own).unwrap_or("/");
        let target = Redirect::to(&format!("{}{next}", self.base()));
        let session = match session {
            Some(session) => session,
            None if self.has_session(&head.headers) => return target.into_response(),
            None => {
                return self
                    .login_page(head.method == Method::POST || head.uri.query().is_some(), next);
            }
        };
        (self.cookie(&session, SESSION_MS / 1000), target).into_response()
    }

    fn login_page(&self, was_refused: bool, next: &str) -> Response {
        let page = LoginPage {
            style: LOGIN_STYLE,
            base: self.base(),
            has_token: self.login.has_token(),
            was_refused,
            next,
        };
        (StatusCode::UNAUTHORIZED, Html(page.to_string())).into_response()
    }
}

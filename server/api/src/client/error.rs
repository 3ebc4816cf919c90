//! Errors of the client. Each message says what failed, where, and what to do next.

use super::mark::Mark;
use std::error::Error;
use std::path::PathBuf;
use tonic::{Code, Status};

/// Why a client cannot be made, or a call failed.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The configuration names no endpoint.
    #[error("no endpoint is configured: give at least one client URL")]
    NoEndpoint,
    /// An endpoint's URL cannot be used.
    #[error("endpoint {endpoint:?} cannot be used: {reason}")]
    BadEndpoint {
        /// As configured; without its user part.
        endpoint: String,
        /// Why.
        reason: String,
    },
    /// A certificate or key cannot be read.
    #[error("cannot read {}: {source}: check the path and its permissions", path.display())]
    Pem {
        /// File.
        path: PathBuf,
        /// Why.
        source: std::io::Error,
    },
    /// A certificate or key that the TLS library refuses.
    #[error("the certificate or key cannot be used: {reason}")]
    BadTls {
        /// Why.
        reason: String,
    },
    /// No configured endpoint has this URL.
    #[error("{endpoint} is not one of the configured endpoints ({known})")]
    UnknownEndpoint {
        /// The unknown endpoint.
        endpoint: String,
        /// The configured endpoints.
        known: String,
    },
    /// The endpoint is no member.
    #[error("{endpoint} is etcd's gRPC proxy, which hides the members: give a member's client URL")]
    Proxy {
        /// Endpoint.
        endpoint: String,
    },
    /// The endpoint is a proxy that changes the keys.
    #[error(
        "{endpoint} is etcd's gRPC proxy with --namespace, which shows other keys than etcd has: \
         give a member's client URL"
    )]
    Namespace {
        /// Endpoint.
        endpoint: String,
    },
    /// The login was refused.
    #[error("user {user:?} cannot log in at {endpoint}: {reason}: check the user and password")]
    Login {
        /// Endpoint.
        endpoint: String,
        /// User.
        user: String,
        /// The server's message.
        reason: String,
    },
    /// A call failed.
    #[error(
        "{call} at {endpoint} failed: {}{}",
        message(endpoint, status),
        code_and_advice(status)
    )]
    Call {
        /// Endpoint, or several.
        endpoint: String,
        /// Method.
        call: String,
        /// gRPC status.
        status: Box<Status>,
    },
}

impl ClientError {
    /// A failed call.
    pub fn call(endpoint: &str, call: &str, status: Status) -> Self {
        ClientError::Call {
            endpoint: endpoint.to_owned(),
            call: call.to_owned(),
            status: Box::new(status),
        }
    }

    /// The gRPC code, if a server or the transport gave one.
    pub fn code(&self) -> Option<Code> {
        match self {
            ClientError::Call { status, .. } => Some(status.code()),
            _ => None,
        }
    }

    /// Whether the connection failed for its TLS settings, which no further attempt changes.
    pub fn needs_other_settings(&self) -> bool {
        self.has(Mark::Advised) && !self.has(Mark::Guessed)
    }

    /// Whether another member has answered than the one that was asked.
    pub fn is_other_member(&self) -> bool {
        self.has(Mark::OtherMember)
    }

    /// Whether a call has failed with this mark.
    pub fn has(&self, mark: Mark) -> bool {
        matches!(self, ClientError::Call { status, .. } if mark.is_on(status))
    }

    /// Whether a later attempt or another endpoint can help.
    pub fn is_temporary(&self) -> bool {
        let ClientError::Call { status, .. } = self else { return false };
        let by_code = matches!(
            status.code(),
            Code::Unavailable | Code::DeadlineExceeded | Code::ResourceExhausted
        );
        // A status with a cause comes from the transport, not from the server: a stream that broke
        // off has the code Unknown.
        by_code || status.source().is_some()
    }
}

/// An error with its causes in one line, without repetitions.
pub(super) fn chain(error: &(dyn Error + 'static)) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        let words = cause.to_string();
        if !text.contains(&words) {
            text = format!("{text}: {words}");
        }
        source = cause.source();
    }
    text
}

/// A status's message without the endpoint, which the error's message already begins with.
fn message<'a>(endpoint: &str, status: &'a Status) -> &'a str {
    let text = status.message();
    text.strip_prefix(endpoint).and_then(|rest| rest.strip_prefix(": ")).unwrap_or(text)
}

/// The code and the next step, unless the message already has them.
fn code_and_advice(status: &Status) -> String {
    if Mark::Advised.is_on(status) || Mark::OtherMember.is_on(status) {
        return String::new();
    }
    format!(" ({:?}){}", status.code(), advice(status))
}

/// What to do next, by the server's message and code. The messages are part of etcd's API.
fn advice(status: &Status) -> &'static str {
    let text = status.message();
    if text.contains("no leader") || text.contains("leader changed") {
        return ": the cluster has no quorum at the moment; try again, or check the other members";
    }
    if text.contains("database space exceeded") {
        return ": compact, defragment, then disarm the NOSPACE alarm";
    }
    if text.contains("not supported for learner") {
        return ": this member is a learner; use a voting member";
    }
    if text.contains("required revision has been compacted") {
        return ": ask for a newer revision";
    }
    match status.code() {
        Code::Unavailable => ": check that the member runs and that the address is right",
        Code::DeadlineExceeded => {
            ": the member is slow or unreachable; try again or raise the timeout"
        }
        Code::PermissionDenied => ": the user needs the role root for this",
        Code::Unauthenticated => ": authentication is on; give a user and password",
        Code::Unimplemented => ": the server is too old for this",
        Code::DataLoss => ": the member's data is damaged; do not back it up, use another member",
        Code::OutOfRange | Code::ResourceExhausted => ": check the limits of server and client",
        Code::InvalidArgument if text.contains("user name is empty") => {
            ": authentication is on; give a user and password"
        }
        _ => "",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_name_the_call_the_endpoint_and_the_next_step() {
        let status = Status::unavailable("etcdserver: no leader");
        let error = ClientError::call("https://cp1:2379", "Range", status);
        let text = error.to_string();
        for part in ["Range", "https://cp1:2379", "no leader", "Unavailable", "quorum"] {
            assert!(text.contains(part), "{part} in {text}");
        }
        assert!(error.is_temporary());
        let twice = Status::unavailable("https://cp1:2379: it is so: set that (--cert)");
        let text =
            ClientError::call("https://cp1:2379", "Status", Mark::Advised.on(twice)).to_string();
        assert_eq!(text, "Status at https://cp1:2379 failed: it is so: set that (--cert)");
        let refused = ClientError::call("x", "Put", Status::permission_denied("no"));
        assert!(!refused.is_temporary());
    }
}

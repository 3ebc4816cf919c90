//! The error of a verb: one of upstream's exit codes, and a message.
//!
//! What must hold: the message contains no password or token.

use holdfast_api::client::Mark;
use tonic::{Code, Status};

/// Why a verb failed.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub(crate) struct Failure {
    /// The process's exit code.
    pub(crate) code: u8,
    /// The text after `Error: `; empty if the error has been printed already.
    pub(crate) message: String,
}

impl Failure {
    fn new(code: u8, message: impl Into<String>) -> Failure {
        Failure { code, message: message.into() }
    }

    /// Any error without an exit code of its own.
    pub(crate) fn error(message: impl Into<String>) -> Failure {
        Failure::new(1, message)
    }

    /// A connection failed, or a call that upstream counts as such.
    pub(crate) fn connection(message: impl Into<String>) -> Failure {
        Failure::new(2, message)
    }

    /// Invalid standard input.
    pub(crate) fn input(message: impl Into<String>) -> Failure {
        Failure::new(3, message)
    }

    /// An option's value is not supported.
    pub(crate) fn feature(message: impl Into<String>) -> Failure {
        Failure::new(4, message)
    }

    /// The verb was interrupted.
    pub(crate) fn interrupted(message: impl Into<String>) -> Failure {
        Failure::new(5, message)
    }

    /// Invalid arguments.
    pub(crate) fn arguments(message: impl Into<String>) -> Failure {
        Failure::new(128, message)
    }

    /// The error has been printed already.
    pub(crate) fn silent(code: u8) -> Failure {
        Failure::new(code, "")
    }

    /// The same with another exit code.
    pub(crate) fn with_code(self, code: u8) -> Failure {
        Failure { code, ..self }
    }

    /// The same error with a message around its own.
    pub(crate) fn within(self, before: &str) -> Failure {
        Failure { message: format!("{before} ({})", self.message), ..self }
    }
}

impl From<Status> for Failure {
    fn from(status: Status) -> Failure {
        // Upstream's client logs in when it connects, so a refused login is a connection error.
        let code = if Mark::LoginRefused.is_on(&status) { 2 } else { 1 };
        Failure::new(code, status_message(&status))
    }
}

/// The message that upstream's client prints for a failed call: the server's own message if it is
/// one of etcd's.
pub(crate) fn status_message(status: &Status) -> String {
    let text = status.message();
    if let Some(at) = text.find("etcdserver: ") {
        // The message of a refused login has the endpoint before etcd's text.
        if at == 0 || Mark::LoginRefused.is_on(status) {
            return text[at..].to_owned();
        }
    }
    match status.code() {
        Code::DeadlineExceeded => "context deadline exceeded".to_owned(),
        Code::Cancelled => "context canceled".to_owned(),
        code => format!("rpc error: code = {code:?} desc = {text}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_those_of_the_server_or_go() {
        let output = |code, text: &str| status_message(&Status::new(code, text));
        let ours = "etcdserver: permission denied";
        assert_eq!(output(Code::PermissionDenied, ours), ours);
        let login = format!("login at http://a:1: {ours}");
        assert_eq!(status_message(&Mark::LoginRefused.on(Status::invalid_argument(login))), ours);
        assert_eq!(output(Code::DeadlineExceeded, "late"), "context deadline exceeded");
        assert_eq!(
            output(Code::Unimplemented, "no etcdserver: here"),
            "rpc error: code = Unimplemented desc = no etcdserver: here"
        );
    }
}

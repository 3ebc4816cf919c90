//! What the client knows about a status that it has made itself. The stubs pass on nothing but a
//! [`Status`], so that knowledge travels in its metadata.

use tonic::Status;
use tonic::metadata::MetadataValue;

const KEY: &str = "holdfast-mark";

/// A fact about a failed call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mark {
    /// The message has the cause, and the setting to change.
    Advised,
    /// That cause is a guess: a member that stops closes connections too.
    Guessed,
    /// The server does not know the authority of the client's certificate.
    UnknownAuthority,
    /// A login got no answer in time.
    LoginTimeout,
    /// A server has refused the login.
    LoginRefused,
    /// Another member has answered than the one that was asked.
    OtherMember,
}

impl Mark {
    /// The status with this mark.
    pub fn on(self, mut status: Status) -> Status {
        status.metadata_mut().append(KEY, MetadataValue::from(self as u16));
        status
    }

    /// Whether a status has this mark.
    pub fn is_on(self, status: &Status) -> bool {
        let wanted = MetadataValue::from(self as u16);
        status.metadata().get_all(KEY).iter().any(|value| *value == wanted)
    }
}

/// A status that quotes another one gets its marks too.
pub(super) fn inherit(mut status: Status, cause: &Status) -> Status {
    for value in cause.metadata().get_all(KEY) {
        status.metadata_mut().append(KEY, value.clone());
    }
    status
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_summary_has_the_marks_of_all_its_causes_and_no_others() {
        let causes = [Mark::Advised, Mark::Guessed].map(|mark| mark.on(Status::unavailable("")));
        let summary = causes.iter().fold(Status::deadline_exceeded("login at a"), inherit);
        let marks = [Mark::Advised, Mark::Guessed, Mark::LoginRefused];
        assert_eq!(marks.map(|mark| mark.is_on(&summary)), [true, true, false]);
    }
}

//! Events and the final report while members are added.

use std::fmt;

use super::EqualHash;
use crate::support::text;

/// An event, printed as progress.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum GrowEvent {
    /// A member was added as a learner.
    Added {
        /// Its name.
        name: String,
        /// Its id, in hex.
        id: String,
    },
    /// The starter was called for it.
    Started {
        /// Its name.
        name: String,
    },
    /// It runs and has joined.
    Appeared {
        /// Its name.
        name: String,
    },
    /// It has not caught up yet.
    CatchingUp {
        /// Its name.
        name: String,
        /// Its applied raft index.
        applied: u64,
        /// The applied raft index of the other member.
        of: u64,
    },
    /// The work has been waiting for a few seconds.
    Waiting {
        /// For what.
        reason: String,
    },
    /// This machine cannot find out whether the member's peer URL works.
    PeerUrlUnchecked {
        /// Its name.
        name: String,
    },
    /// It is a voting member.
    Promoted {
        /// Its name.
        name: String,
    },
    /// All members answer and have equal data.
    Agreed {
        /// Their HashKV.
        hash: EqualHash,
    },
}

/// The final report.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
pub struct GrowReport {
    /// All members.
    pub members: Vec<String>,
    /// Milliseconds for each new member, until its data was compared.
    pub joined_ms: Vec<(String, u64)>,
    /// The HashKV of all members.
    pub hash: EqualHash,
}

impl fmt::Display for GrowEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            GrowEvent::Added { name, id } => write!(f, "{name}: added as learner {id}"),
            GrowEvent::Started { name } => write!(f, "{name}: waiting for its start"),
            GrowEvent::Appeared { name } => write!(f, "{name}: joined, receiving data"),
            GrowEvent::CatchingUp { name, applied, of } => {
                write!(f, "{name}: catching up, raft index {applied} of {of}")
            }
            GrowEvent::Waiting { reason } => write!(f, "waiting for {reason}"),
            GrowEvent::PeerUrlUnchecked { name } => write!(
                f,
                "{name}: its peer URL is not checked, since this machine reaches no \
                 member's peer port"
            ),
            GrowEvent::Promoted { name } => write!(f, "{name}: promoted to voter"),
            GrowEvent::Agreed { hash } => write!(f, "{hash}"),
        }
    }
}

impl fmt::Display for GrowReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let members = text::count(self.members.len(), "member");
        writeln!(f, "{members}: {}", self.members.join(", "))?;
        for (name, milliseconds) in &self.joined_ms {
            writeln!(f, "  {name} joined in {}.{:03} s", milliseconds / 1000, milliseconds % 1000)?;
        }
        write!(f, "  {}", self.hash)
    }
}

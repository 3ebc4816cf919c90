//! The running agent accepts requests on a Unix socket in its state directory.
//!
//! ```text
//! <stateDirectory>/agent.sock     mode 0600
//!     request   one line of JSON   {"ask":"round","vault":"s3://backups/prod"}
//!     answer    one line of JSON   {"round":{"snapshot":12,…}}  {"failed":"…"}  {"refused":"…"}
//! ```
//!
//! - Only users who may write the state directory can send requests.
//! - A request is short and must arrive within [`REQUEST_TIMEOUT`]. At most [`MOST_REQUESTS`] are
//!   open at once. A request whose client has disconnected is dropped.
//! - The answer comes when the backup or the check is complete.
//! - The state directory's path may have any length. A socket's address has room for 107 bytes, so
//!   a longer path is replaced by one through an open handle of the directory.

mod client;
mod server;

pub(super) use client::connect;
pub use client::{AskError, ask, ask_at, notify_of_findings};
pub use server::{Listener, PendingRequest, SocketError, serve};

use crate::daemon::checks::{CheckRequest, Report};
use crate::daemon::jobs::BackupRequest;
use crate::daemon::summary::BackupSummary;
use holdfast_api::client::MOST_SOCKET_PATH_BYTES;
use holdfast_policies::outcome::Failure;
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::time::Duration;

pub(super) const SOCKET: &str = "agent.sock";
/// How long a request may take to arrive.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Requests that are open at once; more wait in the kernel's queue.
const MOST_REQUESTS: usize = 64;
const REQUEST_LIMIT_BYTES: u64 = 8 << 10;
const ANSWER_LIMIT_BYTES: u64 = 4 << 20;
/// The refusal of a request that the main loop has dropped.
pub(super) const ENDING: &str = "it is stopping or reloading; try again";

/// In the state directory: the socket of the member under `holdfast run`.
pub const MEMBER_SOCKET: &str = "member.sock";

/// A request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "ask", rename_all = "camelCase")]
pub enum Request {
    /// Run a backup that begins now or later.
    #[serde(rename = "round")]
    Backup {
        /// The vault in the client's configuration.
        vault: String,
        /// `--take-over`.
        #[serde(default, rename = "takeOver", skip_serializing_if = "std::ops::Not::not")]
        take_over: bool,
        /// Whether `reclaim` waits for it.
        #[serde(default, rename = "forReclaim", skip_serializing_if = "std::ops::Not::not")]
        is_for_reclaim: bool,
    },
    /// A drill or a check has run; read its result from the vault and from its note.
    Drilled,
    /// Read the configuration again. The answer comes when it is in force.
    Reload {
        /// The file that the client means, as an absolute path.
        file: PathBuf,
    },
    /// Check the configuration file as it is now, without putting it in force.
    Check(CheckRequest),
}

impl Request {
    pub(super) fn backup(vault: String, request: BackupRequest) -> Request {
        Request::Backup {
            vault,
            take_over: request == BackupRequest::TakeOver,
            is_for_reclaim: request == BackupRequest::Reclaim,
        }
    }
}

/// An answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Answer {
    /// The backup is complete.
    #[serde(rename = "round")]
    Backup(Box<BackupSummary>),
    /// The check is complete.
    Checked(Report),
    /// The backup or the check failed, for this reason.
    Failed(String),
    /// The backup failed, with this kind and reason.
    FailedAs(Failure, String),
    /// There will be no backup, reload or check, for this reason.
    Refused(String),
    /// The request was received.
    Noted,
    /// What `holdfast run` answers on its own socket.
    Member(serde_json::Value),
}

/// A path of the socket that fits into its address. It is valid while `directory` is open.
fn address(path: &Path, directory: &File) -> PathBuf {
    if path.as_os_str().len() <= MOST_SOCKET_PATH_BYTES {
        return path.to_owned();
    }
    let name = path.file_name().unwrap_or_default();
    PathBuf::from(format!("/proc/self/fd/{}", directory.as_raw_fd())).join(name)
}

/// One line of JSON.
fn line(message: &impl Serialize) -> io::Result<Vec<u8>> {
    let mut line = serde_json::to_vec(message)?;
    line.push(b'\n');
    Ok(line)
}

#[cfg(test)]
mod tests;

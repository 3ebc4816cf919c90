//! The client's side of the agent's socket.

use super::{ANSWER_LIMIT_BYTES, Answer, REQUEST_TIMEOUT, Request, SOCKET, address, line};
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;

/// Why there is no answer.
#[derive(Debug, thiserror::Error)]
pub enum AskError {
    /// No agent accepts requests in this state directory.
    #[error("no agent accepts requests there: {0}")]
    NoAgent(io::Error),
    /// The agent ended before it answered.
    #[error("the running agent ended before it answered: {0}")]
    Lost(io::Error),
    /// The agent accepts connections, and gives no sign of life or no answer.
    #[error("the process at {} has not answered for {}s; restart it", .0.display(), .1.as_secs())]
    Silent(PathBuf, Duration),
}

/// How often the agent is asked for a sign of life, and how long it may take for one.
const PING_EVERY: Duration = Duration::from_secs(5);
const PING_TIMEOUT: Duration = Duration::from_secs(25);
/// Longer than any job of an agent.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(12 * 3600);

/// Sends a request to the agent of this state directory and waits for the answer, while the agent
/// lives.
///
/// # Errors
/// See [`AskError`].
pub async fn ask(directory: &Path, request: &Request) -> Result<Answer, AskError> {
    ask_at(directory, SOCKET, request).await
}

/// Sends a request to the socket `name` in a state directory, and waits for the answer while the
/// process behind it lives.
///
/// # Errors
/// See [`AskError`].
pub async fn ask_at(
    directory: &Path,
    name: &str,
    request: &impl serde::Serialize,
) -> Result<Answer, AskError> {
    let path = directory.join(name);
    let _wait = tracing::warn_span!(parent: None, "wait", what = "the agent", at = %path.display());
    let silence = async {
        loop {
            tokio::time::sleep(PING_EVERY).await;
            // A running agent refuses a ping at once. One that is ending has closed its socket.
            let ping = tokio::time::timeout(PING_TIMEOUT, exchange(directory, name, &"ping"));
            if ping.await.is_err() {
                return PING_TIMEOUT;
            }
        }
    };
    tokio::select! {
        answer = exchange(directory, name, request) => answer,
        time = silence => Err(AskError::Silent(path, time)),
        () = tokio::time::sleep(ANSWER_TIMEOUT) => Err(AskError::Silent(path, ANSWER_TIMEOUT)),
    }
}

async fn exchange(
    directory: &Path,
    name: &str,
    request: &impl serde::Serialize,
) -> Result<Answer, AskError> {
    let mut stream = connect(directory, name).await.map_err(AskError::NoAgent)?;
    let answered = async {
        stream.write_all(&line(request)?).await?;
        let mut received = Vec::new();
        let mut limited = BufReader::new(stream).take(ANSWER_LIMIT_BYTES);
        limited.read_until(b'\n', &mut received).await?;
        if received.is_empty() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(serde_json::from_slice(&received)?)
    };
    answered.await.map_err(AskError::Lost)
}

pub(in crate::daemon) async fn connect(directory: &Path, name: &str) -> io::Result<UnixStream> {
    let open = File::open(directory)?;
    UnixStream::connect(address(&directory.join(name), &open)).await
}

/// Notifies the agent of this state directory, if one runs, that a drill or a check has run.
pub async fn notify_of_findings(directory: &Path) {
    let notifying = tokio::time::timeout(REQUEST_TIMEOUT, ask(directory, &Request::Drilled));
    match notifying.await {
        Ok(Ok(_)) => {}
        Ok(Err(error)) => tracing::debug!(%error, "No running agent was notified."),
        Err(_) => tracing::debug!("The running agent did not answer in time."),
    }
}

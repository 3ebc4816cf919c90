//! The agent's side of its socket: creates the socket's file and hands requests to the main loop.

use super::{
    Answer, ENDING, MOST_REQUESTS, REQUEST_LIMIT_BYTES, REQUEST_TIMEOUT, Request, SOCKET, address,
    line,
};
use serde::de::DeserializeOwned;
use std::fs::{File, Permissions};
use std::io;
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{Semaphore, mpsc, oneshot};

/// The socket cannot be opened.
#[derive(Debug, thiserror::Error)]
#[error("{}: {source}", path.display())]
pub struct SocketError {
    /// The socket's path.
    pub path: PathBuf,
    /// The reason.
    pub source: io::Error,
}

/// The open socket. Its file is removed when this is dropped.
#[derive(Debug)]
pub struct Listener {
    listener: UnixListener,
    path: PathBuf,
}

/// A request that waits for its answer.
#[derive(Debug)]
pub struct PendingRequest<R = Request> {
    /// The request.
    pub request: R,
    /// Where the answer goes; closed when the client has disconnected.
    pub answer: oneshot::Sender<Answer>,
}

impl Listener {
    /// Opens the socket of a state directory that the caller has locked. A socket that exists there
    /// belongs to an agent that has ended, and is replaced.
    ///
    /// # Errors
    /// Another file has the socket's name, or the directory's file system has no sockets.
    pub fn bind(directory: &Path) -> Result<Listener, SocketError> {
        Listener::bind_as(directory, SOCKET)
    }

    /// Opens the socket `name` in a state directory that the caller has locked.
    ///
    /// # Errors
    /// As [`Listener::bind`].
    pub fn bind_as(directory: &Path, name: &str) -> Result<Listener, SocketError> {
        let path = directory.join(name);
        match bind(directory, &path) {
            Ok(listener) => Ok(Listener { listener, path }),
            Err(source) => Err(SocketError { path, source }),
        }
    }
}

fn bind(directory: &Path, path: &Path) -> io::Result<UnixListener> {
    let there = std::fs::symlink_metadata(path);
    if there.is_ok_and(|there| !there.file_type().is_socket()) {
        return Err(io::Error::other("this file is not a socket; remove it"));
    }
    let open = File::open(directory)?;
    // The socket gets its final name only after its permissions are set.
    let fresh = path.with_extension("sock.new");
    match std::fs::remove_file(&fresh) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let listener = UnixListener::bind(address(&fresh, &open))?;
    std::fs::set_permissions(&fresh, Permissions::from_mode(0o600))?;
    std::fs::rename(&fresh, path)?;
    Ok(listener)
}

impl Drop for Listener {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_file(&self.path) {
            tracing::debug!(%error, "Cannot remove the socket's file; the next agent replaces it.");
        }
    }
}

/// Hands requests to the main loop until it is dropped.
pub async fn serve<R: DeserializeOwned + Send + 'static>(
    listener: Listener,
    requests: mpsc::Sender<PendingRequest<R>>,
) {
    let room = Arc::new(Semaphore::new(MOST_REQUESTS));
    loop {
        let Ok(permit) = room.clone().acquire_owned().await else { return };
        match listener.listener.accept().await {
            Ok((stream, _)) => {
                let requests = requests.clone();
                tokio::spawn(async move {
                    if let Err(error) = connection(stream, requests).await {
                        tracing::debug!(%error, "A request on the agent's socket failed.");
                    }
                    drop(permit);
                });
            }
            Err(error) => {
                tracing::warn!(%error, "Cannot accept a connection on the agent's socket.");
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
        }
    }
}

async fn connection<R: DeserializeOwned>(
    stream: UnixStream,
    requests: mpsc::Sender<PendingRequest<R>>,
) -> io::Result<()> {
    let (reading, mut writing) = stream.into_split();
    let mut reading = BufReader::new(reading);
    let mut received = Vec::new();
    let mut limited = (&mut reading).take(REQUEST_LIMIT_BYTES);
    tokio::time::timeout(REQUEST_TIMEOUT, limited.read_until(b'\n', &mut received)).await??;
    let answer = match serde_json::from_slice(&received) {
        Err(error) => Answer::Refused(format!("this agent cannot read the request: {error}")),
        Ok(request) => {
            let (answer, mut answered) = oneshot::channel();
            let ending = || Answer::Refused(ENDING.to_owned());
            if requests.send(PendingRequest { request, answer }).await.is_err() {
                ending()
            } else {
                let mut rest = [0; 64];
                loop {
                    tokio::select! {
                        answer = &mut answered => break answer.unwrap_or_else(|_| ending()),
                        // The client sends nothing more, or has disconnected.
                        read = reading.read(&mut rest) => if read? == 0 { return Ok(()) },
                    }
                }
            }
        }
    };
    tokio::time::timeout(REQUEST_TIMEOUT, writing.write_all(&line(&answer)?)).await??;
    Ok(())
}

//! A TCP proxy that damages a connection after it has sent many bytes to the client.
//!
//! Without a [`Trouble`], it forwards all bytes. With one, it affects the first connection that
//! sends more than [`QUIET_BYTES`] to the client, so that smaller calls before it succeed. A
//! connection on hold loses no bytes and continues when it is released.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;

/// Bytes that are always forwarded.
const QUIET_BYTES: usize = 40 << 10;
/// The timeout for an answer to become that long.
const TIMEOUT: Duration = Duration::from_secs(60);

/// What the proxy does to a long answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Trouble {
    /// Nothing.
    None,
    /// Changes one byte.
    Flip,
    /// Closes the connection.
    Cut,
    /// Puts it on hold until [`Proxy::release`].
    Hold,
}

/// A running proxy. It ends with the test's runtime.
pub struct Proxy {
    endpoint: String,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    trouble: AtomicU8,
    held: Notify,
    release: Notify,
}

impl Shared {
    /// Ends the trouble if it is this one. Returns whether it was.
    fn end_if(&self, trouble: Trouble) -> bool {
        let none = Trouble::None as u8;
        let taken =
            self.trouble.compare_exchange(trouble as u8, none, Ordering::SeqCst, Ordering::SeqCst);
        taken.is_ok()
    }
}

impl Proxy {
    pub async fn start(target: &str) -> Proxy {
        let target = target.trim_start_matches("http://").to_owned();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        let shared = Arc::<Shared>::default();
        let troubled = Arc::clone(&shared);
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let Ok(server) = TcpStream::connect(&target).await else { continue };
                let (from_client, to_client) = client.into_split();
                let (from_server, to_server) = server.into_split();
                tokio::spawn(pass(from_client, to_server, Arc::default()));
                tokio::spawn(pass(from_server, to_client, Arc::clone(&troubled)));
            }
        });
        Proxy { endpoint, shared }
    }

    pub fn endpoint(&self) -> String {
        self.endpoint.clone()
    }

    pub fn cause(&self, trouble: Trouble) {
        self.shared.trouble.store(trouble as u8, Ordering::SeqCst);
    }

    /// Waits until a long answer is on hold.
    pub async fn wait_for_hold(&self) {
        let held = tokio::time::timeout(TIMEOUT, self.shared.held.notified()).await;
        held.expect("an answer is long enough to be put on hold");
    }

    /// Continues the answer on hold.
    pub fn release(&self) {
        self.shared.release.notify_one();
    }
}

async fn pass(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, shared: Arc<Shared>) {
    let (mut buffer, mut passed) = (vec![0; 8 << 10], 0);
    while let Ok(count) = from.read(&mut buffer).await {
        if count == 0 {
            break;
        }
        passed += count;
        if passed > QUIET_BYTES {
            // The middle of a long read lies in a payload, not in a frame header. A short read may
            // be a control frame, where a changed byte has no effect.
            if count == buffer.len() && shared.end_if(Trouble::Flip) {
                buffer[count / 2] ^= 1;
            }
            if shared.trouble.load(Ordering::SeqCst) == Trouble::Cut as u8 {
                return;
            }
            if shared.end_if(Trouble::Hold) {
                shared.held.notify_one();
                shared.release.notified().await;
            }
        }
        if to.write_all(&buffer[..count]).await.is_err() {
            break;
        }
    }
}

//! A TCP proxy that holds bytes back, as a long line does: it delays them, but keeps their rate.

use futures::future::select;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

/// A running proxy. Dropping it closes its port.
pub struct DelayProxy {
    delay_ms: Arc<AtomicU64>,
    cuts: Arc<Notify>,
    _accepting: JoinSet<()>,
}

impl DelayProxy {
    /// Starts without a delay.
    ///
    /// # Panics
    /// The address cannot be bound.
    pub async fn start(listen: &str, target: String) -> DelayProxy {
        let listener = TcpListener::bind(listen).await.expect("the proxy's port is free");
        let (delay_ms, mut accepting) = (Arc::new(AtomicU64::new(0)), JoinSet::new());
        let cuts = Arc::new(Notify::new());
        let (shared, cut) = (Arc::clone(&delay_ms), Arc::clone(&cuts));
        accepting.spawn(async move {
            while let Ok((near, _)) = listener.accept().await {
                let Ok(far) = TcpStream::connect(&target).await else { continue };
                let _ = (near.set_nodelay(true), far.set_nodelay(true));
                let ((from_near, to_near), (from_far, to_far)) =
                    (near.into_split(), far.into_split());
                for (from, to) in [(from_near, to_far), (from_far, to_near)] {
                    let line = Box::pin(forward(from, to, Arc::clone(&shared)));
                    let ended = select(line, Box::pin(Arc::clone(&cut).notified_owned()));
                    tokio::spawn(async { drop(ended.await) });
                }
            }
        });
        DelayProxy { delay_ms, cuts, _accepting: accepting }
    }

    /// Ends the connections that are open. New ones work.
    pub fn cut(&self) {
        self.cuts.notify_waiters();
    }

    /// Sets the delay of each direction.
    pub fn set_delay_ms(&self, delay_ms: u64) {
        self.delay_ms.store(delay_ms, Ordering::Relaxed);
    }
}

async fn forward(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, delay: Arc<AtomicU64>) {
    let (line, mut arriving) = tokio::sync::mpsc::channel::<(Instant, Vec<u8>)>(4_096);
    tokio::spawn(async move {
        while let Some((due, bytes)) = arriving.recv().await {
            if due > Instant::now() {
                sleep_until(due).await;
            }
            if to.write_all(&bytes).await.is_err() {
                return;
            }
        }
    });
    let mut buffer = vec![0; 64 << 10];
    while let Ok(length @ 1..) = from.read(&mut buffer).await {
        let due = Instant::now() + Duration::from_millis(delay.load(Ordering::Relaxed));
        if line.send((due, buffer[..length].to_vec())).await.is_err() {
            return;
        }
    }
}

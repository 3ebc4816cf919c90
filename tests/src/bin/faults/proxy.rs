//! A TCP proxy that holds bytes back, as a long line does: it delays them, but keeps their rate.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, sleep_until};

/// Serves until the runtime ends. Returns the delay in milliseconds, for the caller to set.
pub(crate) async fn start(listen: &str, target: String) -> Arc<AtomicU64> {
    let listener = TcpListener::bind(listen).await.expect("a port in our own namespace");
    let delay = Arc::new(AtomicU64::new(0));
    let shared = Arc::clone(&delay);
    tokio::spawn(async move {
        while let Ok((near, _)) = listener.accept().await {
            let Ok(far) = TcpStream::connect(&target).await else { continue };
            let _ = (near.set_nodelay(true), far.set_nodelay(true));
            let ((from_near, to_near), (from_far, to_far)) = (near.into_split(), far.into_split());
            tokio::spawn(forward(from_near, to_far, Arc::clone(&shared)));
            tokio::spawn(forward(from_far, to_near, Arc::clone(&shared)));
        }
    });
    delay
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

//! Collects a connection's writes into one system call.
//!
//! hyper writes each response of more than 256 bytes separately, even if several are ready. Here,
//! writes are collected and sent when the connection has nothing more to do:
//! [`Flusher::poll_connection`] polls the connection and then sends.
//!
//! Invariants:
//! - Data is sent in order, and before the connection waits.
//! - At most [`MAX_BYTES`] are collected; further writes wait for the socket.
//! - An idle connection holds no buffer.

use std::future::Future;
use std::io::{Error, ErrorKind, IoSlice, Result};
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::locks::lock;

/// Bytes that are collected at most; larger writes are sent at once.
const MAX_BYTES: usize = 16 * 1024;

/// A stream that collects writes.
pub(super) struct BufferedStream<S> {
    shared: Arc<Mutex<WriteBuffer<S>>>,
}

/// Sends the collected data.
pub(super) struct Flusher<S> {
    shared: Arc<Mutex<WriteBuffer<S>>>,
}

struct WriteBuffer<S> {
    stream: S,
    waiting: BytesMut,
    /// Whether the stream was written to since the last flush.
    unflushed: bool,
}

/// Splits a stream into the part for the connection and the part that sends. Their lock never
/// blocks: one task uses both.
pub(super) fn buffered<S>(stream: S) -> (BufferedStream<S>, Flusher<S>) {
    let write_buffer = WriteBuffer { stream, waiting: BytesMut::new(), unflushed: false };
    let shared = Arc::new(Mutex::new(write_buffer));
    (BufferedStream { shared: shared.clone() }, Flusher { shared })
}

impl<S: AsyncWrite + Unpin> Flusher<S> {
    /// Polls a connection and sends what it wrote. Ready when the connection has ended or sending
    /// failed.
    pub(super) fn poll_connection<C: Future>(
        &self,
        connection: Pin<&mut C>,
        context: &mut Context<'_>,
    ) -> Poll<()> {
        let ended = connection.poll(context).is_ready();
        // A connection that ends has shut the stream down, which also sends the data.
        let sent = lock(&self.shared).poll_send(context);
        if ended || matches!(sent, Poll::Ready(Err(_))) { Poll::Ready(()) } else { Poll::Pending }
    }
}

impl<S: AsyncWrite + Unpin> WriteBuffer<S> {
    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<Result<()>> {
        while !self.waiting.is_empty() {
            let sent = ready!(Pin::new(&mut self.stream).poll_write(context, &self.waiting))?;
            if sent == 0 {
                return Poll::Ready(Err(Error::from(ErrorKind::WriteZero)));
            }
            self.waiting.advance(sent);
            self.unflushed = true;
        }
        // Frees the buffer of an idle connection.
        if self.waiting.capacity() > 0 {
            self.waiting = BytesMut::new();
        }
        if self.unflushed {
            ready!(Pin::new(&mut self.stream).poll_flush(context))?;
            self.unflushed = false;
        }
        Poll::Ready(Ok(()))
    }

    fn poll_buffer(
        &mut self,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<Result<usize>> {
        let bytes: usize = parts.iter().map(|part| part.len()).sum();
        loop {
            if self.waiting.len() + bytes <= MAX_BYTES {
                parts.iter().for_each(|part| self.waiting.extend_from_slice(part));
                return Poll::Ready(Ok(bytes));
            }
            let mut all = Vec::with_capacity(parts.len() + 1);
            all.extend((!self.waiting.is_empty()).then(|| IoSlice::new(&self.waiting)));
            all.extend(parts.iter().map(|part| IoSlice::new(part)));
            let sent = ready!(Pin::new(&mut self.stream).poll_write_vectored(context, &all))?;
            self.unflushed = true;
            let old = sent.min(self.waiting.len());
            self.waiting.advance(old);
            // The stream is closed if it accepts nothing.
            if sent > old || sent == 0 {
                return Poll::Ready(Ok(sent - old));
            }
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for BufferedStream<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<Result<()>> {
        Pin::new(&mut lock(&self.shared).stream).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for BufferedStream<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<Result<usize>> {
        lock(&self.shared).poll_buffer(context, &[IoSlice::new(bytes)])
    }

    /// Does nothing: the data is sent after the connection was polled.
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<()>> {
        let mut write_buffer = lock(&self.shared);
        ready!(write_buffer.poll_send(context))?;
        Pin::new(&mut write_buffer.stream).poll_shutdown(context)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<Result<usize>> {
        lock(&self.shared).poll_buffer(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::poll_fn;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    /// Counts writes and accepts only a few bytes of each.
    struct Slow {
        inner: tokio::io::DuplexStream,
        writes: Arc<Mutex<usize>>,
    }

    impl AsyncWrite for Slow {
        fn poll_write(
            mut self: Pin<&mut Self>,
            context: &mut Context<'_>,
            bytes: &[u8],
        ) -> Poll<Result<usize>> {
            *self.writes.lock().unwrap() += 1;
            let most = bytes.len().min(5_000);
            Pin::new(&mut self.inner).poll_write(context, &bytes[..most])
        }

        fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<()>> {
            Pin::new(&mut self.inner).poll_flush(context)
        }

        fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<()>> {
            Pin::new(&mut self.inner).poll_shutdown(context)
        }
    }

    /// Writes the pieces; returns what arrives and the number of writes.
    async fn arrives(pieces: Vec<Vec<u8>>) -> (Vec<u8>, usize) {
        let (inner, mut other) = tokio::io::duplex(3_000);
        let writes = Arc::new(Mutex::new(0));
        let (mut stream, flusher) = buffered(Slow { inner, writes: writes.clone() });
        let (seen, arrived) = tokio::sync::oneshot::channel();
        let length = pieces.iter().map(Vec::len).sum();
        let mut connection = Box::pin(async move {
            for piece in pieces {
                stream.write_all(&piece).await.unwrap();
                stream.flush().await.unwrap();
            }
            // Stays open until everything has arrived, so that only the outlet can send the rest.
            arrived.await.unwrap();
            drop(stream);
        });
        let reader = tokio::spawn(async move {
            let mut all = vec![0; length];
            other.read_exact(&mut all).await.unwrap();
            seen.send(()).unwrap();
            all
        });
        let timeout = std::time::Duration::from_secs(30);
        let driven = poll_fn(|context| flusher.poll_connection(connection.as_mut(), context));
        tokio::time::timeout(timeout, driven).await.expect("the data never arrived");
        (reader.await.unwrap(), *writes.lock().unwrap())
    }

    #[tokio::test]
    async fn writes_are_combined_into_one() {
        let pieces: Vec<Vec<u8>> = (0..7).map(|number| vec![number; 300]).collect();
        let (arrived, writes) = arrives(pieces.clone()).await;
        assert_eq!((arrived, writes), (pieces.concat(), 1));
    }

    #[tokio::test]
    async fn data_of_any_size_arrives_in_order() {
        let pieces: Vec<Vec<u8>> =
            (0..40_u8).map(|number| vec![number; 1 + usize::from(number) * 997]).collect();
        let (arrived, _) = arrives(pieces.clone()).await;
        assert!(arrived == pieces.concat());
    }

    /// Both parts, and the other end of a stream that accepts `room` bytes.
    fn buffered_pair(
        room: usize,
    ) -> (BufferedStream<Slow>, Flusher<Slow>, tokio::io::DuplexStream) {
        let (inner, other) = tokio::io::duplex(room);
        let (stream, flusher) = buffered(Slow { inner, writes: Arc::default() });
        (stream, flusher, other)
    }

    #[tokio::test]
    async fn buffer_is_bounded_and_then_waits_for_the_socket() {
        let (mut stream, flusher, _other) = buffered_pair(1_000);
        let mut written = 0;
        let endless = async {
            loop {
                written += stream.write(&[7; 900]).await.unwrap();
            }
        };
        let mut endless = Box::pin(endless);
        let full = poll_fn(|context| Poll::Ready(endless.as_mut().poll(context).is_pending()));
        assert!(full.await, "writing must wait");
        drop(endless);
        let waiting = lock(&flusher.shared).waiting.len();
        assert!(waiting <= MAX_BYTES && written <= MAX_BYTES + 1_000, "{waiting} of {written}");
    }

    #[tokio::test]
    async fn buffered_data_is_sent_before_shutdown() {
        let (mut stream, _outlet, mut other) = buffered_pair(10_000);
        stream.write_all(b"the last words").await.unwrap();
        stream.shutdown().await.unwrap();
        let mut arrived = Vec::new();
        other.read_to_end(&mut arrived).await.unwrap();
        assert_eq!(arrived, b"the last words");
    }
}

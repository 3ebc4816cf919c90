//! A progress line on the terminal for long operations.
//!
//! It is shown on standard error, only if that is a terminal, and only after two seconds. It is
//! removed before anything else is printed. The operation never waits for it.

use super::output::{self, Stream};
use holdfast_restore::text;
use holdfast_vault::Store;
use std::io::{IsTerminal, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// Operations that end earlier show no line.
const FIRST_SHOWN_AFTER: Duration = Duration::from_secs(2);
/// How often the line is updated.
const UPDATE_INTERVAL: Duration = Duration::from_millis(250);
/// Width of the bar in characters.
const BAR_WIDTH: usize = 20;
/// Clears the terminal's line.
const CLEAR: &[u8] = b"\r\x1b[K";

/// Whether the line is on the terminal now.
static SHOWN: AtomicBool = AtomicBool::new(false);

/// A progress line, removed when this is dropped.
pub(crate) struct Progress {
    stop: Option<Sender<()>>,
    thread: Option<JoinHandle<()>>,
    store: Option<Store>,
}

impl Progress {
    /// Shows the bytes that are read from a store from now on. `total` is the expected number, 0 if
    /// unknown.
    pub(crate) fn reading(what: &'static str, store: &Store, total: u64) -> Progress {
        let (counter, before) = (store.clone(), store.read_bytes());
        let mut progress = Progress::start(what, move || (counter.read_bytes() - before, total));
        progress.store = Some(store.clone());
        progress
    }

    /// Shows two counters: bytes done and total bytes, 0 if unknown.
    pub(crate) fn start(
        what: &'static str,
        counters: impl Fn() -> (u64, u64) + Send + 'static,
    ) -> Progress {
        if !std::io::stderr().is_terminal() || output::is_held() {
            return Progress { stop: None, thread: None, store: None };
        }
        let (stop, stopped) = channel::<()>();
        let began = Instant::now();
        let watch = move || {
            let mut pause = FIRST_SHOWN_AFTER;
            while stopped.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
                pause = UPDATE_INTERVAL;
                show(&line(what, counters(), began.elapsed()));
            }
            hide();
        };
        let thread = std::thread::Builder::new().name("progress".to_owned()).spawn(watch);
        Progress { stop: Some(stop), thread: thread.ok(), store: None }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        drop(self.stop.take());
        // A panic of the thread was already printed.
        drop(self.thread.take().map(JoinHandle::join));
        if let Some(store) = &self.store {
            tracing::info!(bytes = store.read_bytes(), "read from the vault");
        }
    }
}

fn show(line: &str) {
    SHOWN.store(true, Ordering::Relaxed);
    let mut out = std::io::stderr().lock();
    // Fails only if the terminal is closed.
    let _ = out.write_all(CLEAR).and_then(|()| out.write_all(line.as_bytes()));
    let _ = out.flush();
}

/// Clears the line until its next update.
pub(crate) fn hide() {
    if SHOWN.swap(false, Ordering::Relaxed) {
        let _ = std::io::stderr().lock().write_all(CLEAR);
    }
}

/// Standard error for log lines. Clears the progress line first; the next update shows it again.
pub(crate) fn log_writer() -> Stream {
    hide();
    Stream::Error
}

/// `Reading [=====> ] 27% 2.6 GiB of 9.6 GiB 1m 8s left`, always shorter than 80 columns: a line
/// that wraps cannot be cleared.
fn line(what: &str, (done, total): (u64, u64), elapsed: Duration) -> String {
    if (done, total) == (0, 0) {
        return format!("{what} …");
    }
    if total == 0 {
        let rate = text::bytes(done / elapsed.as_secs().max(1));
        return format!("{what}  {}  {rate}/s", text::bytes(done));
    }
    if done >= total {
        return format!("{what}  {} done, finishing", text::bytes(done));
    }
    let share = |of: u128| u128::from(done) * of / u128::from(total);
    let full = usize::try_from(share(BAR_WIDTH as u128)).unwrap_or(BAR_WIDTH);
    let bar = format!("{}>", "=".repeat(full));
    let left = if done == 0 {
        String::new()
    } else {
        let left = u128::from(total - done) * elapsed.as_millis() / u128::from(done);
        format!("  {} left", text::span(i64::try_from(left).unwrap_or(i64::MAX)))
    };
    let (done, percent, total) = (text::bytes(done), share(100), text::bytes(total));
    format!("{what}  [{bar:BAR_WIDTH$}] {percent}%  {done} of {total}{left}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_line_shows_bytes_and_time_left_in_80_columns() {
        let at =
            |done, total, seconds| line("Reading", (done, total), Duration::from_secs(seconds));
        let mib = 1 << 20;
        assert_eq!(
            at(256 * mib, 1024 * mib, 4),
            "Reading  [=====>              ] 25%  256.0 MiB of 1.0 GiB  12s left"
        );
        assert_eq!(at(0, 10, 3), "Reading  [>                   ] 0%  0 B of 10 B");
        assert_eq!(at(5 * mib, 0, 5), "Reading  5.0 MiB  1.0 MiB/s");
        assert_eq!(at(0, 0, 5), "Reading …");
        assert_eq!(at(11, 10, 5), "Reading  11 B done, finishing");
        let longest = line("Restoring", (1023 * mib, 1023 * mib + 1000), Duration::from_secs(9999));
        assert!(longest.chars().count() < 80, "{longest}");
    }
}

//! Standard output and standard error. A write that fails never panics and stops no work.
//!
//! Text for people goes to standard output, unless a document or a page goes there. With `--quiet`
//! it is held back until the command asks something or ends with another exit code than 0. Data,
//! such as a value or a list of keys, is written through [`data`].

use super::terminal::fit;
use std::collections::VecDeque;
use std::io::{self, BufWriter, ErrorKind, Write};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

/// Of held text, only so many of the last bytes are kept.
const MAX_HELD_BYTES: usize = 1 << 20;

/// Prints a sentence for people.
macro_rules! outln {
    ($($format:tt)+) => {
        $crate::cli::output::Stream::for_people().sentence(format!($($format)+))
    };
}

/// Prints a sentence to standard error.
macro_rules! errln {
    ($($format:tt)+) => {
        $crate::cli::output::Stream::Error.sentence(format!($($format)+))
    };
}

static IS_STDOUT_TAKEN: AtomicBool = AtomicBool::new(false);
static IS_STDOUT_RESERVED: AtomicBool = AtomicBool::new(false);
static HAS_DATA: AtomicBool = AtomicBool::new(false);
static STDOUT_FAILURE: OnceLock<io::Error> = OnceLock::new();
static HELD: Mutex<Option<Held>> = Mutex::new(None);

#[derive(Default)]
struct Held {
    parts: VecDeque<(Stream, Vec<u8>)>,
    bytes: usize,
}

/// A stream for text. Its writes always succeed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stream {
    Output,
    Error,
}

impl Stream {
    /// Standard output, unless a document or a page goes there.
    pub(crate) fn for_people() -> Stream {
        if IS_STDOUT_TAKEN.load(Ordering::Relaxed) { Stream::Error } else { Stream::Output }
    }

    /// Prints a line that is wrapped to the terminal.
    pub(crate) fn sentence(self, text: String) {
        self.line(&match self {
            Stream::Output => fit(io::stdout(), text),
            Stream::Error => fit(io::stderr(), text),
        });
    }

    /// Prints a line as it is.
    pub(crate) fn line(self, text: &str) {
        self.put([text, "\n"].concat().as_bytes());
    }

    fn put(self, bytes: &[u8]) {
        if let Some(held) = held().as_mut() {
            held.parts.push_back((self, bytes.to_vec()));
            held.bytes += bytes.len();
            while held.bytes > MAX_HELD_BYTES && held.parts.len() > 1 {
                held.bytes -= held.parts.pop_front().map_or(0, |(_, old)| old.len());
            }
            return;
        }
        // A failure of standard output is recorded. Nobody can be told of one of standard error.
        let _ = match self {
            Stream::Output => {
                recorded(io::stdout().write_all(bytes).and_then(|()| io::stdout().flush()))
            }
            Stream::Error => io::stderr().write_all(bytes),
        };
    }
}

impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.put(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn held() -> MutexGuard<'static, Option<Held>> {
    HELD.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Holds all text back from now on.
pub(super) fn hold() {
    *held() = Some(Held::default());
}

/// Whether text is held back.
pub(super) fn is_held() -> bool {
    held().is_some()
}

/// Prints the text that was held back, and holds none from now on.
pub(crate) fn release() {
    let parts = held().take().unwrap_or_default().parts;
    parts.iter().for_each(|(stream, bytes)| stream.put(bytes));
}

/// Keeps standard output for a document. Text for people goes to standard error from now on.
pub(super) fn reserve_stdout() {
    IS_STDOUT_RESERVED.store(true, Ordering::Relaxed);
    IS_STDOUT_TAKEN.store(true, Ordering::Relaxed);
}

/// Whether a file's name is `-`, which means standard output. Text then goes to standard error.
pub(super) fn takes_stdout(file: &Path) -> anyhow::Result<bool> {
    let is_stdout = file == Path::new("-");
    let is_reserved = IS_STDOUT_RESERVED.load(Ordering::Relaxed);
    anyhow::ensure!(!is_stdout || !is_reserved, "give either - or `-o json`");
    IS_STDOUT_TAKEN.fetch_or(is_stdout, Ordering::Relaxed);
    Ok(is_stdout)
}

/// Standard output for data. It is never held back, and a write that fails is an error.
pub(crate) struct Data(());

/// Buffered [`Data`]. Flush it at the end.
pub(crate) fn data() -> BufWriter<Data> {
    BufWriter::with_capacity(64 << 10, Data(()))
}

impl Write for Data {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        HAS_DATA.store(true, Ordering::Relaxed);
        recorded(io::stdout().write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        recorded(io::stdout().flush())
    }
}

/// Whether data was written, which no document may follow.
pub(super) fn has_data() -> bool {
    HAS_DATA.load(Ordering::Relaxed)
}

fn recorded<T>(result: io::Result<T>) -> io::Result<T> {
    if let Some(error) = result.as_ref().err().filter(|it| it.kind() != ErrorKind::Interrupted) {
        STDOUT_FAILURE.get_or_init(|| io::Error::new(error.kind(), error.to_string()));
    }
    result
}

/// Why the first write to standard output that failed did so.
pub(super) fn stdout_failure() -> Option<&'static io::Error> {
    STDOUT_FAILURE.get()
}

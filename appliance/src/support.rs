//! The time, and the text of an error.

pub(crate) fn now_ms() -> i64 {
    jiff::Timestamp::now().as_millisecond()
}

/// An error and its causes in one line. A cause whose text is already in the line is left out.
pub fn describe(error: &anyhow::Error) -> String {
    holdfast_restore::text::causes(error.as_ref())
}

//! The one document that a command prints with `-o json`, however it ends.
//!
//! A command hands its document over, and `main` prints it together with the verdict. Lists that
//! may not fit into memory are written by their commands, and only their failures come here.

use serde_json::{Value, json};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{LazyLock, Mutex, PoisonError};

static DOCUMENT: Mutex<Option<Value>> = Mutex::new(None);
static IS_STREAMED: AtomicBool = AtomicBool::new(false);

/// Whether the command line has `-o json`. This is known also if the rest of it is wrong.
pub(crate) fn is_requested() -> bool {
    static IS_REQUESTED: LazyLock<bool> = LazyLock::new(|| {
        let words = std::env::args_os().map(|word| word.to_string_lossy().into_owned());
        asks_for_json(&Vec::from_iter(words.take_while(|word| word != "--")))
    });
    *IS_REQUESTED
}

fn asks_for_json(words: &[String]) -> bool {
    words.iter().any(|word| ["-ojson", "-o=json", "--output=json"].contains(&word.as_str()))
        || words.windows(2).any(|pair| pair == ["-o", "json"] || pair == ["--output", "json"])
}

fn take() -> Option<Value> {
    DOCUMENT.lock().unwrap_or_else(PoisonError::into_inner).take()
}

/// Makes this the command's document.
pub(crate) fn set(document: Value) {
    *DOCUMENT.lock().unwrap_or_else(PoisonError::into_inner) = Some(document);
}

/// Notes that the command has written its whole document itself, so that no second one follows.
pub(crate) fn mark_streamed() {
    IS_STREAMED.store(true, Ordering::Relaxed);
}

/// Adds the message of a failure to the document, or begins one.
pub(crate) fn set_error(message: &str) {
    if is_requested() && !IS_STREAMED.load(Ordering::Relaxed) {
        let mut document = take().filter(Value::is_object).unwrap_or_else(|| json!({}));
        if document["error"].is_null() {
            document["error"] = json!(message);
        }
        set(document);
    }
}

/// Prints the document, if there is one. `ok` is true only for the exit code 0.
pub(crate) fn print(has_succeeded: bool) {
    let Some(mut document) = take() else { return };
    if document.is_object() {
        document["ok"] = json!(has_succeeded && document["ok"] != false);
    }
    println!("{document:#}");
}

//! The one document that a command prints with `-o json`, however it ends.
//!
//! A command hands its document over, and `main` prints it together with the verdict. Lists that
//! may not fit into memory are written by their commands, and only their failures come here.

use clap::ArgMatches;
use serde_json::{Value, json};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};

static DOCUMENT: Mutex<Option<Value>> = Mutex::new(None);
static IS_REQUESTED: AtomicBool = AtomicBool::new(false);
static IS_STREAMED: AtomicBool = AtomicBool::new(false);

/// Whether the command line has `-o json`.
pub(crate) fn is_requested() -> bool {
    IS_REQUESTED.load(Ordering::Relaxed)
}

/// Takes the format from the command line. `None`: the line is wrong, so its words are searched.
pub(crate) fn read_format(parsed: Option<&ArgMatches>) {
    let is_json = if let Some(top) = parsed {
        let levels = std::iter::successors(Some(top), |level| Some(level.subcommand()?.1));
        let formats = levels.filter_map(|level| level.try_get_raw("output").ok()?);
        formats.flatten().any(|format| format == "json")
    } else {
        let words = std::env::args_os().map(|word| word.to_string_lossy().into_owned());
        asks_for_json(&Vec::from_iter(words.take_while(|word| word != "--")))
    };
    IS_REQUESTED.store(is_json, Ordering::Relaxed);
}

fn asks_for_json(words: &[String]) -> bool {
    // Short flags can be combined, as in `-yo json`.
    let is_flag = |word: &str| {
        word == "--output"
            || word.starts_with('-') && !word.starts_with("--") && word.ends_with('o')
    };
    let is_joined = |word: &String| {
        word.strip_suffix("json").is_some_and(|flag| is_flag(flag.trim_end_matches('=')))
    };
    words.iter().any(is_joined)
        || words.windows(2).any(|pair| is_flag(&pair[0]) && pair[1] == "json")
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

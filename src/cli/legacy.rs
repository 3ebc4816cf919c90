//! TEMPORARY: what commands use until they return a `Document`. Delete with the last use.
#![allow(dead_code, missing_docs)]
use super::document::{Body, Document};
use holdfast_policies::outcome::{Caveat, Failure, Kind, Outcome};
use serde_json::Value;
use std::sync::{Mutex, OnceLock};

pub(crate) type ExitCode = Document;
pub(crate) static OUTCOME: OnceLock<&'static Outcome> = OnceLock::new();
static DOCUMENT: Mutex<Option<Value>> = Mutex::new(None);

impl Document {
    pub(crate) const SUCCESS: Document = Document { body: Body::Legacy(0), failure: None };
    pub(crate) const FAILURE: Document = Document { body: Body::Legacy(1), failure: None };
}
impl From<u8> for Document {
    fn from(code: u8) -> Document {
        Document { body: Body::Legacy(code), failure: None }
    }
}
pub(crate) fn outcome() -> &'static Outcome {
    OUTCOME.get().expect("set by main")
}
pub(crate) fn set(document: Value) {
    *DOCUMENT.lock().expect("lock") = Some(document);
}
pub(crate) fn mark_streamed() {}
pub(crate) fn written(outcome: std::io::Result<()>) -> std::io::Result<()> {
    outcome
}
pub(crate) fn confirm(question: &str, yes: bool) -> anyhow::Result<()> {
    super::consent::permit(outcome(), super::consent::Consent::unless(yes, question)).map(drop)
}
pub(super) fn convert(
    body: Body,
    mut error: Option<anyhow::Error>,
    outcome: &Outcome,
) -> (Body, Option<anyhow::Error>) {
    match body {
        Body::Legacy(1 | 3) => outcome.extend_shown([Caveat::new(Kind::CheckFailed, "legacy")]),
        Body::Legacy(4) => error = Some(Failure::NothingToSave.because("nothing").into()),
        _ => {}
    }
    match DOCUMENT.lock().expect("lock").take() {
        Some(value) if value.is_object() => (Body::Object(value), error),
        Some(value) => (Body::Plain(value), error),
        None => (body, error),
    }
}

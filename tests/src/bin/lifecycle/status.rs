//! What `holdfast status -o json` says.

use crate::site::Output;
use serde_json::Value;
use std::ops::RangeInclusive;

#[derive(Debug, Default, PartialEq)]
pub(crate) struct Status {
    pub(crate) is_ok: bool,
    pub(crate) problems: Vec<String>,
    pub(crate) notes: Vec<String>,
    /// The numbers of the snapshots that do not restore.
    pub(crate) broken: Vec<i64>,
    /// The vault, then the replica. Empty if the command printed no report.
    pub(crate) stores: Vec<Store>,
    commit: Option<u64>,
}

/// What is promised for one store.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Store {
    /// The revision of the newest state.
    pub(crate) revision: Option<i64>,
    pub(crate) intervals: Vec<Interval>,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Interval {
    pub(crate) revisions: RangeInclusive<i64>,
    /// Milliseconds since 1970.
    pub(crate) times: RangeInclusive<i64>,
}

impl Status {
    pub(crate) fn parse(output: &Output) -> Status {
        let report: Value = serde_json::from_str(&output.out).expect(&output.text);
        assert!(report["ok"].is_boolean(), "it has no `ok`: {}", output.text);
        if report["error"].is_string() {
            return Status { problems: vec![output.error().to_owned()], ..Status::default() };
        }
        let text = |problem: &Value| problem["text"].as_str().expect("a text").to_owned();
        let mut stores: Vec<Store> = items(&report["stores"]).map(Store::parse).collect();
        if stores.is_empty() {
            stores.push(Store::default());
        }
        // Versions without `restorable` may name only the last snapshot.
        if report["recoverable"] == true && stores[0].revision.is_none() {
            stores[0].revision = report["last_backup"]["revision"].as_i64();
        }
        let problems = items(&report["problems"]).map(text).collect();
        let commit = report["newest_commit"]["number"].as_u64();
        let notes = items(&report["notes"]).filter_map(Value::as_str).map(str::to_owned).collect();
        let broken = items(&report["broken_snapshots"]).filter_map(Value::as_i64).collect();
        Status { is_ok: output.succeeded, problems, notes, broken, stores, commit }
    }

    pub(crate) fn store(&self, number: usize) -> Store {
        self.stores.get(number).cloned().unwrap_or_default()
    }
}

impl Store {
    fn parse(store: &Value) -> Store {
        let interval = |interval: &Value| {
            let number = |name: &str| interval[name].as_i64().expect("a number");
            let revisions = number("first_revision")..=number("last_revision");
            Interval { revisions, times: number("first_ms")..=number("last_ms") }
        };
        let intervals = items(&store["restorable"]).map(interval).collect();
        Store { revision: store["revision"].as_i64(), intervals }
    }
}

/// The items of a list; none if it is missing.
pub(crate) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

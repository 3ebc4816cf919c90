//! The message that hooks get, and the decision when to send one. No input or output happens here.

use super::audience::Audience;
use crate::config::Config;
use crate::report::care::Kind;
use crate::report::health::Problem;
use crate::report::state::AgentState;
use holdfast_vault::care::{Finding, Severity};
use jiff::Timestamp;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

/// The agent's status, as hooks report it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct HookStatus {
    /// The kinds of the current problems, each once; empty if there is none.
    pub kinds: Vec<String>,
    /// Whether any backup was ever completed. Without one, "no problem" does not mean that the
    /// cluster is protected.
    pub has_completed_backup: bool,
    problems: Vec<String>,
    by_kind: BTreeMap<String, String>,
    cluster: String,
    cluster_name: String,
    vault: String,
    host: String,
    snapshot: Option<Snapshot>,
    commit: Option<Commit>,
    /// Set if the kinds are those of the class "etcd needs care": the texts of its findings.
    pub(super) care: Option<String>,
    /// The agents that have found the problems of each kind.
    pub(super) finders: BTreeMap<String, BTreeSet<u64>>,
    pub(crate) audience: Audience,
}

/// The suffix of the second alert that an urgent finding raises.
pub(super) const URGENT: &str = "-urgent";

/// Why a hook is called.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Event {
    /// There is a problem of a kind that was not reported yet.
    Failure,
    /// There is no problem any more.
    Recovery,
    /// A test message.
    Test,
    /// A namespace, a definition or many objects were deleted.
    Deletion,
    /// `holdfast run` has replaced the cluster, which may have lost writes.
    Restore,
    /// The vault has a new first key.
    Key,
    /// The vault keeps less than its policy promises.
    Shortfall,
    /// etcd needs a kind of care that was not reported yet.
    Care,
    /// etcd no longer needs care.
    CareEnded,
}

/// The body of a webhook, and a command's standard input.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Message {
    /// Why it is sent.
    pub event: Event,
    /// `failing` or `ok`.
    pub state: &'static str,
    /// A summary in one line.
    pub text: String,
    /// The cluster's id in the vault, or its configured name; empty before the first backup.
    pub cluster: String,
    /// The cluster's name, if it has one.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub cluster_name: String,
    /// The vault's address.
    pub vault: String,
    /// This machine's host name.
    pub host: String,
    /// When it was sent.
    pub time: String,
    /// All current problems.
    pub problems: Vec<String>,
    /// The newest snapshot known to the agent.
    pub snapshot: Option<Snapshot>,
    /// The newest commit: `holdfast restore --at-least NUMBER:SHA256` refuses an older vault.
    pub commit: Option<Commit>,
    /// The texts of the problems of each kind.
    #[serde(skip)]
    pub by_kind: BTreeMap<String, String>,
}

/// A snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Snapshot {
    number: u64,
    revision: i64,
    taken: String,
}

/// A commit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Commit {
    number: u64,
    sha256: String,
}

impl HookStatus {
    /// From the agent's state and its current problems.
    pub fn of(state: &AgentState, problems: Vec<Problem>, config: &Config) -> HookStatus {
        let mut kinds: Vec<String> = Vec::new();
        let mut by_kind: BTreeMap<String, String> = BTreeMap::new();
        let mut finders = BTreeMap::<String, BTreeSet<u64>>::new();
        for problem in &problems {
            let name = problem.kind.class().name().to_owned();
            finders.entry(name.clone()).or_default().insert(problem.agent);
            let texts = by_kind.entry(name.clone()).or_default();
            texts.push_str(if texts.is_empty() { "" } else { "; " });
            texts.push_str(&problem.text);
            if !kinds.contains(&name) {
                kinds.push(name);
            }
        }
        let cluster = state.witness.as_ref().map(|witness| witness.cluster.clone());
        let snapshot = state.snapshot.as_ref().map(|mark| Snapshot {
            number: mark.number,
            revision: mark.revision,
            taken: moment(Timestamp::from_millisecond(mark.taken_ms).unwrap_or_default()),
        });
        let commit = state
            .witness
            .as_ref()
            .map(|witness| Commit { number: witness.number, sha256: witness.sha256.clone() });
        HookStatus {
            kinds,
            by_kind,
            has_completed_backup: state.last_backup_ms > 0,
            problems: problems.into_iter().map(|problem| problem.text).collect(),
            cluster_name: state.cluster_name.clone(),
            cluster: cluster.or_else(|| config.vault.cluster_id.clone()).unwrap_or_default(),
            vault: config.vault.url.clone(),
            host: config.host.clone(),
            snapshot,
            commit,
            care: None,
            finders,
            audience: Audience::default(),
        }
    }

    /// The status of the class "etcd needs care". Its problems stay those of the backups.
    pub(crate) fn of_care(&self, findings: &[Finding]) -> HookStatus {
        let (mut by_kind, mut all) = (BTreeMap::<String, String>::new(), Vec::new());
        for found in findings.iter().filter(|found| found.severity > Severity::Unknown) {
            let urgent = (found.severity == Severity::Urgent).then_some(URGENT);
            // One renewal or one `reclaim` ends all findings of these kinds.
            let is_shared =
                [Kind::Certificate, Kind::Space, Kind::Reclaim].iter().any(|kind| kind.has(found));
            let name =
                format!("care-{}-{}", found.kind, if is_shared { "" } else { &found.subject });
            for suffix in [""].into_iter().chain(urgent) {
                let texts =
                    by_kind.entry(format!("{}{suffix}", name.trim_end_matches('-'))).or_default();
                texts.push_str(if texts.is_empty() { "" } else { ". Also: " });
                texts.push_str(&found.to_string());
            }
            all.push(found.to_string());
        }
        let (kinds, care) = (by_kind.keys().cloned().collect(), Some(all.join(". Also: ")));
        let finders = by_kind.keys().map(|kind| (kind.clone(), BTreeSet::from([0]))).collect();
        HookStatus { kinds, by_kind, care, finders, has_completed_backup: true, ..self.clone() }
    }

    /// The status without the kinds that other agents tell this receiver of. A kind that this agent
    /// has already `notified` it of stays, so that this agent also tells it of the end.
    pub(super) fn for_receiver(&self, receiver: &[u8], notified: &[String]) -> HookStatus {
        let is_own = |kind: &String| {
            let is_left = |finders| self.audience.is_left_to_others(receiver, finders);
            notified.contains(kind) || !self.finders.get(kind).is_some_and(is_left)
        };
        let mut own = self.clone();
        own.kinds.retain(is_own);
        own.by_kind.retain(|kind, _| is_own(kind));
        // A problem that is left to others is no recovery.
        own.has_completed_backup &= !own.kinds.is_empty() || self.kinds.is_empty();
        own
    }

    /// The state as an event; `None`: it is not known yet whether the cluster is protected.
    pub(super) fn state(&self) -> Option<Event> {
        if self.kinds.is_empty() {
            self.has_completed_backup.then_some(Event::Recovery)
        } else {
            Some(Event::Failure)
        }
    }
}

/// The event to report to a hook that was notified of the problem kinds in `notified`.
pub(super) fn event(notified: &[String], status: &HookStatus) -> Option<Event> {
    if status.kinds.iter().any(|kind| !notified.contains(kind)) {
        return Some(Event::Failure);
    }
    let has_recovered = status.kinds.is_empty() && status.has_completed_backup;
    (has_recovered && !notified.is_empty()).then_some(Event::Recovery)
}

impl Message {
    /// A message about this status: a failure, a recovery or a test.
    pub(super) fn of_status(event: Event, status: &HookStatus, now: Timestamp) -> Message {
        let Some(texts) = &status.care else {
            let text = match event {
                Event::Failure => &status.problems.join("; "),
                // It cannot know the problems of an agent that is cut off from the vault.
                Event::Recovery => "this agent sees no more problems",
                _ => "this is a test",
            };
            return Message::with_text(event, text, status, now);
        };
        let (event, text) = match event {
            Event::Failure => (Event::Care, format!("etcd needs care: {texts}")),
            _ => (Event::CareEnded, "etcd no longer needs care".to_owned()),
        };
        let state = if status.problems.is_empty() { "ok" } else { "failing" };
        Message { state, ..Message::with_text(event, &text, status, now) }
    }

    /// A message about a single event. The status has no part in its text.
    pub(super) fn of_event(
        event: Event,
        text: &str,
        status: &HookStatus,
        now: Timestamp,
    ) -> Message {
        Message { by_kind: BTreeMap::new(), ..Message::with_text(event, text, status, now) }
    }

    fn with_text(event: Event, text: &str, status: &HookStatus, now: Timestamp) -> Message {
        let message = Message {
            event,
            by_kind: status.by_kind.clone(),
            state: if status.kinds.is_empty() { "ok" } else { "failing" },
            text: String::new(),
            cluster_name: status.cluster_name.clone(),
            cluster: status.cluster.clone(),
            vault: status.vault.clone(),
            host: status.host.clone(),
            time: moment(now),
            problems: status.problems.clone(),
            snapshot: status.snapshot.clone(),
            commit: status.commit.clone(),
        };
        Message { text: message.about(text), ..message }
    }

    /// `text`, after the names of the machine and the cluster.
    pub(super) fn about(&self, text: &str) -> String {
        let cluster = [&self.cluster_name, &self.cluster]
            .into_iter()
            .find(|name| !name.is_empty())
            .unwrap_or(&self.vault);
        format!("Holdfast on {}, cluster {cluster}: {text}", self.host)
    }
}

fn moment(time: Timestamp) -> String {
    format!("{time:.0}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(kinds: &[&str], has_completed_backup: bool) -> HookStatus {
        let kinds = kinds.iter().map(|kind| (*kind).to_owned()).collect();
        HookStatus { kinds, has_completed_backup, ..HookStatus::default() }
    }

    #[test]
    fn each_change_is_reported_once() {
        let reported = |notified: &[&str], now: &[&str]| {
            let notified: Vec<String> = notified.iter().map(|kind| (*kind).to_owned()).collect();
            event(&notified, &status(now, true))
        };
        assert_eq!(reported(&[], &[]), None);
        assert_eq!(reported(&[], &["drill"]), Some(Event::Failure));
        assert_eq!(reported(&["drill"], &["drill"]), None);
        assert_eq!(
            reported(&["drill"], &["drill", "rounds"]),
            Some(Event::Failure),
            "another kind"
        );
        assert_eq!(reported(&["drill", "rounds"], &["rounds"]), None, "one problem is left");
        assert_eq!(reported(&["rounds"], &[]), Some(Event::Recovery));
    }

    #[test]
    fn a_second_alarm_and_urgency_are_news_but_what_is_unknown_is_not() {
        let care = |found: &[(&str, Severity)]| {
            let found =
                found.iter().map(|(name, severity)| Kind::Alarm.finding(name, *severity, ""));
            status(&[], false).of_care(&Vec::from_iter(found))
        };
        let [low, high] =
            [Severity::Warning, Severity::Urgent].map(|severity| ("NOSPACE", severity));
        let after = |before, now: &[_]| event(&care(&[before]).kinds, &care(now));
        assert_eq!(after(low, &[high]), Some(Event::Failure));
        assert_eq!(after(high, &[high, ("CORRUPT", Severity::Urgent)]), Some(Event::Failure));
        assert_eq!(after(high, &[low, ("CORRUPT", Severity::Unknown)]), None);
        assert_eq!(after(high, &[]), Some(Event::Recovery));
    }

    #[test]
    fn a_restart_before_the_first_backup_is_no_recovery() {
        assert_eq!(event(&["rounds".to_owned()], &status(&[], false)), None);
    }
}

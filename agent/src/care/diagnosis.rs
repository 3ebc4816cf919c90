//! Turns the members' answers into findings. No input or output happens here.
//!
//! A finding ends only when it was checked again: what is not known any more stays as it was.

mod forecast;
mod members;
mod space;
mod stability;

use super::cluster::Cluster;
use crate::report::care::Kind;
use holdfast_vault::care::{Finding, Report, Severity};
use stability::Stability;
use std::cmp::Reverse;

const MINUTE_MS: i64 = 60_000;
const HOUR_MS: i64 = 60 * MINUTE_MS;
const DAY_MS: i64 = 24 * HOUR_MS;

/// What the examinations so far have seen.
#[derive(Default)]
pub(super) struct Memory {
    last: Report,
    stability: Stability,
    /// Adopted findings about disks and elections, and until when they stand.
    held: Vec<(i64, Finding)>,
}

/// An earlier finding that stays.
fn unchecked(old: &Finding) -> Finding {
    const REMARK: &str = " (not checked again)";
    let mut kept = old.clone();
    kept.text.push_str(if old.text.contains(REMARK) { "" } else { REMARK });
    kept
}

impl Memory {
    /// Takes the older samples, and the findings if it has none of its own yet.
    pub(super) fn adopt(&mut self, mut stored: Report) {
        let first_ms = self.last.samples.first().map_or(i64::MAX, |first| first.time_ms);
        stored.samples.retain(|sample| sample.time_ms < first_ms);
        self.last.samples.splice(..0, stored.samples);
        if self.last.time_ms == 0 {
            self.last.findings = stored.findings;
        }
    }

    /// Before the first examination: keeps the findings that only a series of answers can end.
    pub(super) fn hold(&mut self, now_ms: i64) {
        for old in self.last.needs().filter(|_| self.last.time_ms == 0) {
            self.held.extend(stability::window_ms(old).map(|ms| (now_ms + ms, unchecked(old))));
        }
    }

    /// Records a check that has passed.
    pub(super) fn end(&mut self, kind: Kind, subject: &str) {
        self.last.findings.retain(|old| !kind.has(old) || old.subject != subject);
    }

    pub(super) fn doubts_disk(&self) -> bool {
        self.stability.doubts_disk
    }

    pub(super) fn forget_term(&mut self) {
        self.stability.term = None;
    }

    /// Adds to `found`. An agent is not told of a restart or a growth that is under way.
    pub(super) fn diagnose(
        &mut self,
        cluster: Result<&Cluster, &str>,
        mut found: Vec<Finding>,
        is_agent: bool,
        now_ms: i64,
    ) -> Report {
        let before = std::mem::take(&mut self.last.findings);
        match cluster {
            Ok(cluster) => {
                forecast::record(&mut self.last.samples, cluster, now_ms);
                found.extend(members::findings(cluster, is_agent));
                found.extend(space::findings(cluster, &self.last.samples, &before, now_ms));
                found.extend(forecast::finding(&self.last.samples, &before));
                found.extend(self.stability.findings(cluster, is_agent, now_ms));
            }
            Err(reason) => {
                found.push(members::unreachable(reason));
                let known = before.iter().filter(|old| old.severity > Severity::Unknown);
                found.extend(known.map(unchecked));
            }
        }
        self.held.retain(|(until_ms, _)| (1..=HOUR_MS).contains(&(until_ms - now_ms)));
        found.extend(self.held.iter().map(|(_, old)| old.clone()));
        for mut new in found {
            let old = before.iter().find(|old| old.is_same(&new));
            new.since_ms = old.map_or(now_ms, |old| old.since_ms.min(now_ms));
            if is_agent && now_ms - new.since_ms < members::delay_ms(&new) {
                new.severity = Severity::Unknown;
            }
            let stands =
                |old: &&Finding| new.severity == Severity::Unknown && old.severity > new.severity;
            let new = old.filter(stands).map_or(new, unchecked);
            if !self.last.findings.iter().any(|known| known.is_same(&new)) {
                self.last.findings.push(new);
            }
        }
        self.last.findings.sort_by_key(|found| Reverse(found.severity));
        self.last.time_ms = now_ms;
        self.last.clone()
    }
}

#[cfg(test)]
mod tests;

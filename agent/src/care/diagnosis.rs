//! Turns the members' answers into findings. No input or output happens here.
//!
//! A finding ends only when it was checked again: what is not known any more stays as it was.

mod forecast;
mod members;
mod reclaim;
mod space;
mod stability;

use super::cluster::{Cluster, Pressure};
use super::inspector::Unexamined;
use crate::etcd::scrape::Scrape;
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
    pub(super) has_adopted: bool,
    /// Whether this process has run `reclaim`, which outdates any stored failure of it.
    has_reclaimed: bool,
    /// Adopted findings about disks and elections, and until when they stand.
    held: Vec<(i64, Finding)>,
}

impl Memory {
    /// Takes over a stored report's older samples and, on the first call, its findings. With
    /// `held_ms`, findings about disks and elections stand for their window from that time on.
    pub(super) fn adopt(&mut self, mut stored: Report, held_ms: Option<i64>) {
        let first_ms = self.last.samples.first().map_or(i64::MAX, |first| first.time_ms);
        stored.samples.retain(|sample| sample.time_ms < first_ms);
        self.last.samples.splice(..0, stored.samples);
        if std::mem::replace(&mut self.has_adopted, true) {
            return;
        }
        if self.last.started_ms.is_empty() {
            self.last.started_ms = stored.started_ms;
        }
        for old in stored.findings {
            let is_known = |own: &Finding| own.is_same(&old) && own.severity >= old.severity;
            if self.last.findings.iter().any(is_known)
                || self.has_reclaimed && Kind::Reclaim.has(&old)
            {
                continue;
            }
            let window = stability::window_ms(&old).filter(|_| old.severity > Severity::Unknown);
            if let Some((now_ms, window_ms)) = held_ms.zip(window) {
                let held = old.unchecked(now_ms);
                self.held.push((held.unchecked_ms.min(now_ms) + window_ms, held));
            }
            self.last.findings.retain(|own| !own.is_same(&old));
            self.last.findings.push(old);
        }
    }

    /// Records a run of `reclaim`. `failure` has the pressure before the run, and the error.
    pub(super) fn note_reclaim(&mut self, failure: Option<(Pressure, String)>, now_ms: i64) {
        self.has_reclaimed = true;
        self.last.findings.retain(|old| !Kind::Reclaim.has(old));
        let failure = failure.map(|(pressure, error)| reclaim::failure(pressure, &error, now_ms));
        self.last.findings.extend(failure);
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

    /// Records when each member's process started. A silent member keeps its last known time.
    fn note_starts(&mut self, cluster: &Cluster) {
        let starts = cluster.members.iter().filter_map(|member| {
            let told = member.metrics.as_ref().ok().and_then(Scrape::known_start);
            let id = member.listed.id;
            Some((id, told.or(self.last.started_ms.get(&id).copied())?))
        });
        self.last.started_ms = starts.collect();
    }

    /// Makes a report of `found` and the cluster's findings. For an agent, a finding about members
    /// counts only once it has lasted, since a restart or a new member may be under way.
    pub(super) fn diagnose(
        &mut self,
        cluster: Result<&Cluster, &Unexamined>,
        mut found: Vec<Finding>,
        is_agent: bool,
        now_ms: i64,
    ) -> Report {
        let before = std::mem::take(&mut self.last.findings);
        match cluster {
            Ok(cluster) => {
                self.note_starts(cluster);
                forecast::record(&mut self.last.samples, cluster, now_ms);
                found.extend(members::findings(cluster, is_agent));
                found.extend(space::findings(cluster, &self.last.samples, &before, now_ms));
                found.extend(forecast::finding(&self.last.samples, &before));
                found.extend(reclaim::standing(cluster, &before, now_ms));
                found.extend(self.stability.findings(cluster, is_agent, now_ms));
            }
            Err(reason) => {
                found.push(members::unexamined(reason, is_agent));
                let known = before.iter().filter(|old| old.severity > Severity::Unknown);
                found.extend(known.map(|old| old.unchecked(now_ms)));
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
            let new = old.filter(stands).map_or(new, |old| old.unchecked(now_ms));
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

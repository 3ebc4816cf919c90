//! Slow disks and frequent elections, which only a series of answers shows.

use super::{HOUR_MS, MINUTE_MS};
use crate::care::cluster::{Cluster, MemberState};
use crate::etcd::scrape::Scrape;
use crate::report::care::Kind;
use holdfast_vault::care::Finding;
use holdfast_vault::care::Severity::{Unknown, Warning};
use std::collections::{BTreeMap, VecDeque};

/// More elections in an hour are a finding. A rolling restart of three members needs no more.
const ELECTIONS_AN_HOUR: u64 = 3;
/// A disk counts as slow until it has been fast for so long.
const SLOW_FOR_MS: i64 = 15 * MINUTE_MS;

#[derive(Default)]
pub(super) struct Stability {
    disks: BTreeMap<u64, Disk>,
    /// Whether a disk was slow at a time that is not known.
    pub(super) doubts_disk: bool,
    pub(super) term: Option<u64>,
    /// When a new term was seen. Failed elections raise it many times, and count once.
    elections_ms: Vec<i64>,
}

#[derive(Default)]
struct Disk {
    /// The member's recent metrics, with their times. The first reading is about a minute old.
    readings: VecDeque<(i64, Scrape)>,
    slow: Option<(i64, Finding)>,
}

/// How long a finding about disks or elections stands; `None` for any other kind.
pub(super) fn window_ms(found: &Finding) -> Option<i64> {
    Kind::Disk.has(found).then_some(SLOW_FOR_MS).or(Kind::Elections.has(found).then_some(HOUR_MS))
}

impl Stability {
    pub(super) fn findings(
        &mut self,
        cluster: &Cluster,
        is_agent: bool,
        now_ms: i64,
    ) -> Vec<Finding> {
        self.disks.retain(|id, _| cluster.get(*id).is_some());
        self.doubts_disk = false;
        let mut found = Vec::from_iter(cluster.voters().filter_map(|one| self.disk(one, now_ms)));
        if cluster.voters().count() > 1 {
            found.extend(self.elections(cluster, is_agent, now_ms));
        }
        found
    }

    fn disk(&mut self, member: &MemberState, now_ms: i64) -> Option<Finding> {
        let subject = format!("{:x}", member.listed.id);
        let now = match &member.metrics {
            Ok(metrics) => *metrics,
            Err(reason) => {
                let text = format!("how fast the disk of {member} is: {reason}");
                return Some(Kind::Disk.finding(&subject, Unknown, &text));
            }
        };
        let Disk { readings, slow: last } = self.disks.entry(member.listed.id).or_default();
        readings.retain(|(time_ms, old)| *time_ms <= now_ms && old.fsyncs <= now.fsyncs);
        while readings.get(1).is_some_and(|(time_ms, _)| now_ms - time_ms >= MINUTE_MS) {
            readings.pop_front();
        }
        let base = readings.front().map(|(_, base)| *base);
        readings.push_back((now_ms, now));
        let all = now.fsyncs - base.unwrap_or_default().fsyncs;
        let slow = now.slow_fsyncs.saturating_sub(base.unwrap_or_default().slow_fsyncs);
        let text = format!("{slow} of the last {all} fsyncs of {member} took over 0.5 s");
        // A stalled disk completes few fsyncs, so the percentile alone would show it late.
        if slow >= 3 && slow > all / 100 || slow >= 10 && base.is_some() || slow == 2 && all <= 4 {
            let found = Kind::Disk.finding(&subject, Warning, &format!("a disk is slow: {text}"));
            *last = Some((now_ms, found.advise("see what else uses it with `iostat -x 5` there")));
        } else if slow >= 2 && base.is_none() {
            self.doubts_disk = true;
        }
        last.take_if(|(time_ms, _)| !(0..SLOW_FOR_MS).contains(&(now_ms - *time_ms)));
        last.as_ref().map(|(_, found)| found.clone())
    }

    fn elections(&mut self, cluster: &Cluster, is_agent: bool, now_ms: i64) -> Option<Finding> {
        let terms = cluster.statuses().filter(|status| status.leader != 0);
        if let Some(term) = terms.map(|status| status.raft_term).max()
            && self.term.replace(term).is_some_and(|known| known < term)
        {
            self.elections_ms.push(now_ms);
        }
        self.elections_ms.retain(|time_ms| (0..HOUR_MS).contains(&(now_ms - time_ms)));
        let mut hourly = self.elections_ms.len() as u64;
        if !is_agent {
            let counted = Vec::from_iter(cluster.members.iter().flat_map(|member| &member.metrics));
            // A leader hands over before its defragmentation.
            let moves = counted.iter().fold(1, |sum, it| it.defragmentations.saturating_add(sum));
            let changes = |metrics: &&Scrape| metrics.leaders.saturating_sub(moves);
            let hours =
                |metrics: &Scrape| ((now_ms - metrics.started_ms) / HOUR_MS).unsigned_abs() + 1;
            hourly = counted.iter().map(|one| changes(one) / hours(one)).max().unwrap_or(0);
            let most = counted.iter().map(changes).max();
            if hourly <= ELECTIONS_AN_HOUR && most.is_none_or(|most| most > ELECTIONS_AN_HOUR) {
                let text =
                    "how often the leader has changed in the last hour: an agent counts that";
                return Some(Kind::Elections.finding("", Unknown, text));
            }
        }
        let text = format!("the leader has changed {hourly} times in an hour");
        let advice = "check the members' disks, and their network with `ping`";
        (hourly > ELECTIONS_AN_HOUR)
            .then(|| Kind::Elections.finding("", Warning, &text).advise(advice))
    }
}

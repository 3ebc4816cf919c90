//! Alarms, and members that are silent, too many or different.

use super::{HOUR_MS, MINUTE_MS};
use crate::care::cluster::{Cluster, GIVE_URL};
use crate::care::inspector::Unexamined;
use crate::etcd::failures::RUNBOOK;
use crate::report::care::Kind;
use holdfast_vault::care::Finding;
use holdfast_vault::care::Severity::{Unknown, Urgent, Warning};

const COUNT: &str = "count";
const QUORUM: &str = "quorum";

/// How long a finding must last before an agent reports it.
pub(super) fn delay_ms(found: &Finding) -> i64 {
    match Kind::Members.has(found) {
        true if found.subject == COUNT => HOUR_MS,
        true if found.subject == QUORUM => 2 * MINUTE_MS,
        true => 5 * MINUTE_MS,
        false => 0,
    }
}

/// The finding that etcd cannot be examined. A proxy is no warning for an agent, whose backups are
/// still correct.
pub(super) fn unexamined(why: &Unexamined, is_agent: bool) -> Finding {
    let text = format!("etcd cannot be examined: {}", why.reason());
    match why {
        Unexamined::Proxy(_) => {
            Kind::Members.finding("proxy", if is_agent { Unknown } else { Warning }, &text)
        }
        Unexamined::Unreachable(_) => Kind::Members
            .finding(QUORUM, Urgent, &text)
            .advise("if it is down, run `holdfast recover --dry-run` on its node"),
    }
}

/// The findings about alarms and members. An agent needs no hashes here, because its backups
/// compare them.
pub(super) fn findings(cluster: &Cluster, is_agent: bool) -> Vec<Finding> {
    let mut found = Vec::new();
    let replace = format!("follow {RUNBOOK}");
    let alarms =
        [("NOSPACE", "writes", "run `holdfast reclaim`"), ("CORRUPT", "requests", &replace)];
    for (alarm, refused, advice) in alarms {
        let names = cluster.names(cluster.alarmed(alarm));
        let text = format!("etcd refuses {refused}: it has the alarm {alarm} for {names}");
        found.extend(
            (!names.is_empty()).then(|| Kind::Alarm.finding(alarm, Urgent, &text).advise(advice)),
        );
    }
    let voters = cluster.voters().count();
    // During the alarm CORRUPT, no member answers a read.
    let is_corrupt = !cluster.alarmed("CORRUPT").is_empty();
    if !is_corrupt && !cluster.serves_at_endpoint && cluster.voters().all(|it| !it.serves) {
        let lost = Kind::Members.finding(QUORUM, Urgent, "etcd has no quorum");
        found.push(lost.advise("start the missing members, or run `holdfast recover --dry-run`"));
    }
    for member in &cluster.members {
        let id = format!("{:x}", member.listed.id);
        let remove = format!("`holdfast ctl member remove {id}`");
        let (text, advice) = match member.silence() {
            _ if member.listed.is_learner => (
                format!("{member} is still a learner"),
                format!("run `holdfast ctl member promote {id}`, or {remove}"),
            ),
            Some(text) if member.listed.name.is_empty() => {
                (text, format!("start it, or run {remove}"))
            }
            Some(text) if member.is_unknown() => (text, GIVE_URL.to_owned()),
            Some(text) if !is_corrupt || member.leader() == 0 => {
                (text, "run `holdfast recover --dry-run` on its node".to_owned())
            }
            _ => continue,
        };
        found.push(Kind::Members.finding(&id, Warning, &text).advise(advice));
    }
    if voters.is_multiple_of(2) {
        let text = format!("{voters} voting members survive no more failures than one fewer would");
        let even = Kind::Members.finding(COUNT, Warning, &text);
        found.push(even.advise("add one with `holdfast grow`, or remove one"));
    }
    if !cluster.differing.is_empty() {
        let names = cluster.names(cluster.differing.iter().copied());
        let text = format!("the data of {names} differs from that of the other members");
        found.push(Kind::Divergence.finding("", Urgent, &text).advise(replace));
    } else if voters > 1 && cluster.voters().any(|member| !member.serves) {
        found.push(Kind::Divergence.finding("", Unknown, "not all members could be compared"));
    } else if voters > 1 && !is_agent && !cluster.is_hashed {
        let text = "the members' revisions agree, but their data was not compared";
        found.push(Kind::Divergence.finding("hash", Unknown, text).advise("add --hash"));
    }
    found
}

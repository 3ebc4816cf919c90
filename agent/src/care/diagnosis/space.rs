//! The database against its quota and its disk.

use super::DAY_MS;
use crate::care::cluster::{Cluster, HIGH, MemberState, URGENT, needed_room, percent};
use crate::report::care::Kind;
use holdfast_restore::node::DEFAULT_QUOTA;
use holdfast_restore::text::bytes;
use holdfast_vault::care::Severity::{Unknown, Urgent, Warning};
use holdfast_vault::care::{Finding, Sample};

/// The findings about space. One from `before` ends only when its member gives a new figure that is
/// better by a margin.
pub(super) fn findings(
    cluster: &Cluster,
    samples: &[Sample],
    before: &[Finding],
    now_ms: i64,
) -> Vec<Finding> {
    let Some(fullest) = cluster.fullest() else { return Vec::new() };
    let open = |kind: Kind, subject: &str| {
        before.iter().find(|old| kind.has(old) && old.subject == subject && old.severity > Unknown)
    };
    // All databases have about the same size, so one finding is enough. While it is open, it keeps
    // naming the same member.
    let files = cluster.members.iter().filter_map(|member| {
        let old = open(Kind::Space, &subject(member));
        let is_known = member.status.is_ok()
            && (member.quota.is_some() || old.is_none_or(|old| old.severity < Urgent));
        let found = if is_known { file(member) } else { old.map(|old| old.unchecked(now_ms)) }?;
        Some(((found.severity, old.is_some(), member.percent()), found))
    });
    let mut found = Vec::from_iter(files.max_by_key(|(rank, _)| *rank).map(|(_, found)| found));
    let was_found = open(Kind::Compaction, Warning.name()).is_some();
    found.extend(compaction(cluster, fullest, samples, was_found, now_ms));
    for member in &cluster.members {
        let (old, needed) = (open(Kind::Room, &subject(member)), needed_room(member.used_bytes()));
        let Some(room) = member.room.filter(|_| member.status.is_ok() || old.is_none()) else {
            found.extend(old.map(|old| old.unchecked(now_ms)));
            continue;
        };
        if room.saturating_sub(old.map_or(0, |_| needed / 4)) >= needed {
            continue;
        }
        let [room, needed] = [room, needed].map(bytes);
        let text =
            format!("the disk of {member} has {room} free, and a defragmentation needs {needed}");
        let small = Kind::Room.finding(&subject(member), Warning, &text);
        found.push(small.advise("free that disk; look for member/snap/db.tmp.* first"));
    }
    let unknown = cluster.members.iter().filter(|member| member.room.is_none());
    let names = cluster.names(unknown.map(|member| member.listed.id));
    if !names.is_empty() {
        let text = format!("the free disk space of {names}");
        let advice = "on each node, give --data-dir or set care.dataDir";
        found.push(Kind::Room.finding("", Unknown, &text).advise(advice));
    }
    found
}

fn subject(member: &MemberState) -> String {
    format!("{:x}", member.listed.id)
}

fn file(member: &MemberState) -> Option<Finding> {
    let quota = member.quota.unwrap_or(DEFAULT_QUOTA);
    let share = percent(member.file_bytes(), quota);
    let [file, used, quota] = [member.file_bytes(), member.used_bytes(), quota].map(bytes);
    let whose = if member.quota.is_some() { "its" } else { "an assumed" };
    let text = format!(
        "the database of {member} has {file}, which is {share} % of {whose} quota of {quota}, \
         with {used} in use"
    );
    let found = |subject: &str, severity| Kind::Space.finding(subject, severity, &text);
    let advice = "run `holdfast reclaim`; `holdfast top` shows what fills it";
    match (member.quota, share) {
        (Some(_), URGENT..) => Some(found(&subject(member), Urgent).advise(advice)),
        (_, HIGH..110) => Some(found(&subject(member), Warning).advise(advice)),
        (None, _) => Some(found("quota", Unknown).advise("give --quota, or set care.quota")),
        _ => None,
    }
}

/// Half of the quota is in use, mostly for old versions, and a day has passed without a compaction.
fn compaction(
    cluster: &Cluster,
    member: &MemberState,
    samples: &[Sample],
    was_found: bool,
    now_ms: i64,
) -> Option<Finding> {
    let revisions = (cluster.revision() - cluster.compact_revision).max(0).unsigned_abs();
    let keys = member.metrics.as_ref().map_or(0, |metrics| metrics.keys);
    let share = percent(member.used_bytes(), member.quota.unwrap_or(DEFAULT_QUOTA));
    if share < 25 || !was_found && (share < 50 || revisions < keys.saturating_mul(2)) {
        return None;
    }
    let is_same =
        |sample: &&Sample| sample.compact_revision == cluster.compact_revision.unsigned_abs();
    let since = samples.iter().rev().take_while(is_same).last()?;
    let (severity, last) = match cluster.compact_revision {
        0 => (Warning, "has never compacted"),
        _ if now_ms - since.time_ms > DAY_MS => (Warning, "has not compacted for a day"),
        _ if samples.first() == Some(since) => (Unknown, "may have stopped compacting"),
        _ => return None,
    };
    let text = format!("etcd keeps {revisions} revisions, and {last}");
    let found = Kind::Compaction.finding(severity.name(), severity, &text);
    Some(found.advise("start it with --auto-compaction-retention=1h"))
}

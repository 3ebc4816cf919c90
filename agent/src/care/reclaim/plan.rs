//! Decides what `reclaim` compacts and defragments. No input or output happens here.

use crate::care::cluster::{
    Cluster, GIVE_URL, HIGH, MemberState, Pressure, URGENT, needed_room, percent,
};
use holdfast_policies::outcome::{Caveat, Failed, Failure, Kind, Noted};
use holdfast_restore::text::bytes;
use holdfast_restore::usage::Space;

/// The alarm is disarmed only below this share of the quota, in percent.
pub(super) const FULL: u64 = 90;
/// From this share on, a member raises the alarm again at once.
const BRIM: u64 = 98;
/// Far from the quota, a defragmentation must free this share of the file, and these bytes.
const ROUTINE: (u64, u64) = (45, 100 << 20);
/// Near the quota, a defragmentation must free only this share of the file, in percent.
const NEAR_QUOTA: u64 = 10;
/// Before these versions, a defragmentation can corrupt or crash a member (etcd issue 20271).
const SAFE_VERSIONS: [[u32; 3]; 3] = [[3, 4, 38], [3, 5, 23], [3, 6, 5]];

pub(super) const UNKNOWN_QUOTA: &str = "the quota is not known; give --quota, or set care.quota";

/// What will be done.
#[derive(Debug, Clone, Default)]
pub struct Plan {
    /// etcd's revision when the plan was made.
    pub(super) revision: i64,
    /// The revision to compact at, and an estimate of the bytes that this frees.
    pub(super) compaction: Option<(i64, u64)>,
    /// The expected file size after compaction and defragmentation, if the records were read.
    estimate: Option<u64>,
    /// An estimate of the bytes of tombstones that only a compaction at a later revision frees.
    pub(super) tombstones: u64,
    /// The members to defragment, each with its line of the plan.
    pub(super) members: Vec<(u64, String)>,
    has_alarm: bool,
    /// Whether the plan is expected to free enough space to disarm NOSPACE.
    suffices: bool,

    /// What the live data is, if it keeps the database near its quota.
    pub live_data: Option<String>,
}

/// Why no member may be defragmented now.
pub(super) fn obstacle(cluster: &Cluster) -> Option<String> {
    let is_busy =
        |member: &&MemberState| member.metrics.as_ref().is_ok_and(|own| own.is_defragmenting);
    let leader = cluster.voters().next().map(MemberState::leader);
    if !cluster.alarmed("CORRUPT").is_empty() || !cluster.differing.is_empty() {
        Some("the members differ, or etcd has the alarm CORRUPT".to_owned())
    } else if let Some(busy) = cluster.members.iter().find(is_busy) {
        Some(format!("{busy} is being defragmented"))
    } else if let Some(silent) = cluster.voters().find(|member| member.silence().is_some()) {
        let (silence, id) = (silent.silence()?, silent.listed.id);
        Some(match silent.is_unknown() {
            true => format!("{silence}; {GIVE_URL}"),
            false => format!(
                "{silence}. If it is lost for good, first run `holdfast ctl member remove {id:x}`"
            ),
        })
    } else {
        let disagree = cluster.voters().any(|member| Some(member.leader()) != leader);
        disagree.then(|| "the members name different leaders".to_owned())
    }
}

/// The quota, if a defragmentation alone may not be enough for it.
pub(super) fn crowded_quota(cluster: &Cluster) -> Option<u64> {
    let crowded = |member: &MemberState| {
        member.quota.filter(|quota| percent(member.used_bytes(), *quota) >= HIGH)
    };
    cluster.voters().filter_map(crowded).min()
}

fn scale(count: u64, to: u64, from: u64) -> u64 {
    let scaled = u128::from(count) * u128::from(to) / u128::from(from.max(1));
    u64::try_from(scaled).unwrap_or(u64::MAX)
}

/// The compaction that brings a file of `packed` bytes down to half of the quota. With much live
/// data, history keeps a quarter of the rest.
fn compaction(space: &Space, packed: u64, quota: u64) -> Option<(i64, u64)> {
    let live = scale(space.live_bytes(), packed, space.total_bytes());
    let goal =
        (quota / 2).max(live + quota.saturating_sub(live) / 4).min(quota / 100 * (URGENT - 5));
    let (revision, freed) =
        space.compaction(scale(packed.saturating_sub(goal), space.total_bytes(), packed));
    let freed = scale(freed, packed, space.total_bytes());
    let least = match percent(packed, quota) {
        // The estimate may be a little too high.
        _ if percent(live, quota) > FULL || percent(space.live_bytes(), quota) >= FULL => {
            return None;
        }
        FULL.. => 1,
        HIGH.. => 5,
        _ => return None,
    };
    (percent(freed, quota) >= least).then_some((revision, freed))
}

fn is_unsafe(version: &str) -> bool {
    let numbers = version.split(['.', '-', '+']).take(3).map_while(|part| part.parse().ok());
    let own: [u32; 3] = Vec::from_iter(numbers).try_into().unwrap_or_default();
    own < SAFE_VERSIONS[0] || SAFE_VERSIONS.iter().any(|safe| own[..2] == safe[..2] && own < *safe)
}

impl Plan {
    /// `space`: the records of a member, if there is a [`crowded_quota`].
    pub(super) fn new(cluster: &Cluster, space: Option<&Space>) -> Result<Noted<Plan>, Failed> {
        let has_alarm = cluster.pressure() == Pressure::NoSpace;
        let mut plan =
            Plan { revision: cluster.revision(), has_alarm, suffices: true, ..Plan::default() };
        if let Some((space, quota)) = space.zip(crowded_quota(cluster)) {
            let used = cluster.voters().map(MemberState::used_bytes).max().unwrap_or(0);
            let packed = space.packed_bytes().min(used).max(space.total_bytes());
            plan.compaction = compaction(space, packed, quota);
            plan.tombstones = scale(space.last_tombstone_bytes(), packed, space.total_bytes());
            plan.estimate = Some(packed - plan.compaction.map_or(0, |(_, freed)| freed));
        }

        for member in cluster.voters() {
            if !plan.is_worthwhile(member) {
                plan.suffices &= !plan.keeps_alarm(member);
                continue;
            }
            plan.check_room(member).map_err(|why| Failure::Refused.because(why))?;
            let rest = plan.expected(member).saturating_sub(plan.tombstones);
            plan.suffices &= percent(rest, member.quota.unwrap_or(0)) <= FULL;
            let [file, expected] = [member.file_bytes(), plan.expected(member)].map(bytes);
            let line = format!("Defragment {member}, from {file} to about {expected}.");
            plan.members.push((member.listed.id, line));
        }
        let caveats = plan.caveats(cluster);
        Ok(Noted::new(plan).with(caveats))
    }

    /// The risks of the plan. They stop it only while etcd still takes writes.
    fn caveats(&self, cluster: &Cluster) -> Vec<Caveat> {
        let before_alarm = |kind| if self.has_alarm { Kind::RiskDuringNoSpace } else { kind };
        let risk = before_alarm(Kind::DefragmentationRisk);
        let members = Vec::from_iter(self.members.iter().filter_map(|(id, _)| cluster.get(*id)));
        let mut all = Vec::new();
        for member in &members {
            if let Some(status) = member.status.iter().find(|status| is_unsafe(&status.version)) {
                let version = status.version.escape_debug();
                let text = format!(
                    "{member} runs etcd {version}, which a defragmentation can damage; the newest \
                     patch release is safe"
                );
                all.push(Caveat::new(risk, text));
            }
            if member.blocks() && cluster.voters().count() == 1 {
                let text = "the only member serves no client during its defragmentation";
                all.push(Caveat::new(before_alarm(Kind::ClientsWait), text));
            }
        }
        let unmeasured = || members.iter().filter(|member| !member.is_room_recent);
        if let Some(largest) = unmeasured().map(|member| self.expected(member)).max() {
            // Upstream leaves a partial copy behind, and then crashes on the full disk.
            let is_risk = unmeasured().any(|member| member.blocks());
            let text = format!(
                "the free disk space of {} is not known; check with `df` that there is {}. It is \
                 known on a member's node with --data-dir, and where an agent runs with \
                 care.dataDir, and care.reclaim or care.onNoSpace",
                cluster.names(unmeasured().map(|member| member.listed.id)),
                bytes(needed_room(largest))
            );
            all.push(Caveat::new(if is_risk { risk } else { Kind::ReclaimUnchecked }, text));
        }
        if cluster.voters().any(|member| member.quota.is_none()) {
            all.push(Caveat::new(Kind::ReclaimUnchecked, UNKNOWN_QUOTA));
        }
        all
    }

    /// The member's expected file size after the run. The estimate comes first, because upstream
    /// counts freed pages as used until its next write, which NOSPACE refuses.
    pub(super) fn expected(&self, member: &MemberState) -> u64 {
        self.estimate.unwrap_or(u64::MAX).min(member.used_bytes())
    }

    /// Whether the member is too full for NOSPACE to end. A learner cannot be defragmented, and the
    /// last tombstones go only after a write, so in these cases any free space is enough.
    pub(super) fn keeps_alarm(&self, member: &MemberState) -> bool {
        let rest = member.file_bytes().saturating_sub(self.tombstones);
        member.percent() >= BRIM
            || !member.listed.is_learner && percent(rest, member.quota.unwrap_or(0)) >= FULL
    }

    pub(super) fn is_worthwhile(&self, member: &MemberState) -> bool {
        let free = member.file_bytes().saturating_sub(self.expected(member));
        let share = percent(free, member.file_bytes());
        let is_near = member.percent() >= HIGH || self.has_alarm && member.quota.is_none();
        let may_suffice = self.compaction.is_some()
            || percent(self.expected(member), member.quota.unwrap_or(0)) < FULL;
        share >= ROUTINE.0 && free >= ROUTINE.1
            || is_near && share >= NEAR_QUOTA
            || self.has_alarm && member.percent() >= FULL && may_suffice
    }

    pub(super) fn check_room(&self, member: &MemberState) -> Result<(), String> {
        let needed = needed_room(self.expected(member));
        let Some(room) = member.room.filter(|room| *room < needed) else { return Ok(()) };
        let [room, needed] = [room, needed].map(bytes);
        Err(format!(
            "the disk of {member} has {room} free, and its defragmentation needs {needed}; once that \
             is free, run this on its node"
        ))
    }

    /// Whether it changes the database, and so needs a backup.
    pub fn frees_space(&self) -> bool {
        self.compaction.is_some() || !self.members.is_empty()
    }

    /// A sentence for each step after the backup; none: nothing can or need be done.
    pub fn steps(&self) -> Vec<String> {
        let compaction = self.compaction.map(|(revision, freed)| {
            let (newest, freed) = (self.revision.max(revision), bytes(freed));
            format!("Compact the history up to revision {revision} of {newest}, about {freed}.")
        });
        let disarm = (self.has_alarm && self.suffices).then(|| "Disarm the alarm NOSPACE.".into());
        let members = self.members.iter().map(|(_, line)| line.clone());
        compaction.into_iter().chain(members).chain(disarm).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// `live` keys of a MiB each, and then `history` overwrites.
    fn space(live: i64, history: i64) -> Space {
        let mut space = Space::default();
        for revision in 1..=live + history {
            space.add(revision, 1 << 20, u64::from(revision > live) << 20);
        }
        space
    }

    proptest! {
        #[test]
        fn a_full_database_loses_only_the_history_that_it_must(
            used in 1..1000_i64, share in 0..=100_i64,
        ) {
            let live = (used * share / 100).max(1);
            let alarm = vec!["memberID:1 alarm:NOSPACE".to_owned()];
            let cluster =
                Cluster::example(1000, used).with(|status| status.errors.clone_from(&alarm));
            let plan = Plan::new(&cluster, Some(&space(live, used - live))).unwrap();
            let plan = plan.peek();
            let left = used - plan.compaction.map_or(0, |(revision, _)| revision - live);
            if used < 750 || live >= 900 {
                prop_assert_eq!(left, used);
            }
            prop_assert!(left >= used.min(499));
            if live < 890 {
                prop_assert!(left < 900 && plan.members.len() == 3 && plan.suffices);
            }
        }
    }

    #[test]
    fn routine_needs_much_free_space_and_room_for_the_copy() {
        let plan = |(file, used)| Plan::new(&Cluster::example(file, used), None).unwrap();
        let sizes = [(90, 1), (400, 230), (400, 210), (760, 700), (760, 680)];
        assert_eq!(sizes.map(|size| plan(size).peek().members.len()), [0, 0, 3, 0, 3]);
        let mut cluster = Cluster::example(400, 100);
        cluster.members[2].is_room_recent = false;
        assert!(
            Plan::new(&cluster, None)
                .unwrap()
                .caveats()
                .iter()
                .any(|it| it.text().contains("care.dataDir"))
        );
        cluster.members[2].room = Some(240 << 20);
        assert!(Plan::new(&cluster, None).unwrap_err().to_string().contains("m3"));
    }

    #[test]
    fn history_stays_if_the_pages_of_the_live_data_fill_the_quota() {
        let mut space = Space::default();
        (0..1000)
            .for_each(|revision| space.add(revision, 1450, if revision > 970 { 1450 } else { 0 }));
        assert_eq!(compaction(&space, space.packed_bytes(), space.packed_bytes()), None);
    }

    #[test]
    fn the_tombstones_of_the_last_revision_need_a_later_one() {
        let alarm = vec!["memberID:1 alarm:NOSPACE".to_owned()];
        let cluster = Cluster::example(930, 930).with(|status| status.errors.clone_from(&alarm));
        let mut space = Space::default();
        (0..920).for_each(|_| space.add_tombstone(7, 1 << 20, 0));
        let plan = Plan::new(&cluster, Some(&space)).unwrap();
        assert_eq!(plan.peek().steps(), ["Disarm the alarm NOSPACE."]);
        space.add(8, 100, 0);
        assert_eq!(Plan::new(&cluster, Some(&space)).unwrap().peek().compaction.unwrap().0, 8);
    }

    #[test]
    fn a_risk_stops_the_plan_only_before_nospace() {
        let alarm = vec!["memberID:1 alarm:NOSPACE".to_owned()];
        let sound = Cluster::example(950, 100).with(|status| status.version = "3.6.5".into());
        let old = sound.clone().with(|status| status.version = "3.6.4".into());
        let mut unmeasured = sound.clone();
        unmeasured.members[2].is_room_recent = false;
        assert_eq!(Plan::new(&sound, None).unwrap().caveats(), []);
        for cluster in [old, unmeasured] {
            let plan = Plan::new(&cluster, None).unwrap();
            assert_eq!(plan.obstacle().map(Caveat::kind), Some(Kind::DefragmentationRisk));
            let full = cluster.with(|status| status.errors.clone_from(&alarm));
            let plan = Plan::new(&full, None).unwrap();
            assert!(!plan.caveats().is_empty() && plan.caveats().iter().all(Caveat::is_note));
        }
    }

    #[test]
    fn old_versions_are_a_risk() {
        assert!(["3.3.40", "3.5.22-k3s1", "3.6.4", "x"].into_iter().all(is_unsafe));
        assert!(!["3.4.38", "3.5.23", "3.7.0-rc.1"].into_iter().any(is_unsafe));
    }
}

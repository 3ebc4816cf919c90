//! How a claim gets its volume back.
//!
//! Nothing here can have a volume deleted. A volume that exists is only pointed at the claim that
//! replaces its old one, and one that is created has the reclaim policy Retain.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_policies::outcome::{Caveat, Kind};
use serde_json::{Value, json};

use crate::Object;
use crate::deletions::destroyed_with;
use crate::layout::{CLAIMS, Place, VOLUMES};
use crate::print::title;
use crate::undelete::LostVolumes;
use crate::undelete::live::{Live, Lookup};
use crate::undelete::plan::{Action, Step};
use crate::undelete::planner::Planner;
use crate::undelete::rules::remove;
use crate::undelete::stateful::{ordinal, ordinals};

const DESTROYED: &str = "its reclaim policy has probably destroyed its disk. If the disk still \
    exists, give --lost-volumes recreate; otherwise exclude it";
const EMPTY: &str = "--lost-volumes empty asks for another one";

/// For each claim: volumes that were reserved for its name, each with the UID that it had.
pub(in crate::undelete) type Reservations = BTreeMap<Place, BTreeSet<(Place, String)>>;

/// What happens to a claim.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::undelete) enum Binding {
    /// Its volume is there, and free for it.
    Old,
    /// Its volume is created first.
    Recreated,
    /// It asks for a new one.
    Empty,
    /// The operator must decide, for this reason.
    Undecided(String),
}

/// The volume of a claim; `None` if it is no claim, or had none.
pub(crate) fn volume_of(old: &Object) -> Option<Place> {
    let name = old.text("/spec/volumeName");
    (old.built_in_kind() == "PersistentVolumeClaim" && !name.is_empty())
        .then(|| Place::new(VOLUMES, "", name))
}

/// What tells the disk of a volume from another: its source, and the nodes that have it.
pub(in crate::undelete) fn disk(volume: &Object) -> Value {
    let mut own = json!({"spec": volume.json["spec"]});
    let settings = "accessModes capacity claimRef mountOptions persistentVolumeReclaimPolicy \
        storageClassName volumeAttributesClassName volumeMode";
    remove(&mut own, "/spec", &Vec::from_iter(settings.split_whitespace()));
    match &own["spec"]["csi"] {
        Value::Null => own,
        csi => json!([csi["driver"], csi["volumeHandle"]]),
    }
}

fn is_reserved_for(volume: &Object, claim: &Object) -> bool {
    let field = |name: &str| volume.text(&format!("/spec/claimRef/{name}"));
    (field("namespace"), field("name")) == (claim.namespace(), claim.name())
}

fn binding(old: &Object, volume: Option<&Object>, lost: Option<LostVolumes>) -> Binding {
    let name = old.text("/spec/volumeName");
    let is_free = |it: &Object| {
        it.json["spec"]["claimRef"].is_null()
            || is_reserved_for(it, old) && ["", old.uid()].contains(&it.text("/spec/claimRef/uid"))
    };

    match (volume, lost) {
        (Some(volume), _) if is_free(volume) && !volume.is_terminating() => Binding::Old,
        (_, Some(LostVolumes::Empty)) => Binding::Empty,
        (None, Some(LostVolumes::Recreate)) => Binding::Recreated,
        (None, None) => Binding::Undecided(format!(
            "its volume {name} was deleted too. If the disk still exists, give --lost-volumes recreate; {EMPTY}"
        )),
        (Some(volume), _) if volume.is_terminating() => Binding::Undecided(format!(
            "its volume {name} is being deleted. Once that is gone, give --lost-volumes recreate if its disk was retained; {EMPTY}"
        )),
        (Some(volume), _) if is_reserved_for(volume, old) => Binding::Undecided(format!(
            "its volume {name} is reserved for a later PVC of this name; undelete that one, which \
             `holdfast kube deleted` lists"
        )),
        (Some(_), _) => {
            Binding::Undecided(format!("its volume {name} has gone to another PVC; {EMPTY}"))
        }
    }
}

fn other_disk(volume: &Place) -> String {
    format!("its volume {} was replaced by one with another disk", volume.name)
}

/// Whether the cluster may still keep a volume for the claim with that UID.
fn is_still_reserved((volume, uid): &(Place, String), live: &Live) -> bool {
    match live.object(volume) {
        Lookup::Found(volume) => volume.text("/spec/claimRef/uid") == uid,
        Lookup::Absent => false,
        Lookup::Unreadable(_) => true,
    }
}

impl Planner<'_> {
    /// Whether the name of a volume has gone to one with another disk.
    fn has_other_disk(&self, volume: &Place, live: &Live) -> bool {
        let (Some(old), Lookup::Found(new)) =
            (self.context.state.object(volume), live.object(volume))
        else {
            return false;
        };
        old.uid() != new.uid() && disk(&old) != disk(new)
    }

    /// The volume whose files a claim's name stood for, if the `present` claim does not have them.
    pub(in crate::undelete) fn lost_volume<'r>(
        &self,
        (place, present): (&Place, &Object),
        reserved: impl FnOnce() -> &'r Reservations,
        live: &Live,
    ) -> Option<Place> {
        let Some(old) = self.context.state.object(place) else {
            // It had gone earlier, so only its volume remembers it.
            let mut earlier = reserved().get(place)?.iter();
            let is_other = |own: &&(Place, String)| !["", present.uid()].contains(&own.1.as_str());
            let found = earlier.find(|own| is_other(own) && is_still_reserved(own, live));
            return found.map(|(volume, _)| volume.clone());
        };
        volume_of(&old).filter(|volume| {
            volume_of(present).as_ref() != Some(volume)
                || old.uid() != present.uid() && self.has_other_disk(volume, live)
        })
    }

    /// Finds the volume of each claim that is created, or blocks it.
    pub(super) fn bind_claims(&mut self, live: &Live) {
        for at in 0..self.steps.len() {
            let old = self.missing(at, CLAIMS);
            let Some((place, old)) = old.and_then(|old| Some((volume_of(&old)?, old))) else {
                continue;
            };
            let is_planned = self.steps.iter().any(|it| it.place == place && it.action.writes());
            let lost = self.context.options.lost_volumes;
            let binding = match live.object(&place) {
                _ if is_planned => Binding::Recreated,
                Lookup::Found(_) if self.has_other_disk(&place, live) => match lost {
                    Some(LostVolumes::Empty) => Binding::Empty,
                    _ => Binding::Undecided(format!("{}; {EMPTY}", other_disk(&place))),
                },
                Lookup::Found(volume) => binding(&old, Some(volume), lost),
                Lookup::Absent => binding(&old, None, lost),
                Lookup::Unreadable(why) => {
                    Binding::Undecided(format!("its volume cannot be read: {why}"))
                }
            };
            match &binding {
                Binding::Undecided(reason) => {
                    self.steps[at].action = Action::Blocked(reason.clone());
                }
                Binding::Empty => self.steps[at].notes.push(
                    "WITHOUT its old files: it takes a new volume, or a free one of its class"
                        .into(),
                ),
                Binding::Recreated if !is_planned => {
                    self.steps.push(self.look(self.added(place, Vec::new()), live));
                }
                Binding::Old | Binding::Recreated => {}
            }
            self.steps[at].binding = Some(binding);
        }
    }

    /// A claim that has taken the name of the old one, but not its volume, does not stand for it.
    pub(super) fn judge_kept_claims(&mut self, live: &Live) {
        for at in (0..self.steps.len()).filter(|_| !self.context.accepts_empty_volumes()) {
            let step = Some(&self.steps[at]).filter(|step| step.place.folder == CLAIMS);
            if let Some(advice) = step.and_then(|step| self.advice_for_other_claim(step, live)) {
                self.steps[at].shortfall = Some(advice);
            }
        }
    }

    /// The present claim may have the only files that are left, or the better ones.
    fn advice_for_other_claim(&self, step: &Step, live: &Live) -> Option<String> {
        let (present, old) = (step.kept()?, self.context.old(step).ok()?);
        let volume = volume_of(&old)?;
        let has_other_disk = present.uid != step.old_uid && self.has_other_disk(&volume, live);
        if has_other_disk || present.volume.as_ref() == Some(&volume) {
            let kept = "Keep this PVC; --lost-volumes empty accepts it";
            return has_other_disk.then(|| format!("{}. {kept}", other_disk(&volume)));
        }
        let own = present.volume.as_ref().map(|own| format!("volume {}", own.name));
        let found = format!(
            "it is another PVC, with {}. The one in the backup had volume {}",
            own.as_deref().unwrap_or("no volume"),
            volume.name
        );
        let can_bind = match live.object(&volume) {
            Lookup::Found(volume) => binding(&old, Some(volume), None) == Binding::Old,
            Lookup::Absent => {
                self.context.options.lost_volumes == Some(LostVolumes::Recreate)
                    && self.context.state.object(&volume).is_some()
                    && !live.is_denied("create", &volume)
            }
            Lookup::Unreadable(why) => {
                return Some(format!(
                    "{found}, which cannot be read: {why}. Delete nothing, and have an \
                     administrator run this command"
                ));
            }
        };
        let obstacle = self.obstacle_to_switch(step, live).or_else(|| {
            live.is_denied("patch", &volume)
                .then(|| "keep it, since the kubeconfig's user may not bind the old volume".into())
        });
        Some(match obstacle {
            _ if !can_bind => format!(
                "{found}, which is gone or cannot be bound. Keep this PVC; --lost-volumes empty \
                 accepts it. Only if that volume is gone and its disk still exists, give \
                 --lost-volumes recreate"
            ),
            Some(obstacle) => format!("{found}; {obstacle}"),
            None => format!(
                "{found}. To switch to it, first make sure that each of these volumes has the \
                 reclaim policy Retain. Then stop what makes this PVC, delete it, and {}",
                self.repetition()
            ),
        })
    }

    /// The volumes that the backup has seen reserved for each claim, with that claim's UID.
    pub(in crate::undelete) fn reserved_volumes(&self) -> Reservations {
        let mut reserved = BTreeMap::<_, BTreeSet<_>>::new();
        let states = [self.context.state].into_iter().chain(self.context.newest);
        for entry in states.flat_map(|state| state.entries(VOLUMES, None)) {
            let Ok(volume) = entry.object() else { continue };
            let field = |name: &str| volume.text(&format!("/spec/claimRef/{name}"));
            let claim = Place::new(CLAIMS, field("namespace"), field("name"));
            reserved.entry(claim).or_default().insert((entry.place(), field("uid").to_owned()));
        }
        reserved
    }

    /// A volume that has gone after its claim under the policy Delete has most likely lost its
    /// disk. Created again, it would let that claim count as restored.
    pub(super) fn check_destroyed_volumes(&mut self) {
        for at in 0..self.steps.len() {
            let old = self.missing(at, VOLUMES).filter(|_| self.steps[at].live.is_none());
            if old.as_ref().and_then(destroyed_with).is_none() {
                continue;
            }
            self.steps[at].action = match self.context.options.lost_volumes {
                Some(LostVolumes::Recreate) => continue,
                Some(LostVolumes::Empty) => Action::Skip("its disk was probably destroyed"),
                None => Action::Blocked(DESTROYED.to_owned()),
            };
            self.steps[at].notes.clear();
        }
    }

    /// A claim may itself be the empty successor of the one that the operator wants. The volume
    /// of that one tells so, since it is still reserved for it.
    pub(super) fn check_earlier_volumes(&mut self, live: &Live) {
        if self.steps.iter().all(|it| it.place.folder != CLAIMS) {
            return;
        }
        let mut reserved = self.reserved_volumes();
        for at in 0..self.steps.len() {
            let step = &self.steps[at];
            let is_used = step.is_missing() || step.kept().is_some();
            let volumes = reserved.remove(&step.place).filter(|_| is_used).unwrap_or_default();
            let own = ["", &step.old_uid, step.live.as_ref().map_or("", |live| &live.uid)];
            let mut others = volumes.into_iter().filter(|(_, uid)| !own.contains(&uid.as_str()));
            let Some((volume, _)) = others.find(|own| is_still_reserved(own, live)) else {
                continue;
            };
            let is_bound = self.context.old(step).is_ok_and(|it| volume_of(&it).is_some());
            let text = format!(
                "another PVC of its name had volume {}, which still exists; `holdfast kube \
                 deleted` lists its deletion",
                volume.name
            );
            let step = &mut self.steps[at];
            if is_bound || self.context.accepts_empty_volumes() {
                let text = format!("{}: {text}", title(&step.place));
                self.caveats.push(Caveat::new(Kind::OtherDeletions, text));
            } else if step.is_missing() {
                step.action = Action::Blocked(format!("{text}, and {EMPTY}"));
            } else {
                step.shortfall = Some(text);
            }
        }
    }

    /// Blocks a StatefulSet that would adopt pods, remove them and delete their claims.
    pub(super) fn check_scaling(&mut self, live: &Live) {
        for at in 0..self.steps.len() {
            let policy = "/spec/persistentVolumeClaimRetentionPolicy/whenScaled";
            let old = self.missing(at, "statefulsets").filter(|it| it.text(policy) == "Delete");
            let Some(old) = old else { continue };
            let pods = match live.list("pods", old.namespace(), "") {
                Ok(pods) => pods,
                Err(error) => {
                    let reason = format!("it could delete the PVCs of pods that exist: {error}");
                    self.steps[at].action = Action::Blocked(reason);
                    continue;
                }
            };
            let is_surplus = |pod: &&Object| {
                !pod.is_terminating()
                    && ordinal(&old, pod.name()).is_some_and(|it| !ordinals(&old).contains(&it))
            };
            if let Some(pod) = pods.iter().find(is_surplus) {
                self.steps[at].action = Action::Blocked(format!(
                    "with its old number of replicas it would delete the PVCs of pod {}; choose \
                     another moment, or delete that pod",
                    pod.name()
                ));
            }
        }
    }
}

/// Makes a claim ask for a new volume.
pub(in crate::undelete) fn detach(claim: &mut Value) {
    remove(claim, "/spec", &["volumeName"]);
    let left_by_provisioning = [
        "volume.kubernetes.io/selected-node",
        "volume.kubernetes.io/storage-provisioner",
        "volume.beta.kubernetes.io/storage-provisioner",
    ];
    remove(claim, "/metadata/annotations", &left_by_provisioning);
}

/// The patch that points a volume at `claim`, if it names that claim without a UID or with
/// `old_uid`. It fails if the volume has changed since it was read.
pub(in crate::undelete) fn rebinding(
    volume: &Object,
    claim: &Object,
    old_uid: &str,
) -> Option<Value> {
    let is_due = is_reserved_for(volume, claim)
        && claim.text("/spec/volumeName") == volume.name()
        && !claim.is_terminating()
        && ["", old_uid].contains(&volume.text("/spec/claimRef/uid"))
        && claim.uid() != volume.text("/spec/claimRef/uid");
    is_due.then(|| {
        json!({"metadata": {"resourceVersion": volume.text("/metadata/resourceVersion")},
            "spec": {"claimRef": {"uid": claim.uid(), "resourceVersion": null}}})
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claim(uid: &str) -> Object {
        json!({"metadata": {"namespace": "shop", "name": "data", "uid": uid}, "spec": {"volumeName": "v"}}).into()
    }

    fn volume(name: &str, uid: &str) -> Object {
        json!({"metadata": {"name": "v"}, "spec": {"claimRef": {"namespace": "shop", "name": name, "uid": uid}}}).into()
    }

    #[test]
    fn a_volume_is_never_taken_from_another_claim() {
        for taken in [volume("other", ""), volume("other", "old"), volume("data", "later")] {
            let decided = binding(&claim("old"), Some(&taken), Some(LostVolumes::Recreate));
            assert!(matches!(decided, Binding::Undecided(_)));
            assert_eq!(rebinding(&taken, &claim("new"), "old"), None);
        }
        assert_eq!(
            binding(&claim("old"), Some(&volume("data", "old")), Some(LostVolumes::Empty)),
            Binding::Old
        );
        assert!(rebinding(&volume("data", "old"), &claim("new"), "old").is_some());
    }
}

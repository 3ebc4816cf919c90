//! How a claim gets its volume back.
//!
//! Nothing here can have a volume deleted. A volume that exists is only pointed at the claim that
//! replaces its old one, and one that is created has the reclaim policy Retain.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::cluster::get_at;
use super::plan::{Action, Plan};
use super::rules::remove;
use super::{LostVolumes, Options};
use crate::Object;
use crate::deletions::destroyed_with;
use crate::layout::{CLAIMS, Place, VOLUMES};
use crate::print::title;

const DESTROYED: &str = "its reclaim policy has probably destroyed its disk. If the disk still \
    exists, give --lost-volumes recreate; otherwise exclude it";
const EMPTY: &str = "--lost-volumes empty asks for another one";

/// What happens to a claim.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Binding {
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
pub fn volume_of(old: &Object) -> Option<Place> {
    let name = old.text("/spec/volumeName");
    (old.built_in_kind() == "PersistentVolumeClaim" && !name.is_empty())
        .then(|| Place::new(VOLUMES, "", name))
}

fn is_reserved_for(volume: &Object, claim: &Object) -> bool {
    let field = |name: &str| volume.text(&format!("/spec/claimRef/{name}"));
    (field("namespace"), field("name")) == (claim.namespace(), claim.name())
}

pub(super) fn binding(old: &Object, volume: Option<&Object>, lost: Option<LostVolumes>) -> Binding {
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

/// What to do about a claim that has taken the name of `old`, but not its `volume`. It may have the
/// only files that are left, or the better ones.
pub(super) fn replaced(
    old: &Object,
    live: &Object,
    volume: Option<&Object>,
    options: &Options,
) -> String {
    let (name, own) = (old.text("/spec/volumeName"), live.text("/spec/volumeName"));
    let present = if own.is_empty() { "no volume" } else { &format!("volume {own}") };
    let found =
        format!("it is another PVC, with {present}. The one in the backup had volume {name}");
    if !matches!(binding(old, volume, options.lost_volumes), Binding::Old | Binding::Recreated) {
        return format!(
            "{found}, which is gone or cannot be bound. Keep this PVC; --lost-volumes empty \
             accepts it. Only if that volume is gone and its disk still exists, give \
             --lost-volumes recreate"
        );
    }
    let change = options.repeat_advice.as_ref().map(|advice| format!(", but {advice}"));
    format!(
        "{found}. To switch to it, first make sure that each of these volumes has the reclaim \
         policy Retain. Then stop what makes this PVC, delete it, and run this command again{}",
        change.unwrap_or_default()
    )
}

impl Plan<'_> {
    /// A volume that has gone after its claim under the policy Delete has most likely lost its
    /// disk. Created again, it would let that claim count as restored.
    pub(super) fn check_destroyed_volumes(&mut self) {
        for at in 0..self.steps.len() {
            let old = self.missing(at, VOLUMES).filter(|_| self.steps[at].live.is_none());
            if old.as_ref().and_then(destroyed_with).is_none() {
                continue;
            }
            self.steps[at].action = match self.options.lost_volumes {
                Some(LostVolumes::Recreate) => continue,
                Some(LostVolumes::Empty) => Action::Skip("its disk was probably destroyed"),
                None => Action::Blocked(DESTROYED.to_owned()),
            };
            self.steps[at].notes.clear();
        }
    }

    /// A claim may itself be the empty successor of the one that the operator wants. The volume
    /// of that one tells so, since it is still reserved for it.
    pub(super) async fn check_earlier_volumes(&mut self) {
        if self.steps.iter().all(|it| it.place.folder != CLAIMS) {
            return;
        }
        let mut reserved = BTreeMap::<_, Vec<_>>::new();
        for entry in self.state.entries(VOLUMES, None) {
            let Ok(volume) = entry.object() else { continue };
            let field = |name: &str| volume.text(&format!("/spec/claimRef/{name}"));
            let claim = Place::new(CLAIMS, field("namespace"), field("name"));
            reserved.entry(claim).or_default().push((entry.place(), field("uid").to_owned()));
        }
        for at in 0..self.steps.len() {
            let step = &self.steps[at];
            let is_used = step.is_missing() || matches!(step.action, Action::Keep(_));
            let volumes = reserved.remove(&step.place).filter(|_| is_used).unwrap_or_default();
            let others = volumes.into_iter().filter(|it| !["", &step.old_uid].contains(&&*it.1));
            let Some(volume) = self.first_reserved(others.collect()).await else { continue };
            let is_bound = self.old(step).is_ok_and(|it| volume_of(&it).is_some());
            let text = format!(
                "another PVC of its name had volume {}, which still exists; `holdfast kube \
                 deleted` lists its deletion",
                volume.name
            );
            let step = &mut self.steps[at];
            if is_bound || self.options.lost_volumes == Some(LostVolumes::Empty) {
                self.warnings.push(format!("{}: {text}", title(&step.place)));
            } else if step.is_missing() {
                step.action = Action::Blocked(format!("{text}, and {EMPTY}"));
            } else {
                step.unready.get_or_insert(text.clone());
                step.earlier_volume = Some(text);
            }
        }
    }

    /// The first of these volumes that the cluster still reserves for the claim with that UID.
    async fn first_reserved(&self, volumes: Vec<(Place, String)>) -> Option<Place> {
        for (place, uid) in volumes {
            let live = get_at(self.client, self.state, &place).await;
            if live.map_or(true, |it| it.is_some_and(|it| it.text("/spec/claimRef/uid") == uid)) {
                return Some(place);
            }
        }
        None
    }
}

/// Makes a claim ask for a new volume.
pub(super) fn detach(claim: &mut Value) {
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
pub(super) fn rebinding(volume: &Object, claim: &Object, old_uid: &str) -> Option<Value> {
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
    fn a_claim_is_given_up_only_for_a_volume_that_is_there_and_never_with_its_disk() {
        let live = json!({"spec": {"volumeName": "present"}}).into();
        let advice = |found: Option<Object>| {
            replaced(&claim("old"), &live, found.as_ref(), &Options::default())
        };
        for unusable in [None, Some(volume("other", "")), Some(volume("data", "later"))] {
            assert!(!advice(unusable).contains("delete"));
        }
        let switch = advice(Some(volume("data", "old")));
        assert!(switch.contains("has the reclaim policy Retain. Then"), "{switch}");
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

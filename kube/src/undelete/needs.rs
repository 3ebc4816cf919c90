//! Keeps a workload from starting without what its pods need. A StatefulSet's controller would make
//! an empty claim, and other pods would not start, or start without their settings. Pure.
//!
//! What is in the plan is not judged here: a workload waits for that when the plan is carried out.
//! Each step keeps what it relies on, which is read again just before the workload is written.

use std::cell::OnceCell;
use std::collections::HashMap;

use super::live::{Live, Lookup};
use super::plan::{Action, Step};
use super::planner::Planner;
use super::present::content_digest;
use super::rules::MADE;
use super::storage::volumes::Reservations;
use super::workloads::{self, Need, Use};
use super::{is_unfinished, volume_of};
use crate::Object;
use crate::layout::{CLAIMS, Place};
use crate::print::title;

/// The most needs that one step names.
const MAX_NAMED: usize = 3;

/// A need that is not met.
struct Lack {
    place: Place,
    /// What the matter is, to follow its name.
    text: String,
    /// Whether the operator must decide. Otherwise the workload had to do without it before.
    is_refusal: bool,
    /// Otherwise it may well exist, and an undelete could not read it either.
    is_certain: bool,
    /// The flag that accepts it, unless that is given.
    flag: Option<&'static str>,
}

/// What the plan counts on in an object that the pods of a workload use.
#[derive(Debug, Clone)]
pub(super) enum Expected {
    /// It exists with this UID.
    Uid(String),
    /// The plan creates it. An object that someone else creates first must have this volume and
    /// content, as far as they are set.
    Created { volume: Option<Place>, content_digest: Option<u64> },
}

impl Expected {
    /// Whether a workload may be written while its need is `live`.
    pub(super) fn holds(&self, live: Option<&Object>, workload: &Place) -> bool {
        match (self, live.filter(|live| !live.is_terminating())) {
            (Expected::Uid(uid), live) => live.is_some_and(|live| live.uid() == uid),
            (Expected::Created { .. }, Some(live)) if is_unfinished(live) => true,
            (Expected::Created { volume, content_digest: digest }, Some(live)) => {
                (volume.is_none() || *volume == volume_of(live))
                    && (digest.is_none() || *digest == content_digest(live))
            }
            // Pods wait for what is not there yet, but a StatefulSet makes an empty claim.
            (Expected::Created { volume, .. }, None) => {
                volume.is_none() || workload.folder != "statefulsets"
            }
        }
    }
}

/// What a plan makes of one need.
enum Finding {
    Lack(Lack),
    Met(Place, Expected),
}

/// What the workloads of one plan are judged by.
struct Facts<'p> {
    live: &'p Live,
    planned: HashMap<&'p Place, &'p Step>,
    reserved: OnceCell<Reservations>,
}

impl Planner<'_> {
    pub(super) fn check_needs(&mut self, live: &Live) {
        let planned = self.steps.iter().map(|step| (&step.place, step)).collect();
        let facts = Facts { live, planned, reserved: OnceCell::new() };
        let findings = Vec::from_iter(self.steps.iter().map(|step| self.findings(step, &facts)));
        for (step, findings) in self.steps.iter_mut().zip(findings) {
            let mut lacks = Vec::new();
            step.relies_on.clear();
            for finding in findings {
                match finding {
                    Finding::Lack(lack) => lacks.push(lack),
                    Finding::Met(place, expected) => step.relies_on.push((place, expected)),
                }
            }
            let (mut refused, others): (Vec<_>, Vec<_>) =
                lacks.into_iter().partition(|lack| lack.is_refusal && lack.flag.is_some());
            refused.sort_by_key(|lack| !lack.is_certain);
            let words = |lack: &Lack| format!("{} {}", title(&lack.place), lack.text);
            if let Some(Lack { flag: Some(flag), is_certain, .. }) = refused.first() {
                let named = Vec::from_iter(refused.iter().take(MAX_NAMED).map(words)).join("; ");
                step.action = Action::Blocked(match is_certain {
                    true => format!("{named}; undelete or create that first, or give {flag}"),
                    false => format!("{named}; if you know that it exists, give {flag}"),
                });
                let certain = refused.into_iter().filter(|lack| lack.is_certain);
                step.lacks = Some(certain.map(|lack| lack.place).collect());
                continue;
            }
            for lack in others.iter().take(MAX_NAMED) {
                let note = format!("its pods may start WITHOUT what they use: {}", words(lack));
                step.notes.extend((!step.notes.contains(&note)).then_some(note));
            }
        }
    }

    fn findings(&self, step: &Step, facts: &Facts<'_>) -> Vec<Finding> {
        let old = step.starts_pods().then(|| self.context.old(step).ok()).flatten();
        let needs = old.filter(workloads::starts_pods).map(|old| workloads::needs(&old));
        needs.into_iter().flatten().filter_map(|need| self.judge(step, need, facts)).collect()
    }

    /// What a workload can expect of another step. `None`: that step is blocked.
    fn expected_of(&self, other: &Step) -> Option<Expected> {
        if !other.is_missing() {
            return other
                .live
                .as_ref()
                .map(|live| Expected::Uid(live.uid.clone()))
                .filter(|_| !matches!(other.action, Action::Blocked(_)));
        }
        let old = self.context.old(other).ok()?;
        let volume = volume_of(&old).filter(|_| !self.context.accepts_empty_volumes());
        Some(Expected::Created { volume, content_digest: content_digest(&old) })
    }

    fn judge(
        &self,
        step: &Step,
        Need { place, usage }: Need,
        facts: &Facts<'_>,
    ) -> Option<Finding> {
        let (context, is_claim) = (&self.context, place.folder == CLAIMS);
        let is_excluded = match facts.planned.get(&place) {
            Some(other) if other.action == Action::Skip(MADE) => return None,
            Some(other) if matches!(other.action, Action::Skip(_)) => other.is_excluded(),
            Some(other) if other.kept().is_none() || !is_claim => {
                return Some(Finding::Met(place, self.expected_of(other)?));
            }
            _ => false,
        };
        let entry = context.state.get(&place);
        let had_it = entry.is_some_and(|own| !own.metadata().is_ok_and(|own| own.is_terminating()));
        let mut is_refusal = had_it
            || match usage {
                Use::StartedClaim => true,
                // The pods that run would make way for ones that cannot start.
                Use::Required => !step.is_missing(),
                Use::Optional | Use::NewClaim => return None,
            };
        let running = step.live.as_ref().filter(|_| !step.is_missing());
        let is_mounted =
            running.and_then(|own| own.claims.as_ref()).is_some_and(|all| all.contains(&place));
        let mut is_of_files = matches!(usage, Use::StartedClaim | Use::NewClaim);
        let lookup = facts.live.object(&place);
        let text = match lookup {
            Lookup::Found(present) if !present.is_terminating() => {
                let reserved = || facts.reserved.get_or_init(|| self.reserved_volumes());
                let claim = (is_claim && !is_mounted).then_some((&place, present));
                let lost = claim.and_then(|claim| self.lost_volume(claim, reserved, facts.live));
                let Some(volume) = lost else {
                    return Some(Finding::Met(place, Expected::Uid(present.uid().to_owned())));
                };
                (is_of_files, is_refusal) = (true, true);
                format!(
                    "is another PVC, which does not have the disk of its volume {}",
                    volume.name
                )
            }
            // The exclusion has said what that means.
            _ if is_excluded => return None,
            Lookup::Found(_) => "is being deleted".to_owned(),
            Lookup::Absent => "is gone and not in this plan".to_owned(),
            Lookup::Unreadable(_) if !is_refusal => return None,
            Lookup::Unreadable(why) => format!("cannot be read ({why})"),
        };
        let is_certain = !matches!(lookup, Lookup::Unreadable(_));
        let flag = match is_of_files {
            true => (!context.accepts_empty_volumes()).then_some("--lost-volumes empty"),
            false => (!context.options.keep_going).then_some("--keep-going"),
        };
        Some(Finding::Lack(Lack { place, text, is_refusal, is_certain, flag }))
    }
}

impl Step {
    /// Whether it is a workload that is created, or gets another spec.
    pub(super) fn starts_pods(&self) -> bool {
        let has_other_spec = self.live.as_ref().is_some_and(|live| live.claims.is_some());
        let is_rewritten =
            matches!(self.action, Action::Overwrite | Action::Finish) && has_other_spec;
        self.stage.has_pods() && !self.is_scaled_down && (self.is_missing() || is_rewritten)
    }
}

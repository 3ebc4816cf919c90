//! Keeps a workload from starting without what its pods need. A StatefulSet's controller would make
//! an empty claim, and other pods would not start, or start without their settings. Pure.
//!
//! What is in the plan is not judged here: a workload waits for that when the plan is carried out.

use std::collections::HashMap;

use super::live::{Live, Lookup};
use super::plan::{Action, Step};
use super::planner::Planner;
use super::rules::MADE;
use super::storage::volume_of;
use super::workloads::{self, Need, Use};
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
    /// The flag that accepts it, unless that is given.
    flag: Option<&'static str>,
}

impl Planner<'_> {
    pub(super) fn check_needs(&mut self, live: &Live) {
        let planned = self.steps.iter().map(|step| (&step.place, step));
        let planned = HashMap::<_, _>::from_iter(planned);
        let lacks =
            Vec::from_iter(self.steps.iter().map(|step| self.lacks_of(step, &planned, live)));
        for (step, lacks) in self.steps.iter_mut().zip(lacks) {
            let (refused, others): (Vec<_>, Vec<_>) =
                lacks.into_iter().partition(|lack| lack.is_refusal && lack.flag.is_some());
            let words = |lack: &Lack| format!("{} {}", title(&lack.place), lack.text);
            if let Some(flag) = refused.first().and_then(|lack| lack.flag) {
                let named = Vec::from_iter(refused.iter().take(MAX_NAMED).map(words)).join("; ");
                step.action =
                    Action::Blocked(format!("{named}; undelete that first, or give {flag}"));
                step.lacks = refused.into_iter().map(|lack| lack.place).collect();
                continue;
            }
            for lack in others.iter().take(MAX_NAMED) {
                let note = format!("its pods start WITHOUT what they use: {}", words(lack));
                step.notes.extend((!step.notes.contains(&note)).then_some(note));
            }
        }
    }

    fn lacks_of(&self, step: &Step, planned: &HashMap<&Place, &Step>, live: &Live) -> Vec<Lack> {
        let old = step.starts_pods().then(|| self.context.old(step).ok()).flatten();
        let needs = old.filter(workloads::starts_pods).map(|old| workloads::needs(&old));
        let is_outside = |need: &Need| match planned.get(&need.place) {
            Some(other) if other.action == Action::Skip(MADE) || other.is_excluded() => false,
            Some(other) if other.kept().is_some() => need.place.folder == CLAIMS,
            Some(other) => matches!(other.action, Action::Skip(_)),
            None => true,
        };
        let needs = needs.into_iter().flatten().filter(is_outside);
        needs.filter_map(|need| self.lack(step, need, live)).collect()
    }

    fn lack(&self, step: &Step, Need { place, usage }: Need, live: &Live) -> Option<Lack> {
        let (context, entry) = (&self.context, self.context.state.get(&place));
        let had_it = entry.is_some_and(|own| !own.metadata().is_ok_and(|own| own.is_terminating()));
        let is_refusal = had_it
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
        let text = match live.object(&place) {
            Lookup::Found(present) if !present.is_terminating() => {
                let volume = volume_of(&entry.filter(|_| place.folder == CLAIMS)?.object().ok()?)?;
                if is_mounted || volume_of(present).as_ref() == Some(&volume) {
                    return None;
                }
                is_of_files = true;
                format!("is another PVC, which does not have its volume {}", volume.name)
            }
            Lookup::Found(_) => "is being deleted".to_owned(),
            Lookup::Absent => "is gone and not in this plan".to_owned(),
            Lookup::Unreadable(_) if !is_refusal => return None,
            Lookup::Unreadable(why) => format!("may be gone ({why})"),
        };
        let flag = match is_of_files && context.reverts_to.is_none() {
            true => (!context.accepts_empty_volumes()).then_some("--lost-volumes empty"),
            false => (!context.options.keep_going).then_some("--keep-going"),
        };
        Some(Lack { place, text, is_refusal, flag })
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

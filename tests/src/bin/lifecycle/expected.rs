//! What the model expects of a request: which states may come with exit code 0, and when nothing
//! excuses another code. Between the two lies what the vault may or may not know.

use crate::causes::Cause;
use crate::failure::{Checked, fail};
use crate::life::Life;
use crate::model::Moment;
use crate::policy::Window;
use crate::restores::{Choice, Point};
use crate::site::Output;
use crate::users::Users;
use crate::verdict::Owed;

/// How much older than the requested time a state may be: the recovery point, and the second to
/// which times are rounded.
pub(crate) const TOLERANCE_MS: i64 = 2000;

impl Life {
    /// Compares a result with the model. `states`: those that it is equal to. `users`: those of
    /// the result, if it has any.
    pub(crate) fn judge(
        &self,
        choice: &Choice,
        output: &Output,
        states: &[usize],
        users: Option<&Users>,
    ) -> Checked {
        let found = format!("it gives {}", self.model.describe(states));
        let (name, flags) = (output.name(), choice.flags(self).join(" "));
        self.site.note(&format!("  {name} {flags}: exit code {}, {found}", output.code));
        if !states.iter().any(|state| self.is_named(choice, *state)) {
            let detail = format!("{found}\n{}", output.text);
            return fail(format!("`{name}` gives another state than the named one"), detail);
        }
        let mut right = states.to_vec();
        right.retain(|state| self.is_asked_for(choice, *state));
        if right.is_empty() {
            let (fault, wanted) = match &choice.point {
                Point::Time(moment) => ("not with the state of that time", Some(moment.state)),
                _ => ("not with the newest state that was stored", self.stored),
            };
            let wanted = self.model.describe(wanted.as_slice());
            return self.check_success(output, fault, &format!("{found}, not {wanted}"));
        }
        let expected: Vec<&Users> = right.iter().map(|at| &self.model.states[*at].users).collect();
        match users.filter(|users| self.knows_users(choice) && !expected.contains(users)) {
            Some(users) => {
                let detail = format!("it gives {users:?}, but etcd had {expected:?}");
                self.check_success(output, "with the users of another time", &detail)
            }
            None => Ok(()),
        }
    }

    /// What holds for a result with any exit code.
    fn is_named(&self, choice: &Choice, state: usize) -> bool {
        match &choice.point {
            Point::Newest(None) | Point::Time(_) => true,
            Point::Newest(Some(revision))
            | Point::Revision(revision)
            | Point::Snapshot { revision, .. } => self.model.revision(state) == *revision,
            Point::BeforeDelete(deletion) if choice.is_promised => state == deletion.before,
            Point::BeforeDelete(deletion) => {
                self.model.states[state].contents.records.contains_key(deletion.key.as_bytes())
            }
        }
    }

    /// Whether this state may come with exit code 0.
    pub(crate) fn is_asked_for(&self, choice: &Choice, state: usize) -> bool {
        let is_vault = choice.store == 0;
        self.is_named(choice, state)
            && match &choice.point {
                Point::Newest(_) => !is_vault || self.stored.is_none_or(|stored| state >= stored),
                Point::Time(moment) => {
                    self.model.states[state].from_ms <= moment.time_ms
                        && (!is_vault || self.is_recent_enough(moment, state))
                }
                _ => true,
            }
    }

    /// Inside the log's window only the state of that time will do. Elsewhere it is the newest
    /// that the vault had recorded by then.
    fn is_recent_enough(&self, moment: &Moment, state: usize) -> bool {
        let is_whole = self.keeps_window() && !self.has_any(&[Cause::Loss, Cause::Promotion]);
        if moment.log_run.is_some() && is_whole {
            return state == moment.state;
        }
        if moment.time_ms - TOLERANCE_MS <= self.model.states[state].until_ms {
            return true;
        }
        let is_recorded = is_whole && !self.has_any(&[Cause::Rival, Cause::Clock]);
        let is_outdated = is_recorded && moment.stored.is_some_and(|stored| state < stored);
        !is_outdated && !self.is_in_window(moment)
    }

    /// Whether the log began before a moment, and the vault goes on after it.
    fn is_in_window(&self, moment: &Moment) -> bool {
        let is_logged_before = |other: &Moment| {
            other.log_run.is_some()
                && other.history == moment.history
                && other.time_ms <= moment.time_ms
        };
        self.is_in_present_history(moment)
            && self.model.moments.iter().any(is_logged_before)
            && self.stored.is_some_and(|stored| stored >= moment.state)
    }

    /// Whether a time can only mean production's present history, none of which has expired.
    fn is_in_present_history(&self, moment: &Moment) -> bool {
        moment.history == self.history_began
            && self.keeps_window()
            && !self.has_any(&[Cause::Promotion, Cause::Rival, Cause::Clock, Cause::Wiped])
    }

    fn keeps_window(&self) -> bool {
        !self.has_pruned && self.site.window == Window::DAY
    }

    /// Whether the vault has the snapshots that show which users a state had.
    fn knows_users(&self, choice: &Choice) -> bool {
        let has_neighbours = match choice.point {
            Point::Snapshot { .. } => return true,
            Point::Newest(_) | Point::Time(_) => true,
            // The oldest snapshot of a history has revisions from before it.
            _ => !self.has_pruned && !self.has(Cause::NewHistory),
        };
        let may_lack_snapshot = choice.store > 0 || self.has_any(&[Cause::Loss, Cause::Promotion]);
        has_neighbours && self.has_stored_users && !may_lack_snapshot
    }

    /// What a command owes that reads or restores this choice.
    pub(crate) fn owed(&self, choice: &Choice) -> Owed {
        let is_whole = !self.has_any(&[Cause::Loss, Cause::Promotion]);
        let has_same_users = !self.has(Cause::Users);
        let is_sure = match &choice.point {
            // A number answers every doubt about which state is meant.
            Point::Snapshot { .. } => choice.is_promised,
            Point::Revision(_) => choice.is_promised && has_same_users,
            Point::Newest(_) => {
                // A snapshot that the replica has yet to get may have other users.
                let is_copied = self.is_logging && !self.has(Cause::Disagreement) && has_same_users;
                let has_spool = self.production.agents[0].has_left_spool(&self.site);
                let is_current = (choice.store == 0 || is_copied) && !has_spool;
                let is_only_history = self.is_known && self.rehearsal.is_none();
                choice.is_promised && is_whole && is_current && is_only_history
            }
            Point::Time(moment) => {
                choice.store == 0 && is_whole && has_same_users && self.is_outside_gaps(moment)
            }
            Point::BeforeDelete(_) => {
                let may_hide = self.has_any(&[Cause::Gap, Cause::NewHistory, Cause::Clock]);
                choice.is_promised && is_whole && has_same_users && !may_hide
            }
        };
        if is_sure && !self.has_any(&[Cause::Diverged, Cause::Full]) {
            Owed::Success
        } else if choice.is_promised {
            Owed::Result
        } else {
            Owed::Nothing
        }
    }

    /// Whether the vault has only snapshots, or an agent followed etcd up to the next write.
    fn is_outside_gaps(&self, moment: &Moment) -> bool {
        let moments = &self.model.moments;
        let has_log = moments.iter().any(|other| other.log_run.is_some());
        let is_next =
            |other: &Moment| other.log_run == moment.log_run && other.state > moment.state;
        let is_followed = moment.log_run.is_some()
            && !self.has(Cause::Gap)
            && (moment.state == self.production.state() || moments.iter().any(is_next));
        self.is_known && self.is_in_present_history(moment) && (!has_log || is_followed)
    }

    /// What a backup owes. A restore, a gap or a standing alarm is no excuse.
    pub(crate) fn owed_by_backup(&self) -> Owed {
        use Cause::*;
        let harmless = [NoWriter, NewHistory, Gap, Outage, FailedDrill, Full, Users];
        Owed::unless(self.causes.iter().any(|cause| !harmless.contains(cause)))
    }
}

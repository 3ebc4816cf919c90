//! The commands that resume and undo a revert. They name revisions, because a time such as "an
//! hour ago" and the last deletion both move.

use super::Run;
use super::report::Report;
use holdfast_restore::revert::{Action, Cover, Extent, Scope};

impl Run<'_> {
    /// Prints the command that writes the rest of this plan, and adds it to the report.
    pub(super) fn print_resume(&self, cover: &Cover, report: &mut Report) {
        let planned = self.is_nameable.then_some(self.plan.etcd_revision);
        let scope = &self.plan.scope;
        let scope = Scope { through: scope.through.or(planned), ..scope.clone() };
        report.resume = scope.command(self.revision, &[&self.history, &self.flags()[..]].concat());
        report
            .resume
            .iter()
            .for_each(|line| outln!("\nTo resume after an interruption:\n  {line}"));
        if self.arguments.etcd.has_typed_password() {
            outln!("Give etcd's password again, with --password-file or ETCDCTL_PASSWORD.");
        }
        if cover.lacking == 0 && self.plan.writes() > self.plan.count(Action::Create) {
            outln!("Revision {} has the values that this replaces.", cover.revision);
        }
    }

    /// Prints the command that takes back what was written, and adds it to the report.
    pub(super) async fn print_undo(&self, cover: &Cover, report: &mut Report) {
        if report.written.keys == 0 {
            return;
        }
        if cover.lacking > 0 || !self.connection.is_backed_up() {
            return outln!("No command undoes this, because the vault lacks this state of etcd.");
        }
        let event = report.written.event(&self.plan, &self.connection.client).await;
        let Some((before, through)) = event else {
            return outln!("No command undoes only this, because others have written in between.");
        };
        let is_stored = cover.is_exact && before == self.plan.etcd_revision;
        let revision = if is_stored { cover.revision } else { before };
        let scope = Scope {
            range: self.plan.scope.range.clone(),
            extent: if self.plan.count(Action::Create) > 0 { Extent::All } else { Extent::Changed },
            through: Some(through),
        };
        report.undo = scope.command(revision, &self.flags());
        outln!("To undo, once the log or `holdfast backup` has stored the result:");
        report.undo.iter().for_each(|line| outln!("  {line}"));
        if !is_stored {
            outln!("The vault must get revision {revision} before etcd's next compaction.");
        }
    }

    /// The flags that name the vault and etcd.
    fn flags(&self) -> Vec<String> {
        let arguments = self.arguments;
        let other = arguments.other_cluster.then(|| "--other-cluster".to_owned());
        other.into_iter().chain(arguments.vault.flags()).chain(arguments.etcd.flags()).collect()
    }
}

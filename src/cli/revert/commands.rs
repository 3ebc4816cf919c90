//! The commands that resume and undo a revert. They name revisions, because a time such as "an
//! hour ago" and the last deletion both move.

use super::Run;
use super::report::Report;
use holdfast_restore::revert::{Action, Cover, Extent, command_line};
use holdfast_restore::text;
use holdfast_vault::Vault;

impl Run<'_> {
    /// Prints both commands with what they need, and adds them to the report.
    pub(super) fn print_commands(&self, vault: &Vault, cover: &Cover, report: &mut Report) {
        let is_earlier = self.selected.is_from_earlier_history(vault.chain());
        let history = is_earlier.then_some(self.selected.number);
        let resume = self.command(self.revision, history, self.arguments.extent());
        outln!("\nTo resume after an interruption:\n  {resume}");
        report.resume = Some(resume);
        if self.arguments.etcd.has_typed_password() {
            outln!("Give etcd's password again, with --password-file or ETCDCTL_PASSWORD.");
        }
        if cover.lacking > 0 || !self.connection.is_backed_up() && !cover.is_exact {
            return outln!("No command undoes this, because the vault lacks this state of etcd.");
        }
        let revision = if cover.is_exact { cover.revision } else { self.plan.etcd_revision };
        let extent =
            if self.plan.count(Action::Create) > 0 { Extent::All } else { Extent::Changed };
        let undo = self.command(revision, None, extent);
        outln!("To undo, once the log or `holdfast backup` has stored the result:");
        outln!("  {undo}");
        report.undo = Some(undo);
        if !cover.is_exact {
            outln!(
                "The vault lacks revision {revision}, so the undo needs `holdfast backup` before \
                 etcd's next compaction."
            );
            if self.plan.writes() > self.plan.count(Action::Create) {
                outln!("Revision {} has the replaced values.", cover.revision);
            }
        }
        if self.plan.newly_leased > 0 {
            let keys = text::count(self.plan.newly_leased, "key");
            outln!("The undo skips {keys} that this revert gives a lease.");
        }
    }

    fn command(&self, revision: i64, history: Option<u64>, extent: Extent) -> String {
        let (arguments, key) = (self.arguments, &self.plan.range.key);
        let mut flags = Vec::from_iter(arguments.prefix.then(|| "--prefix".to_owned()));
        flags.extend(super::super::given_flags([
            ("--revision", Some(revision.to_string())),
            ("--snapshot", history.map(|number| number.to_string())),
        ]));
        flags.extend((extent == Extent::All).then(|| "--prune".to_owned()));
        flags.extend((extent == Extent::Missing).then(|| "--only-missing".to_owned()));
        flags.extend(arguments.other_cluster.then(|| "--other-cluster".to_owned()));
        flags.extend(arguments.vault.flags().into_iter().chain(arguments.etcd.flags()));
        command_line(key, &flags)
    }
}

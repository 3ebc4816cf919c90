//! Chooses the member that the log follows, and notices when it differs from the others.
//!
//! The log compares only revisions. It asks for a backup, which hashes and raises the alarm.

use super::Log;
use crate::etcd::failures;
use crate::etcd::vote::{self, Ballot};
use crate::etcd::voters::Voters;
use holdfast_api::client::{Client, Member, Roster};
use std::time::Duration;

/// How long a dead node may delay a new watch. The next comparison waits for longer.
const START_TIMEOUT: Duration = Duration::from_secs(1);

/// Whether a member may feed the log.
pub(super) enum Source {
    /// Nothing speaks against it.
    Sound,
    /// The member differs from these others; empty if none of them answers.
    Differs(Vec<Member>),
}

impl Log<'_> {
    /// Compares the member `serving`, which has this `id`, with the other voters.
    #[holdfast_vault::boxed(?Send)]
    pub(super) async fn check_source(&self, client: &Client, serving: &Member, id: u64) -> Source {
        let etcd = &self.context.config.etcd;
        let limit = if self.is_outvoted(id) { etcd.dial_timeout } else { START_TIMEOUT };
        // If the comparison fails, the log goes on. Each backup reports such a failure.
        let voters = Voters::find(etcd, client, serving, limit).await.unwrap_or_default();
        self.judge(&voters, &voters.read().await, id)
    }

    /// Compares the members each minute, and ends when the watched one differs.
    #[holdfast_vault::boxed(?Send)]
    pub(super) async fn until_differing(&self, client: &Client, watched: &Member, id: u64) {
        let (etcd, mut voters) = (&self.context.config.etcd, Voters::default());
        loop {
            tokio::time::sleep(self.context.config.timings.findings_poll).await;
            // The watch reports a member that is away.
            let Ok(listed) = Roster::ask(watched, false).await else { continue };
            // Connections are kept, because each login is an entry in etcd's raft log.
            if !listed.voters().map(|one| &one.id).eq(&voters.ids) {
                let found = Voters::find(etcd, client, watched, etcd.dial_timeout).await;
                voters = found.unwrap_or_default();
            }
            let ballots = voters.read().await;
            if let Source::Differs(_) = self.judge(&voters, &ballots, id) {
                return;
            }
            if ballots.len() < voters.ids.len() {
                voters = Voters::default();
            }
        }
    }

    /// Whether a backup has outvoted this member.
    pub(super) fn is_outvoted(&self, id: u64) -> bool {
        self.context.outvoted().iter().any(|member| member.is(id))
    }

    fn judge(&self, voters: &Voters, all: &[Ballot], id: u64) -> Source {
        let outvoted = self.context.outvoted();
        let ballots = failures::without(all, &outvoted);
        let mut remaining = outvoted.clone();
        failures::forget_replaced(&mut remaining, &voters.ids);
        let needs_backup = vote::has_difference(&ballots) || remaining != outvoted;
        if !self.has_asked_for_vote.replace(needs_backup) && needs_backup {
            self.link.backup_wanted.notify_one();
        }
        let best = vote::preferred(&ballots);
        let is_passed_over = ballots.iter().any(|ballot| ballot.id == id) && !best.contains(&id);
        match is_passed_over || self.is_outvoted(id) {
            true => Source::Differs(voters.members(&best)),
            false => Source::Sound,
        }
    }
}

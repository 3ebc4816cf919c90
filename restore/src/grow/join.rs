//! Growing from the new member's side: this machine adds itself to a running cluster.
//!
//! Invariants:
//! - Data in the member's directories is used only if it belongs to a present member with this
//!   peer URL. Any other data is moved aside, and only when the cluster has taken the learner.
//! - A member that has started before never starts again without its data.
//! - Only a learner that this run has added is withdrawn, and never a voter.

mod directories;

use std::fmt;
use std::fs::File;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use holdfast_api::client::{Client, ClientConfig, Roster};
use holdfast_api::etcdserverpb::{Member, StatusResponse};
use holdfast_core::bootstrap::MemberDirs;
use holdfast_core::ids;
use holdfast_core::versions::{V3_5, is_before};
use holdfast_policies::outcome::Permit;

use super::health::Tolerance;
use super::narrator::{Narrator, Report, narrate};
use super::plan::{check_wanted, display_name, is_same};
use super::steps::{Steps, connect};
use super::{ClusterQuota, GrowError, GrowRequest, MemberStart, NewMember, Reach};
use crate::support::text;
use directories::{Directories, local_ids};

/// A join that is planned.
#[derive(Debug)]
pub struct Join {
    request: GrowRequest,
    member: NewMember,
    client: Client,
    cluster_id: u64,
    /// The member's id and start, if it continues with its own data.
    resumed: Option<(u64, MemberStart)>,
    directories: Directories,
    tolerance: Tolerance,
    /// Whether this run has added the learner.
    has_added: AtomicBool,
    /// Whether this run has moved the old data aside.
    has_made_room: AtomicBool,
    /// Whether the member is known to have its vote.
    has_vote: AtomicBool,
    /// Held from the first change on.
    lock: OnceLock<File>,
    /// The size of the database that the member will receive, and the others' quota.
    pub quota: ClusterQuota,
}

impl Join {
    /// Looks at the cluster and at the directories, and changes nothing.
    ///
    /// # Errors
    /// See [`GrowError`].
    pub async fn plan(
        client: ClientConfig,
        member: NewMember,
        (dirs, has_quota): (&MemberDirs, bool),
        now_ms: i64,
        report: Report<'_>,
    ) -> Result<Join, GrowError> {
        let own = local_ids(dirs)?;
        let request =
            GrowRequest { client, members: vec![member.clone()], deadlines: Default::default() };
        let refuse = |reason| GrowError::Wanted { name: member.name.clone(), reason };
        let look = async |narrator: Narrator| {
            let client = connect(&request, &narrator).await.map_err(|error| match own {
                Some(_) if request.client.credentials.is_some() => needed_for_login(&error, dirs),
                _ => error,
            })?;
            // Not linearizable: the cluster may need this very member for its quorum.
            let listed = Roster::ask(client.any(), false).await?;
            let cluster_id = listed.cluster_id;
            let steps = Steps::new(&request, client.clone(), narrator);
            let statuses = steps.statuses(&listed.members).await;
            check_versions(&statuses).map_err(refuse)?;
            let quota = ClusterQuota::of(&statuses);
            let data = dirs.data().display();
            if let Some(found) = listed.members.iter().find(|it| own == Some((cluster_id, it.id))) {
                if !is_same(found, &member) {
                    let (id, urls) = (ids::hex(found.id), found.peer_urls.join(", "));
                    return Err(refuse(format!("{data} belongs to member {id} at {urls}")));
                }
                let start = MemberStart::of(&member, found.id, &listed.members);
                return Ok((client, cluster_id, quota, Some((found.id, start))));
            }
            let all = steps.members().await?;
            check_wanted(&member, &[], &all)?;
            if let Some(old) = all.iter().find(|it| is_same(it, &member) && !it.name.is_empty()) {
                return Err(refuse(format!(
                    "it is a member already, but {data} does not have its data; first run \
                     `holdfast ctl member remove {}`",
                    ids::hex(old.id)
                )));
            }
            if quota.needs_a_given_one() && !has_quota {
                return Err(refuse(
                    "the database is larger than the default quota, and the members do not report \
                     theirs; give it with `-- --quota-backend-bytes BYTES`"
                        .to_owned(),
                ));
            }
            Ok((client, cluster_id, quota, None))
        };
        let (client, cluster_id, quota, resumed) = narrate(report, look).await?;
        let mut directories = Directories::in_use(dirs, own);
        if resumed.is_none() {
            directories = directories.for_newcomer(quota.database_bytes, now_ms)?;
        }
        let (has_added, has_made_room, has_vote, lock) = Default::default();
        Ok(Join {
            request,
            member,
            client,
            cluster_id,
            resumed,
            directories,
            tolerance: Tolerance::default(),
            has_added,
            has_made_room,
            has_vote,
            lock,
            quota,
        })
    }

    fn steps(&self, narrator: Narrator) -> Steps<'_> {
        Steps {
            tolerance: self.tolerance.clone(),
            ..Steps::new(&self.request, self.client.clone(), narrator)
        }
    }

    /// The same join for a member that nobody attends. It waits neither for the voters with these
    /// ids, nor for the end of a NOSPACE alarm.
    #[must_use]
    pub fn unattended(self, absent: Vec<u64>) -> Join {
        Join { tolerance: Tolerance { absent, no_space: true, corrupt: false }, ..self }
    }

    /// The id of the cluster that has answered.
    pub fn cluster_id(&self) -> u64 {
        self.cluster_id
    }

    /// Whether the member is in the cluster already, and continues with its data.
    pub fn keeps_data(&self) -> bool {
        self.resumed.is_some()
    }

    /// Waits for its turn, adds the learner and moves other data aside. Returns the learner's id
    /// and how to start it.
    ///
    /// # Errors
    /// See [`GrowError`].
    pub async fn add(
        &self,
        report: Report<'_>,
        _: &Permit,
    ) -> Result<(u64, MemberStart), GrowError> {
        let _ = self.lock.set(self.directories.lock()?);
        if let Some(resumed) = &self.resumed {
            return Ok(resumed.clone());
        }
        let note = |may_have| self.has_added.store(may_have, Ordering::Relaxed);
        let add = async |narrator| self.steps(narrator).ensure_added(&self.member, note).await;
        let (added, all) = narrate(report, add).await?;
        self.directories.make_room()?;
        self.has_made_room.store(true, Ordering::Relaxed);
        Ok((added.id, MemberStart::of(&self.member, added.id, &all)))
    }

    /// While the member runs: waits until the voters have reached it and it has caught up, promotes
    /// it and compares the data. `has_dialled` says whether a member has connected to it.
    ///
    /// # Errors
    /// See [`GrowError`].
    pub async fn finish(
        &self,
        id: u64,
        has_dialled: impl Fn(u64) -> bool,
        report: Report<'_>,
    ) -> Result<(), GrowError> {
        let reach = async |_: &Member, voters: &[Member]| {
            voters.iter().find(|voter| !has_dialled(voter.id)).map_or(Reach::Confirmed, |voter| {
                let urls = self.member.peer_urls.join(", ");
                Reach::Failed(format!("member {} has not connected to {urls}", display_name(voter)))
            })
        };
        let finish = async |narrator| {
            let steps = self.steps(narrator);
            steps.wait_reachable(&self.member, id, reach).await?;
            steps.wait_joined(&self.member, id, async || Ok(())).await?;
            steps.promote(&self.member, id).await?;
            self.has_vote.store(true, Ordering::Relaxed);
            steps.check_equal_data().await.map(drop)
        };
        narrate(report, finish).await
    }

    /// Whether the member is known to have its vote.
    pub fn has_vote(&self) -> bool {
        self.has_vote.load(Ordering::Relaxed)
    }

    /// Whether the member is known to have no vote, so that it can be stopped without harm.
    pub async fn has_no_vote(&self, id: u64) -> bool {
        let all = super::members(&self.client).await;
        all.is_ok_and(|all| all.iter().all(|it| it.id != id || it.is_learner))
    }

    /// After a failure, when the server has stopped: removes the learner that this run has added,
    /// and leaves the directories as they were. Returns what became of the member, as a sentence.
    ///
    /// # Errors
    /// See [`GrowError`].
    pub async fn withdraw(&self, report: Report<'_>) -> Result<Option<String>, GrowError> {
        if self.lock.get().is_none() {
            return Ok(None);
        }
        let outcome = self.take_back(report).await;
        self.directories.remove_created();
        outcome
    }

    async fn take_back(&self, report: Report<'_>) -> Result<Option<String>, GrowError> {
        let has_added = self.has_added.load(Ordering::Relaxed);
        if !has_added && self.resumed.is_none() && !self.has_made_room.load(Ordering::Relaxed) {
            return Ok(None);
        }
        let remove = async |narrator| {
            let is_own = |it: &Member| is_same(it, &self.member);
            self.steps(narrator).remove(is_own, |it| has_added && it.is_learner).await
        };
        Ok(Some(match narrate(report, remove).await? {
            Some(kept) if kept.is_learner => format!(
                "Learner {0} was added before and stays. Run this again, or remove it with \
                 `holdfast ctl member remove {0}`.",
                ids::hex(kept.id)
            ),
            Some(_) => "The member has its vote; start it again soon.".to_owned(),
            None if has_added => {
                if self.has_made_room.load(Ordering::Relaxed) {
                    self.directories.undo()?;
                }
                "The learner is removed; the cluster and the directories are as before.".to_owned()
            }
            None => "It is not a member of the cluster.".to_owned(),
        }))
    }
}

fn check_versions(statuses: &[StatusResponse]) -> Result<(), String> {
    let Some(old) = statuses.iter().find(|status| is_before(&status.version, V3_5)) else {
        return Ok(());
    };
    Err(format!(
        "the bundled server cannot run in a cluster with etcd {}; add a member of that version \
         with `holdfast grow`, or first upgrade all members to 3.5",
        old.version
    ))
}

/// A login needs a quorum, and the quorum may need the member in these directories.
fn needed_for_login(error: &GrowError, dirs: &MemberDirs) -> GrowError {
    GrowError::Blocked(format!(
        "{error}. If the member in {} has got its vote, the cluster may have no quorum without it: \
         start it with `holdfast server`, its directories, URLs and certificates",
        dirs.data().display()
    ))
}

impl fmt::Display for Join {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let NewMember { name, peer_urls, .. } = &self.member;
        writeln!(f, "Join the cluster as {name} at {}", peer_urls.join(", "))?;
        for (old, new) in &self.directories.moves {
            writeln!(f, "  move {} to {}", old.display(), new.display())?;
        }
        match &self.resumed {
            Some((_, start)) => write!(
                f,
                "  already member {}: start on its data, promote if need be, compare data",
                start.id
            ),
            None => write!(
                f,
                "  add as a learner, start, receive {}, promote, compare data",
                text::bytes(self.quota.database_bytes)
            ),
        }
    }
}

//! Growing from the new member's side: this machine adds itself to a running cluster.
//!
//! Invariants:
//! - Data in the member's directories is used only if it belongs to a present member with this
//!   peer URL. Any other data is moved aside, never deleted, and only when the cluster is healthy.
//! - A member that has started before never starts again without its data.

use std::fmt;
use std::path::{Path, PathBuf};

use holdfast_api::client::Client;
use holdfast_api::etcdserverpb::MemberListRequest;
use holdfast_bolt::MapError;
use holdfast_core::bootstrap::{MemberDirs, SurveyError, read_cluster_buckets, survey};
use holdfast_core::disk::FileSystem;
use holdfast_core::ids;

use super::plan::is_same;
use super::{
    AskOperator, Grow, GrowError, GrowEvent, GrowPlan, GrowRequest, MemberStart, NewMember, members,
};
use crate::text;

/// A join that is planned.
#[derive(Debug)]
pub struct Join {
    request: GrowRequest,
    member: NewMember,
    client: Client,
    /// The member's id and start, if it continues with its own data.
    resumed: Option<(u64, MemberStart)>,
    /// Directories with other data, and their new names.
    moves: Vec<(PathBuf, PathBuf)>,
    /// The size of the database that the member will receive.
    pub database_bytes: u64,
}

impl Join {
    /// Looks at the cluster and at the directories, and changes nothing.
    ///
    /// # Errors
    /// See [`GrowError`].
    pub async fn plan(
        client: holdfast_api::client::ClientConfig,
        member: NewMember,
        dirs: &MemberDirs,
        now_ms: i64,
    ) -> Result<Join, GrowError> {
        let own = local_ids(dirs)?;
        let request =
            GrowRequest { client, members: vec![member.clone()], deadlines: Default::default() };
        let client = Client::connect(request.client.clone()).await?;
        // Not linearizable: the cluster may need this very member for its quorum.
        let listed = client.cluster().member_list(MemberListRequest { linearizable: false }).await;
        let listed = client.check("MemberList", listed)?;
        let cluster_id = listed.header.map_or(0, |header| header.cluster_id);
        let is_own = |id| own == Some((cluster_id, id));
        let mut join =
            Join { request, member, client, resumed: None, moves: Vec::new(), database_bytes: 0 };
        let refuse = |reason| GrowError::Wanted { name: join.member.name.clone(), reason };
        if let Some(own) = listed.members.iter().find(|it| is_own(it.id)) {
            if !is_same(own, &join.member) {
                return Err(refuse(format!(
                    "{} belongs to member {} at {}",
                    dirs.data().display(),
                    ids::hex(own.id),
                    own.peer_urls.join(", ")
                )));
            }
            join.resumed = Some((own.id, MemberStart::of(&join.member, own.id, &listed.members)));
            return Ok(join);
        }
        let all = members(&join.client).await?;
        GrowPlan::make(&all, &join.request.members)?;
        if let Some(old) = all.iter().find(|it| is_same(it, &join.member) && !it.name.is_empty()) {
            return Err(refuse(format!(
                "it is a member already, but {} does not have its data; first run `holdfast ctl member remove {}`",
                dirs.data().display(),
                ids::hex(old.id)
            )));
        }
        let separate_log =
            Some(dirs.wal().to_owned()).filter(|wal| !wal.starts_with(dirs.member()));
        for old in separate_log.into_iter().chain([dirs.member()]).filter(|dir| has_entries(dir)) {
            let name = old.file_name().unwrap_or_default().to_string_lossy();
            let new = old.with_file_name(format!("{name}.before-join-{}", text::file_time(now_ms)));
            join.moves.push((old, new));
        }
        let status =
            join.client.maintenance().status(holdfast_api::etcdserverpb::StatusRequest {}).await;
        join.database_bytes = join.client.check("Status", status)?.db_size.unsigned_abs();
        Ok(join)
    }

    /// Moves other data aside and adds the learner. Returns its id and how to start it.
    ///
    /// # Errors
    /// See [`GrowError`].
    pub async fn add(
        &self,
        report: &mut (dyn FnMut(GrowEvent) + Send),
    ) -> Result<(u64, MemberStart), GrowError> {
        if let Some(resumed) = &self.resumed {
            return Ok(resumed.clone());
        }
        let starter = &mut AskOperator(|_: &MemberStart| {});
        let mut work =
            Grow { request: &self.request, client: self.client.clone(), starter, report };
        work.wait_healthy().await?;
        for (old, new) in &self.moves {
            std::fs::rename(old, new).map_err(|error| {
                GrowError::Directory(format!("cannot move {} aside: {error}", old.display()))
            })?;
        }
        let (added, all) = work.ensure_added(&self.member).await?;
        Ok((added.id, MemberStart::of(&self.member, added.id, &all)))
    }

    /// While the member runs: waits until it has caught up, promotes it and compares the data.
    ///
    /// # Errors
    /// See [`GrowError`].
    pub async fn finish(
        &self,
        id: u64,
        report: &mut (dyn FnMut(GrowEvent) + Send),
    ) -> Result<(), GrowError> {
        let starter = &mut AskOperator(|_: &MemberStart| {});
        let mut work =
            Grow { request: &self.request, client: self.client.clone(), starter, report };
        work.wait_joined(&self.member).await?;
        work.promote(&self.member, id).await?;
        work.check_equal_data().await.map(drop)
    }
}

impl fmt::Display for Join {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "Join the cluster as {} at {}",
            self.member.name,
            self.member.peer_urls.join(", ")
        )?;
        for (old, new) in &self.moves {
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
                text::bytes(self.database_bytes)
            ),
        }
    }
}

/// The cluster id and member id of the data in the directories. Damaged data is nobody's.
fn local_ids(dirs: &MemberDirs) -> Result<Option<(u64, u64)>, GrowError> {
    if matches!(read_cluster_buckets(&dirs.db()), Err(SurveyError::Map(MapError::InUse { .. }))) {
        return Err(GrowError::Directory(format!(
            "etcd is running on {}; stop it first",
            dirs.data().display()
        )));
    }
    match survey(&FileSystem, dirs) {
        Ok(facts) => {
            Ok(facts.log.map(|log| (log.summary.metadata.cluster_id, log.summary.metadata.node_id)))
        }
        Err(error @ SurveyError::Disk { .. }) => Err(GrowError::Directory(error.to_string())),
        Err(_) => Ok(None),
    }
}

fn has_entries(dir: &Path) -> bool {
    std::fs::read_dir(dir).is_ok_and(|mut entries| entries.next().is_some())
}

//! Compares this node's data with another member's, by HashKV.
//!
//! Ids prove nothing: members that were wiped, or restored by `etcdutl`, get their old ones. Raft
//! may then take a member with the old data for one that only lags, and both histories mix.

use std::time::Duration;

use holdfast_api::client::{Client, ClientConfig};
use holdfast_api::etcdserverpb::HashKvRequest;
use holdfast_core::bootstrap::MemberDirs;
use holdfast_core::database::DatabaseFacts;
use holdfast_core::hashkv::HashScope;
use holdfast_policies::outcome::{Caveat, Kind};
use tokio::time::timeout;

use crate::grow;
use crate::member::check::{hashkv_of, open_database};
use crate::read::fetch::blocking;
use crate::recover::RecoverError;
use crate::recover::decide::{Data, Other, Situation};
use crate::recover::machine::probe::{TIMEOUT, connection};

/// How long a member may take to hash its database.
const HASH: Duration = Duration::from_secs(60);

fn client(login: &ClientConfig, url: &str) -> Option<Client> {
    Client::lazy(ClientConfig { request_timeout: HASH, ..connection(login, url) }).ok()
}

/// The caveat that none of these members could be compared with this node.
pub(crate) fn not_compared(names: &[&str]) -> Option<Caveat> {
    (!names.is_empty()).then(|| { let text = format!(
            "this node's data was not compared with that of {}: no HashKV came within {} s, or \
             this login may not ask for it. Compare them with `holdfast ctl endpoint hashkv --cluster`",
            names.join(", "),
            HASH.as_secs()); Caveat::new(Kind::MemberNotCompared, text)
    })
}

/// The same for the members that the survey has found to serve beside this node.
pub(crate) fn lacking(situation: &Situation) -> Option<Caveat> {
    let id = situation.local.related()?.cluster_id;
    let is_fellow = |it: &&Other| it.seen.living().is_some_and(|it| it.cluster_id == id);
    let fellows = Vec::from_iter(situation.others.iter().filter(is_fellow));
    let names = Vec::from_iter(fellows.iter().map(|it| it.name.as_str()));
    not_compared(&names).filter(|_| fellows.iter().all(|it| it.agrees.is_none()))
}

/// Whether two members that run have the same records, as far as both go. `None`: it is unknown.
pub(crate) async fn of_running(login: &ClientConfig, urls: [&str; 2]) -> Option<bool> {
    for [first, second] in [urls, [urls[1], urls[0]]] {
        let Some(revision) = agreed_revision(login, first).await else { break };
        if is_behind(login, second, revision).await {
            return Some(false);
        }
    }
    grow::have_equal_data([client(login, urls[0])?, client(login, urls[1])?]).await
}

/// The same for this node's database and the member at `url`, of which `theirs` was seen.
pub(crate) async fn of_stopped(
    login: &ClientConfig,
    dirs: &MemberDirs,
    (url, theirs): (&str, &Data),
) -> Option<bool> {
    let path = dirs.db();
    let read = blocking(move || {
        let facts = open_database(&path).ok().and_then(|db| DatabaseFacts::read(&db).ok());
        Ok::<_, RecoverError>(facts.map(|it| (it.revision, it.meta.marks.effective())))
    });
    let ((own, compacted), client) = (read.await.ok()??, client(login, url)?);
    let revision = own.min(theirs.revision);
    let answer = client.maintenance().hash_kv(HashKvRequest { revision }).await;
    let answer = client.check("HashKV", answer).ok()?;
    let (scope, path) =
        (HashScope { revision, compact_revision: answer.compact_revision }, dirs.db());
    if scope.compact_revision < compacted {
        return None;
    }
    let hash = blocking(move || {
        Ok::<_, RecoverError>(open_database(&path).and_then(|db| hashkv_of(&db, scope)).ok())
    });
    Some(hash.await.ok()?? == answer.hash)
}

/// Whether the cluster at `url` has a quorum and has not reached `revision`. A member of it cannot
/// be ahead of it.
pub(crate) async fn is_behind(login: &ClientConfig, url: &str, revision: i64) -> bool {
    agreed_revision(login, url).await.is_some_and(|it| it < revision)
}

/// Whether the member at `url` has not come from `revision` by writes, each of which takes an entry
/// of the raft log. Then a restore has raised its revision, and compacted what could be compared.
pub(crate) async fn is_raised_above(login: &ClientConfig, url: &str, revision: i64) -> bool {
    let Some(client) = client(login, url) else { return false };
    let Ok(Ok(status)) = timeout(TIMEOUT, client.members()[0].status()).await else { return false };
    let gained = status.header.map_or(0, |header| header.revision.saturating_sub(revision));
    // The two numbers are not of the same instant.
    u64::try_from(gained).is_ok_and(|gained| gained / 2 > status.raft_index)
}

/// The revision of a linearizable read; `None` without a quorum.
async fn agreed_revision(login: &ClientConfig, url: &str) -> Option<i64> {
    let header = timeout(TIMEOUT, client(login, url)?.members()[0].linearizable_header()).await;
    Some(header.ok()?.ok()?.revision)
}

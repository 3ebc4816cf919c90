//! Compares two members that serve: keys, users and member lists. It needs only their peer ports,
//! because an old volume may have another password.

use crate::context::Context;
use crate::state::{Data, MemberState, Server};
use crate::survey;
use anyhow::{Context as _, anyhow, bail, ensure};
use holdfast_agent::etcd::member_data::have_same_users;
use std::collections::BTreeSet;
use std::time::Duration;

/// How long a member may take to hash a large database, beyond `etcd.requestTimeout`.
const HASH_TIMEOUT: Duration = Duration::from_secs(50);

/// Whether `other` has the data of this member.
///
/// # Errors
/// Why that is not known.
pub(crate) async fn is_equal(
    context: &Context,
    other: &MemberState,
    url: &str,
) -> anyhow::Result<bool> {
    let before = serving(context.status.state().await)?;
    let answer = survey::answer_of(context, &other.name, url.to_owned()).await;
    let answer = answer.map_err(|silence| anyhow!(silence.reason))?;
    ensure!(answer.process_id == other.process_id, "it has restarted");
    let theirs = serving(answer)?;
    let after = serving(context.status.state().await)?;
    ensure!(members(&before) == members(&after), "the members have just changed");
    if !lies_between(&before, &theirs, &after) || has_other_users(context, &after, other).await {
        return Ok(false);
    }
    let server = &context.settings.server;
    let own_urls = server.advertise_peer_urls.iter().chain(&server.listen_peer_urls);
    let own_urls = Vec::from_iter(own_urls.map(ToString::to_string));
    let peers =
        context.peers.with_timeout(context.settings.agent.etcd.request_timeout + HASH_TIMEOUT);
    // For the revision of its last compaction, a member may answer with a remembered hash, unless
    // it is asked for its newest. The members hash in turn, because upstream's blocks its writes.
    for revision in [theirs.revision, 0] {
        let own = peers.hashkv(&own_urls, after.cluster_id, revision).await?;
        let found = peers.hashkv(&[url.to_owned()], after.cluster_id, revision).await?;
        if (own.revision, own.compact_revision) == (found.revision, found.compact_revision) {
            return Ok(own.hash == found.hash);
        }
    }
    bail!("they have compacted different revisions")
}

/// Two histories may have changed their users equally often. Only a login shows that.
async fn has_other_users(context: &Context, own: &Data, other: &MemberState) -> bool {
    let Some(theirs) = other.data().filter(|_| own.auth_revision > Some(1)) else { return false };
    let pair = [context.status.get().state.entry(own), other.entry(theirs)];
    let are_same = have_same_users(&context.settings.agent.etcd, pair.each_ref()).await;
    if let Err(reason) = &are_same {
        tracing::warn!(reason, "The users are compared only by their revision.");
    }
    are_same == Ok(false)
}

fn serving(member: MemberState) -> anyhow::Result<Data> {
    let data = member.disk.into_data().filter(|_| member.server == Server::Serving);
    data.with_context(|| format!("{} has no quorum", member.name))
}

fn members(data: &Data) -> BTreeSet<(u64, bool)> {
    data.members.iter().map(|member| (member.id, member.is_learner)).collect()
}

/// Each answer has followed a linearizable read, so in one history they are in this order.
fn lies_between(before: &Data, other: &Data, after: &Data) -> bool {
    let users = [before, other, after].map(|data| data.auth_revision);
    [before.revision, other.revision, after.revision].is_sorted()
        && users.into_iter().flatten().is_sorted()
        && members(other) == members(after)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::Peer;

    #[test]
    fn writes_between_the_answers_are_no_difference() {
        let data = |revision, auth_revision| Data { revision, auth_revision, ..Data::default() };
        let fits = |other| lies_between(&data(5, Some(2)), &other, &data(7, Some(3)));
        assert!([data(5, Some(2)), data(7, Some(3)), data(6, None)].into_iter().all(fits));
        let peer = Peer { id: 1, name: String::new(), peer_urls: Vec::new(), is_learner: true };
        let grown = Data { members: vec![peer], ..data(5, None) };
        let others = [data(4, None), data(8, None), data(6, Some(1)), data(6, Some(4)), grown];
        assert!(!others.into_iter().any(fits));
    }
}

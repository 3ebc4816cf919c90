//! Asks the members for HashKV at the revision of a stream.
//!
//! An answer is compared only if it is for that revision and its compaction revision lies between
//! the stream's and that revision (C of the stream ≤ C of the answer ≤ R), because the stream can
//! be hashed only in that range. A member remembers the hashes of its last compactions and answers
//! for such a revision with an earlier one. A member that lags has an earlier one, too. In both
//! cases another member is asked.

use crate::etcd::member::Choice;
use holdfast_api::client::{Client, ClientError, Member};
use holdfast_api::etcdserverpb::{HashKvRequest, HashKvResponse};
use holdfast_vault::proto::HashKv;
use std::collections::BTreeSet;

/// Asks the member that gave the stream for its hash at `revision`, and the others only if it gives
/// no usable one.
pub async fn ask(
    client: &Client,
    choice: &Choice,
    (revision, compacted): (i64, i64),
) -> Option<HashKv> {
    let others = choice.others.iter().filter(|one| one.usable).map(|one| &one.endpoint);
    let mut reasons = Vec::new();
    for endpoint in [&choice.endpoint].into_iter().chain(others) {
        let answer = async { ask_one(client.member(endpoint)?, revision).await };
        let answer = answer.await.map_err(|error| error.to_string());
        match answer.and_then(|answer| usable(&answer, revision, compacted)) {
            Ok(hash) => {
                tracing::debug!(endpoint, revision, "Received a HashKV to compare with.");
                return Some(hash);
            }
            Err(reason) => reasons.push(format!("{endpoint}: {reason}")),
        }
    }
    let reason = reasons.join("; ");
    tracing::warn!(reason, "No member gave a usable HashKV; it is not compared in this backup.");
    None
}

/// A member's hash at a revision; 0: at its newest.
pub async fn of_member(member: &Member, revision: i64) -> Result<HashKv, ClientError> {
    let answer = ask_one(member, revision).await?;
    // etcd 3.5 names the revision only in the header.
    let named = [revision, answer.hash_revision].into_iter().find(|revision| *revision > 0);
    let revision = named.unwrap_or(answer.header.unwrap_or_default().revision);
    Ok(HashKv { revision, compact_revision: answer.compact_revision, hash: answer.hash })
}

/// A member's hash of all confirmed writes, for its present compaction. `None`: it has none.
///
/// etcd remembers the hashes of its compactions, each for the compaction before. It answers with
/// one if that revision is named, and after `Compact(0)` if no revision is named.
pub(crate) async fn current(member: &Member) -> Result<Option<HashKv>, ClientError> {
    let revision = member.linearizable_header().await?.revision;
    let compacted = super::continuity::compact_revision(member, -1, revision).await?;
    let hash = of_member(member, if compacted < revision { revision } else { 0 }).await?;
    Ok((hash.compact_revision >= compacted).then_some(hash))
}

/// What every member but `first` answers for its hash at the revision of `hash`, for the operator
/// who must find the wrong one.
pub(crate) async fn other_hashes(client: &Client, first: &Choice, hash: &HashKv) -> Vec<String> {
    let mut texts = Vec::new();
    let mut answered_ids = BTreeSet::from([first.status.member_id]);
    for member in client.members().iter().filter(|member| member.endpoint() != first.endpoint) {
        let answer = ask_one(member, hash.revision).await;
        let header = answer.as_ref().ok().and_then(|answer| answer.header);
        if header.is_some_and(|header| !answered_ids.insert(header.member_id)) {
            // This URL belongs to a member that has answered already.
            continue;
        }
        let result = match answer {
            Ok(answer) if answer.compact_revision != hash.compact_revision => {
                format!("answers for compaction {}", answer.compact_revision)
            }
            Ok(answer) if answer.hash == hash.hash => "has the same hash".to_owned(),
            Ok(answer) => format!("has {:08x}", answer.hash),
            Err(error) => error.to_string(),
        };
        texts.push(format!("{} {result}", member.endpoint()));
    }
    texts
}

async fn ask_one(member: &Member, revision: i64) -> Result<HashKvResponse, ClientError> {
    let ask = async |revision| member.maintenance().hash_kv(HashKvRequest { revision }).await;
    let answer = ask(revision).await;
    // etcd 3.4 refuses to hash its compaction revision by number, even if that is its newest.
    if answer.as_ref().is_err_and(|status| status.message().ends_with("has been compacted"))
        && let Ok(newest) = ask(0).await
        && newest.get_ref().header.is_some_and(|header| header.revision == revision)
    {
        return Ok(newest.into_inner());
    }
    member.check("HashKV", answer)
}

/// Whether an answer can be compared with a stream of that revision and compaction revision.
fn usable(answer: &HashKvResponse, revision: i64, compacted: i64) -> Result<HashKv, String> {
    // etcd 3.5 does not report the hashed revision; it hashes the one it was asked for.
    if answer.hash_revision != 0 && answer.hash_revision != revision {
        return Err(format!("it hashed revision {}, not {revision}", answer.hash_revision));
    }
    let compact_revision = answer.compact_revision;
    if compact_revision < compacted {
        return Err(format!(
            "its answer is for compaction {compact_revision}, the snapshot is compacted at \
             {compacted}"
        ));
    }
    if compact_revision > revision {
        return Err(format!("its answer is for compaction {compact_revision}, beyond {revision}"));
    }
    Ok(HashKv { revision, compact_revision, hash: answer.hash })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_answers_in_the_streams_scope_are_usable() {
        let answer = |compact_revision, hash_revision| HashKvResponse {
            compact_revision,
            hash_revision,
            hash: 7,
            ..HashKvResponse::default()
        };
        let hash = HashKv { revision: 100, compact_revision: 50, hash: 7 };
        assert_eq!(usable(&answer(50, 100), 100, 50), Ok(hash));
        assert_eq!(usable(&answer(50, 0), 100, 50), Ok(hash), "3.5");
        assert_eq!(usable(&answer(60, 100), 100, 50).map(|hash| hash.compact_revision), Ok(60));
        assert_eq!(usable(&answer(-1, 100), 100, -1).map(|hash| hash.compact_revision), Ok(-1));
        for (compact, hashed, says) in
            [(49, 100, "compacted at 50"), (-1, 0, "-1"), (101, 100, "beyond")]
        {
            assert!(usable(&answer(compact, hashed), 100, 50).unwrap_err().contains(says));
        }
        assert!(usable(&answer(50, 99), 100, 50).unwrap_err().contains("99"));
    }
}

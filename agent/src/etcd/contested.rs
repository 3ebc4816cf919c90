//! Contested records: the bytes that a member sends differ from those in the vault. The other
//! members are asked for the record, and the majority decides which version is right.
//!
//! Every member keeps the record's bytes in its own database, so three independent copies rarely
//! fail in the same way. The member that gave the stream has a vote. The older copy in the vault
//! has none, because it came from one of the members.
//!
//! - A member has one vote, however many URLs it answers on. A member that cannot answer has none.
//! - Without a majority nothing is decided.
//! - Both versions are kept, whatever the verdict is.
//! - The vote comes before the commit. After a rollback, the older version among the source's later
//!   records would be a state that etcd never had.

use crate::etcd::member::Choice;
use holdfast_api::client::Member;
use holdfast_api::etcdserverpb::{RangeRequest, RangeResponse};
use holdfast_vault::format::Record;
use holdfast_vault::snapshot::contested::StoredVersion;
use prost::Message;
use std::collections::BTreeSet;

/// The version of a contested record that a member has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MemberVersion {
    /// The version that the vault had before, and that a restore uses.
    Older,
    /// The version in the current stream.
    Streamed,
    /// A different one.
    Another,
    /// The member gave no answer, for this reason.
    NoAnswer(String),
}

/// Which version is right.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Side {
    /// The vault's older copy. The member that gave the stream is corrupt.
    Older,
    /// The streamed one. The vault's older copy came from a corrupt member, or was rolled back.
    Streamed,
    /// No majority.
    Undecided,
}

/// The verdict, with the text for the snapshot's body, the alarm and the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Verdict {
    /// Which version is right.
    pub side: Side,
    /// The decision, and the version of each member.
    pub text: String,
}

impl Side {
    /// The value of the metric's label.
    pub fn label(self) -> &'static str {
        match self {
            Side::Older => "older",
            Side::Streamed => "streamed",
            Side::Undecided => "undecided",
        }
    }
}

/// Decides which version is right. `source` is the member that gave the stream; `others` are the
/// versions of the other members.
pub fn decide(source: &str, others: &[(String, MemberVersion)]) -> Verdict {
    let votes =
        |wanted: &MemberVersion| others.iter().filter(|(_, version)| version == wanted).count();
    // The source votes, too.
    let (older, streamed) = (votes(&MemberVersion::Older), votes(&MemberVersion::Streamed) + 1);
    // The majority counts all members, not only those that answered.
    let members = others.len() + 1;
    let needed = members / 2 + 1;
    let side = match () {
        () if older >= needed => Side::Older,
        () if streamed >= needed && !others.is_empty() => Side::Streamed,
        () => Side::Undecided,
    };
    let verdict = match side {
        Side::Older => format!(
            "{older} of {members} members have the version that a restore uses: {source} is \
             corrupt, replace that member"
        ),
        Side::Streamed => format!(
            "{streamed} of {members} members have the streamed version: the one in earlier \
             snapshots came from a corrupt member, or etcd was rolled back. A new timeline has \
             the present one"
        ),
        Side::Undecided => format!("no majority among {members} members"),
    };
    let list = others.iter().map(|(endpoint, version)| format!("{endpoint} {version}"));
    let list: Vec<String> = list.collect();
    let text = if list.is_empty() { verdict } else { format!("{verdict} ({})", list.join(", ")) };
    Verdict { side, text }
}

impl std::fmt::Display for MemberVersion {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            MemberVersion::Older => f.write_str("has the restored version"),
            MemberVersion::Streamed => f.write_str("has the streamed version"),
            MemberVersion::Another => f.write_str("has a third version"),
            MemberVersion::NoAnswer(why) => write!(f, "gave no answer: {why}"),
        }
    }
}

/// A record as it was streamed.
#[derive(Debug, Clone)]
pub struct Streamed {
    /// Its revision.
    pub revision: (i64, i64),
    /// Its key.
    pub key: Vec<u8>,
    /// The KeyValue message as it stands in the source's database.
    pub value: Vec<u8>,
}

/// Asks these `members` for a record and gives the verdict. `silent` is the number of further
/// members that cannot be reached. `newest` is a revision at which every member can be read if the
/// record's own is compacted.
pub(crate) async fn ask_voters(
    (members, silent): (&[Member], usize),
    source: &Choice,
    record: &Streamed,
    stored: &StoredVersion,
    newest: i64,
) -> Verdict {
    let unreached = MemberVersion::NoAnswer("it cannot be reached".to_owned());
    let mut others = vec![("a member".to_owned(), unreached); silent];
    let mut answered_ids = BTreeSet::from([source.status.member_id]);
    for member in members.iter().filter(|member| member.endpoint() != source.endpoint) {
        let answer = ask(member, record, newest).await;
        let header = answer.as_ref().ok().and_then(|answer| answer.header);
        if header.is_some_and(|header| !answered_ids.insert(header.member_id)) {
            tracing::debug!(
                endpoint = member.endpoint(),
                "This URL belongs to a member that has answered already."
            );
            continue;
        }
        let value = answer.and_then(|answer| found(&answer, record.revision.0));
        let version = match value {
            Ok(value) => compare(&value, record, stored),
            Err(why) => MemberVersion::NoAnswer(why),
        };
        others.push((member.endpoint().to_owned(), version));
    }
    decide(&source.endpoint, &others)
}

fn compare(value: &[u8], record: &Streamed, stored: &StoredVersion) -> MemberVersion {
    if value == record.value {
        return MemberVersion::Streamed;
    }
    let (main, sub) = record.revision;
    match stored.equals(&Record { main, sub, tombstone: false, value }) {
        true => MemberVersion::Older,
        false => MemberVersion::Another,
    }
}

/// Reads the record of that revision from the member itself, without the quorum.
async fn ask(member: &Member, record: &Streamed, newest: i64) -> Result<RangeResponse, String> {
    let mut last = String::new();
    for revision in [record.revision.0, newest] {
        let request = RangeRequest {
            key: record.key.clone(),
            revision,
            serializable: true,
            ..RangeRequest::default()
        };
        let answer = member.kv().range(request).await;
        match member.check("Range", answer) {
            Ok(answer) => return Ok(answer),
            Err(error) => last = error.to_string(),
        }
    }
    Err(last)
}

fn found(answer: &RangeResponse, revision: i64) -> Result<Vec<u8>, String> {
    match answer.kvs.first() {
        Some(kv) if kv.mod_revision == revision => Ok(kv.encode_to_vec()),
        Some(kv) => Err(format!("it has revision {} of that key", kv.mod_revision)),
        None => Err("it has no such key".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn side(others: &[MemberVersion]) -> Side {
        let others: Vec<(String, MemberVersion)> = others
            .iter()
            .cloned()
            .enumerate()
            .map(|(at, version)| (format!("m{at}"), version))
            .collect();
        decide("source", &others).side
    }

    #[test]
    fn a_majority_of_all_members_decides() {
        let nothing = || MemberVersion::NoAnswer("away".to_owned());
        // A cluster of three: the source and two others.
        assert_eq!(side(&[MemberVersion::Older, MemberVersion::Older]), Side::Older);
        assert_eq!(side(&[MemberVersion::Streamed, MemberVersion::Older]), Side::Streamed);
        assert_eq!(side(&[MemberVersion::Streamed, nothing()]), Side::Streamed);
        assert_eq!(side(&[MemberVersion::Older, nothing()]), Side::Undecided);
        assert_eq!(side(&[MemberVersion::Older, MemberVersion::Another]), Side::Undecided);
        assert_eq!(side(&[nothing(), nothing()]), Side::Undecided);
        // Of five, three are needed.
        assert_eq!(
            side(&[MemberVersion::Older, MemberVersion::Older, MemberVersion::Older, nothing()]),
            Side::Older
        );
        let split =
            [MemberVersion::Older, MemberVersion::Older, MemberVersion::Streamed, nothing()];
        assert_eq!(side(&split), Side::Undecided);
        assert_eq!(
            side(&[MemberVersion::Streamed, MemberVersion::Streamed, nothing(), nothing()]),
            Side::Streamed
        );
        // With fewer than two other members, the older version can have no majority.
        assert_eq!(side(&[]), Side::Undecided);
        assert_eq!(side(&[MemberVersion::Older]), Side::Undecided);
        assert_eq!(side(&[MemberVersion::Streamed]), Side::Streamed);
    }

    #[test]
    fn the_verdict_names_the_corrupt_member_and_every_version() {
        let others = [
            ("http://b".to_owned(), MemberVersion::Older),
            ("http://c".to_owned(), MemberVersion::Older),
        ];
        let text = decide("http://a", &others).text;
        assert!(text.contains("http://a is corrupt"), "{text}");
        assert!(text.contains("http://c has the restored version"), "{text}");
    }

    #[test]
    fn an_answer_for_another_revision_does_not_count() {
        let kv = |mod_revision| holdfast_api::mvccpb::KeyValue {
            key: b"k".to_vec().into(),
            mod_revision,
            ..Default::default()
        };
        let answer = |kvs| RangeResponse { kvs, ..RangeResponse::default() };
        assert!(found(&answer(vec![kv(7)]), 7).is_ok());
        assert!(found(&answer(vec![kv(8)]), 7).unwrap_err().contains("revision 8"));
        assert!(found(&answer(vec![]), 7).is_err());
    }
}

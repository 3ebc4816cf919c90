//! What can go wrong in a sequence, and the words by which an alarm names it.

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Cause {
    /// Another cluster writes to the same vault.
    Rival,
    /// After a restore too little is left that the vault knows, as in a cluster that lost its data.
    Emptied,
    /// The agents' clock was set.
    Clock,
    /// The vault went back: an older copy, or a replica that may have been behind, took its place.
    Promotion,
    /// A drill failed on a lost object.
    FailedDrill,
    /// An object was moved to an archive class. It counts as a loss too.
    Archive,
    /// A store lost an object.
    Loss,
    /// etcd may have compacted revisions before an agent stored them.
    Gap,
    /// The cluster was restored or rolled back.
    NewHistory,
    /// etcd ran without its data for a while.
    Wiped,
    /// A node lacked a file for a while.
    LostFile,
    /// etcd was down for a while.
    Outage,
    /// The key file got a new first key.
    Rotation,
    /// The key file had none of the vault's keys for a while.
    ForeignKeys,
    /// The nodes have had different files.
    Disagreement,
    /// A member has skipped a write.
    Diverged,
    /// The database has filled its quota.
    Full,
    /// The users have changed.
    Users,
    /// No agent ran for a while, as at the beginning of each sequence.
    NoWriter,
}

/// From the tables in docs/reference/messages.md.
const WORDS: &[(Cause, &[&str])] = &[
    (Cause::Emptied, &["this is not the cluster in the vault"]),
    (Cause::Wiped, &["this is not the cluster in the vault"]),
    (Cause::LostFile, &["the vault lacks files of this node"]),
    (Cause::Rival, &["--take-over"]),
    (Cause::Clock, &["clock", "in the future"]),
    (Cause::Promotion, &["rolled back or lost writes", "the chain was replaced"]),
    (Cause::Promotion, &["it lacks commit"]),
    (Cause::FailedDrill, &["the last drill"]),
    (Cause::Archive, &["archive"]),
    (Cause::Loss, &["is missing", "are missing", "damaged", "lost", "is broken", "incomplete"]),
    (Cause::Loss, &["does not exist in the store", "is empty", "but should have", ", not to "]),
    (Cause::Loss, &["there is no vault", "is no longer at", "--rebuild-root", "has a gap"]),
    (Cause::Loss, &["no wrapped key", "cannot be restored", "cannot restore all of its window"]),
    (Cause::Loss, &["it lacks commit"]),
    (Cause::Gap, &["are missing in the revision log", "compacted"]),
    (
        Cause::NewHistory,
        &["history differs", "does not continue", "is behind the vault", "another history"],
    ),
    (Cause::Outage, &["cannot follow etcd", "no member can give", "cannot take over the"]),
    (Cause::Outage, &["check that the member runs", "had no quorum"]),
    (Cause::Rotation, &["the first key"]),
    (Cause::ForeignKeys, &["none of its keys", "Configured keys:", "keys do not open"]),
    (Cause::Disagreement, &["is not kept current", "no agent copies to it"]),
    (Cause::Diverged, &["differs from the majority"]),
    (Cause::NoWriter, &["its agent does not write it"]),
];

/// The kinds of `holdfast_problems` that need one of these causes, whatever their words are. Most
/// other kinds say what fails, and not why.
pub(crate) const KINDS: &[(&str, &[Cause])] = &[
    ("clock_skew", &[Cause::Clock]),
    ("corrupt_cluster", &[Cause::Diverged]),
    ("damaged_member", &[Cause::Diverged]),
    ("hook_program", &[]),
    ("thread", &[]),
];

/// The causes that a message names.
pub(crate) fn named_in(message: &str) -> impl Iterator<Item = Cause> {
    let is_named = |words: &[&str]| words.iter().any(|word| message.contains(word));
    WORDS.iter().filter(move |(_, words)| is_named(words)).map(|(cause, _)| *cause)
}

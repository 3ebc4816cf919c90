//! What each change in the history of an object was, and who wrote it.

use holdfast_kube::Object;
use holdfast_kube::deletions::is_going;
use holdfast_kube::revert::is_status_change;

use crate::read::browse::KeyChange;

/// A change, and the object after it if that exists and can be read.
pub type Version = (KeyChange, Option<Object>);

/// What a change did.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StepKind {
    /// It made the key.
    Create,
    /// It changed the value.
    Update,
    /// It began the deletion.
    Terminate,
    /// It removed the key.
    Delete,
}

/// A change beside the one before it.
pub struct Step<'a> {
    /// What it did.
    pub kind: StepKind,
    /// Otherwise the vault lacks the changes just before it.
    pub follows: bool,
    /// The field managers that wrote it.
    pub writers: Vec<String>,
    /// The last known version of the same object before it.
    pub before: Option<&'a Object>,
    /// Whether both sides are known.
    pub is_comparable: bool,
}

impl StepKind {
    /// Its name in lists.
    pub fn word(self) -> &'static str {
        match self {
            StepKind::Create => "create",
            StepKind::Update => "update",
            StepKind::Terminate => "terminate",
            StepKind::Delete => "delete",
        }
    }
}

impl<'a> Step<'a> {
    /// `earlier` is the next older version that the vault has.
    pub fn new((change, after): &Version, earlier: Option<&'a Version>) -> Step<'a> {
        let is_new = change.entry.version == 1;
        let earlier = earlier.filter(|it| change.continues(&it.0));
        let before = earlier.and_then(|it| it.1.as_ref());
        let follows = is_new
            || earlier
                .is_some_and(|it| change.deleted || it.0.entry.version + 1 == change.entry.version);
        let kind = match after {
            _ if change.deleted => StepKind::Delete,
            _ if is_new => StepKind::Create,
            Some(after) if is_going(after) && before.is_some_and(|it| !is_going(it)) => {
                StepKind::Terminate
            }
            _ => StepKind::Update,
        };
        let writers =
            after.as_ref().map(|it| it.writers(before.filter(|_| follows))).unwrap_or_default();
        let is_comparable = (is_new || before.is_some()) && (change.deleted || after.is_some());
        Step { kind, follows, writers, before, is_comparable }
    }
}

/// Whether a list without changes of the status leaves this one out.
/// A change after a gap is kept, since the line about the gap belongs to it.
pub fn changes_only_status((change, after): &Version, earlier: Option<&Version>) -> bool {
    let follows = |(earlier, _): &&Version| {
        earlier.timeline == change.timeline && earlier.entry.version + 1 == change.entry.version
    };
    let before = earlier.filter(follows).and_then(|(_, before)| before.as_ref());
    before.zip(after.as_ref()).is_some_and(|(before, after)| is_status_change(before, after))
}

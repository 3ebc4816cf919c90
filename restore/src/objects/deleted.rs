//! The list of deletions of objects, and the commands that undo them.

use std::collections::BTreeSet;

use holdfast_kube::deletions::{Deletion, Fate, GoneIn, Pause, Timeline, Trace, choice};
use holdfast_kube::layout::{CLAIMS, NAMESPACES, Place, VOLUMES};
use holdfast_kube::print::{release_title, title, type_name};
use holdfast_kube::state::Reader;
use holdfast_policies::outcome::{Caveat, Kind, Noted};
use holdfast_vault::log::Writes;

use super::choice::{GUESSED, period_options};
use super::search::listed;
use crate::read::past::{Past, Wanted, Window};
use crate::read::point::PointError;
use crate::support::shell::{shell_line, shell_word};
use crate::support::text;

/// The most objects that a line names.
const NAMED: usize = 2;
/// The most volumes that one command names.
const VOLUMES_PER_COMMAND: usize = 50;
const RETAIN: &str = r#"{"spec":{"persistentVolumeReclaimPolicy":"Retain"}}"#;

/// Which deletions are listed.
#[derive(Debug, Clone, Copy)]
pub struct Filter<'a> {
    /// Those from this time on, and older ones that still endanger a volume.
    pub since_ms: i64,
    /// Only those that took something from this namespace.
    pub namespace: Option<&'a str>,
    /// Also those by controllers.
    pub all: bool,
}

/// A list of deletions.
pub struct Listing<'a> {
    /// Its entries, oldest first.
    pub shown: Vec<&'a Deletion<'a>>,
    /// How many deletions by controllers are left out.
    pub routine: usize,
    /// The entries that lie close together.
    pub runs: Vec<Vec<&'a Deletion<'a>>>,
}

/// Why no undelete is offered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum NoUndelete {
    /// A controller has deleted it.
    #[error("controllers delete such objects in their daily work")]
    Routine,
    /// No state has it, other than terminating.
    #[error("the backup has no version from before the deletion")]
    Unknown,
}

/// Reads what a list from this time on needs.
pub async fn read(past: &Past<'_>, reader: &Reader, since_ms: i64) -> Result<Timeline, PointError> {
    past.search(&listed(reader), Window::since(since_ms), |_| true).await
}

/// The disks that Kubernetes is about to destroy.
#[derive(Debug, Clone, Default)]
pub struct DisksAtRisk {
    /// How many there are.
    pub count: usize,
    /// Whether the deletion of a claim has ended before the time that was searched.
    pub has_older: bool,
    /// Set if there may be more.
    pub warning: Option<String>,
}

fn unreadable_volumes(timeline: &Timeline) -> Option<String> {
    let count = Some(timeline.unreadable_volumes()).filter(|count| *count > 0)?;
    let volumes = text::count(count, "volume");
    Some(format!(
        "{volumes} cannot be read, so a disk at risk may be missing; `holdfast kube get pv` says why"
    ))
}

fn released_earlier(volumes: &[&Place]) -> String {
    let disks = match volumes {
        [one] => format!("the disk of volume {} is about to be destroyed, since its PVC", one.name),
        _ => format!("{} disks are about to be destroyed, since their PVCs", volumes.len()),
    };
    let command = retaining(volumes.iter().map(|volume| volume.name.as_str()));
    let object = if volumes.len() == 1 { "it" } else { "them" };
    format!("{disks} went before these deletions. To keep {object}: {command}")
}

/// Finds those disks, with the deletions since `since_ms` and those that have not ended.
/// `None`: no claim, volume or namespace was written since `known_ms`, so the last answer holds.
pub async fn disks_at_risk(
    past: &Past<'_>,
    reader: &Reader,
    since_ms: i64,
    known_ms: Option<i64>,
) -> Result<Option<DisksAtRisk>, PointError> {
    let wanted = Wanted::objects(&reader.layout, |[folder, ..]| {
        [CLAIMS, VOLUMES, NAMESPACES].contains(&folder)
    });
    let is_unbroken =
        |ms: &i64| past.breaks.all.iter().all(|one| one.resumes.served.until_ms < *ms);
    if let Some(known_ms) = known_ms.filter(is_unbroken) {
        let mut history = past.history(wanted.keys(Writes::All), known_ms);
        if past.next(&mut history, known_ms).await?.is_none() {
            return Ok(None);
        }
    }
    let timeline = past.timeline(&wanted, Window::since(since_ms)).await?;
    let recent = BTreeSet::from_iter(timeline.volumes_at_risk(timeline.traces()));
    let older = timeline.released_volumes(None).iter().filter(|own| !recent.contains(*own)).count();
    let warning = unreadable_volumes(&timeline);
    Ok(Some(DisksAtRisk { count: recent.len() + older, has_older: older > 0, warning }))
}

impl<'a> Listing<'a> {
    /// Chooses among the grouped `deletions` of a timeline.
    pub fn new(
        past: &Past<'_>,
        timeline: &Timeline,
        deletions: &'a [Deletion<'a>],
        Filter { since_ms, namespace, all }: Filter<'_>,
    ) -> Noted<Listing<'a>> {
        let mut caveats = past.gaps(Window::since(since_ms).period);
        caveats.extend(past.caveats());
        caveats
            .extend(unreadable_volumes(timeline).map(|it| Caveat::new(Kind::ValueUnreadable, it)));
        let unreadable = timeline.traces().filter(|trace| trace.is_unreadable()).count();
        caveats.extend((unreadable > 0).then(|| {
            let text = format!(
                "{} cannot be read, so owners and Helm releases may be unknown; `holdfast kube \
                 log` says why",
                text::count(unreadable, "deleted object")
            );
            Caveat::new(Kind::DetailUnreadable, text)
        }));
        let is_recent = |deletion: &&Deletion<'_>| {
            deletion.traces().any(|trace| trace.ended.served.until_ms >= since_ms)
        };
        let is_wanted = |deletion: &&Deletion<'_>| {
            let is_inside = |Trace { place, .. }: &Trace| {
                let own = if place.folder == NAMESPACES { &place.name } else { &place.namespace };
                namespace.is_none_or(|namespace| own == namespace)
            };
            let is_at_risk = || !timeline.volumes_at_risk(deletion.traces()).is_empty();
            deletion.traces().any(is_inside) && (is_recent(deletion) || is_at_risk())
        };
        let (shown, routine): (Vec<_>, Vec<_>) =
            deletions.iter().filter(is_wanted).partition(|deletion| all || !deletion.is_routine);
        let listed = timeline.volumes_at_risk(shown.iter().flat_map(|deletion| deletion.traces()));
        let mut others = timeline.released_volumes(namespace);
        others.retain(|volume| !listed.contains(volume));
        let released = others.chunks(VOLUMES_PER_COMMAND).map(released_earlier);
        caveats.extend(released.map(|text| Caveat::new(Kind::DiskReleased, text)));
        // The period of a run must not reach back to deletions that are not listed.
        let recent = Vec::from_iter(shown.iter().copied().filter(is_recent));
        let is_guessed =
            |deletion: &&Deletion<'_>| Pause::SERIES.is_guessed(deletion.root_traces());
        caveats.extend(
            shown.iter().any(is_guessed).then(|| Caveat::new(Kind::SnapshotsOnly, GUESSED)),
        );
        Noted::new(Listing { shown, routine: routine.len(), runs: choice::runs(&recent) })
            .with(caveats)
    }
}

/// The shortest command that undoes an entry. The `flags` name the backup.
///
/// A name means its newest deletion, so an older one is named by its revision. All that went in
/// one gap has the same revision, and is named along with the state before it.
pub fn command(past: &Past<'_>, deletion: &Deletion<'_>, flags: &[String]) -> String {
    let is_newest = deletion
        .roots
        .iter()
        .all(|root| root.successor().is_none() && !root.trace.relations().is_unfinished);
    let names = names(deletion);
    let words = match deletion.unseen() {
        Some(GoneIn::Restore) if is_newest && deletion.release().is_none() => names,
        Some(_) => [names, past.options_before(deletion.began())].concat(),
        None if is_newest && deletion.roots.len() == 1 => names,
        None if deletion.is_of_node() => [names, past.options_before(deletion.began())].concat(),
        None => vec!["--deletion".to_owned(), deletion.began().revision.to_string()],
    };
    undelete_command(&[&words, flags].concat())
}

/// Like [`command`], but it keeps its meaning after later deletions and restores.
pub fn pinned_command(
    past: &Past<'_>,
    deletion: &Deletion<'_>,
    flags: &[String],
) -> Result<String, NoUndelete> {
    if deletion.is_routine {
        return Err(NoUndelete::Routine);
    }
    if !deletion.root_traces().all(Trace::has_whole_version) {
        return Err(NoUndelete::Unknown);
    }
    let began = deletion.began();
    let words = match deletion.unseen().is_some() || deletion.is_of_node() {
        true => [names(deletion), past.pinned_before(began)],
        false => {
            [vec!["--deletion".to_owned(), began.revision.to_string()], past.history_options(began)]
        }
    };
    Ok(undelete_command(&[&words.concat(), flags].concat()))
}

/// The command that undoes a run of entries.
pub fn command_for_all(run: &[&Deletion<'_>], namespace: Option<&str>, flags: &[String]) -> String {
    let marks = run.iter().flat_map(|deletion| deletion.root_traces()).map(|trace| trace.began);
    let namespace = in_namespace(namespace.unwrap_or_default());
    undelete_command(&[&period_options(marks), &namespace, flags].concat())
}

/// The command that saves the disk of a volume at risk, unless the plan of an undelete does that.
/// There is no plan without an earlier version.
pub fn retain_command(deletion: &Deletion<'_>, volume: &str) -> Option<String> {
    (!deletion.root_traces().all(Trace::has_whole_version)).then(|| retaining([volume]))
}

fn retaining<'a>(volumes: impl IntoIterator<Item = &'a str>) -> String {
    let words = ["kubectl", "patch", "pv"].into_iter().chain(volumes).chain(["-p", RETAIN]);
    shell_line(&Vec::from_iter(words.map(str::to_owned)))
}

fn names(deletion: &Deletion<'_>) -> Vec<String> {
    match deletion.release() {
        Some((namespace, name)) => {
            [vec!["--helm-release".to_owned(), name.clone()], in_namespace(namespace)].concat()
        }
        None => naming(&Vec::from_iter(deletion.root_traces().map(|trace| &trace.place))),
    }
}

/// The words that name objects of one namespace.
pub fn naming(places: &[&Place]) -> Vec<String> {
    let names = places.iter().map(|place| format!("{}/{}", type_name(&place.folder), place.name));
    names
        .chain(places.first().map(|first| in_namespace(&first.namespace)).unwrap_or_default())
        .collect()
}

/// The command line with these words.
pub fn undelete_command(words: &[String]) -> String {
    kube_command("undelete", words)
}

/// The line of a subcommand of `holdfast kube`.
pub fn kube_command(name: &str, words: &[String]) -> String {
    let words = Vec::from_iter(words.iter().map(|word| shell_word(word.as_bytes())));
    format!("holdfast kube {name} {}", words.join(" "))
}

fn in_namespace(namespace: &str) -> Vec<String> {
    if namespace.is_empty() { Vec::new() } else { vec!["-n".to_owned(), namespace.to_owned()] }
}

/// Whether it has not ended. The record that `helm uninstall --keep-history` leaves does not count.
pub fn is_terminating(deletion: &Deletion<'_>) -> bool {
    deletion.release().is_none() && deletion.root_traces().any(|trace| !trace.is_gone)
}

/// An entry in one line.
pub fn summary(deletion: &Deletion<'_>) -> String {
    let named = Vec::from_iter(deletion.root_traces().take(NAMED).map(|trace| title(&trace.place)));
    let count = deletion.traces().count();
    let (mut text, rest) = match deletion.release() {
        Some((namespace, name)) => (release_title(namespace, name), count),
        None => (named.join(", "), count - named.len()),
    };
    if rest > 0 {
        text += &format!(" and {}", text::count(rest, "object"));
    }
    text += &remarks(deletion);
    if deletion.missing().any(|trace| trace.version.as_ref().is_some_and(|last| last.lacks_key)) {
        text += " (needs --encryption-config)";
    }
    if is_terminating(deletion) {
        text += " (still terminating)";
    }
    text
}

/// What follows the names in a list.
pub(crate) fn remarks(deletion: &Deletion<'_>) -> String {
    let began = deletion.began();
    let unseen = match deletion.unseen() {
        Some(GoneIn::Gap) => " (after this time, in a gap of the log)",
        Some(GoneIn::Restore) => " (gone since the cluster was restored)",
        None if began.time_ms.is_some_and(|ms| ms > began.served.since_ms) => {
            " (at this time or earlier)"
        }
        None => "",
    };
    format!("{unseen}{}", since(deletion))
}

/// What has become of its objects.
fn since(deletion: &Deletion<'_>) -> String {
    let count = |test: fn(&Trace) -> bool| deletion.missing().filter(|own| test(own)).count();
    let missing = count(|trace| trace.fate() == Fate::Missing);
    let claims = count(|trace| trace.lacks_volume);
    let replaced = count(|trace| trace.fate() == Fate::Replaced && !trace.lacks_volume);
    let fates = Vec::from_iter(deletion.roots.iter().map(|root| root.fate()));
    let unfinished = count(|trace| trace.is_unfinished);
    let back = unfinished + deletion.traces().filter(|trace| trace.fate() == Fate::Back).count();
    let all = back - unfinished + deletion.missing().count();
    if unfinished > 0 {
        return format!(" (undelete not finished: {back} of {all} back)");
    }
    if !deletion.roots.iter().all(|root| root.successor().is_some()) {
        return match replaced + claims {
            0 if fates.contains(&Fate::Back) => format!(" ({back} of {all} exist again)"),
            0 => String::new(),
            others => format!(" ({others} replaced by others)"),
        };
    }
    let lacking = [
        (missing > 0).then(|| format!("{missing} of its objects")),
        (claims > 0).then(|| format!("the old volume of {}", text::count(claims, "PVC"))),
        (replaced > 0).then(|| format!("the old content of {}", text::count(replaced, "object"))),
    ];
    let lacking = Vec::from_iter(lacking.into_iter().flatten());
    match fates[..] {
        _ if fates.contains(&Fate::Missing) => " (created and deleted again since)".to_owned(),
        [Fate::Replaced] if deletion.release().is_some() => " (replaced by another release)".into(),
        [Fate::Replaced] if replaced == 1 && lacking.len() == 1 => " (replaced by another)".into(),
        _ if lacking.is_empty() && count(|trace| trace.fate() == Fate::Unknown) > 0 => {
            " (exists again, perhaps with other content)".to_owned()
        }
        _ if lacking.is_empty() => " (exists again)".to_owned(),
        _ => format!(" (created again, but without {})", lacking.join(" and ")),
    }
}

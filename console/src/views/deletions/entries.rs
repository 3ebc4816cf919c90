//! Reads the deletions of objects and of plain keys into one list of a limited size.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashSet};

use holdfast_kube::deletions::{Deletion, Fate, Mark, Timeline, Trace, group};
use holdfast_kube::layout::CLAIMS;
use holdfast_kube::print::title;
use holdfast_policies::outcome::Outcome;
use holdfast_restore::objects::deleted::{self as objects, Filter, Listing};
use holdfast_restore::past::{Past, Window};
use holdfast_restore::revert::deleted as keys;
use holdfast_restore::{Origin, text};
use holdfast_vault::access::sha256;
use holdfast_vault::format::hex;

use crate::cluster::Request;
use crate::page::Link;
use crate::views::browse;

const MAX_ENTRIES: usize = 2_000;
/// The most objects, and the most volumes, that one entry names.
const MAX_NAMED: usize = 20;
const MAX_COMMAND_BYTES: usize = 16 << 10;

#[derive(Default)]
pub(super) struct Entries {
    /// Newest first.
    pub(super) shown: Vec<Entry>,
    /// What is left out as routine.
    pub(super) hidden: Vec<String>,
    /// What the list may lack.
    pub(super) warnings: BTreeSet<String>,
}

pub(in crate::views) struct Entry {
    /// Its name in links.
    pub(super) id: String,
    pub(in crate::views) began: Mark,
    pub(in crate::views) summary: String,
    /// Its first object, and some more, beginning with those that are still missing.
    pub(super) links: Vec<Link>,
    pub(super) count: usize,
    pub(super) has_claims: bool,
    /// Whether another object has taken one of its names.
    pub(super) is_replaced: bool,
    /// The volumes whose disks are at risk, each with the command that saves it if it needs one.
    pub(in crate::views) volumes: Vec<(String, Option<String>)>,
    /// The command that undoes it, or why there is none.
    pub(super) undo: Result<String, String>,
    /// If it ends a run of deletions: their number, and the command that undoes them all.
    pub(super) run: Option<(usize, String)>,
}

impl Entries {
    /// `plain` reads no objects.
    pub(super) async fn read(
        request: &Request<'_>,
        plain: &Past<'_>,
        filter: Filter<'_>,
    ) -> anyhow::Result<Entries> {
        let (reader, window) = (request.reader(), Window::since(filter.since_ms));
        let past = Past::new(plain.chain, plain.points, Some(&reader));
        let mut entries = Entries::default();
        let timeline = objects::read(&past, &reader, filter.since_ms).await?;
        let mut count = entries.add_objects(request, &past, &timeline, filter);
        // Both at once would take twice the memory.
        drop(timeline);
        if filter.namespace.is_none() {
            let timeline = keys::read(plain, reader.layout, Vec::new(), window).await?;
            count += entries.add_keys(request, plain, &timeline, filter);
        }
        entries.shown.sort_by_key(|entry| Reverse(entry.began));
        entries.shown.truncate(MAX_ENTRIES);
        entries.warnings.extend((count > MAX_ENTRIES).then(|| {
            format!("these are the newest {MAX_ENTRIES} of {count}; the command line lists all")
        }));
        Ok(entries)
    }

    fn add_objects(
        &mut self,
        request: &Request<'_>,
        past: &Past<'_>,
        timeline: &Timeline,
        filter: Filter<'_>,
    ) -> usize {
        let flags = [&request.opened.flags[..], &request.console.settings.kube_flags].concat();
        let deletions = group(timeline.traces());
        let outcome = Outcome::new(false);
        let Listing { shown, routine, mut runs } =
            outcome.take(Listing::new(past, timeline, &deletions, filter));
        // The command for a run names times.
        runs.retain(|_| Origin::of(past.chain) == Origin::Vault);
        for &deletion in shown.iter().rev().take(MAX_ENTRIES) {
            let undo =
                objects::pinned_command(past, deletion, &flags).map_err(|why| why.to_string());
            let volumes = timeline.volumes_at_risk(deletion.traces()).into_iter().take(MAX_NAMED);
            let volumes =
                volumes.map(|own| (title(own), objects::retain_command(deletion, &own.name)));
            let run =
                runs.pop_if(|run| run.last().is_some_and(|last| std::ptr::eq(*last, deletion)));
            self.shown.push(Entry {
                summary: objects::summary(deletion),
                volumes: volumes.collect(),
                run: run.map(|run| {
                    (run.len(), objects::command_for_all(&run, filter.namespace, &flags))
                }),
                ..Entry::new(request, past, deletion, undo)
            });
        }
        self.hidden
            .extend((routine > 0).then(|| text::count(routine, "deletion") + " by controllers"));
        self.warnings.extend(outcome.caveats().iter().map(|caveat| caveat.text().to_owned()));
        shown.len()
    }

    fn add_keys(
        &mut self,
        request: &Request<'_>,
        past: &Past<'_>,
        timeline: &Timeline,
        filter: Filter<'_>,
    ) -> usize {
        let mut shown = keys::list(timeline);
        let leased = shown.extract_if(.., |deletion| deletion.is_routine && !filter.all).count();
        for deletion in shown.iter().rev().take(MAX_ENTRIES) {
            let flags =
                [past.history_options(deletion.began()), request.opened.flags.clone()].concat();
            let undo = keys::command(past, deletion, &flags).map_err(|why| why.to_string());
            let summary = keys::summary(deletion);
            self.shown.push(Entry { summary, ..Entry::new(request, past, deletion, undo) });
        }
        self.hidden.extend((leased > 0).then(|| text::count(leased, "key") + " with a lease"));
        self.warnings.extend(past.caveats().iter().map(|caveat| caveat.text().to_owned()));
        shown.len()
    }

    /// About the memory that it takes.
    pub(super) fn size_bytes(&self) -> usize {
        let size = |Entry { links, summary, undo: Ok(undo) | Err(undo), .. }: &Entry| {
            let links =
                links.iter().map(|link| size_of::<Link>() + link.text.len() + link.href.len());
            size_of::<Entry>() + summary.len() + undo.len() + links.sum::<usize>()
        };
        self.shown.iter().map(size).sum()
    }
}

impl Entry {
    fn new(
        request: &Request<'_>,
        past: &Past<'_>,
        deletion: &Deletion<'_>,
        undo: Result<String, String>,
    ) -> Entry {
        let has_successor = deletion.roots.iter().any(|root| root.successor().is_some());
        let mut traces = Vec::from_iter(deletion.traces());
        let open = HashSet::<&[u8]>::from_iter(deletion.missing().map(|trace| &*trace.key));
        traces[1..].sort_by_key(|trace| !open.contains(&*trace.key));
        let link = |trace: &Trace| {
            let remark = match trace.fate() {
                _ if !has_successor || !open.contains(&*trace.key) => "",
                Fate::Replaced => " (replaced)",
                _ => " (still missing)",
            };
            let snapshot = past.snapshot_of(trace.began).filter(|_| trace.has_whole_version());
            let before = snapshot.map(|number| format!("{number}@{}", trace.began.revision - 1));
            let query = browse::query_for(&request.console.settings.layout, &trace.key);
            Link {
                text: match trace.place.folder.is_empty() {
                    true => text::printable(&trace.key).into_owned(),
                    false => title(&trace.place),
                } + remark,
                href: format!("browse{}", query.with("at", before.unwrap_or_default())),
                is_current: false,
            }
        };
        Entry {
            id: format!("at-{}-{}", deletion.began().revision, hex(&sha256(&traces[0].key)[..4])),
            began: deletion.began(),
            summary: String::new(),
            links: traces.into_iter().take(MAX_NAMED).map(link).collect(),
            count: deletion.traces().count(),
            has_claims: deletion.traces().any(|trace| trace.place.folder == CLAIMS),
            is_replaced: deletion.traces().any(|trace| {
                trace.exists
                    && (trace.fate() == Fate::Replaced
                        || trace.is_unreadable()
                        || trace.place.folder.is_empty())
            }),
            volumes: Vec::new(),
            undo: undo.and_then(|command| match command.len() <= MAX_COMMAND_BYTES {
                true => Ok(command),
                false => Err("it is too long for this page; the command line prints it".to_owned()),
            }),
            run: None,
        }
    }
}

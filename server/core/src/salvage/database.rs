//! Reads all that a database file still has, and says what is wrong with its pages.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ops::Range;

use holdfast_bolt::{Db, PageSource, RawFile};

use super::checkpoint::{Checkpoint, Root};
use super::files::{Files, Link, Located, Place, split_after};
use super::log::Log;
use super::report::add_line;
use super::scan::{Content, Node, Scan};
use super::tree::{Hole, Tree};
use super::{Doubt, SalvageError, Source, ValueCheck};
use crate::buckets::LEASE;
use crate::revision::Revision;

/// The versions of the root bucket that are tried for one whose buckets can all be read.
const MAX_VERSIONS: usize = 8;

/// Which records of a database count.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Pages {
    /// Those in its tree.
    Linked,
    /// Also those in freed pages.
    All,
}

#[derive(Default)]
pub(super) struct Database {
    /// The best copy of each record, in order.
    pub(super) records: Vec<Located>,
    /// The best first.
    pub(super) checkpoints: Vec<Checkpoint>,
    /// The version of the root bucket whose tree is [`Link::Linked`].
    pub(super) root: Option<Root>,
    /// Whether no page contradicts that tree.
    pub(super) is_tree_sound: bool,
    /// Whether that tree has its last leaf, and so shows its newest revision.
    pub(super) has_last_leaf: bool,
    /// The last entry that a commit has contained.
    pub(super) applied_index: u64,
    /// Whether a later commit has left its root bucket, so that the tree may be that commit's.
    pub(super) has_later_root: bool,
    /// The last compaction that may have changed any page.
    compacted: i64,
    /// Whether the damage reaches pages that only a compaction writes.
    pub(super) has_lost_old_pages: bool,
    /// The holes up to that revision, in order.
    pub(super) holes: Vec<Range<Revision>>,
    /// Records in the middle of a revision that the pages refer to. No gap shows their loss.
    pub(super) continuations: BTreeSet<Revision>,
    pub(super) page_size: u64,
    pub(super) damage: Vec<String>,
    pub(super) notes: Vec<String>,
}

/// `holes` are in order, and do not overlap.
pub(super) fn is_in_hole(holes: &[Range<Revision>], at: Revision) -> bool {
    let later = holes.partition_point(|hole| hole.end <= at);
    holes.get(later).is_some_and(|hole| hole.contains(&at))
}

impl Database {
    pub(super) fn read(files: &Files, place: Place, log: &Log) -> Result<Database, SalvageError> {
        let source = files.database(place);
        let file = RawFile::open(source)?;
        let mut scan = Scan::of(&file, place, source.size_bytes())?;
        let mut database = Database { is_tree_sound: true, ..Database::default() };
        let named = database.check_metas(&file, source)?;
        let roots = database.read_roots(&file, (named, &scan.roots), log);

        for checkpoint in database.checkpoints.iter_mut().filter(|read| read.lacks_leases()) {
            checkpoint.small.create(LEASE).clone_from(&scan.leases);
        }

        let newest = scan.records.iter().map(|record| record.main).max().unwrap_or(0);
        let marked = roots.iter().map(|root| root.marks.effective()).max();
        // A root has the mark of each compaction before it that etcd has not refused.
        let marked_through = roots.iter().filter(|root| root.fits_log).map(|root| root.index).max();
        let later = log.compactions.iter().filter(|(index, _)| Some(*index) >= marked_through);
        let requested = later.map(|(_, revision)| *revision);
        let requested = requested.filter(|revision| *revision <= newest).max();
        database.compacted = marked.max(requested).unwrap_or(newest);

        let mut tree = Tree::new(&scan.nodes);
        database.check_tree(&mut tree, &scan.nodes, &roots, log);
        database.continuations.extend(tree.keys().filter(|key| key.sub > 0));
        let is_newest = |root: &&Root| Some(root.marks.effective()) == marked;
        let pages = Vec::from_iter(roots.iter().filter(is_newest).filter_map(|root| root.records));
        let is_before_3_6 = database.checkpoints.iter().any(Checkpoint::is_before_3_6);
        database.holes = tree.relink(&pages, database.compacted, is_before_3_6);
        for ((node, link), is_relinked) in scan.nodes.iter().zip(tree.links).zip(tree.is_relinked) {
            let Content::Leaf(records, _) = &node.content else { continue };
            for record in &mut scan.records[records.clone()] {
                // After a lost write, the root's page can hold an old leaf, which is a tree too.
                let is_left_out = link == Link::Linked && !is_relinked;
                record.is_compacted = is_left_out && database.is_known_at(record.revision());
                record.link = link;
            }
        }
        let padded = std::mem::take(&mut scan.padded);
        database.records = best_copies(scan, files, log)?;
        let is_sound = database.is_tree_sound && database.damage.is_empty();
        for record in &mut database.records {
            let is_padded = is_sound && !record.is_replaced && padded.contains(&record.offset);
            record.doubt.take_if(|_| is_padded || files.is_verified);
        }
        let old = split_after(&database.records, database.compacted).0;
        database.has_lost_old_pages |=
            old.iter().any(|record| record.link != Link::Loose && record.is_replaced);
        database.page_size = file.page_size() as u64;
        if database.damage.is_empty() {
            database.check_freelist(source)?;
        }
        Ok(database)
    }

    pub(super) fn records(&self, pages: Pages) -> impl DoubleEndedIterator<Item = &Located> {
        self.records.iter().filter(move |record| pages == Pages::All || record.link == Link::Linked)
    }

    /// Freed pages are used only if the tree has failed: after `etcdutl snapshot restore` they can
    /// hold records that the old cluster wrote while the snapshot was taken.
    pub(super) fn pages(&self) -> Pages {
        if self.is_tree_sound { Pages::Linked } else { Pages::All }
    }

    pub(super) fn compacted(&self, pages: Pages) -> i64 {
        let root = self.root.filter(|_| pages == Pages::Linked);
        root.map_or(self.compacted, |root| root.marks.effective())
    }

    /// The revision at which etcd would open it.
    pub(super) fn revision(&self) -> i64 {
        let last = self.records(Pages::Linked).next_back();
        last.map_or(1, |record| record.main).max(self.compacted(Pages::Linked))
    }

    /// Whether the relinked tree tells which records there are at this revision.
    fn is_known_at(&self, at: Revision) -> bool {
        at.main <= self.compacted && !is_in_hole(&self.holes, at)
    }

    fn add_damage(&mut self, finding: impl std::fmt::Display) {
        add_line(&mut self.damage, "database", finding);
    }

    /// Returns the root page that etcd would use.
    fn check_metas(
        &mut self,
        file: &RawFile<&Source>,
        source: &Source,
    ) -> Result<Option<u64>, SalvageError> {
        let metas = file.metas()?;
        let Some(meta) = metas.iter().flatten().max_by_key(|meta| meta.txid) else {
            self.add_damage(match source.size_bytes() {
                0 => "the file is empty or missing",
                _ => "neither meta page is valid",
            });
            return Ok(None);
        };
        if let Some(page) = metas.iter().position(Result::is_err) {
            self.notes.push(format!("meta page {page} is torn, so etcd uses the other one"));
        }
        if meta.high_water > file.pages() {
            let (found, needed) = (file.pages(), meta.high_water);
            self.add_damage(format_args!("the file is truncated to {found} of {needed} pages"));
        }
        Ok(Some(meta.root.root))
    }

    /// The versions of the root bucket, the best first.
    fn read_roots(
        &mut self,
        file: &RawFile<&Source>,
        (named, found): (Option<u64>, &[u64]),
        log: &Log,
    ) -> Vec<Root> {
        let pages = found.iter().copied().filter(|page| Some(*page) != named).chain(named);
        let mut roots =
            Vec::from_iter(pages.filter_map(|page| Root::read(&file.with_root(page), log)));
        roots.sort_by_key(|root| Reverse((Some(root.page) == named, root.fits_log, root.index)));
        self.root = roots.first().copied();
        let best = self.root.map(|root| root.page);
        roots.retain(|root| root.fits_log || Some(root.page) == best);
        self.applied_index = self.root.map_or(0, |root| root.index);
        self.is_tree_sound = best.is_some() && named.is_none_or(|page| Some(page) == best);
        if let Some(page) = named.filter(|_| !self.is_tree_sound) {
            self.add_damage(format_args!("the root page {page} does not hold etcd's buckets"));
        }
        for root in roots.iter().take(MAX_VERSIONS) {
            let checkpoint = Checkpoint::read(&file.with_root(root.page), root.index);
            for name in checkpoint.lost.iter().filter(|_| Some(root.page) == named) {
                self.add_damage(format_args!("the bucket {} cannot be read", name.escape_ascii()));
            }
            let is_whole = checkpoint.lost.is_empty();
            if is_whole || self.checkpoints.is_empty() {
                self.checkpoints.insert(0, checkpoint);
            }
            if is_whole {
                break;
            }
        }
        roots
    }

    fn check_tree(&mut self, tree: &mut Tree<'_>, nodes: &[Node], roots: &[Root], log: &Log) {
        let Some(own @ Root { records: Some(page), .. }) = self.root else { return };
        self.has_later_root = roots.iter().any(|root| root.index > own.index);
        let (holes, is_used) = (tree.link(page), self.is_tree_sound);
        for hole in holes.iter().filter(|_| is_used) {
            let (page, first) = (hole.page, hole.revisions.start.main);
            self.add_damage(format_args!(
                "page {page} lacks the records that the tree expects there, from revision {first}"
            ));
        }
        let short = holes.iter().map(|hole| &hole.revisions);
        let short = short
            .filter(|hole| hole.end <= Revision::new(hole.start.main + 1, 0) && !hole.is_empty());
        self.continuations.extend(short.map(|hole| hole.start));
        // Only a compaction removes the first record.
        let first = |root: &Root| Some(nodes[tree.at_page(root.records?)?].first);
        let has_same_start = |root: &&Root| root.marks == own.marks && !own.marks.is_running();
        let lowest = roots.iter().filter(has_same_start).filter_map(first).min();
        // A compaction can leave a child as the root, so that counts only if no audit can tell.
        let is_child = !log.damage.is_empty() && tree.is_later_child(page);
        let is_fragment = is_child || lowest < first(&own) && lowest.is_some();
        if is_fragment && is_used {
            self.add_damage(format_args!("page {page} holds only a part of the tree of records"));
        }
        if is_fragment {
            tree.links.fill(Link::Loose);
        }
        self.has_lost_old_pages =
            holes.iter().any(|hole| hole.revisions.end.main <= self.compacted);
        self.has_last_leaf = is_used && !is_fragment && !holes.iter().any(Hole::is_last);
        self.is_tree_sound &= holes.is_empty() && !is_fragment;
    }

    /// etcd stores no free list, but tools that change a database do.
    fn check_freelist(&mut self, source: &Source) -> Result<(), SalvageError> {
        let Ok(db) = Db::open(source) else { return Ok(()) };
        if !matches!(db.freelist(), Ok(None))
            && let Some(fault) = holdfast_bolt::check(&db)?.faults.first()
        {
            self.add_damage(format_args!("the free list is wrong: {fault}"));
        }
        Ok(())
    }
}

/// Sorts the records, and keeps one copy of each.
fn best_copies(
    Scan { nodes, mut records, .. }: Scan,
    files: &Files,
    log: &Log,
) -> Result<Vec<Located>, SalvageError> {
    let leaves = nodes.iter().filter(|node| matches!(node.content, Content::Leaf(..)));
    let (mut firsts, mut lasts): (Vec<_>, Vec<_>) =
        leaves.map(|leaf| (leaf.first, leaf.last)).unzip();
    drop(nodes);
    firsts.sort_unstable();
    lasts.sort_unstable();
    records.sort_unstable_by_key(|record| (record.revision(), record.link, record.offset));
    for copies in records.chunk_by_mut(|one, next| one.revision() == next.revision()) {
        let at = copies[0].revision();
        let leaves =
            firsts.partition_point(|first| *first <= at) - lasts.partition_point(|last| *last < at);
        if copies.iter().any(|copy| !copy.has_content_of(&copies[0])) {
            mark_wrong(copies, files, log)?;
        }
        let is_left_out =
            copies[0].is_compacted && copies.iter().all(|copy| copy.link != Link::Relinked);
        let is_compacted = is_left_out || leaves > copies.len();
        copies[0] = Located { is_compacted, ..best_copy(copies, files.is_verified) };
    }
    records.dedup_by_key(|record| record.revision());
    records.shrink_to_fit();
    Ok(records)
}

/// The WAL or the format may tell which of several differing copies are wrong.
fn mark_wrong(copies: &mut [Located], files: &Files, log: &Log) -> Result<(), SalvageError> {
    let is_logged = |copy: &Located| log.puts.contains_key(&copy.fingerprint);
    let has_logged = copies.iter().any(is_logged);
    for copy in copies.iter_mut().filter(|copy| !is_logged(copy)) {
        let bytes = files.read(copy)?;
        let content = copy.content(&bytes)?;
        if has_logged || files.check(&content) == ValueCheck::Damaged {
            copy.doubt = Some(Doubt::Damaged);
        }
    }
    Ok(())
}

/// Copies of a record differ if an overflow page of one was not written.
fn best_copy(copies: &[Located], is_verified: bool) -> Located {
    let first = copies[0];
    if first.link != Link::Loose && (is_verified || !first.overflows && !first.is_damaged()) {
        return first;
    }
    let is_same_record = |copy: &&Located| {
        copy.len == first.len
            && (first.is_damaged() || copy.fingerprint.key == first.fingerprint.key)
    };
    let sound = copies.iter().filter(is_same_record).filter(|copy| !copy.is_damaged());
    // The copy in the tree was written last, so it is the likeliest to be torn.
    let Some(&best) = sound.clone().min_by_key(|copy| (copy.overflows, Reverse(copy.link))) else {
        return first;
    };
    let is_contested = best.overflows && sound.clone().any(|copy| !copy.has_content_of(&best));
    match best.has_content_of(&first) && !is_contested {
        true => Located { doubt: None, ..first },
        false => Located {
            link: first.link,
            is_replaced: true,
            doubt: is_contested.then_some(Doubt::Damaged),
            ..best
        },
    }
}

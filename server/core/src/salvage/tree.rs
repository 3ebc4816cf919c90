//! Finds the leaves that were in the tree of the bucket `key`, and the holes between them.
//!
//! After a lost write, a pointer leads to whatever the page held before. So a child counts only if
//! it has the first key, the range and the height that its parent expects.
//!
//! Every commit rewrites the root and the last branches, so these are the nodes that a power cut
//! takes. But the tree matters only up to the compaction revision, and that part changes only in a
//! compaction. On the path to that revision, any recent version of a node is as good as the last.

use std::collections::{HashMap, HashSet};
use std::ops::Range;

use holdfast_bolt::layout::MAX_TREE_DEPTH;

use super::files::Link;
use super::scan::{Content, MAX_REVISION, Node};
use crate::revision::Revision;

pub(super) const START: Revision = Revision::new(2, 0);
const END: Revision = Revision::new(MAX_REVISION, 0);

/// What hangs below a node.
#[derive(Clone, Copy)]
struct Subtree {
    height: u8,
    is_whole: bool,
    /// The main revision of its last key. The node was not written before that.
    end: i64,
}

/// Revisions for which no leaf vouches.
pub(super) struct Hole {
    pub(super) revisions: Range<Revision>,
    /// The page that should have had them.
    pub(super) page: u64,
}

impl Hole {
    /// Whether no record follows it, so that nothing tells where it ends.
    pub(super) fn is_last(&self) -> bool {
        self.revisions.end == END
    }
}

/// A version of a node on the path to the compaction revision. The greatest is taken.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Version {
    is_whole_and_recent: bool,
    last: Revision,
    is_linked: bool,
    end: i64,
    is_whole: bool,
    node: usize,
}

pub(super) struct Tree<'a> {
    nodes: &'a [Node],
    subtrees: Vec<Option<Subtree>>,
    /// For each node.
    pub(super) links: Vec<Link>,
    /// For each node: whether [`Tree::relink`] has used it, even if it is linked.
    pub(super) is_relinked: Vec<bool>,
}

/// The nodes that one walk has reached, and its holes.
struct Walk {
    link: Link,
    reached: Vec<bool>,
    holes: Vec<Hole>,
}

impl<'a> Tree<'a> {
    pub(super) fn new(nodes: &'a [Node]) -> Tree<'a> {
        let (subtrees, links) = (vec![None; nodes.len()], vec![Link::Loose; nodes.len()]);
        let mut tree = Tree { nodes, subtrees, links, is_relinked: vec![false; nodes.len()] };
        let mut begun = vec![false; nodes.len()];
        (0..nodes.len()).for_each(|node| tree.measure(node, 0, &mut begun));
        tree
    }

    pub(super) fn at_page(&self, page: u64) -> Option<usize> {
        self.nodes.binary_search_by_key(&page, |node| node.page).ok()
    }

    /// Whether a branch has the node at this page as a child, after another one that is there.
    pub(super) fn is_later_child(&self, page: u64) -> bool {
        let fits = |&(first, page): &(Revision, u64)| {
            self.at_page(page).is_some_and(|node| self.nodes[node].first == first)
        };
        let mut pairs = (0..self.nodes.len()).flat_map(|node| self.entries(node).windows(2));
        pairs.any(|pair| pair[1].1 == page && pair.iter().all(fits))
    }

    /// The keys in all branches.
    pub(super) fn keys(&self) -> impl Iterator<Item = Revision> {
        (0..self.nodes.len()).flat_map(|node| self.entries(node)).map(|entry| entry.0)
    }

    fn entries(&self, node: usize) -> &'a [(Revision, u64)] {
        match &self.nodes[node].content {
            Content::Branch(children) => children,
            Content::Leaf(..) => &[],
        }
    }

    fn subtree(&self, node: usize) -> Subtree {
        self.subtrees[node].unwrap_or(Subtree { height: 0, is_whole: false, end: 0 })
    }

    /// The children that have the keys that their branch expects.
    fn children_in_range(&self, branch: usize) -> Vec<Option<usize>> {
        let entries = self.entries(branch);
        let limits = entries.iter().skip(1).map(|entry| entry.0).chain([END]);
        let child = |(&(first, page), limit)| {
            let fits = |node: &Node| node.first == first && node.last < limit;
            self.at_page(page).filter(|child| fits(&self.nodes[*child]))
        };
        entries.iter().zip(limits).map(child).collect()
    }

    /// Those of them that are one level below it.
    fn children(&self, branch: usize, height: u8) -> Vec<Option<usize>> {
        let fits =
            |child: &usize| self.subtrees[*child].is_some_and(|child| child.height + 1 == height);
        self.children_in_range(branch).into_iter().map(|child| child.filter(fits)).collect()
    }

    fn measure(&mut self, node: usize, depth: usize, begun: &mut [bool]) {
        if depth > MAX_TREE_DEPTH || std::mem::replace(&mut begun[node], true) {
            return;
        }
        let end = self.nodes[node].last.main;
        if let Content::Leaf(_, is_whole) = self.nodes[node].content {
            self.subtrees[node] = Some(Subtree { height: 0, is_whole, end });
            return;
        }
        let mut height = 1;
        for child in self.children_in_range(node).into_iter().flatten() {
            self.measure(child, depth + 1, begun);
            height = height.max(self.subtree(child).height + 1);
        }
        let children = self.children(node, height);
        let is_whole = self.are_whole(&children);
        let end =
            children.iter().flatten().map(|child| self.subtree(*child).end).fold(end, i64::max);
        self.subtrees[node] =
            (usize::from(height) < MAX_TREE_DEPTH).then_some(Subtree { height, is_whole, end });
    }

    fn are_whole(&self, nodes: &[Option<usize>]) -> bool {
        nodes.iter().all(|node| node.is_some_and(|node| self.subtree(node).is_whole))
    }

    /// Follows the pointers from a root, as etcd would.
    pub(super) fn link(&mut self, page: u64) -> Vec<Hole> {
        let mut walk = self.begin(Link::Linked);
        self.walk(self.at_page(page), Hole { revisions: START..END, page }, &mut walk);
        walk.holes
    }

    fn begin(&self, link: Link) -> Walk {
        Walk { link, reached: vec![false; self.nodes.len()], holes: Vec::new() }
    }

    fn mark(&mut self, node: usize, link: Link) {
        self.links[node] = self.links[node].min(link);
        self.is_relinked[node] |= link == Link::Relinked;
    }

    /// `place`: the hole that there is without the node.
    fn walk(&mut self, node: Option<usize>, mut place: Hole, walk: &mut Walk) {
        let Some(node) = node.filter(|node| !walk.reached[*node]) else {
            return walk.holes.push(place);
        };
        walk.reached[node] = true;
        self.mark(node, walk.link);
        let Node { last, ref content, .. } = self.nodes[node];
        if matches!(content, Content::Leaf(_, false)) || last >= place.revisions.end {
            place.revisions.start = after(last);
            return walk.holes.push(place);
        }
        self.walk_children(node, usize::MAX, place.revisions.end, walk);
    }

    fn walk_children(&mut self, branch: usize, count: usize, limit: Revision, walk: &mut Walk) {
        let (entries, height) = (self.entries(branch), self.subtree(branch).height);
        for (place, child) in self.children(branch, height).into_iter().enumerate().take(count) {
            let (first, page) = entries[place];
            let revisions = first..entries.get(place + 1).map_or(limit, |next| next.0);
            self.walk(child, Hole { revisions, page }, walk);
        }
    }

    /// Puts the tree up to `compacted` together from the best versions of its nodes, and returns
    /// the holes in that part, in order. `roots`: the pages that root buckets name for it.
    pub(super) fn relink(
        &mut self,
        roots: &[u64],
        compacted: i64,
        is_before_3_6: bool,
    ) -> Vec<Range<Revision>> {
        let (versions, mut walk) =
            (self.versions(compacted, is_before_3_6), self.begin(Link::Relinked));
        let limit = Revision::new(compacted + 1, 0);
        let (mut next, is_start) = self.first_key(roots).unwrap_or((limit, false));
        if !is_start {
            walk.holes.push(Hole { revisions: START..next, page: 0 });
        }
        while let Some(&Version { node, is_whole, .. }) = versions.get(&next) {
            self.mark(node, Link::Relinked);
            let Some(place) = self.child_with(node, compacted) else {
                next = if is_whole { limit } else { after(self.nodes[node].last) };
                break;
            };
            self.walk_children(node, place, limit, &mut walk);
            next = self.entries(node)[place].0;
        }
        let holes = std::mem::take(&mut walk.holes).into_iter().map(|hole| hole.revisions);
        let holes = holes.chain(std::iter::once(next..limit));
        let mut holes = Vec::from_iter(holes.map(|hole| hole.start..hole.end.min(limit)));
        holes.retain(|hole| !hole.is_empty());
        holes.sort_by_key(|hole| hole.start);
        self.narrow(holes, &mut walk)
    }

    /// The place in a branch of the child with the last records up to this revision.
    fn child_with(&self, node: usize, main: i64) -> Option<usize> {
        self.entries(node).partition_point(|entry| entry.0.main <= main).checked_sub(1)
    }

    /// For each first key, the node that leads best from there to the compaction revision.
    fn versions(&self, compacted: i64, is_before_3_6: bool) -> HashMap<Revision, Version> {
        // Releases before 3.6 may remove the tombstones at that revision, so a leaf can end early.
        let next = Revision::new(compacted + 1, 0);
        let pairs = (0..self.nodes.len()).flat_map(|node| self.entries(node).windows(2));
        let last_leaves: HashSet<(Revision, u64)> =
            pairs.filter(|pair| is_before_3_6 && pair[1].0 == next).map(|pair| pair[0]).collect();
        let branches = (0..self.nodes.len())
            .filter_map(|node| Some(self.entries(node)[self.child_with(node, compacted)?].0));
        let on_path = HashSet::<Revision>::from_iter(branches);
        let is_wanted = |place: &usize| {
            let node = &self.nodes[*place];
            match self.child_with(*place, compacted) {
                Some(child) => child > 0,
                None if node.first.main > compacted => false,
                None => node.last.main >= compacted || on_path.contains(&node.first),
            }
        };
        let mut order = Vec::from_iter((0..self.nodes.len()).filter(is_wanted));
        order.sort_unstable_by_key(|node| std::cmp::Reverse(self.nodes[*node].first));
        let mut versions = HashMap::<Revision, Version>::new();
        for node in order {
            let Node { first, last, page, .. } = self.nodes[node];
            let Subtree { height, is_whole, end } = self.subtree(node);
            let is_whole = match self.child_with(node, compacted) {
                None if last_leaves.contains(&(first, page)) && is_whole => true,
                None => last.main > compacted || last.main == compacted && is_whole,
                Some(place) => {
                    let rest = versions.get(&self.entries(node)[place].0);
                    rest.is_some_and(|rest| rest.is_whole)
                        && self.are_whole(&self.children(node, height)[..place])
                }
            };
            let is_linked = self.links[node] == Link::Linked;
            let is_whole_and_recent = is_whole && (is_linked || end >= compacted);
            let version = Version { is_whole_and_recent, last, is_linked, end, is_whole, node };
            versions.entry(first).and_modify(|best| *best = version.max(*best)).or_insert(version);
        }
        versions
    }

    /// Where the largest part of the tree begins, and whether nothing came before it.
    fn first_key(&self, roots: &[u64]) -> Option<(Revision, bool)> {
        let named = roots.iter().filter_map(|page| self.at_page(*page));
        let named = named.min_by_key(|node| (self.nodes[*node].first, !self.subtree(*node).height));
        // The page of a root that was not written may hold a lower node.
        let rank = |node: &usize| {
            let Subtree { height, end, .. } = self.subtree(*node);
            (height, Some(*node) == named, end)
        };
        let top = (0..self.nodes.len()).max_by_key(rank)?;
        let is_below_top = |node: &usize| {
            self.subtree(*node).height == 0
                || self.entries(top).iter().any(|entry| entry.0 == self.nodes[*node].first)
        };
        let root = named.filter(|node| !is_below_top(node)).unwrap_or(top);
        let (first, height) = (self.nodes[root].first, self.subtree(root).height);
        let has_sibling = (0..self.nodes.len()).any(|node| {
            let other = self.subtree(node);
            other.height == height && other.is_whole && other.end < first.main
        });
        Some((first, (named.is_some() || height > 1) && !has_sibling))
    }

    /// A branch that has all its leaves is a better guess for a hole than single leaves are.
    fn narrow(&mut self, holes: Vec<Range<Revision>>, walk: &mut Walk) -> Vec<Range<Revision>> {
        let is_useful =
            |node: &usize| self.subtree(*node).height > 0 && self.subtree(*node).is_whole;
        let mut branches = Vec::from_iter((0..self.nodes.len()).filter(is_useful));
        branches.sort_unstable_by_key(|node| (self.nodes[*node].first, -self.subtree(*node).end));
        let (mut branches, mut left) = (branches.into_iter().peekable(), Vec::new());
        for mut hole in holes {
            while let Some(node) = branches.next_if(|node| self.nodes[*node].first < hole.end) {
                let (first, end) = (self.nodes[node].first, self.subtree(node).end);
                if first >= hole.start && end < hole.end.main {
                    self.walk_children(node, usize::MAX, END, walk);
                    left.push(hole.start..first);
                    hole.start = Revision::new(end, 1);
                }
            }
            left.push(hole);
        }
        left.retain(|hole| !hole.is_empty());
        left
    }
}

fn after(revision: Revision) -> Revision {
    Revision::new(revision.main, revision.sub + 1)
}

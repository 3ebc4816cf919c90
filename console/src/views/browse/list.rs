//! One page of namespaces, objects, folders or keys. A search looks only at names.

use std::collections::BTreeMap;

use holdfast_kube::deletions::is_short_lived;
use holdfast_kube::layout::Layout;
use holdfast_kube::print::{plain, type_name};
use holdfast_restore::text::{self, printable};

use super::names::{Fate, Names};
use super::{CLUSTER_WIDE, keeping};
use crate::page::Link;
use crate::pager::Pager;
use crate::query::Query;

const MAX_KINDS: usize = 1_000;
const MAX_DEPTH: usize = 16;

pub(super) struct List {
    /// The way from the top to this list.
    pub(super) path: Vec<Link>,
    /// The name and the folder of each kind that can be chosen.
    pub(super) kinds: Vec<(String, String)>,
    pub(super) rows: Vec<Row>,
    pub(super) pager: Pager,
}

pub(super) struct Row {
    pub(super) link: Link,
    pub(super) is_group: bool,
    pub(super) remark: String,
    pub(super) class: &'static str,
}

/// The keys of a namespace or a folder.
#[derive(Default)]
struct Count {
    all: usize,
    changed: usize,
}

struct Filter {
    /// In lower case.
    words: Vec<String>,
    is_changed_only: bool,
}

impl List {
    pub(super) fn of_objects(query: &Query, names: &Names, layout: &Layout) -> List {
        let (filter, ns, kind) = (Filter::new(query, names), query.text("ns"), query.text("kind"));
        let is_top = ns.is_empty() && kind.is_empty() && filter.words.is_empty();
        let (mut kinds, mut groups, mut found) = (BTreeMap::new(), BTreeMap::new(), Vec::new());
        for (key, fate) in names.iter().filter(|(_, fate)| filter.admits(*fate)) {
            let Some([folder, namespace, name]) = layout.parts(key) else { continue };
            let path = &key[key.len() - name.len() - namespace.len() - 1..];
            let namespace = if namespace.is_empty() { CLUSTER_WIDE } else { namespace };
            if !ns.is_empty() && ns != namespace {
                continue;
            }
            let own_kind = kinds.entry(folder).or_insert_with(|| type_name(folder));
            // As in `kube diff`, events and leases are listed only when they are asked for.
            if kind != folder && (!kind.is_empty() || is_short_lived(folder)) {
                continue;
            }
            if is_top {
                groups.entry(namespace).or_insert_with(Count::default).add(fate);
            } else if filter.matches(path, own_kind) {
                found.push((key, fate));
            }
        }
        let top = keeping(query, &[]);
        let namespace_link = |name: &str| {
            let text = if name == CLUSTER_WIDE { "Cluster-wide" } else { name };
            link(&plain(text), &top.clone().with("ns", name))
        };
        let group = |(name, count): (_, Count)| count.row(namespace_link(name), "object");
        let object = |(key, fate)| {
            let [folder, namespace, name] = layout.parts(key).unwrap_or_default();
            let text = match ns.is_empty() && !namespace.is_empty() {
                true => format!("{} {namespace}/{name}", type_name(folder)),
                false => format!("{}/{name}", type_name(folder)),
            };
            Row::of_key(query, key, &plain(&text), fate)
        };
        let mut list = List::new(query, (groups, group), (&found, object));
        list.path.push(link("All namespaces", &top));
        list.path.extend((!ns.is_empty()).then(|| namespace_link(ns)));
        let kinds = kinds.into_iter().take(MAX_KINDS);
        list.kinds.extend(kinds.map(|(folder, name)| (name, folder.to_owned())));
        list.kinds.sort();
        list
    }

    pub(super) fn of_keys(query: &Query, names: &Names) -> List {
        let (filter, prefix) =
            (Filter::new(query, names), query.bytes("prefix").unwrap_or_default());
        let (mut groups, mut found) = (BTreeMap::new(), Vec::new());
        for (key, fate) in names.iter() {
            if key.starts_with(prefix) && filter.admits(fate) && filter.matches(key, "") {
                match folder_below(prefix.len(), key).filter(|_| filter.words.is_empty()) {
                    Some(folder) => groups.entry(folder).or_insert_with(Count::default).add(fate),
                    None => found.push((key, fate)),
                }
            }
        }
        let top = keeping(query, &["raw"]);
        let folder_link = |start: usize, folder: &[u8]| {
            link(&printable(&folder[start..]), &top.clone().with("prefix", folder))
        };
        let start = if prefix.ends_with(b"/") { prefix.len() } else { 0 };
        let group = |(folder, count): (_, Count)| count.row(folder_link(start, folder), "key");
        let key = |(key, fate): (&[u8], _)| {
            let name = if key == prefix { key } else { &key[start..] };
            Row::of_key(query, key, &printable(name), fate)
        };
        let (mut list, mut start) = (List::new(query, (groups, group), (&found, key)), 0);
        list.path.push(link("All keys", &top));
        while start < prefix.len() {
            let folder = folder_below(start, prefix).filter(|_| list.path.len() < MAX_DEPTH);
            let folder = folder.unwrap_or(prefix);
            list.path.push(folder_link(start, folder));
            start = folder.len();
        }
        list
    }

    /// The groups come first. Only the rows of the chosen page are made.
    fn new<G, K: Copy>(
        query: &Query,
        (groups, group_row): (BTreeMap<G, Count>, impl Fn((G, Count)) -> Row),
        (keys, key_row): (&[K], impl Fn(K) -> Row),
    ) -> List {
        let pager = Pager::new(&list_query(query), groups.len() + keys.len());
        let keys = keys[pager.rows.start.saturating_sub(groups.len())..].iter().copied();
        let rows =
            groups.into_iter().skip(pager.rows.start).map(group_row).chain(keys.map(key_row));
        List {
            path: Vec::new(),
            kinds: Vec::new(),
            rows: rows.take(pager.rows.len()).collect(),
            pager,
        }
    }
}

/// The key up to its first slash after `start` that does not stand alone.
fn folder_below(start: usize, key: &[u8]) -> Option<&[u8]> {
    let slash = key.get(start + 1..)?.iter().position(|byte| *byte == b'/')?;
    Some(&key[..start + slash + 2])
}

fn list_query(query: &Query) -> Query {
    keeping(query, &["raw", "prefix", "ns", "kind", "q", "page"])
}

fn link(text: &str, query: &Query) -> Link {
    Link { text: text.to_owned(), href: query.to_string(), is_current: false }
}

impl Row {
    fn of_key(query: &Query, key: &[u8], text: &str, fate: Fate) -> Row {
        let (remark, class) = match fate {
            Fate::Present => ("", ""),
            Fate::Added => ("added", "green"),
            Fate::Changed => ("changed", "amber"),
            Fate::Removed => ("removed", "red"),
            Fate::Deleted => ("deleted", "red"),
        };
        let is_current = query.bytes("key") == Some(key);
        let link = Link { is_current, ..link(text, &list_query(query).with("key", key)) };
        Row { link, is_group: false, remark: remark.to_owned(), class }
    }
}

impl Count {
    fn add(&mut self, fate: Fate) {
        self.all += 1;
        self.changed += usize::from(fate != Fate::Present);
    }

    fn row(&self, link: Link, noun: &str) -> Row {
        let (remark, class) = match self.changed {
            0 => (text::count(self.all, noun), "muted"),
            changed => (text::count(changed, "change"), "amber"),
        };
        Row { link, is_group: true, remark, class }
    }
}

impl Filter {
    fn new(query: &Query, names: &Names) -> Filter {
        Filter {
            words: query.text("q").split_whitespace().map(str::to_lowercase).collect(),
            is_changed_only: names.compares && query.bytes("changed").is_some(),
        }
    }

    fn admits(&self, fate: Fate) -> bool {
        match fate {
            Fate::Present => !self.is_changed_only,
            Fate::Deleted => !self.is_changed_only && !self.words.is_empty(),
            Fate::Added | Fate::Changed | Fate::Removed => true,
        }
    }

    /// An object is also found as `deployment/web`.
    fn matches(&self, key: &[u8], kind: &str) -> bool {
        if self.words.is_empty() {
            return true;
        }
        let key = String::from_utf8_lossy(key).to_lowercase();
        let is_typed = |word: &str| {
            let parts = word.split_once('/').filter(|(start, _)| !start.is_empty());
            parts.is_some_and(|(start, name)| kind.starts_with(start) && key.contains(name))
        };
        self.words.iter().all(|word| key.contains(word) || kind.starts_with(word) || is_typed(word))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leading_slash_is_no_folder() {
        let folders = [0, 3, 6, 7].map(|start| folder_below(start, b"/a//b/c"));
        assert_eq!(folders, [Some(&b"/a/"[..]), Some(b"/a//b/"), None, None]);
    }

    #[test]
    fn a_search_takes_the_names_that_lists_show() {
        let finds = |words: &str| {
            let words = words.split(' ').map(str::to_owned).collect();
            Filter { words, is_changed_only: false }.matches(b"/Gw1", "node")
        };
        assert!(["gw", "node/gw1", "node gw1"].into_iter().all(finds));
        assert!(!["pod/gw1", "node gw2", "/w1"].into_iter().any(finds));
    }
}

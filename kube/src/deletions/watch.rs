//! Notices a large deletion while the writes of a cluster pass.

use std::collections::{BTreeSet, VecDeque};

use super::{REPLACED, is_container, is_short_lived};
use crate::Lifecycle;
use crate::layout::{DEFINITIONS, Layout, NAMESPACES, Place};
use crate::print::{plain, title, type_name};

const WINDOW_MS: i64 = 60_000;
const MAX_TERMINATING: usize = 10_000;

/// Follows one history.
#[derive(Debug)]
pub struct Watch {
    layout: Layout,
    many: usize,
    /// The namespaces and definitions that were reported, until their keys are gone.
    terminating: BTreeSet<Place>,
    /// The times of the deletions within the window.
    recent: VecDeque<i64>,
    quiet_until_ms: i64,
}

impl Watch {
    /// It also tells when `many` objects are deleted within a minute.
    pub fn new(many: usize) -> Watch {
        let (terminating, recent) = Default::default();
        Watch { layout: Layout::default(), many, terminating, recent, quiet_until_ms: i64::MIN }
    }

    /// Takes a write; a deletion has no value. Returns what people should be told.
    pub fn observe(&mut self, key: &[u8], value: Option<&[u8]>, now_ms: i64) -> Option<String> {
        let [folder, namespace, name] = self.layout.parts(key)?;
        if is_container(folder) {
            let place = Place::new(folder, namespace, name);
            let is_news = match value.map(Lifecycle::of) {
                None => !self.terminating.remove(&place),
                Some(Lifecycle::Terminating) if self.terminating.len() < MAX_TERMINATING => {
                    self.terminating.insert(place.clone())
                }
                Some(_) => false,
            };
            let command =
                || format!("holdfast kube undelete {}/{}", type_name(folder), plain(name));
            return is_news.then(|| {
                format!("{} was deleted; to bring it back: {}", title(&place), command())
            });
        }
        if value.is_some()
            || is_short_lived(folder)
            || REPLACED.contains(&folder)
            || now_ms < self.quiet_until_ms
        {
            return None;
        }
        let definition = folder
            .split_once('/')
            .map(|(group, plural)| Place::new(DEFINITIONS, "", &format!("{plural}.{group}")));
        if definition
            .into_iter()
            .chain([Place::new(NAMESPACES, "", namespace)])
            .any(|it| self.terminating.contains(&it))
        {
            return None;
        }
        while self.recent.front().is_some_and(|it| now_ms - it > WINDOW_MS) {
            self.recent.pop_front();
        }
        self.recent.push_back(now_ms);
        if self.recent.len() < self.many {
            return None;
        }
        (self.recent, self.quiet_until_ms) = (VecDeque::new(), now_ms + WINDOW_MS);
        let last = title(&Place::new(folder, namespace, name));
        Some(format!(
            "{} or more objects were deleted, among them {last}; `holdfast kube deleted` lists them",
            self.many
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_namespace_is_told_once_and_its_contents_do_not_count() {
        let (mut watch, key) = (Watch::new(1), b"/registry/namespaces/shop");
        let terminating = br#"{"metadata":{"deletionTimestamp":"2026-01-01T00:00:00Z"}}"#;
        assert_eq!(watch.observe(key, Some(b"{}"), 0), None);
        assert!(
            watch.observe(key, Some(terminating), 0).unwrap().contains("undelete namespace/shop")
        );
        assert_eq!(watch.observe(key, Some(terminating), 0), None);
        assert_eq!(watch.observe(b"/registry/secrets/shop/a", None, 0), None);
        assert_eq!(watch.observe(key, None, 0), None);
        assert!(watch.observe(key, None, 0).is_some(), "one whose beginning was not seen");
    }

    #[test]
    fn many_objects_are_told_once_a_minute() {
        let mut watch = Watch::new(3);
        let mut tells = |folder, second: i64| {
            watch
                .observe(format!("/registry/{folder}/a/b").as_bytes(), None, second * 1000)
                .is_some()
        };
        assert_eq!([0; 5].map(|at| tells("pods", at) || tells("events", at)), [false; 5]);
        let told = Vec::from_iter(
            [0, 40, 80, 90, 91, 92, 93, 151, 152, 153]
                .into_iter()
                .filter(|at| tells("secrets", *at)),
        );
        assert_eq!(told, [90, 153]);
    }
}

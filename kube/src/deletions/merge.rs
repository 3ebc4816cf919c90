//! Makes one account of an object from what several histories and periods say about it.

use super::{Trace, is_going};
use crate::Object;
use crate::undelete::is_unfinished;

/// What the newest state has under a name: nothing, or a value that may be unreadable.
type Newest = Option<Option<Object>>;

/// One trace for each deletion under one name, oldest first. A deletion that a restore has undone
/// is left out. `newest` is needed if a gap or a restore follows the last of them.
pub fn merge(mut traces: Vec<Trace>, newest: Option<Newest>) -> Vec<Trace> {
    traces.sort_by_key(|it| it.ended);
    let mut kept = Vec::<Trace>::new();
    for later in traces {
        match kept.iter().rposition(|it| is_same_object(it, &later)) {
            None => kept.push(later),
            Some(at) if is_another_deletion(&kept[at], &later) => {
                kept.remove(at);
                kept.push(later);
            }
            Some(at) if kept[at].ended.revision == later.ended.revision => {}
            Some(at) => (kept[at].ended, kept[at].is_gone) = (later.ended, later.is_gone),
        }
    }
    kept.iter_mut().rev().skip(1).for_each(|it| it.is_back = true);
    let (Some(newest), Some(last)) = (newest, kept.last_mut()) else { return kept };
    last.is_back = match &newest {
        None => false,
        Some(None) => last.is_gone,
        Some(Some(object)) => !is_unfinished(object),
    };
    let Some(Some(object)) = newest else { return kept };
    match kept.iter().rposition(|it| it.uid() == Some(object.uid())) {
        Some(at) if is_going(&object) => (kept[at].is_gone, kept[at].is_back) = (false, false),
        Some(at) => drop(kept.remove(at)),
        None => {}
    }
    kept
}

fn is_same_object(earlier: &Trace, later: &Trace) -> bool {
    let is_across = earlier.ended.history != later.ended.history;
    match (earlier.uid(), later.uid()) {
        (Some(one), Some(other)) => one == other && (is_across || !earlier.is_gone),
        _ => is_across && earlier.ended.revision == later.ended.revision,
    }
}

/// Whether the object was whole again in between.
fn is_another_deletion(earlier: &Trace, later: &Trace) -> bool {
    later.is_complete && later.began.revision != earlier.began.revision
}

#[cfg(test)]
mod tests {
    use super::super::Mark;
    use super::*;
    use crate::layout::Place;
    use serde_json::json;

    fn object(uid: &str, is_going: bool) -> Object {
        let mut json = json!({"metadata": {"uid": uid}});
        if is_going {
            json["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z".into();
        }
        json.into()
    }

    /// `began`: where it was seen terminating, and whether the write before that is known.
    fn trace(uid: &str, history: usize, began: (i64, bool), gone: Option<i64>) -> Trace {
        let mark = |revision| Mark::new(history, revision, None);
        let place = Place::new("namespaces", "", "shop");
        let mut trace = Trace::new(place, mark(gone.unwrap_or(began.0)), gone.is_some());
        trace.go_back(mark(began.0), Some(&object(uid, true)), false);
        if began.1 {
            trace.go_back(mark(1), Some(&object(uid, false)), false);
        }
        trace
    }

    fn merged(traces: &[&Trace], newest: Option<Newest>) -> Vec<(usize, i64, bool, bool)> {
        let all = merge(traces.iter().copied().cloned().collect(), newest).into_iter();
        all.map(|it| (it.began.history, it.began.revision, it.is_gone, it.is_back)).collect()
    }

    #[test]
    fn a_deletion_that_a_restore_has_undone_is_left_out() {
        let first = trace("a", 0, (5, true), Some(6));
        assert_eq!(merged(&[&first], Some(Some(Some(object("a", false))))), []);
        assert_eq!(merged(&[&first], Some(Some(Some(object("b", false))))), [(0, 5, true, true)]);
        assert_eq!(merged(&[&first], Some(None)), [(0, 5, true, false)]);
        let again = trace("a", 1, (9, true), Some(9));
        assert_eq!(merged(&[&again, &first], None), [(1, 9, true, false)]);
    }

    #[test]
    fn a_deletion_that_two_histories_have_counts_once() {
        let (old, new) = (trace("a", 0, (5, true), Some(6)), trace("a", 1, (5, true), Some(6)));
        assert_eq!(merged(&[&new, &old], None), [(0, 5, true, false)]);
        let (begun, ended) = (trace("a", 0, (5, true), None), trace("a", 1, (5, false), Some(90)));
        assert_eq!(merged(&[&ended, &begun], None), [(0, 5, true, false)]);
        assert_eq!(merged(&[&old], Some(Some(Some(object("a", true))))), [(0, 5, false, false)]);
        assert_eq!(merge(vec![old.clone(), ended], None)[0].ended.revision, 90);
        let other = trace("b", 1, (5, true), Some(6));
        assert_eq!(merged(&[&other, &old], None), [(0, 5, true, true), (1, 5, true, false)]);
    }
}

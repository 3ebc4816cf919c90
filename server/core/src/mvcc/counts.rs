//! Remembers how many keys are left after a page of a list.
//!
//! Each page of a list reports the number of all remaining keys. Counting them anew would make a
//! whole list take quadratic time. The keys of a range at a finished revision never change, so the
//! count for the next page follows from that of this one.

use std::collections::VecDeque;

/// The lists that can be under way at the same time without counting again.
const MAX_LISTS: usize = 32;

/// The range of a list's next page, at its revision.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct NextPage {
    pub(super) revision: i64,
    pub(super) key: Vec<u8>,
    pub(super) range_end: Vec<u8>,
}

/// The counts of the pages that are expected next, the oldest first.
#[derive(Debug, Default)]
pub(super) struct PageCounts(VecDeque<(NextPage, i64)>);

impl PageCounts {
    pub(super) fn remember(&mut self, page: NextPage, count: i64) {
        if self.0.len() == MAX_LISTS {
            self.0.pop_front();
        }
        self.0.push_back((page, count));
    }

    /// The count of an expected page, which is then forgotten.
    pub(super) fn take(&mut self, revision: i64, key: &[u8], range_end: &[u8]) -> Option<i64> {
        let is_it = |(page, _): &(NextPage, i64)| {
            page.revision == revision && page.key == key && page.range_end == range_end
        };
        self.0.remove(self.0.iter().position(is_it)?).map(|(_, count)| count)
    }
}

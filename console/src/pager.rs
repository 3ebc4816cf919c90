//! Cuts a list into pages, which the parameter `page` counts from 1.

use std::ops::Range;

use askama::Template;

use crate::query::Query;

const ROWS: usize = 200;

/// The links to the pages beside this one.
#[derive(Template)]
#[template(path = "pager.html")]
pub(crate) struct Pager {
    /// The rows of this page.
    pub(crate) rows: Range<usize>,
    pub(crate) total: usize,
    previous: Option<Query>,
    next: Option<Query>,
}

impl Pager {
    /// The query of the page that has a row.
    pub(crate) fn query_for(query: Query, row: usize) -> Query {
        if row < ROWS { query } else { query.with("page", (row / ROWS + 1).to_string()) }
    }

    /// A page beyond the last one is the last one.
    pub(crate) fn new(query: &Query, total: usize) -> Pager {
        let last = total.div_ceil(ROWS).max(1);
        let page = query.text("page").parse().unwrap_or(1_usize).clamp(1, last);
        let link = |page: usize| query.clone().with("page", page.to_string());
        Pager {
            rows: (page - 1) * ROWS..total.min(page * ROWS),
            total,
            previous: (page > 1).then(|| link(page - 1)),
            next: (page < last).then(|| link(page + 1)),
        }
    }
}

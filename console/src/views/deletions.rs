//! The view `deletions`: what `kube deleted` and `deleted` list, newest first.
//!
//! The parameters are `since` (a duration, a time or `all`), `ns`, `all` for routine deletions too,
//! `page`, and `reach`: a revision that a kept list must have.

mod entries;

use std::sync::Arc;
use std::time::{Duration, Instant};

use askama::Template;
use holdfast_kube::deletions::Mark;
use holdfast_policies::duration;
use holdfast_restore::objects::deleted::Filter;
use holdfast_restore::past::{Past, STALE_MS};
use holdfast_restore::point::Points;
use holdfast_restore::{Origin, text};

use crate::cache::Cache;
use crate::cluster::Request;
use crate::page::{Link, Page};
use crate::pager::Pager;
use crate::query::Query;
use entries::Entries;
pub(super) use entries::Entry;

const WINDOWS: [(&str, &str); 4] =
    [("1 hour", "1h"), ("24 hours", "24h"), ("7 days", "7d"), ("All", "all")];
/// A list that took longer to read is shown again for a while, and says if the backup has grown.
const SLOW: Duration = Duration::from_millis(300);
const KEPT_FOR: Duration = Duration::from_secs(60);

pub(crate) type DeletionCache = Cache<Kept, { 16 << 20 }>;

#[derive(Default)]
pub(crate) struct Kept {
    entries: Entries,
    /// The write after the newest state that was read.
    end: Mark,
    expires: Option<Instant>,
}

#[derive(Template)]
#[template(path = "deletions.html")]
struct Deletions<'a> {
    query: &'a Query,
    since: &'a str,
    /// Empty for a snapshot file, which has no times.
    windows: Vec<Link>,
    entries: &'a Entries,
    rows: &'a [Entry],
    pager: Pager,
    /// How far the list reaches.
    end: String,
    /// The age of the newest state, if that is old.
    age: Option<String>,
    /// Set if the backup reaches further.
    newer: Option<Query>,
    /// Why there is no list.
    error: Option<String>,
}

pub(super) async fn show(request: &Request<'_>) -> anyhow::Result<Page> {
    let (chain, query) = (request.chain(), request.query);
    let has_times = Origin::of(chain) == Origin::Vault;
    let since = match query.text("since").trim() {
        _ if !has_times => "all",
        "" => "24h",
        word => word,
    };
    let points = Points::find(chain).await?;
    let past = Past::new(chain, &points, None).only_gone();
    let (kept, error) = match kept(request, &past, since).await {
        Ok(kept) => (kept, None),
        Err(error) => (
            Arc::new(Kept { end: past.end(), ..Kept::default() }),
            Some(text::causes(error.as_ref())),
        ),
    };
    let windows = WINDOWS.into_iter().filter(|_| has_times).map(|(text, word)| Link {
        text: text.to_owned(),
        href: query.clone().with("page", "").with("since", word).to_string(),
        is_current: word == since,
    });
    // The log of an idle cluster grows in time only.
    let end = if kept.end < past.end() { kept.end } else { past.end() };
    let time = has_times.then(|| format!(" ({})", text::time(end.served.until_ms)));
    let entries = &kept.entries;
    let age_ms = request.now_ms - past.end().served.until_ms;
    let pager = Pager::new(query, entries.shown.len());
    let page = Deletions {
        query,
        since,
        windows: windows.collect(),
        entries,
        rows: &entries.shown[pager.rows.clone()],
        pager,
        end: format!("revision {}{}", end.revision - 1, time.unwrap_or_default()),
        age: (has_times && age_ms > STALE_MS).then(|| text::span(age_ms)),
        newer: kept.newer(&past, query),
        error,
    };
    if page.error.is_some() { Page::rejected(&page) } else { Page::of(&page) }
}

/// The deletions since a time, as this view lists them, and [`Kept::newer`].
pub(super) async fn since(
    request: &Request<'_>,
    since: &str,
) -> anyhow::Result<(Arc<Kept>, Option<Query>)> {
    let points = Points::find(request.chain()).await?;
    let past = Past::new(request.chain(), &points, None).only_gone();
    let kept = kept(request, &past, since).await?;
    let newer = kept.newer(&past, request.query);
    Ok((kept, newer))
}

impl Kept {
    /// If the backup reaches further than this list: the query that has it read again.
    fn newer(&self, past: &Past<'_>, query: &Query) -> Option<Query> {
        let newest = past.end().revision - 1;
        (self.end < past.end()).then(|| query.clone().with("reach", newest.to_string()))
    }

    /// Newest first, each with the link to its place in the list since that time.
    pub(super) fn linked(&self, since: &str) -> impl Iterator<Item = (&Entry, String)> {
        self.entries.shown.iter().enumerate().map(move |(row, entry)| {
            let query = Pager::query_for(Query::default().with("since", since), row);
            (entry, format!("deletions{query}#{}", entry.id))
        })
    }
}

async fn kept(request: &Request<'_>, past: &Past<'_>, since: &str) -> anyhow::Result<Arc<Kept>> {
    let since_ms = match duration::parse(since) {
        _ if since == "all" => 0,
        Ok(span) => request.now_ms.saturating_sub(duration::millis(span)),
        Err(_) => request.clock().past_time(since)?,
    };
    let (query, end) = (request.query, past.end());
    let namespace = Some(query.text("ns").trim()).filter(|name| !name.is_empty());
    let (all, reach) = (query.bytes("all").is_some(), query.text("reach").parse().unwrap_or(0));
    // All windows that begin before the backup share a list. Commands name the newest snapshot.
    let window = (since_ms >= past.breaks.first.served.until_ms).then_some(since);
    let name =
        (&request.opened.flags, past.snapshot_of(end), window, namespace, all, query.text("zone"));
    let is_fresh = |kept: &Kept| kept.expires > Some(Instant::now()) && kept.end.revision > reach;
    let read = Box::pin(async {
        let (began, filter) =
            (Instant::now(), Filter { since_ms: since_ms.max(0), namespace, all });
        let entries = Entries::read(request, past, filter).await?;
        let expires = (began.elapsed() > SLOW).then(|| Instant::now() + KEPT_FOR);
        Ok((entries.size_bytes(), Kept { entries, end, expires }))
    });
    request.console.deletions.get_or_read(format!("{name:?}"), is_fresh, read).await
}

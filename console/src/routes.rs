//! The paths. All of them only read.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use axum::Router;
use axum::extract::{Path, RawQuery, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::get;
use futures::future::{Either, select};
use holdfast_fleet::{Line, Location};
use holdfast_restore::text;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use crate::cluster::{self, FILE, Request};
use crate::page::{self, Badge, Frame, Heading, Link, Page};
use crate::query::Query;
use crate::views::{VIEWS, View, clusters};
use crate::{Backups, Console, metrics, now_ms, point};

const PAGE_TIMEOUT: Duration = Duration::from_secs(300);
const STYLE: &str = concat!(
    include_str!("../assets/console.css"),
    include_str!("../assets/browse.css"),
    include_str!("../assets/drills.css"),
    include_str!("../assets/space.css"),
);

type Shared = State<Arc<Console>>;

pub(crate) fn router(console: Console) -> Router {
    let asset =
        |kind: &'static str, text: &'static str| get(([(header::CONTENT_TYPE, kind)], text));
    Router::new()
        .route("/", get(all_clusters))
        .route("/clusters/{id}/{view}", get(one_cluster))
        .route(metrics::PATH, get(all_metrics))
        .route("/console.css", asset("text/css; charset=utf-8", STYLE))
        .route("/console.js", asset("text/javascript", include_str!("../assets/console.js")))
        .route("/icon.svg", asset("image/svg+xml", include_str!("../assets/icon.svg")))
        .fallback(async |State(console): Shared| not_found(&console))
        .with_state(Arc::new(console))
}

fn not_found(console: &Console) -> Response {
    let page = Page::error(
        StatusCode::NOT_FOUND,
        "Not found",
        "This console has no such page or cluster.",
    );
    Frame::new("Not found", console, now_ms()).around(page)
}

async fn all_metrics(State(console): Shared) -> Response {
    let Backups::Fleet(fleet) = &console.backups else {
        return StatusCode::NOT_FOUND.into_response();
    };
    let text =
        metrics::encode(&fleet.lines(now_ms())).map_err(|_| StatusCode::INTERNAL_SERVER_ERROR);
    ([(header::CONTENT_TYPE, metrics::MEDIA_TYPE)], text).into_response()
}

async fn all_clusters(State(console): Shared, RawQuery(query): RawQuery) -> Response {
    let Backups::Fleet(fleet) = &console.backups else {
        return Redirect::to(&format!("{}/clusters/{FILE}/timeline", console.base)).into_response();
    };
    let (query, now_ms) = (Query::parse(&query.unwrap_or_default()), now_ms());
    let mut frame = Frame::new("Clusters", &console, now_ms);
    frame.tabs[0].is_current = true;
    let page = clusters::show(&console, fleet, &query, now_ms);
    frame.around(page.unwrap_or_else(|error| Page::failed(&error)))
}

async fn one_cluster(
    State(console): Shared,
    Path((id, name)): Path<(String, String)>,
    RawQuery(query): RawQuery,
) -> Response {
    let (query, now_ms) = (point::with_kept(Query::parse(&query.unwrap_or_default())), now_ms());
    let (heading, found) = match &console.backups {
        Backups::File { name, summary, .. } if id == FILE => {
            (Heading { name: name.clone(), badge: None, detail: summary.clone() }, None)
        }
        Backups::File { .. } => return not_found(&console),
        Backups::Fleet(fleet) => match cluster::find(fleet, &id, now_ms) {
            Some((line, location)) => (heading(&line, &location), Some((line, location))),
            None => return not_found(&console),
        },
    };
    let (level, is_vault) = (console.settings.level, found.is_some());
    let views =
        || VIEWS.iter().filter(|view| view.level <= level && (is_vault || view.is_for_files));
    let Some(view) = views().find(|view| view.name == name) else { return not_found(&console) };
    let mut frame = Frame::new(&format!("{} of {}", view.title, heading.name), &console, now_ms);
    frame.heading = Some(heading);
    let care = found.as_ref().and_then(|(line, _)| line.care()).unwrap_or_default();
    frame.care = page::care_texts(&care, level);
    frame.tabs.retain(|_| is_vault);
    frame.tabs.extend(views().map(|view| Link {
        text: view.title.to_owned(),
        href: view.name.to_owned(),
        is_current: view.name == name,
    }));
    let page = tokio::time::timeout(PAGE_TIMEOUT, show(console, view, found, query)).await;
    let page = page.context("the vault could not be read within five minutes").flatten();
    frame.around(page.unwrap_or_else(|error| Page::failed(&error)))
}

fn heading(line: &Line, location: &Location) -> Heading {
    let mut parts = vec![format!("Read from {}", location.address())];
    parts
        .extend(line.checked_ms.map(|checked_ms| format!("verdict of {}", text::time(checked_ms))));
    Heading { name: line.name.clone(), badge: Some(Badge::of(line)), detail: parts.join(" · ") }
}

/// Runs a view on a thread of its own, until the browser stops waiting for it.
async fn show(
    console: Arc<Console>,
    view: &'static View,
    found: Option<(Line, Location)>,
    query: Query,
) -> anyhow::Result<Page> {
    let turn = console.turns.clone().acquire_owned().await?;
    let (_waiting, left) = oneshot::channel::<()>();
    let work = move || {
        let (_turn, (line, location)) = (turn, found.unzip());
        let page = Box::pin(async {
            let (opened, line) = (console.open(location.as_ref()).await?, line.as_ref());
            (view.show)(&Request {
                console: &console,
                line,
                opened,
                query: &query,
                now_ms: now_ms(),
            })
            .await
        });
        match Handle::current().block_on(select(page, left)) {
            Either::Left((page, _)) => page,
            Either::Right(_) => anyhow::bail!("the browser has left"),
        }
    };
    // The message of a panic can hold a value.
    tokio::task::spawn_blocking(work)
        .await
        .ok()
        .context("internal error; see the console's output")?
}

//! The views. That of a cluster is at `/clusters/ID/NAME`, so a link to another view of the same
//! copy is that view's name and a query.

pub(crate) mod browse;
pub(crate) mod clusters;
pub(crate) mod deletions;
pub(crate) mod drills;
mod space;
mod timeline;

use futures::future::LocalBoxFuture;

use crate::Level;
use crate::cluster::Request;
use crate::page::Page;

/// A view of a cluster.
pub(crate) struct View {
    /// The last part of its path.
    pub(crate) name: &'static str,
    pub(crate) title: &'static str,
    /// The least level that shows it.
    pub(crate) level: Level,
    /// Whether a snapshot file has it too.
    pub(crate) is_for_files: bool,
    /// It runs on a thread of its own, so it may compute and block.
    pub(crate) show: for<'a> fn(&'a Request<'a>) -> LocalBoxFuture<'a, anyhow::Result<Page>>,
}

/// In the order of the tabs.
pub(crate) static VIEWS: [View; 5] = [
    View {
        name: "timeline",
        title: "Timeline",
        level: Level::Status,
        is_for_files: true,
        show: |request| Box::pin(timeline::show(request)),
    },
    View {
        name: "deletions",
        title: "Deletions",
        level: Level::Browse,
        is_for_files: true,
        show: |request| Box::pin(deletions::show(request)),
    },
    View {
        name: "drills",
        title: "Drills",
        level: Level::Status,
        is_for_files: false,
        show: |request| Box::pin(drills::show(request)),
    },
    View {
        name: "browse",
        title: "Browse",
        level: Level::Browse,
        is_for_files: true,
        show: |request| Box::pin(browse::show(request)),
    },
    View {
        name: "space",
        title: "Space",
        level: Level::Browse,
        is_for_files: true,
        show: |request| Box::pin(space::show(request)),
    },
];

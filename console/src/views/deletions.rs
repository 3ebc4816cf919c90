//! The view `deletions`.

use crate::cluster::Request;
use crate::page::Page;

pub(super) async fn show(_request: &Request<'_>) -> anyhow::Result<Page> {
    anyhow::bail!("this view is not written yet")
}

//! Stores this node's files whenever they change. It works beside the backups and on standby too,
//! so a failure is an alarm and fails no backup.

use crate::context::Context;
use crate::log::{LogLink, Role};
use crate::report::problems::Kind;
use crate::vaults::OpenError;
use holdfast_policies::health::Check;
use holdfast_restore::control_plane::collect::collect;
use holdfast_restore::control_plane::coverage::StoredNodes;
use holdfast_restore::control_plane::identity::{
    is_same_cluster, is_same_node, lost_files, overwritten_key,
};
use holdfast_vault::files::FilesError;
use holdfast_vault::proto::NodeFiles;
use std::panic::resume_unwind;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How often the files are read.
const LOOK_EVERY: Duration = Duration::from_secs(3);
/// How often the stored version is read, and replaced if it is damaged.
const PROVE_EVERY: Duration = Duration::from_secs(900);

#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error(transparent)]
    Files(#[from] FilesError),
    #[error(
        "{} is gone or unreadable, so the vault keeps the last whole version. \
         Put it back \
         (see `holdfast files diff`); if this is intended, run `holdfast files forget {node}`",
        paths.join(", ")
    )]
    Lost { node: String, paths: Vec<String> },
    #[error(
        "the API server's key {id} has another secret than before, so the vault keeps the last \
         version. Put the old one back (`holdfast files extract`), and give the new key a new \
         name; if this is intended, run `holdfast files forget {node}`"
    )]
    Overwritten { node: String, id: String },
    #[error(
        "they have another CA or token than those in the vault, and wait until this cluster has stored a snapshot"
    )]
    Foreign,
}

/// Reads the node's files on another thread, because a mount that hangs must not hold up replicas
/// and locks.
async fn read(context: &Context) -> Option<NodeFiles> {
    let (config, now_ms) = (context.config.clone(), context.env.clock.now_ms());
    let read = move || Some(collect(&config.wanted_files()?, now_ms));
    let done = holdfast_vault::blocking::run(read).await;
    // The thread has either panicked, or was cancelled because the runtime is ending.
    done.unwrap_or_else(|error| error.try_into_panic().ok().map(|it| resume_unwind(it)))
}

/// The files that could not be stored, with the reasons.
pub(crate) fn omissions(node: &NodeFiles) -> Option<String> {
    let all =
        Vec::from_iter(node.lacking().take(8).map(|it| format!("{} ({})", it.path, it.reason)));
    (!all.is_empty()).then(|| all.join("; "))
}

/// Stores the node's files, unless the vault has them. `is_recognised`: a backup has found this
/// node's cluster to be the vault's since the files were read.
async fn store(context: &Context, node: &NodeFiles, is_recognised: bool) -> Result<(), Failure> {
    let mut vault = context.vault.current().await?;
    if vault.chain().has_files(node).await {
        return Ok(());
    }
    let stored = StoredNodes::usable(vault.chain()).await.map_err(FilesError::from)?.current;
    if !is_recognised && !stored.is_empty() && !stored.iter().any(|it| is_same_cluster(it, node)) {
        return Err(Failure::Foreign);
    }
    let exclude = context.config.control_plane.as_ref().map_or(&[][..], |it| &it.exclude);
    for old in stored.iter().filter(|old| is_same_node(old, node)) {
        let paths = lost_files(old, node, exclude);
        if !paths.is_empty() {
            return Err(Failure::Lost { node: old.node.clone(), paths });
        }
        if let Some(id) = overwritten_key(old, node) {
            return Err(Failure::Overwritten { node: old.node.clone(), id });
        }
    }
    if let Some(commit) = vault.store_files(node).await? {
        context.vault.adopt(&vault);
        tracing::info!(
            node = node.node,
            files = node.files.len(),
            commit,
            "Stored this node's files."
        );
    }
    Ok(())
}

/// Stores the files for a process that ends after its backup, and gives a text for each problem.
pub(crate) async fn store_once(context: &Context) -> Vec<String> {
    let Some(node) = read(context).await else { return Vec::new() };
    let problem = store(context, &node, true).await.err().map(|error| error.to_string());
    let problem =
        problem.or_else(|| omissions(&node)).map(|text| Kind::NodeFiles.describe("", &text));
    Vec::from_iter(context.checked(Check::Files, &node.node, problem))
}

/// Gives [`keep`] a moment to store the vault's first files, if it is to store any.
pub(crate) async fn wait_for_first(context: &Context) {
    for _ in (0..5).filter(|_| context.config.wanted_files().is_some()) {
        match context.vault.current().await {
            Ok(vault) if !vault.chain().stores_files() => sleep(LOOK_EVERY).await,
            _ => return,
        }
    }
}

/// Stores the node's files whenever they change. Never ends, unless no files are to be stored.
pub(crate) async fn keep(context: &Context, link: &LogLink) {
    let Some(mut known) = read(context).await else { return };
    let (mut attempts, mut due, mut problem) =
        (context.attempts(Kind::NodeFiles, ""), Instant::now(), None);
    loop {
        let backup_ms = *link.last_backup_ms.borrow();
        if Instant::now() >= due && backup_ms != 0 && !link.is_outsider() {
            let is_recognised = backup_ms >= known.taken_ms && link.role() != Role::Standby;
            let stored = store(context, &known, is_recognised).await;
            due = Instant::now()
                + if stored.is_ok() {
                    PROVE_EVERY
                } else {
                    (attempts.lasted() / 10).min(PROVE_EVERY)
                };
            problem = stored.err().map(|error| error.to_string()).or_else(|| omissions(&known));
            if problem.is_none() {
                attempts.succeeded();
                context.checked(Check::Files, &known.node, None);
            }
        }
        problem.iter().for_each(|problem| attempts.note(problem));
        // Files that still change are being edited or renewed, and get up to a minute for that.
        for _ in 0..20 {
            sleep(LOOK_EVERY).await;
            let Some(now) = read(context).await else { return };
            if now == (NodeFiles { taken_ms: now.taken_ms, ..known.clone() }) {
                break;
            }
            (known, due) = (now, Instant::now());
        }
    }
}

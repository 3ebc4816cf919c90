//! Decides how the member starts, and asks other members where the decision needs them.
//!
//! Invariants:
//! - Nothing is written here, so a start that is refused can be repeated with other flags.
//! - A member that has a WAL asks nobody here; `rejoining.rs` checks its peers later.
//! - No cluster is founded beside an initial member that was seen in another cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use holdfast_core::bootstrap::{self, Action, Flags, InitialState, MemberDirs, RestartPlan};
use holdfast_core::disk::FileSystem;
use holdfast_core::ids::hex;
use holdfast_core::membership::{Founding, Member};
use holdfast_core::versions::{NEWEST_TAKEN_OVER, V3_5};
use holdfast_core::wal::WalMetadata;
use serde_json::json;
use tokio::time::{Instant, sleep, timeout_at};

use super::stored_state::{explain, to_text};
use crate::config::Config;
use crate::log::Logger;
use crate::peer::{PeerClient, queries};
use crate::{discovery, dns};

/// How long a founder waits for the others to say that it has started before.
const FOUNDER_PATIENCE: Duration = Duration::from_secs(1);
/// How long a joining member repeats its question; its peers may not have applied its addition yet.
const JOINER_PATIENCE: Duration = Duration::from_secs(3);
/// Pause between the questions of a founder that waits.
const FOUNDER_PAUSE: Duration = Duration::from_millis(500);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// How the member starts.
pub(crate) enum StartMode {
    /// As a founder of a new cluster.
    Found(Founding),
    /// With these ids, as a new member among these.
    Join(WalMetadata, Vec<Member>),
    /// From its files.
    Restart(RestartPlan),
}

/// Decides, and logs the reasons.
pub(crate) async fn start_mode(
    config: &Config,
    client: &PeerClient,
    logger: &Logger,
) -> Result<StartMode, String> {
    let dirs = MemberDirs::new(&config.data_dir, config.wal_dir.as_deref());
    let surveyed = dirs.clone();
    let facts = tokio::task::spawn_blocking(move || bootstrap::survey(&FileSystem, &surveyed));
    let facts = facts.await.map_err(to_text)?.map_err(explain)?;
    let mut flags = Flags {
        name: config.name.clone(),
        initial_cluster: config.initial_cluster.clone(),
        advertise_peer_urls: config.advertise_peer_urls.iter().map(ToString::to_string).collect(),
        initial_state: if config.is_new_cluster {
            InitialState::New
        } else {
            InitialState::Existing
        },
        token: config.initial_cluster_token.clone(),
        force_new_cluster: config.force_new_cluster,
        server_version: NEWEST_TAKEN_OVER,
    };
    if facts.log.is_none() {
        (flags.initial_cluster, flags.token) = discovery::initial_cluster(config, logger).await?;
        if let Ok(listed) = Founding::parse(&flags.initial_cluster, &flags.name, &flags.token) {
            spell_like(&mut flags.advertise_peer_urls, &listed.local().peer_urls).await;
        }
    }
    let plan = bootstrap::decide(&flags, &facts, &dirs).map_err(explain)?;
    plan.reasons.iter().for_each(|reason| logger.info(reason, &[]));
    match plan.action {
        Action::Restart(plan) => Ok(StartMode::Restart(plan)),
        Action::Found(founding) => {
            wait_until_free_to_found(client, &founding, logger).await?;
            Ok(StartMode::Found(founding))
        }
        Action::Join { wanted, ask } => join(client, &wanted, &ask).await,
    }
}

/// Replaces each URL by the one in `known` that leads to the same address, if there is one.
async fn spell_like(urls: &mut [String], known: &[String]) {
    for url in urls {
        if let Some(same) = dns::equivalent(url, known).await {
            url.clone_from(same);
        }
    }
}

/// A founder that has lost its data must not start again: it has forgotten its votes and entries.
///
/// Beside a peer of another cluster it waits, since that peer may be the next to be replaced. The
/// peer's silence does not end the wait: it may only be restarting.
async fn wait_until_free_to_found(
    client: &PeerClient,
    founding: &Founding,
    logger: &Logger,
) -> Result<(), String> {
    let mut foreign = BTreeSet::new();
    loop {
        let deadline = Instant::now() + FOUNDER_PATIENCE;
        let mut answers = FuturesUnordered::new();
        for peer in founding.members().iter().filter(|member| *member != founding.local()) {
            for url in &peer.peer_urls {
                answers.push(async move { (url, queries::members(client, url).await) });
            }
        }
        while let Ok(Some((url, answer))) = timeout_at(deadline, answers.next()).await {
            let Ok((cluster_id, members)) = answer else { continue };
            bootstrap::check_not_bootstrapped(founding, &members)
                .map_err(|error| format!("{error}; remove it from the cluster and add it again"))?;
            let is_same_id = cluster_id == founding.cluster_id();
            // --force-new-cluster keeps the id. A peer that has just been founded may not list all
            // members yet, but then none of them has client URLs.
            let has_served = members.iter().any(|member| !member.client_urls.is_empty());
            if is_same_id && members.iter().any(|member| member.id == founding.local().id) {
                foreign.remove(url);
            } else if (!is_same_id || has_served) && foreign.insert(url) {
                log_foreign_peer(url, cluster_id, logger);
            }
        }
        if foreign.is_empty() {
            return Ok(());
        }
        sleep(FOUNDER_PAUSE).await;
    }
}

fn log_foreign_peer(url: &str, cluster_id: u64, logger: &Logger) {
    let advice = "to join that cluster, use `holdfast join`. To found a new one, give all members \
        the same --initial-cluster and token and an empty data directory, or stop that peer and \
        start this member again";
    let fields = [
        ("remote-peer-url", json!(url)),
        ("remote-peer-cluster-id", json!(hex(cluster_id))),
        ("advice", json!(advice)),
    ];
    logger.warn("waiting to found the cluster: a peer belongs to another cluster", &fields);
}

async fn join(
    client: &PeerClient,
    wanted: &Founding,
    urls: &[String],
) -> Result<StartMode, String> {
    if urls.is_empty() {
        return Err(
            "cannot fetch cluster info from peer urls: --initial-cluster names no other member"
                .to_owned(),
        );
    }
    let deadline = Instant::now() + JOINER_PATIENCE;
    loop {
        let (mut answers, mut failures) = (FuturesUnordered::new(), Vec::new());
        for url in urls {
            answers.push(ask(client, wanted, url));
        }
        while let Some(answer) = answers.next().await {
            match answer {
                Ok(mode) => return Ok(mode),
                Err(why) => failures.push(why),
            }
        }
        if Instant::now() >= deadline {
            failures.dedup();
            return Err(failures.join("; "));
        }
        sleep(RETRY_PAUSE).await;
    }
}

async fn ask(client: &PeerClient, wanted: &Founding, url: &String) -> Result<StartMode, String> {
    let silent = |error| format!("cannot fetch cluster info from peer urls: {url}: {error}");
    let (cluster_id, mut members) = queries::members(client, url).await.map_err(silent)?;
    let listed: Vec<String> = wanted.members().iter().flat_map(|it| it.peer_urls.clone()).collect();
    for member in &mut members {
        spell_like(&mut member.peer_urls, &listed).await;
    }
    let node_id = bootstrap::match_existing(wanted, &members).map_err(to_text)?;
    let (server, version) =
        queries::versions(client, std::slice::from_ref(url)).await.map_err(silent)?;
    // 3.4 panics at the entry with which this server publishes its name.
    if server < V3_5 {
        return Err(format!(
            "the member at {url} runs etcd {}.{}; upgrade all members to 3.5 before this server joins",
            server.major, server.minor
        ));
    }
    if let Some(version) = version.filter(|version| *version > NEWEST_TAKEN_OVER) {
        return Err(format!(
            "the cluster has version {version}, and this server supports up to {NEWEST_TAKEN_OVER}"
        ));
    }
    Ok(StartMode::Join(WalMetadata { node_id, cluster_id }, members))
}

//! Decides how the member starts, and asks other members where the decision needs them.
//!
//! Invariants:
//! - Nothing is written here, so a start that is refused can be repeated with other flags.
//! - A member that has a WAL asks nobody.

use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use holdfast_core::bootstrap::{self, Action, Flags, InitialState, MemberDirs, RestartPlan};
use holdfast_core::disk::FileSystem;
use holdfast_core::membership::{Founding, Member};
use holdfast_core::versions::{NEWEST_TAKEN_OVER, V3_5};
use holdfast_core::wal::WalMetadata;
use tokio::time::{Instant, sleep, timeout};

use super::stored_state::{explain, to_text};
use crate::config::Config;
use crate::log::Logger;
use crate::peer::{PeerClient, queries};
use crate::{discovery, dns};

/// How long a founder waits for the others to say that it has started before.
const FOUNDER_PATIENCE: Duration = Duration::from_secs(1);
/// How long a joining member repeats its question; its peers may not have applied its addition yet.
const JOINER_PATIENCE: Duration = Duration::from_secs(3);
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
            timeout(FOUNDER_PATIENCE, check_first_start(client, &founding))
                .await
                .unwrap_or(Ok(()))?;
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
async fn check_first_start(client: &PeerClient, founding: &Founding) -> Result<(), String> {
    let others = founding.members().iter().filter(|member| *member != founding.local());
    let mut answers = FuturesUnordered::new();
    for url in others.flat_map(|member| &member.peer_urls) {
        answers.push(queries::members(client, url));
    }
    while let Some(answer) = answers.next().await {
        if let Ok((_, members)) = answer {
            bootstrap::check_not_bootstrapped(founding, &members)
                .map_err(|error| format!("{error}; remove it from the cluster and add it again"))?;
        }
    }
    Ok(())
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

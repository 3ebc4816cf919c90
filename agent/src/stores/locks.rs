//! Keeps the object locks of each store from ending: after each commit, for each log object, and by
//! a timer. It works beside the backups, so a failure is an alarm and fails no backup. The
//! keys tell what to lock, so an agent that starts while the KMS is down extends no locks until the
//! KMS returns.

use crate::context::Context;
use crate::log::{LogLink, Role};
use crate::report::problems::Kind;
use crate::vaults::{self, OpenError};
use futures::future::join_all;
use holdfast_policies::health::Check;
use holdfast_vault::format::ClusterId;
use holdfast_vault::hidden::Hidden;
use holdfast_vault::locks::{LockPolicy, Locker, lock_margin_ms};
use holdfast_vault::{Vault, status};
use std::error::Error;
use std::time::Duration;
use tokio::time::Instant;

/// Commits of other processes are noticed after this time at the latest.
const LOOK_EVERY: Duration = Duration::from_secs(60);
/// The shortest pause after a failure, and while a replica is catching up.
const SOON: Duration = Duration::from_secs(1);

/// The locks of one store.
struct LockedStore<'a> {
    context: &'a Context,
    number: usize,
    address: String,
    policy: LockPolicy,
    locker: Locker,
    vault: Option<Vault>,
    /// The head at the last pass that went well, and when that began.
    passed: Option<(u64, Instant)>,
    hidden: Option<Hidden>,
}

fn all(context: &Context) -> Vec<LockedStore<'_>> {
    let Some(policy) = context.config.lock_policy() else { return Vec::new() };
    let stores = context.config.vault.locked_stores().into_iter();
    let store = stores.map(|(number, address)| LockedStore {
        context,
        number,
        address: address.to_string(),
        policy,
        locker: Locker::new(policy),
        vault: None,
        passed: None,
        hidden: None,
    });
    store.collect()
}

/// Extends the object locks of all stores. Never ends, unless there is nothing to lock.
pub(crate) async fn keep(context: &Context, link: &LogLink) {
    join_all(all(context).into_iter().map(|store| store.keep(link))).await;
}

/// One pass over each store, for a process that ends after its backup; a text for each problem.
/// The problems stay in the state, for the status and the hooks.
pub(crate) async fn extend_once(context: &Context) -> Vec<String> {
    let mut texts = Vec::new();
    for mut store in all(context) {
        let failure = store.look().await.err().map(|error| (Kind::ObjectLocks, error.to_string()));
        let hidden = store.hidden.as_ref().map(|hidden| (Kind::HiddenObjects, hidden.to_string()));
        let all = failure
            .into_iter()
            .chain(hidden)
            .map(|(kind, text)| kind.describe(&store.address, &text));
        let problem = all.reduce(|first, second| format!("{first}; {second}"));
        texts.extend(context.checked(Check::Locks, &store.address, problem));
    }
    texts
}

impl LockedStore<'_> {
    fn interval(&self) -> Duration {
        Duration::from_millis(self.policy.interval_ms().unsigned_abs())
    }

    async fn keep(mut self, link: &LogLink) {
        let (mut commits, mut log) = (self.context.vault.commits(), link.stored_place.subscribe());
        let mut failing = self.context.attempts(Kind::ObjectLocks, &self.address);
        let mut hiding = self.context.attempts(Kind::HiddenObjects, &self.address);
        let (mut next_look, mut committed) = (Instant::now(), Instant::now());
        let usual = self.interval().min(LOOK_EVERY);
        loop {
            tokio::select! {
                _ = commits.changed() => (next_look, committed) = (Instant::now(), Instant::now()),
                _ = log.changed() => {}
                () = tokio::time::sleep_until(next_look) => {}
            }
            if self.context.vault.witness().is_none() {
                next_look = Instant::now() + SOON;
                continue;
            }
            if link.role() == Role::Standby && self.is_left_to_writer().await {
                self.context.metrics.locks.forget(&self.address);
                failing.succeeded();
                hiding.succeeded();
                next_look = Instant::now() + usual;
                continue;
            }
            if Instant::now() >= next_look {
                let (was_hidden, looked) = (self.hidden.is_some(), self.look().await);
                match &looked {
                    Ok(()) => failing.succeeded(),
                    Err(error) => failing.note(&error.to_string()),
                }
                match &self.hidden {
                    // Only a second sighting is an alarm, since a running prune may cause the
                    // first.
                    Some(hidden) if was_hidden => hiding.raise(&hidden.to_string()),
                    Some(_) => self.passed = None,
                    None => hiding.succeeded(),
                }
                if looked.is_ok() && self.hidden.is_none() {
                    self.context.checked(Check::Locks, &self.address, None);
                }
                let head = self.vault.as_ref().map_or(0, |vault| vault.head().number);
                let is_behind = head < *commits.borrow() && committed.elapsed() < LOOK_EVERY;
                let pause = match self.passed {
                    None => (failing.lasted() / 4).clamp(SOON, self.interval()),
                    Some(_) if is_behind => SOON,
                    Some(_) => usual,
                };
                next_look = Instant::now() + pause;
            }
            let end = *log.borrow_and_update();
            if let (Some(vault), Some((end, _))) = (&self.vault, end)
                && let Err(error) = self.locker.lock_new_log(vault.chain(), end).await
                && self.passed.take().is_some()
            {
                failing.note(&error.to_string());
                next_look = Instant::now() + SOON;
            }
        }
    }

    /// Reads the chain, and makes a pass if it has changed or one is due.
    async fn look(&mut self) -> Result<(), Box<dyn Error>> {
        let Some(cluster) =
            self.context.vault.witness().and_then(|known| known.cluster.parse().ok())
        else {
            return Ok(());
        };
        let (passed, began) = (self.passed.take(), Instant::now());
        let is_recent = |at: &Instant| at.elapsed() < self.interval();
        let passed = passed.filter(|(_, at)| is_recent(at));
        let mut known = self.vault.take();
        // A vault opened as of an earlier moment is kept between passes, because it does not
        // change, and finding that moment again lists the whole bucket.
        known.take_if(|vault| passed.is_none() && !is_whole(vault));
        if let Some(vault) = &mut known
            && vault.poll().await.is_err()
        {
            known = None;
        }
        let vault = match known {
            Some(vault) => vault,
            None => self.open(cluster).await?,
        };
        let vault = self.vault.insert(vault);
        let head = vault.head().number;
        self.passed = passed.filter(|(known, _)| *known == head);
        if self.passed.is_some() {
            return Ok(());
        }
        let current =
            self.context.config.lock_policy_for(&self.context.known_policy(vault.chain()));
        if let Some(policy) = current.filter(|policy| *policy != self.policy) {
            (self.policy, self.locker) = (policy, Locker::new(policy));
        }
        let done = self.locker.extend(vault.chain()).await?;
        let margin_ms = lock_margin_ms(self.policy.period_ms);
        self.context.metrics.locks.set(&self.address, done.until_ms, margin_ms);
        tracing::debug!(store = self.address, checked = done.checked, "Extended the object locks.");
        if is_whole(vault) {
            self.hidden = done.hidden;
        }
        done.error.map_or(Ok(()), Err)?;
        self.passed = Some((head, began));
        Ok(())
    }

    /// Opens the vault. If the bucket hides objects, opens it as of the moment before that, so that
    /// the original versions stay locked.
    async fn open(&mut self, cluster: ClusterId) -> Result<Vault, OpenError> {
        let Context { config, env, .. } = self.context;
        let place = vaults::cluster_place(config, env, (self.number, cluster))?;
        let store = place.store(false)?;
        let opened = Vault::open(store.clone(), place.options()).await;
        let hidden = match &opened {
            Ok(vault) if is_whole(vault) => None,
            Ok(_) => place.hidden(&store).await,
            Err(error) => place.hidden_by(&store, error).await,
        };
        let Some(hidden) = hidden else { return Ok(opened?) };
        let before_ms = self.hidden.insert(hidden).before_ms;
        Ok(Vault::open(store.as_of(before_ms).await?, place.options()).await?)
    }

    /// Whether the agent that writes the log says that it locks this store.
    async fn is_left_to_writer(&self) -> bool {
        let Some(access) = self.context.vault.access() else { return false };
        status::read(&access).await.is_ok_and(|status| status.locked_stores.contains(&self.address))
    }
}

/// Whether the vault was opened as of the present, and its chain has no gap.
fn is_whole(vault: &Vault) -> bool {
    vault.store().past_ms().is_none() && vault.chain().gaps().is_empty()
}

//! The copy of a cluster that a path names, and what its views share.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use futures::future::try_join;
use holdfast_fleet::{Fleet, Line, Location, OpenVault};
use holdfast_kube::state::Reader;
use holdfast_restore::browse::{SensitivePrefixes, sensitive_prefixes};
use holdfast_restore::objects::keys;
use holdfast_restore::plan::shell_line;
use holdfast_vault::access::sha256;
use holdfast_vault::chain::Chain;
use holdfast_vault::format::hex;

use crate::point::{Clock, Point};
use crate::query::Query;
use crate::{Backups, Console, Level, lock};

/// The name of a snapshot file in paths.
pub(crate) const FILE: &str = "file";
/// The vaults that stay open between two pages.
const KEPT_OPEN: usize = 4;
/// An open vault keeps small objects, so it would not notice their loss for longer than this.
const KEPT_FOR: Duration = Duration::from_secs(60);
/// The time limit for asking whether such a vault has a new commit.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// A request for a view of one cluster.
pub(crate) struct Request<'a> {
    pub(crate) console: &'a Console,
    /// `None`: it is a snapshot file.
    pub(crate) line: Option<&'a Line>,
    pub(crate) opened: Arc<OpenVault>,
    pub(crate) query: &'a Query,
    pub(crate) now_ms: i64,
}

/// The vaults that were opened last, by [`copy_id`].
#[derive(Default)]
pub(crate) struct Vaults(Mutex<VecDeque<(String, Instant, Arc<OpenVault>)>>);

/// The name of one copy in paths. The cluster's id alone means its first copy that can be read.
pub(crate) fn copy_id(location: &Location) -> String {
    format!("{}-{}", location.cluster, hex(&sha256(location.address().as_bytes())[..4]))
}

/// The cluster and the copy with this name in a path.
pub(crate) fn find(fleet: &Fleet, id: &str, now_ms: i64) -> Option<(Line, Location)> {
    let line = fleet.line(id.split('-').next()?.parse().ok()?, now_ms)?;
    let location = match id.contains('-') {
        true => line.copies.iter().map(|copy| &copy.location).find(|own| copy_id(own) == id),
        false => first_copy(&line),
    };
    let location = location?.clone();
    Some((line, location))
}

/// The first copy that can be read.
pub(crate) fn first_copy(line: &Line) -> Option<&Location> {
    Some(&line.copies.iter().min_by_key(|copy| copy.error.is_some())?.location)
}

impl Console {
    /// Reads Kubernetes objects. A KMS plugin that a vault's files name is that of another machine,
    /// and is not asked.
    pub(crate) fn reader(&self, chain: &Chain) -> Reader {
        let stored = || keys::from_vault(chain, None).into();
        Reader {
            layout: self.settings.layout.clone(),
            keyring: self.settings.keyring.clone().unwrap_or_else(stored),
        }
    }

    /// Opens a copy up to its newest commit. A snapshot file has no location.
    pub(crate) async fn open(&self, location: Option<&Location>) -> anyhow::Result<Arc<OpenVault>> {
        let (fleet, location) = match &self.backups {
            Backups::File { opened, .. } => return Ok(opened.clone()),
            Backups::Fleet(fleet) => (fleet, location.context("no copy was chosen")?),
        };
        let id = copy_id(location);
        let kept = lock(&self.vaults.0).iter().find(|(own, ..)| *own == id).cloned();
        if let Some((_, _, kept)) = kept.filter(|(_, since, _)| since.elapsed() < KEPT_FOR) {
            let (vault, head) = (&kept.vault, kept.vault.head());
            let [own, next] =
                [0, 1].map(|step| vault.access().names().commit(head.era, head.number + step));
            let asked = try_join(vault.store().exists(&own), vault.store().exists(&next));
            if let Ok(Ok((true, false))) = tokio::time::timeout(PROBE_TIMEOUT, asked).await {
                return Ok(kept);
            }
        }
        let opened = Arc::new(fleet.open(location).await?);
        let mut all = lock(&self.vaults.0);
        all.retain(|(own, ..)| *own != id);
        all.push_front((id, Instant::now(), opened.clone()));
        all.truncate(KEPT_OPEN);
        Ok(opened)
    }
}

impl Request<'_> {
    pub(crate) fn chain(&self) -> &Chain {
        self.opened.vault.chain()
    }

    /// Whether texts may be shown that can name a key or an object.
    pub(crate) fn shows_names(&self) -> bool {
        self.console.settings.level == Level::Browse
    }

    /// `holdfast`, these words and the flags of this copy, quoted for a shell.
    pub(crate) fn command(&self, words: &[String]) -> String {
        shell_line(&[&["holdfast".to_owned()], words, &self.opened.flags].concat())
    }

    pub(crate) fn reader(&self) -> Reader {
        self.console.reader(self.chain())
    }

    /// The state that a word of a form names.
    pub(crate) async fn point(&self, word: &str) -> anyhow::Result<Point> {
        Point::select(self.chain(), word, self.clock()).await
    }

    /// What a typed time is read by.
    pub(crate) fn clock(&self) -> Clock {
        Clock::new(self.now_ms, self.query.text("zone"))
    }

    /// The prefixes of the console's flags and of every agent's `sensitivePrefixes`.
    pub(crate) async fn sensitive_prefixes(&self) -> anyhow::Result<Vec<Vec<u8>>> {
        let given = &self.console.settings.sensitive_prefixes;
        let SensitivePrefixes { known, damage } = sensitive_prefixes(self.chain()).await?;
        if let Some(error) = damage.filter(|_| given.is_empty()) {
            bail!(
                "it is not known which keys an agent calls sensitive, so start the console with \
                 --sensitive-prefix: {error}"
            );
        }
        Ok([known, given.clone()].concat())
    }
}

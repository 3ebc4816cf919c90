//! Finding the head. Without a known commit: LIST, then probe. Otherwise: probe upward from a
//! commit that still exists.

use super::gap;
use super::rules::{PROBE_LIMIT_MS, UNLISTED_LIMIT_MS};
use super::state::StateError;
use super::{Catalogue, Chain, ChainError, Digest, Names, State, StoredCommit};
use crate::chain::access::{Access, AccessError};
use crate::format::{ClusterId, HEADER_BYTES, Header, MAX_COMMIT_BYTES, ObjectId, ObjectName};
use crate::proto::{Commit, ObjectKind, ObjectRef};
use crate::store::{Store, StoreError};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The largest number of commits in a listing.
const LIST_LIMIT: usize = 4_000_000;
/// Commits read at once while folding.
const WINDOW: usize = 64;
/// How many digests of recent commits are kept.
const RECENT: usize = 1024;

/// Digests of recent commits, by number.
pub(super) type Recent = BTreeMap<u64, Digest>;

impl Chain {
    /// Reads the whole chain. A listing gives the newest commit. Since it may be out of date,
    /// higher numbers are probed.
    ///
    /// # Errors
    /// Also if any object of the chain is lost: a new commit must follow a complete chain.
    #[crate::boxed]
    pub async fn load(access: Arc<Access>) -> Result<Chain, ChainError> {
        let read_boot_ms = access.clock().boot_ms();
        let (era, number) = newest(&access).await?;
        let mut head = read(&access, era, number).await?;
        // Starting from an older head would lose no data. But a writer's first attempt to commit
        // would fail, and a reader would miss the newest snapshots.
        let (folded, catalogue) = loop {
            access.set_known_wraps(&head.commit.sealing_keys);
            // A reader that has to wait holds nothing but its head.
            if let Some(ledger) = &head.commit.ledger {
                access.reserve_memory(ledger).await;
            }
            let none = Catalogue::default();
            let (next, folded, catalogue) = futures::join!(
                read_if_there(&access, era, head.commit.number + 1),
                fold_up_to(&access, &head),
                load_catalogue(&access, &none, &head.commit),
            );
            let Some(next) = next? else { break (folded, catalogue) };
            head = next;
            while let Some(next) = read_if_there(&access, era, head.commit.number + 1).await? {
                head = next;
            }
        };
        let bare = |(_, error): (String, ChainError)| error;
        let ((state, recent), catalogue) = (folded.map_err(bare)?, catalogue.map_err(bare)?);
        check_kept(&state, &catalogue)?;
        access.seal_under_newest(&state.head().sealing_keys).await;
        let (write_guard, gaps, etags) = (head.write_guard, Vec::new(), BTreeMap::new());
        let (state, catalogue) = (state.into(), catalogue.into());
        Ok(Chain { access, state, catalogue, read_boot_ms, recent, write_guard, gaps, etags })
    }

    /// Like `load`, but also opens a chain with a lost object, for reading only (see [`gap`]).
    #[crate::boxed]
    pub async fn open(access: Arc<Access>) -> Result<Chain, ChainError> {
        match Chain::load(access.clone()).await {
            Err(error) if error.is_lost_or_unavailable() => {
                match gap::open(access.clone()).await? {
                    // A repair has brought the object back meanwhile.
                    Some(chain) if chain.gaps.is_empty() => Chain::load(access).await,
                    Some(chain) => Ok(chain),
                    None => Err(error),
                }
            }
            loaded => loaded,
        }
    }

    /// This chain with other keys or another connection, read up to its head. The ledger and the
    /// pages are large, so it only asks whether they still exist. `None`: it must be opened anew to
    /// tell.
    #[crate::boxed]
    pub(crate) async fn reopen(&self, access: &Arc<Access>) -> Option<Chain> {
        let is_same =
            (access.vault(), access.cluster()) == (self.access.vault(), self.access.cluster());
        if !is_same || !self.gaps.is_empty() {
            return None;
        }
        access.set_known_wraps(&self.head().sealing_keys);
        let mut chain = Chain { access: access.clone(), ..self.clone() };
        chain.refresh().await.ok()?;
        access.seal_under_newest(&chain.head().sealing_keys).await;
        chain.etags = chain.check_earlier_commits().await.ok()?;
        let head = chain.head();
        let ledger = head.ledger.iter().map(|ledger| &ledger.object);
        let objects = ledger.chain(head.pages.iter().map(|page| &page.object));
        let needed = objects.map(|object| named_object(access, object.as_ref()));
        let ask = |name: String| async move { access.store().head(&name).await.ok() };
        let asked: Vec<_> = needed.map(ask).collect();
        let found: Vec<_> = futures::stream::iter(asked).buffered(WINDOW).collect().await;
        let is_whole = found.iter().all(|one| one.as_ref().is_some_and(|one| one.size_bytes > 0));
        is_whole.then_some(chain)
    }

    /// Reads the commits from the ledger's up to the head, and gives their ETags. Each commit lists
    /// every snapshot, so one that is unchanged since the last call is not downloaded.
    async fn check_earlier_commits(&self) -> Result<BTreeMap<u64, String>, ChainError> {
        let (access, head) = (&self.access, self.head());
        let check = |number: u64| async move {
            let etag = access.store().etag(&access.names().commit(head.era, number)).await?;
            if etag.is_none() || etag.as_ref() != self.etags.get(&number) {
                read(access, head.era, number).await?;
            }
            Ok::<_, ChainError>(etag.map(|etag| (number, etag)))
        };
        let first = head.ledger.as_ref().map_or(1, |ledger| ledger.number);
        let checks = futures::stream::iter(Vec::from_iter((first..head.number).map(check)));
        let etags: Vec<_> = checks.buffered(WINDOW).try_collect().await?;
        Ok(etags.into_iter().flatten().collect())
    }

    /// Like [`Chain::refresh`], for a loop that waits for commits: if there is no new one, it reads
    /// only the header of the head, which can be large.
    #[crate::boxed]
    pub async fn poll(&mut self) -> Result<(), ChainError> {
        let (head, store, names) = (self.head(), self.access.store(), self.access.names());
        let age_ms = self.access.clock().boot_ms() - self.read_boot_ms;
        let is_unchanged = (0..PROBE_LIMIT_MS).contains(&age_ms)
            && self.gaps.is_empty()
            && !store.exists(&names.commit(head.era, head.number + 1)).await?
            && has_header_of(&self.access, head).await;
        if is_unchanged { Ok(()) } else { self.refresh().await }
    }

    /// Reads the commits that were added since. On an error the chain is unchanged.
    #[crate::boxed]
    pub async fn refresh(&mut self) -> Result<(), ChainError> {
        let read_boot_ms = self.access.clock().boot_ms();
        let age_ms = read_boot_ms - self.read_boot_ms;
        if !(0..PROBE_LIMIT_MS).contains(&age_ms) || !self.gaps.is_empty() {
            return self.reload().await;
        }
        let era = self.head().era;
        // Copied only if there is a new commit: the state of a large vault is large, and usually
        // nothing is new.
        let mut newer: Option<(State, BTreeMap<u64, Digest>)> = None;
        let mut write_guard = self.write_guard;
        loop {
            let state = newer.as_ref().map_or(&*self.state, |(state, _)| state);
            let next = read_if_there(&self.access, era, state.number() + 1).await?;
            let Some(next) = next else { break };
            // A bridge follows only the state in its own ledger.
            if gap::is_bridge(&next.commit.actions) {
                return self.reload().await;
            }
            let (state, recent) =
                newer.get_or_insert_with(|| (State::clone(&self.state), self.recent.clone()));
            let digest = next.sha256;
            write_guard = next.write_guard;
            state.apply(next.commit, digest)?;
            remember(recent, state.number(), digest);
        }
        let state = newer.as_ref().map_or(&*self.state, |(state, _)| state);
        if age_ms > UNLISTED_LIMIT_MS
            && is_listed_after(&self.access, (era, state.number())).await?
        {
            return self.reload().await;
        }
        // Commits that are newer than this view are not deleted yet, and numbers are deleted from
        // the lowest up. So if this commit still exists, the missing number after it is the end of
        // the chain. It is read, not only probed, because another commit may have replaced it.
        // The header is enough for one that has just been read.
        if newer.is_none() || !has_header_of(&self.access, state.head()).await {
            match read(&self.access, era, state.number()).await {
                Ok(stored) if stored.sha256 == *state.sha256() => {}
                Err(ChainError::Store(error)) if !error.is_lost_or_unavailable() => {
                    return Err(error.into());
                }
                _ => return self.reload().await,
            }
        }
        let Some((state, recent)) = newer else {
            self.read_boot_ms = read_boot_ms;
            self.access.set_known_wraps(&self.head().sealing_keys);
            return Ok(());
        };
        let catalogue = load_catalogue(&self.access, &self.catalogue, state.head()).await;
        let catalogue = catalogue.map_err(|(_, error)| error)?;
        check_kept(&state, &catalogue)?;
        self.access.set_known_wraps(&state.head().sealing_keys);
        self.access.seal_under_newest(&state.head().sealing_keys).await;
        let access = self.access.clone();
        let (gaps, etags) = (Vec::new(), std::mem::take(&mut self.etags));
        let (state, catalogue) = (state.into(), catalogue.into());
        *self = Chain { access, state, catalogue, read_boot_ms, recent, write_guard, gaps, etags };
        Ok(())
    }

    /// An earlier commit of this chain with its catalogue, from a copy of the store. Pages that
    /// this chain still has are not read.
    #[crate::boxed]
    pub(crate) async fn catalogue_in(
        &self,
        copy: &Store,
        place: (u64, u64),
    ) -> Result<(Commit, Catalogue), ChainError> {
        let access = self.access.index_only(copy.clone());
        let commit = read(&access, place.0, place.1).await?.commit;
        let catalogue = load_catalogue(&access, &self.catalogue, &commit).await;
        Ok((commit, catalogue.map_err(|(_, error)| error)?))
    }

    /// Reads the whole chain again. If the head is lower than the known one, that is an error.
    pub(super) async fn reload(&mut self) -> Result<(), ChainError> {
        let known = self.witness();
        let access = self.access.clone();
        let fresh = match self.gaps.is_empty() {
            true => Chain::load(access).await?,
            false => Chain::open(access).await?,
        };
        fresh.check_witness(&known).await?;
        *self = fresh;
        Ok(())
    }
}

/// Whether the object under a commit's name begins as that commit does.
async fn has_header_of(access: &Access, commit: &Commit) -> bool {
    let is_own = |bytes: Bytes| {
        let header = Header::parse(&bytes, ObjectName { kind: ObjectKind::Commit, id: None });
        header.is_ok_and(|header| header.object.to_bytes() == commit.attempt_id)
    };
    let name = access.names().commit(commit.era, commit.number);
    access.store().get_range(&name, 0..HEADER_BYTES as u64).await.is_ok_and(is_own)
}

pub(super) fn remember(recent: &mut BTreeMap<u64, Digest>, number: u64, digest: Digest) {
    recent.insert(number, digest);
    while recent.len() > RECENT {
        recent.pop_first();
    }
}

/// Era and number of a cluster's newest commit, as a listing shows it. Doesn't open anything.
pub async fn newest_listed(
    store: &Store,
    cluster: ClusterId,
) -> Result<Option<(u64, u64)>, StoreError> {
    let names = Names::new(cluster);
    let listed = store.list_all(&names.commits(), LIST_LIMIT).await?;
    Ok(listed.iter().filter_map(|item| names.parse_commit(&item.name)).max())
}

/// Whether a listing shows a commit after this era and number, even if the next one is lost.
pub(super) async fn is_listed_after(
    access: &Access,
    place: (u64, u64),
) -> Result<bool, StoreError> {
    let names = access.names();
    let (folder, own) = (names.commits(), names.commit(place.0, place.1));
    let later = access.store().list_after(&folder, Some(&own), LIST_LIMIT).await?;
    Ok(later.iter().any(|item| names.parse_commit(&item.name) > Some(place)))
}

/// Like [`newest_listed`]; without any commit it is an error.
pub(super) async fn newest(access: &Access) -> Result<(u64, u64), ChainError> {
    let newest = newest_listed(access.store(), access.cluster()).await?;
    newest.ok_or_else(|| ChainError::Empty { folder: access.names().folder() })
}

pub(super) async fn read(
    access: &Access,
    era: u64,
    number: u64,
) -> Result<StoredCommit, ChainError> {
    let name = access.names().commit(era, number);
    let bytes = access.store().get(&name, MAX_COMMIT_BYTES).await?;
    let opened = access.open_commit((era, number), &bytes).await.map_err(|error| match error {
        AccessError::Format(error) if error.is_damage() => {
            ChainError::Damaged { name, detail: error.to_string() }
        }
        // The header's index key id is not encrypted. If no wrap has that id, it is more likely
        // that the id is damaged than that the wraps are lost.
        error @ AccessError::NoWrap { .. } => {
            ChainError::Damaged { name, detail: error.to_string() }
        }
        other => other.into(),
    })?;
    let write_guard = opened.object.header.write_guard();
    Ok(StoredCommit { commit: opened.commit, sha256: opened.sha256, write_guard })
}

pub(super) async fn read_if_there(
    access: &Access,
    era: u64,
    number: u64,
) -> Result<Option<StoredCommit>, ChainError> {
    match read(access, era, number).await {
        Ok(stored) => Ok(Some(stored)),
        Err(ChainError::Store(StoreError::NotFound { .. })) => Ok(None),
        Err(error) => Err(error),
    }
}

/// The state at `head`: from its ledger if it names one, else from the first commit on. An error
/// comes with the name of the object that caused it.
pub(super) async fn fold_up_to(
    access: &Access,
    head: &StoredCommit,
) -> Result<(State, Recent), (String, ChainError)> {
    let (era, last) = (head.commit.era, head.commit.number);
    let named = |number| access.names().commit(era, number);

    let rule = |error: StateError| (named(error.number), ChainError::from(error));
    let start = head.commit.ledger.as_ref().map_or(1, |reference| reference.number);
    let mut commits = futures::stream::iter(start..last.max(start + 1))
        .map(|number| async move {
            let read = read(access, era, number).await;
            read.map_err(|error| (access.names().commit(era, number), error))
        })
        .buffered(WINDOW);
    let ledger = async {
        let Some(reference) = &head.commit.ledger else { return Ok(None) };
        let read = access.read_ledger(reference).await.map(Some);
        read.map_err(|error| {
            (named_object(access, reference.object.as_ref()), ChainError::from(error))
        })
    };
    let (ledger, base) = futures::join!(ledger, commits.try_next());
    let (ledger, base) = (ledger?, base?.unwrap_or_else(|| head.clone()));
    let state = match ledger {
        Some(ledger) => State::from_ledger(&ledger, base.commit, base.sha256),
        None => State::genesis(base.commit, base.sha256),
    };
    let mut state = state.map_err(rule)?;
    let mut recent = BTreeMap::from([(start, *state.sha256())]);
    while let Some(stored) = commits.try_next().await? {
        let digest = stored.sha256;
        state.apply(stored.commit, digest).map_err(rule)?;
        remember(&mut recent, state.number(), digest);
    }
    if last > start {
        let digest = head.sha256;
        state.apply(head.commit.clone(), digest).map_err(rule)?;
        remember(&mut recent, last, digest);
    }
    Ok((state, recent))
}

async fn load_catalogue(
    access: &Access,
    known: &Catalogue,
    head: &Commit,
) -> Result<Catalogue, (String, ChainError)> {
    let pages = Chain::pages(access, known, &head.pages).await?;
    Catalogue::new(&head.pages, pages, head.catalogue.clone()).map_err(|detail| {
        let name = access.names().commit(head.era, head.number);
        (name.clone(), ChainError::Damaged { name, detail })
    })
}

/// The name of an object of the chain; the cluster's folder if the reference has no valid id.
pub(super) fn named_object(access: &Access, reference: Option<&ObjectRef>) -> String {
    let reference = reference.cloned().unwrap_or_default();
    match ObjectId::from_bytes(&reference.object_id) {
        Ok(id) => access.names().object(reference.kind(), id),
        Err(_) => access.names().folder(),
    }
}

fn check_kept(state: &State, catalogue: &Catalogue) -> Result<(), ChainError> {
    state
        .check_kept(&catalogue.numbers())
        .map_err(|reason| super::state::StateError { number: state.number(), reason }.into())
}

//! Finds the objects that a store has but does not return: archived ones and forbidden ones.
//!
//! A store refuses one forbidden object with the same words as wrong credentials. So a refusal
//! counts as the object's own only if the same credentials list the object and read the vault's
//! root.

use super::archive::Sign;
use super::damage::Condition;
use super::error::{classify, classify_read};
use super::{PAGE_OBJECTS, Store, StoreError};
use crate::format::ROOT_NAME;
use futures::{StreamExt, TryStreamExt};
use object_store::{GetOptions, GetResult};
use rustix::fs::{Access, AtFlags, CWD, accessat};
use std::collections::BTreeMap;
use std::path::PathBuf;

/// Objects that are tried at the same time.
const AT_ONCE: usize = 32;

impl Store {
    /// One attempt of a GET or a HEAD. The account of damage learns of an unavailable object.
    pub(super) async fn request(
        &self,
        name: &str,
        options: GetOptions,
    ) -> Result<GetResult, StoreError> {
        let mut answer = self.request_once(name, options.clone()).await;
        if answer.as_ref().is_err_and(StoreError::is_refusal) && self.refuses_only(name).await {
            // The credentials may have been renewed since the first answer.
            answer = self.request_once(name, options).await.map_err(StoreError::into_forbidden);
        }
        if let Some(condition) = answer.as_ref().err().and_then(|error| error.unavailability(name))
        {
            self.damage.note_met(name, condition);
        }
        answer
    }

    async fn request_once(&self, name: &str, options: GetOptions) -> Result<GetResult, StoreError> {
        let connection = self.connector.get();
        let path = self.path(name);
        if !options.head {
            let answer = connection.objects.get_opts(&path, options).await;
            return answer.map_err(|error| classify_read(&self.full(name), &error));
        }
        let answer = connection.objects.get_opts(&path, options).await;
        let answer = answer.map_err(|error| classify(&self.full(name), &error))?;
        connection.signs.set(path.as_ref(), answer.extensions.get().copied());
        Ok(answer)
    }

    /// Whether a refused object exists, and the credentials work. S3 also refuses a name that does
    /// not exist if the credentials may not list it.
    async fn refuses_only(&self, name: &str) -> bool {
        let Some((folder, _)) = name.rsplit_once('/') else { return false };
        let first_byte = GetOptions { range: Some((0..1).into()), ..GetOptions::default() };
        if self.objects().get_opts(&self.path(ROOT_NAME), first_byte).await.is_err() {
            return false;
        }
        if let Some(file) = self.local_file(name) {
            return tokio::task::spawn_blocking(move || file.exists()).await.unwrap_or(false);
        }
        let mut before = name.to_owned();
        before.pop();
        let listed = self.list_between(folder, (&before, name), PAGE_OBJECTS).await;
        listed.is_ok_and(|listed| listed.iter().any(|item| item.name == name))
    }

    /// The unavailable ones among objects that were just listed or asked for by name. Only an
    /// object with a sign of an archive costs a request. A bucket shows a forbidden object only
    /// when it is read.
    #[crate::boxed]
    pub(crate) async fn unavailable(
        &self,
        names: Vec<String>,
    ) -> Result<BTreeMap<String, Condition>, StoreError> {
        let candidates = match &self.directory {
            Some(directory) => unreadable_files(directory.clone(), names).await,
            None => names.into_iter().filter(|name| self.sign(name).is_some()).collect(),
        };
        let probe = |name: String| async move {
            let condition = self.probe(&name).await?;
            Ok::<_, StoreError>(condition.map(|condition| (name, condition)))
        };
        let probes = futures::stream::iter(Vec::from_iter(candidates.into_iter().map(probe)));
        let found: Vec<_> = probes.buffered(AT_ONCE).try_collect().await?;
        Ok(found.into_iter().flatten().collect())
    }

    /// Whether [`Store::unavailable`] can find anything.
    pub(crate) fn may_show_unavailable(&self) -> bool {
        self.directory.is_some() || !self.connector.get().signs.is_empty()
    }

    /// Whether the store refuses to return the first byte of an object that it has.
    pub(crate) async fn is_unavailable(&self, name: &str) -> Result<bool, StoreError> {
        Ok(self.read_first_byte(name).await?.is_some())
    }

    /// A view of the past reads other versions than the listed ones.
    fn sign(&self, name: &str) -> Option<Sign> {
        self.connector.get().signs.get(self.path(name).as_ref()).filter(|_| self.past.is_none())
    }

    async fn probe(&self, name: &str) -> Result<Option<Condition>, StoreError> {
        // A read would move the object to the dearest tier.
        if self.sign(name) == Some(Sign::Tiering)
            && self.head(name).await.is_ok()
            && self.sign(name).is_none()
        {
            return Ok(None);
        }
        if self.sign(name) != Some(Sign::Archived) {
            return self.read_first_byte(name).await;
        }
        let condition = StoreError::archived(self.full(name)).unavailability(name);
        Ok(condition.inspect(|condition| self.damage.note_met(name, condition.clone())))
    }

    /// `None`: the object is readable or lost.
    async fn read_first_byte(&self, name: &str) -> Result<Option<Condition>, StoreError> {
        match self.get_range(name, 0..1).await {
            Err(error) if !error.is_loss() => error.unavailability(name).map(Some).ok_or(error),
            _ => Ok(None),
        }
    }
}

/// The files that this process has no permission to read.
async fn unreadable_files(directory: PathBuf, mut names: Vec<String>) -> Vec<String> {
    let search = move || {
        names.retain(|name| {
            accessat(CWD, directory.join(name), Access::READ_OK, AtFlags::EACCESS).is_err()
        });
        names
    };
    tokio::task::spawn_blocking(search).await.unwrap_or_default()
}

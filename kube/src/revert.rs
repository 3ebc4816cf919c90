//! Gives one object an earlier content, through an API server.
//!
//! What must hold: only that object is written, and only if its content is still the one that the
//! plan has shown. Its status, owners and finalizers stay, and so do the fields that controllers
//! have set (see `fields`). The diff is the API server's own dry run. An undelete's plan with this
//! one overwrite judges it, and the same writer carries it out.

mod fields;

use std::net::IpAddr;
use std::time::Duration;

use holdfast_policies::outcome::{Noted, Permit};
use serde_json::Value;
use tokio::time::{Instant, sleep};

pub(crate) use fields::is_bookkeeping;
pub use fields::{Controllers, is_status_change};

use crate::client::{ApiError, Client};
use crate::layout::Place;
use crate::print::{diff, plain};
use crate::resources::Resource;
use crate::undelete::cluster::{collection, member};
use crate::undelete::overwrite::{
    MAX_ATTEMPTS, Untouched, Unwritten, Writer, Written, reason_not_to_overwrite, set_managers,
};
use crate::undelete::{Options, Plan, Request};
use crate::{Object, State, Unknown};
use fields::Path;

/// The field manager of a revert.
pub const MANAGER: &str = "holdfast-revert";
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Why an object is not reverted.
#[derive(Debug, thiserror::Error)]
pub enum RevertError {
    /// The API server refuses, or does not answer.
    #[error(transparent)]
    Api(#[from] ApiError),
    /// The object is gone or going.
    #[error("it does not exist, or is terminating; `holdfast kube undelete` undoes a deletion")]
    Deleted,
    /// Someone else has written it.
    #[error("it has changed meanwhile, so nothing was written; run the command again")]
    Changed,
    /// The old version has more than can be read.
    #[error("{0}; use a newer Holdfast")]
    Unknown(Unknown),
    /// Such an object keeps its content.
    #[error("{0}")]
    Refused(&'static str),
}

/// An object in the cluster, as it was when it was read.
pub struct Live<'a> {
    /// Its content.
    pub object: Object,
    /// Which of its changes are no edits.
    pub controllers: Controllers,
    client: &'a Client,
    path: String,
}

/// What a revert will do.
pub struct Revert<'a> {
    live: Live<'a>,
    old: Object,
    /// What the API server makes of the write.
    result: Object,
}

/// A revert that is written.
pub struct Applied<'a> {
    revert: Revert<'a>,
    written: Written,
}

/// What became of a write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// The object has kept its old content.
    Reverted,
    /// It has not, for this reason.
    Lost(String),
}

fn names(paths: impl IntoIterator<Item = Path>) -> Vec<String> {
    paths.into_iter().map(|path| plain(&path.join(".")).into_owned()).collect()
}

async fn read(client: &Client, path: &str) -> Result<Object, RevertError> {
    let object = client.get(path).await?.map(Object::from);
    object.filter(|object| !object.is_terminating()).ok_or(RevertError::Deleted)
}

/// For a user who may not list autoscalers, each change of the replicas is an edit.
async fn has_autoscaler(client: &Client, object: &Object) -> Result<bool, ApiError> {
    if !object.json["spec"]["replicas"].is_number() || object.namespace().is_empty() {
        return Ok(false);
    }
    let namespace = member("/apis/autoscaling/v2/namespaces", object.namespace());
    let list = match client.get(&format!("{namespace}/horizontalpodautoscalers")).await {
        Err(error) if error.code == 403 => None,
        answer => answer?,
    };
    let scales_it = |autoscaler: &Value| {
        let target = &autoscaler["spec"]["scaleTargetRef"];
        target["kind"] == object.kind() && target["name"] == object.name()
    };
    Ok(list.is_some_and(|list| Object::from(list).list("/items").iter().any(scales_it)))
}

impl<'a> Live<'a> {
    /// Reads an object in an API version, or else in the preferred one.
    ///
    /// # Errors
    /// See [`RevertError`].
    pub async fn read(
        client: &'a Client,
        resource: &Resource,
        place: &Place,
        api_version: Option<&str>,
    ) -> Result<Live<'a>, RevertError> {
        let preferred =
            resource.api_version(resource.versions.first().map_or("v1", String::as_str));
        let api_version = api_version.unwrap_or(&preferred);
        let path = member(&collection(resource, api_version, &place.namespace), &place.name);
        let object = read(client, &path).await?;
        let controllers = Controllers { has_autoscaler: has_autoscaler(client, &object).await? };
        Ok(Live { object, controllers, client, path })
    }

    /// Plans the return to `old`. Nothing is changed.
    ///
    /// # Errors
    /// See [`RevertError`].
    pub async fn plan(self, old: Object) -> Result<Revert<'a>, RevertError> {
        if let Some(unknown) = old.unknown.first() {
            return Err(RevertError::Unknown(unknown.clone()));
        }
        if fields::changes(&self.controllers.with_controlled(&old, &self.object), &self.object)
            .is_empty()
        {
            return Ok(Revert { result: self.object.clone(), live: self, old });
        }
        let untouched = reason_not_to_overwrite(&old, &self.object);
        if let Some(Untouched::Exempt(reason)) = untouched {
            return Err(RevertError::Refused(reason));
        }
        // The API server knows best which fields cannot be changed, so its refusal comes first.
        let (result, _) = self.overwrite(&old, true).await?;
        match untouched {
            Some(Untouched::Refused(reason) | Untouched::Fixed(reason)) => {
                Err(RevertError::Refused(reason))
            }
            _ => Ok(Revert { live: self, old, result }),
        }
    }

    /// Writes nothing if the content has changed since it was read.
    async fn overwrite(
        &self,
        old: &Object,
        is_dry_run: bool,
    ) -> Result<(Object, Written), RevertError> {
        let wanted = |now: &Object| {
            (now.uid() == self.object.uid() && fields::changes(&self.object, now).is_empty())
                .then(|| self.controllers.with_controlled(old, now))
        };
        let writer = Writer {
            client: self.client,
            manager: MANAGER,
            drops_unknown_fields: false,
            leaves_trace: true,
            is_dry_run,
        };
        writer.overwrite(&self.path, wanted).await.map_err(|reason| match reason {
            Unwritten::Api(error) => error.into(),
            Unwritten::Deleted => RevertError::Deleted,
            Unwritten::Changed => RevertError::Changed,
        })
    }
}

impl<'a> Revert<'a> {
    /// Whether it changes the object.
    pub fn writes(&self) -> bool {
        !fields::changes(&self.live.object, &self.result).is_empty()
    }

    /// The plan of this one overwrite, which says whether the cluster has what the old version
    /// needs. `state` is the backup at the time of that version.
    ///
    /// # Errors
    /// The API server does not answer.
    pub async fn judge<'s>(
        &self,
        state: &'s State,
        place: &Place,
        options: Options,
    ) -> Result<Noted<Plan<'s>>, ApiError>
    where
        'a: 's,
    {
        let request = Request {
            options: Options { has_names: true, overwrite: true, ..options },
            reverts_to: Some(self.live.controllers.with_controlled(&self.old, &self.live.object)),
            ..Request::default()
        };
        Plan::of(state, std::slice::from_ref(place), self.live.client, request).await
    }

    /// Whether it changes only labels and annotations.
    pub fn is_of_metadata(&self) -> bool {
        fields::changes(&self.live.object, &self.result).iter().all(|path| path[0] == "metadata")
    }

    /// Whether a Service gets a cluster IP. The dry run shows another one than the write gives.
    pub fn allocates_address(&self) -> bool {
        let address = |service: &Object| service.text("/spec/clusterIP").parse::<IpAddr>().ok();
        self.result.built_in_kind() == "Service"
            && address(&self.result).is_some()
            && address(&self.live.object).is_none()
    }

    /// The hunks from the present content to the one that it writes.
    pub fn diff(&self, hides: bool) -> String {
        let [before, after] = [&self.live.object, &self.result].map(fields::editable);
        diff::unified(Some(&before), Some(&after), hides)
    }

    /// The fields that keep their present values, each with the controller that has set it.
    pub fn left_to_controllers(&self) -> Vec<(String, String)> {
        let live = &self.live.object;
        let with_controller = |path: Path| {
            let controller = plain(self.live.controllers.of(live, &path)?).into_owned();
            Some((names([path]).concat(), controller))
        };
        fields::changes(&self.old, live).into_iter().filter_map(with_controller).collect()
    }

    /// The fields to which a default or an admission webhook gives another value than the old one.
    pub fn overridden(&self) -> Vec<String> {
        let wanted = self.live.controllers.with_controlled(&self.old, &self.live.object);
        names(fields::changes(&wanted, &self.result))
    }

    /// Writes the object.
    ///
    /// # Errors
    /// See [`RevertError`].
    pub async fn write(self, _: &Permit) -> Result<Applied<'a>, RevertError> {
        let (result, written) = self.live.overwrite(&self.old, false).await?;
        Ok(Applied { revert: Revert { result, ..self }, written })
    }
}

impl Applied<'_> {
    /// etcd's revision of its last write.
    pub fn revision(&self) -> Option<i64> {
        self.revert.result.text("/metadata/resourceVersion").parse().ok()
    }

    /// Reads the written object again and again for this long, since a controller may object.
    ///
    /// # Errors
    /// The last reading has failed.
    pub async fn watch(&self, wait: Duration) -> Result<Verdict, ApiError> {
        let (began, Revert { live, result, .. }) = (Instant::now(), &self.revert);
        loop {
            sleep(POLL_INTERVAL).await;
            let is_last = began.elapsed() >= wait;
            let now = match live.client.get(&live.path).await {
                Err(_) if !is_last => continue,
                answer => answer?.map(Object::from),
            };
            let Some(now) = now.filter(|now| now.uid() == result.uid() && !now.is_terminating())
            else {
                return Ok(Verdict::Lost("it was deleted".to_owned()));
            };
            if let Some(reason) = self.written.reversal(&now) {
                return Ok(Verdict::Lost(plain(&reason).into_owned()));
            }
            if is_last {
                return Ok(Verdict::Reverted);
            }
        }
    }

    /// Gives the fields back to their old managers. Otherwise their next server-side apply would
    /// conflict with the revert.
    ///
    /// # Errors
    /// See [`RevertError`].
    pub async fn release(&mut self) -> Result<(), RevertError> {
        let Revert { live: Live { client, path, controllers, .. }, old, result } = &self.revert;
        for _ in 0..MAX_ATTEMPTS {
            let now = read(client, path).await?;
            if now.uid() != result.uid() || controllers.is_edit(result, &now) {
                break;
            }
            let version = Some(now.text("/metadata/resourceVersion"));
            match set_managers(client, path, fields::managers_after(old, &now), version).await {
                Err(error) if error.code == 409 => {}
                answer => {
                    self.revert.result = answer?;
                    return Ok(());
                }
            }
        }
        Err(RevertError::Refused("others keep writing it"))
    }
}

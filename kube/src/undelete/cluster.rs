//! The running cluster: where its objects are, which cluster it is, and what its user may do.

use futures::StreamExt;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};

use super::{AT_ONCE, is_unfinished, volume_of};
use crate::client::{ApiError, Client, Method};
use crate::deletions::Trace;
use crate::layout::{ACCOUNTS, NAMESPACES, Place};
use crate::resources::Resource;
use crate::{Object, State};

const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.');

/// The path of the objects of a resource in a namespace.
pub(crate) fn collection(resource: &Resource, api_version: &str, namespace: &str) -> String {
    let root = if api_version.contains('/') { "apis" } else { "api" };
    let scope = ["namespaces", namespace].into_iter().filter(|_| !namespace.is_empty());
    let parts =
        [root].into_iter().chain(api_version.split('/')).chain(scope).chain([&*resource.plural]);
    parts.map(|part| member("", part)).collect()
}

/// The path of an object in a collection.
pub(crate) fn member(collection: &str, name: &str) -> String {
    format!("{collection}/{}", utf8_percent_encode(name, ESCAPED))
}

pub(crate) async fn get(client: &Client, path: &str) -> Result<Option<Object>, ApiError> {
    Ok(client.get(path).await?.map(Object::from))
}

/// The objects of a folder in a namespace, in the preferred version.
fn collection_of(state: &State, folder: &str, namespace: &str) -> String {
    let resource = state.resource(folder);
    let api_version = resource.api_version(resource.versions.first().map_or("v1", String::as_str));
    collection(&resource, &api_version, namespace)
}

pub(super) fn path_of(state: &State, place: &Place) -> String {
    member(&collection_of(state, &place.folder, &place.namespace), &place.name)
}

/// An object in the preferred version.
pub(super) async fn get_at(
    client: &Client,
    state: &State,
    place: &Place,
) -> Result<Option<Object>, ApiError> {
    get(client, &path_of(state, place)).await
}

/// The objects of a folder in a namespace; none if the backup does not know their type.
pub(super) async fn list(
    client: &Client,
    state: &State,
    Place { folder, namespace, .. }: &Place,
    selector: &str,
) -> Result<Vec<Object>, ApiError> {
    let Some(resource) = state.resources.in_folder(folder) else { return Ok(Vec::new()) };
    let mut path = collection_of(state, folder, namespace);
    if !selector.is_empty() {
        path += &format!("?labelSelector={}", utf8_percent_encode(selector, ESCAPED));
    }
    let mut list = client.get(&path).await?.unwrap_or_default();
    let Value::Array(items) = list["items"].take() else { return Ok(Vec::new()) };
    // The items of a built-in list do not say what they are.
    let typed = |mut item: Value| {
        item["apiVersion"] = list["apiVersion"].clone();
        item["kind"] = resource.kind.clone().into();
        Object::from(item)
    };
    Ok(items.into_iter().filter(Value::is_object).map(typed).collect())
}

/// Whether the cluster is the one that a state comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Identity {
    /// An object has the same UID in both.
    Same,
    /// Its namespace kube-system has another UID.
    Other,
    /// The user can read nothing that would tell.
    Unknown,
}

/// Compares the UIDs of objects that are as old as the cluster, or as the namespaces of `roots`.
///
/// # Errors
/// The API server does not answer, or does not know the user.
pub async fn identity(
    client: &Client,
    state: &State,
    roots: &[Place],
) -> Result<Identity, ApiError> {
    let mut witnesses =
        Vec::from(["kube-system", "default"].map(|it| Place::new(NAMESPACES, "", it)));
    for root in roots.iter().take(8) {
        witnesses.push(Place::new(NAMESPACES, "", &root.namespace));
        witnesses.push(Place::new(ACCOUNTS, &root.namespace, "default"));
    }
    for place in witnesses {
        let Some(old) = state.object(&place) else { continue };
        match get_at(client, state, &place).await {
            Ok(Some(live)) if live.uid() == old.uid() => return Ok(Identity::Same),
            Ok(_) if place.name == "kube-system" && place.folder == NAMESPACES => {
                return Ok(Identity::Other);
            }
            Err(error) if error.code != 403 => return Err(error),
            _ => {}
        }
    }
    Ok(Identity::Unknown)
}

/// What the cluster lacks after a deletion.
pub enum Loss {
    /// The object.
    Gone(Trace),
    /// A claim of its name exists, but not with its volume.
    Replaced(Trace),
    /// The cluster does not tell.
    Unknown(Trace, ApiError),
}

/// The first of these deletions that is not undone. The cluster is asked, since the backup may
/// not have its last seconds.
pub async fn first_loss(client: &Client, state: &State, traces: Vec<Trace>) -> Option<Loss> {
    let look = |trace: Trace| async move { (get_at(client, state, &trace.place).await, trace) };
    let mut looks = futures::stream::iter(traces).map(look).buffered(AT_ONCE);
    while let Some((live, trace)) = looks.next().await {
        match live {
            Ok(Some(live)) if !live.is_terminating() && !is_unfinished(&live) => {
                if trace.volume().is_some_and(|old| volume_of(&live).as_ref() != Some(old)) {
                    return Some(Loss::Replaced(trace));
                }
            }
            Err(error) => return Some(Loss::Unknown(trace, error)),
            Ok(_) => return Some(Loss::Gone(trace)),
        }
    }
    None
}

/// Asks whether the user has a right.
pub(super) async fn review(
    client: &Client,
    resource: &Resource,
    namespace: &str,
    verb: &str,
) -> Result<Value, ApiError> {
    let attributes = json!({"verb": verb, "group": resource.group, "resource": resource.plural, "namespace": namespace});
    let review = json!({"apiVersion": "authorization.k8s.io/v1", "kind": "SelfSubjectAccessReview",
        "spec": {"resourceAttributes": attributes}});
    let path = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";
    client.call(Method::POST, path, Some(&review)).await
}

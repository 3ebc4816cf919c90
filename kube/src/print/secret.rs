//! What may be shown of a secret object. Tools copy its data into annotations, whole, in parts or
//! compressed, so a value is hidden unless its field is known to be harmless. Names stay visible.

use serde_json::Value;

const FIELDS: &str = "apiVersion kind type immutable";
const METADATA: &str = "name generateName namespace uid generation creationTimestamp \
    deletionTimestamp deletionGracePeriodSeconds finalizers ownerReferences";
const LABELS: &str = "app k8s-app component tier team env environment \
    app.kubernetes.io/name app.kubernetes.io/instance app.kubernetes.io/version \
    app.kubernetes.io/component app.kubernetes.io/part-of app.kubernetes.io/managed-by \
    kubernetes.io/legacy-token-last-used kubernetes.io/legacy-token-invalid-since \
    helm.sh/chart chart release heritage name owner status version createdAt modifiedAt \
    argocd.argoproj.io/instance argocd.argoproj.io/secret-type \
    kustomize.toolkit.fluxcd.io/name kustomize.toolkit.fluxcd.io/namespace \
    helm.toolkit.fluxcd.io/name helm.toolkit.fluxcd.io/namespace \
    controller.cert-manager.io/fao cluster.x-k8s.io/cluster-name";
const ANNOTATIONS: &str = "kubernetes.io/service-account.name kubernetes.io/service-account.uid \
    meta.helm.sh/release-name meta.helm.sh/release-namespace helm.sh/resource-policy \
    helm.sh/hook helm.sh/hook-weight helm.sh/hook-delete-policy \
    argocd.argoproj.io/tracking-id argocd.argoproj.io/sync-wave argocd.argoproj.io/sync-options \
    cert-manager.io/certificate-name cert-manager.io/common-name cert-manager.io/alt-names \
    cert-manager.io/ip-sans cert-manager.io/uri-sans cert-manager.io/issuer-name \
    cert-manager.io/issuer-kind cert-manager.io/issuer-group \
    sealedsecrets.bitnami.com/managed openshift.io/token-secret.name";

/// Hides the values. One that differs in the `other` version is marked with the name of its `side`.
pub(super) fn mask(secret: &mut Value, other: Option<&Value>, side: &str) {
    mask_at(&[], secret, other, side);
}

/// The harmless fields of the map at a path, between spaces; `None`: not even names are shown.
pub fn harmless_fields(path: &[&str]) -> Option<&'static str> {
    match path {
        [] => Some(FIELDS),
        ["metadata"] => Some(METADATA),
        ["metadata", "labels"] => Some(LABELS),
        ["metadata", "annotations"] => Some(ANNOTATIONS),
        ["data" | "stringData" | "binaryData"] => Some(""),
        _ => None,
    }
}

fn mask_at(path: &[&str], value: &mut Value, other: Option<&Value>, side: &str) {
    let Some((harmless, fields)) = harmless_fields(path).zip(value.as_object_mut()) else {
        let differs = other.is_some_and(|other| other != value);
        *value = if differs { format!("*** ({side})").into() } else { "***".into() };
        return;
    };
    for (name, value) in fields {
        if !harmless.split_whitespace().any(|known| known == name) {
            let other = other.and_then(|other| other.get(name));
            mask_at(&[path, &[name]].concat(), value, other, side);
        }
    }
}

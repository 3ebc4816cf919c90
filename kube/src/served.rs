//! What the API server changes in a stored object before it returns it.

use serde_json::{Map, Value, json};

use crate::Object;

/// Converts the built-in kinds that are not stored as they are served.
pub(crate) fn convert(object: &mut Value) {
    if object["apiVersion"] == "apiextensions.k8s.io/v1beta1" {
        object["apiVersion"] = "apiextensions.k8s.io/v1".into();
        if let Some(Value::Object(spec)) = object.get_mut("spec") {
            definition_to_v1(spec);
        }
    }
    // Kubernetes 1.34 stores these in a version that it does not serve. Both have the same fields.
    let kinds = ["DeviceClass", "ResourceClaim", "ResourceClaimTemplate", "ResourceSlice"];
    if object["apiVersion"] == "resource.k8s.io/v1beta2"
        && kinds.iter().any(|it| object["kind"] == *it)
    {
        object["apiVersion"] = "resource.k8s.io/v1".into();
    }
    if object["apiVersion"] == "apps/v1" && object["kind"] == "StatefulSet" {
        for claim in maps(object.pointer_mut("/spec/volumeClaimTemplates")) {
            claim.insert("apiVersion".to_owned(), "v1".into());
            claim.insert("kind".to_owned(), "PersistentVolumeClaim".into());
        }
    }
}

/// Adds the defaults that a custom resource's definition got after the resource was written.
pub(crate) fn apply_defaults(object: &mut Object, definition: &Object) {
    let stored = object.api_version().rsplit('/').next().unwrap_or_default();
    if let Some(version) = definition.list("/spec/versions").iter().find(|it| it["name"] == stored)
    {
        // A default may contain further places for defaults, so the schema limits the depth.
        add_defaults(&mut object.json, &version["schema"]["openAPIV3Schema"]);
    }
}

fn add_defaults(value: &mut Value, schema: &Value) {
    match value {
        _ if !schema.is_object() => {}
        Value::Array(items) => items.iter_mut().for_each(|it| add_defaults(it, &schema["items"])),
        Value::Object(fields) => {
            for (name, property) in schema["properties"].as_object().into_iter().flatten() {
                let is_unset = |it: &Value| it.is_null() && property["nullable"] != true;
                if let Some(default) = property.get("default")
                    && fields.get(name).is_none_or(is_unset)
                {
                    fields.insert(name.clone(), default.clone());
                }
            }
            for (name, field) in fields {
                let own = schema["properties"].get(name);
                add_defaults(field, own.unwrap_or(&schema["additionalProperties"]));
            }
        }
        _ => {}
    }
}

/// The maps in a list.
pub(crate) fn maps(list: Option<&mut Value>) -> impl Iterator<Item = &mut Map<String, Value>> {
    list.and_then(Value::as_array_mut).into_iter().flatten().filter_map(Value::as_object_mut)
}

/// v1beta1 has once, at the top, what all versions of a definition agree on.
fn definition_to_v1(spec: &mut Map<String, Value>) {
    spec.remove("version");
    for name in ["validation", "subresources", "additionalPrinterColumns", "selectableFields"] {
        let Some(shared) = spec.remove(name) else { continue };
        let name = if name == "validation" { "schema" } else { name };
        for version in maps(spec.get_mut("versions")) {
            version.insert(name.to_owned(), shared.clone());
        }
    }
    for version in maps(spec.get_mut("versions")) {
        for column in maps(version.get_mut("additionalPrinterColumns")) {
            if let Some(path) = column.remove("JSONPath") {
                column.insert("jsonPath".to_owned(), path);
            }
        }
    }
    spec.retain(|name, value| name != "preserveUnknownFields" || *value != false);
    if let Some(Value::Object(conversion)) = spec.get_mut("conversion") {
        let versions = conversion.remove("conversionReviewVersions");
        if let Some(client) = conversion.remove("webhookClientConfig") {
            let webhook = json!({"clientConfig": client, "conversionReviewVersions": versions});
            conversion.insert("webhook".to_owned(), webhook);
        }
    }
}

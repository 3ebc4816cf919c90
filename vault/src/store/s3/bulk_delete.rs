//! Deletes many objects with one request.
//!
//! Some servers have no such request, and a successful response may contain errors. So only what
//! the response confirms counts as deleted.

use super::{Bucket, Call, read_body};
use crate::store::StoreError;
use quick_xml::escape::escape;
use serde::Deserialize;
use std::collections::BTreeSet;

#[derive(Default, Deserialize)]
struct DeleteResult {
    #[serde(rename = "Deleted", default)]
    deleted: Vec<Deleted>,
}

#[derive(Deserialize)]
struct Deleted {
    #[serde(rename = "Key")]
    key: String,
}

impl Bucket {
    /// Returns those of at most 1,000 keys that are gone. `name` stands in errors.
    pub(in crate::store) async fn delete_all(
        &self,
        name: &str,
        keys: &[String],
    ) -> Result<BTreeSet<String>, StoreError> {
        let object = |key: &String| format!("<Object><Key>{}</Key></Object>", escape(key));
        let objects = Vec::from_iter(keys.iter().map(object)).concat();
        let body = format!("<Delete>{objects}</Delete>");
        let call = Call { method: "POST", key: "", query: &[("delete", "")], body: &body };
        let text = read_body(name, self.send(name, call).await?).await?;
        let result: DeleteResult = quick_xml::de::from_str(&text).unwrap_or_default();
        Ok(result.deleted.into_iter().map(|deleted| deleted.key).collect())
    }
}

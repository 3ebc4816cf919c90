//! Reads and sets the S3 object lock of single versions.

use super::s3::{Call, read_body};
use super::{Store, StoreError};
use jiff::Timestamp;
use object_store::client::HttpResponse;
use serde::{Deserialize, Serialize};

/// Who can lift a lock. The weaker one comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LockMode {
    /// Users with the right `s3:BypassGovernanceRetention`.
    Governance,
    /// Nobody.
    Compliance,
}

/// The lock of one version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lock {
    /// When it ends, in milliseconds since 1970.
    pub until_ms: i64,
    /// Who can lift it before.
    pub mode: LockMode,
}

/// The version of an object that a read gives.
#[derive(Debug, Clone)]
pub(crate) struct LockedVersion {
    pub(crate) id: String,
    pub(crate) lock: Option<Lock>,
    pub(crate) modified_ms: i64,
    /// The store's clock at the time of the answer.
    pub(crate) store_ms: Option<i64>,
}

impl std::fmt::Display for LockMode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            LockMode::Governance => "governance",
            LockMode::Compliance => "compliance",
        })
    }
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Retention {
    mode: String,
    retain_until_date: String,
}

fn parse(mode: &str, until: &str) -> Option<Lock> {
    let mut modes = [LockMode::Governance, LockMode::Compliance].into_iter();
    let mode = modes.find(|it| it.to_string().eq_ignore_ascii_case(mode))?;
    Some(Lock { until_ms: until.parse::<Timestamp>().ok()?.as_millisecond(), mode })
}

impl Store {
    /// Whether it has S3's versions and locks.
    pub fn is_s3(&self) -> bool {
        self.service == Some(super::Service::S3)
    }

    /// The version of `name` that this store shows, with its lock.
    pub(crate) async fn locked_version(&self, name: &str) -> Result<LockedVersion, StoreError> {
        if let Some(info) = self.in_past(name).await? {
            let (id, modified_ms) = (info.version.clone().unwrap_or_default(), info.modified_ms);
            let lock = self.lock_of(name, &id).await?;
            return Ok(LockedVersion { id, lock, modified_ms, store_ms: None });
        }
        let answer = self.send("HEAD", name, &[], "").await?;
        let header =
            |name| answer.headers().get(name).and_then(|it| it.to_str().ok()).unwrap_or("");
        let time = |name| time_in(&answer, name);
        Ok(LockedVersion {
            id: header("x-amz-version-id").to_owned(),
            lock: parse(
                header("x-amz-object-lock-mode"),
                header("x-amz-object-lock-retain-until-date"),
            ),
            modified_ms: time("last-modified").unwrap_or(0),
            store_ms: time("date"),
        })
    }

    /// The store's clock, to the second.
    pub(crate) async fn clock_ms(&self) -> Result<Option<i64>, StoreError> {
        let answer = self.ask_bucket("object-lock").await?;
        Ok(answer.and_then(|answer| time_in(&answer, "date")))
    }

    /// The lock of a version. Not every server gives that of an old version in a HEAD.
    pub(crate) async fn lock_of(
        &self,
        name: &str,
        version: &str,
    ) -> Result<Option<Lock>, StoreError> {
        let answer = match self.send("GET", name, &retention_of(version), "").await {
            Ok(answer) => read_body(name, answer).await?,
            // Amazon has 404 for a version without a lock, MinIO 400.
            Err(StoreError::NotFound { .. } | StoreError::Unsupported { .. }) => return Ok(None),
            Err(error) => return Err(error),
        };
        let found: Retention = quick_xml::de::from_str(&answer).unwrap_or_default();
        Ok(parse(&found.mode, &found.retain_until_date))
    }

    /// Locks a version, also one of an earlier moment. Its end must be a whole second.
    pub(crate) async fn set_lock(
        &self,
        name: &str,
        version: &str,
        lock: Lock,
    ) -> Result<(), StoreError> {
        let until = Timestamp::from_millisecond(lock.until_ms).unwrap_or_default();
        let body = format!(
            "<Retention xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"><Mode>{}</Mode>\
             <RetainUntilDate>{until:.0}</RetainUntilDate></Retention>",
            lock.mode.to_string().to_uppercase()
        );
        self.send("PUT", name, &retention_of(version), &body).await.map(drop)
    }

    /// Whether the bucket was created with object lock.
    pub async fn has_object_lock(&self) -> Result<bool, StoreError> {
        self.is_enabled("object-lock").await
    }

    /// Whether the bucket says that it keeps versions.
    pub(crate) async fn keeps_versions(&self) -> bool {
        self.is_enabled("versioning").await.unwrap_or(false)
    }

    async fn is_enabled(&self, feature: &str) -> Result<bool, StoreError> {
        let Some(answer) = self.ask_bucket(feature).await? else { return Ok(false) };
        Ok(read_body(&self.address, answer).await?.contains(">Enabled<"))
    }

    /// The bucket's configuration of a feature; `None`: it has none.
    async fn ask_bucket(&self, feature: &str) -> Result<Option<HttpResponse>, StoreError> {
        let Some(bucket) = self.connector.get().bucket else { return Ok(None) };
        let call = Call { method: "GET", key: "", query: &[(feature, "")], body: "" };
        match self.retry_call("", || bucket.send(&self.address, call)).await {
            Err(StoreError::Unsupported { .. }) => Ok(None),
            answer => answer.map(Some),
        }
    }

    async fn send(
        &self,
        method: &'static str,
        name: &str,
        query: &[(&str, &str)],
        body: &str,
    ) -> Result<HttpResponse, StoreError> {
        let (path, full) = (self.path(name), self.full(name));
        let Some(bucket) = self.connector.get().bucket else {
            return Err(StoreError::Unsupported { name: full, detail: "object lock".to_owned() });
        };
        let call = Call { method, key: path.as_ref(), query, body };
        self.retry_call(name, || bucket.send(&full, call)).await
    }
}

fn time_in(answer: &HttpResponse, header: &str) -> Option<i64> {
    let text = answer.headers().get(header)?.to_str().ok()?;
    let time = jiff::fmt::rfc2822::DateTimeParser::new().parse_timestamp(text);
    time.ok().map(Timestamp::as_millisecond)
}

fn retention_of(version: &str) -> Vec<(&str, &str)> {
    let version = (!version.is_empty()).then_some(("versionId", version));
    std::iter::once(("retention", "")).chain(version).collect()
}

//! Sees in listings and HEAD responses which objects may be in an archive, at no extra request.
//!
//! object_store drops the storage class, so a layer below it reads the responses too.

use super::silence::Impatient;
use async_trait::async_trait;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpRequest, HttpResponse, HttpService,
};
use serde::Deserialize;
use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// S3's classes that must be restored before a read. `GLACIER_IR` is read at once.
const ARCHIVE_CLASSES: [&str; 2] = ["GLACIER", "DEEP_ARCHIVE"];
const TIERING_CLASS: &str = "INTELLIGENT_TIERING";
/// Intelligent-Tiering archives no smaller object, and no younger one.
const TIERING_BYTES: u64 = 128 << 10;
const TIERING_SECONDS: i64 = 90 * 86_400;
const AZURE_TIER: &str = "Archive";

/// What a response says of an object that may be in an archive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Sign {
    /// Azure's archive tier. A blob leaves that tier when it is rehydrated.
    Archived,
    /// An archive class of S3. Only a read tells: a restored object keeps its class, and other
    /// servers read such a class at once.
    ArchiveClass,
    /// Intelligent-Tiering, whose archive tiers only a HEAD shows.
    Tiering,
}

/// The last sign of each object that has one, by the hash of its key.
#[derive(Debug, Default)]
pub(super) struct Signs(Mutex<HashMap<u64, Sign>>);

impl Signs {
    pub(super) fn is_empty(&self) -> bool {
        self.all().is_empty()
    }

    pub(super) fn get(&self, key: &str) -> Option<Sign> {
        self.all().get(&hash(key)).copied()
    }

    pub(super) fn set(&self, key: &str, sign: Option<Sign>) {
        let mut all = self.all();
        // The signs of deleted objects stay. Each listing brings back those that matter.
        if all.len() >= super::MAX_LISTED {
            all.clear();
        }
        match sign {
            Some(sign) => all.insert(hash(key), sign),
            None => all.remove(&hash(key)),
        };
    }

    /// Takes the signs from a page of a listing. object_store reports a page that is not valid.
    fn read_page(&self, page: &[u8], now: jiff::Timestamp) {
        let Ok(text) = std::str::from_utf8(page) else { return };
        let mut words = ARCHIVE_CLASSES.into_iter().chain([TIERING_CLASS, AZURE_TIER]);
        if self.is_empty() && !words.any(|word| text.contains(word)) {
            return;
        }
        let Ok(page) = quick_xml::de::from_str::<Page>(text) else { return };
        for object in page.contents {
            self.set(&object.key, object.sign(now));
        }
        for blob in page.blobs.blob {
            let is_archived = blob.properties.access_tier == AZURE_TIER;
            self.set(&blob.name, is_archived.then_some(Sign::Archived));
        }
    }

    fn all(&self) -> MutexGuard<'_, HashMap<u64, Sign>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn hash(key: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    key.hash(&mut hasher);
    hasher.finish()
}

/// A page of S3's listing or of Azure's.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Page {
    contents: Vec<Listed>,
    blobs: Blobs,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Listed {
    key: String,
    size: u64,
    last_modified: String,
    storage_class: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Blobs {
    blob: Vec<Blob>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Blob {
    name: String,
    properties: Properties,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Properties {
    access_tier: String,
}

impl Listed {
    fn sign(&self, now: jiff::Timestamp) -> Option<Sign> {
        if ARCHIVE_CLASSES.contains(&self.storage_class.as_str()) {
            return Some(Sign::ArchiveClass);
        }
        let written: jiff::Timestamp = self.last_modified.parse().ok()?;
        let may_be_archived = self.storage_class == TIERING_CLASS
            && self.size >= TIERING_BYTES
            && now.as_second() - written.as_second() >= TIERING_SECONDS;
        may_be_archived.then_some(Sign::Tiering)
    }
}

/// The sign in the response to a HEAD.
fn sign_of_head(response: &HttpResponse) -> Option<Sign> {
    let header = |name: &str| response.headers().get(name).and_then(|value| value.to_str().ok());
    if header("x-ms-access-tier") == Some(AZURE_TIER) {
        return Some(Sign::Archived);
    }
    let has_class =
        header("x-amz-storage-class").is_some_and(|class| ARCHIVE_CLASSES.contains(&class));
    (has_class || header("x-amz-archive-status").is_some()).then_some(Sign::ArchiveClass)
}

/// Makes HTTP clients that put the signs of listings into these [`Signs`], and the sign of a HEAD
/// into the extensions of its response.
#[derive(Debug)]
pub(super) struct SignReader(pub(super) Arc<Signs>, pub(super) Impatient);

impl HttpConnector for SignReader {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let inner = self.1.connect(options)?;
        Ok(HttpClient::new(Client { inner, signs: self.0.clone() }))
    }
}

#[derive(Debug)]
struct Client {
    inner: HttpClient,
    signs: Arc<Signs>,
}

#[async_trait]
impl HttpService for Client {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let is_head = request.method() == "HEAD";
        let query = request.uri().query().unwrap_or_default();
        let is_listing = query.split('&').any(|pair| ["list-type=2", "comp=list"].contains(&pair));
        let mut response = self.inner.execute(request).await?;
        if is_head && let Some(sign) = sign_of_head(&response) {
            response.extensions_mut().insert(sign);
        }
        if !is_listing || !response.status().is_success() {
            return Ok(response);
        }
        let (parts, body) = response.into_parts();
        let page = body.bytes().await?;
        self.signs.read_page(&page, jiff::Timestamp::now());
        Ok(HttpResponse::from_parts(parts, page.into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_classes_that_may_need_a_restore_give_a_sign() {
        let signs = Signs::default();
        let now = "2030-06-01T00:00:00Z".parse().unwrap();
        for (class, size, month, sign) in [
            ("GLACIER", 1, 5, Some(Sign::ArchiveClass)),
            ("GLACIER_IR", 1, 5, None),
            ("DEEP_ARCHIVE", 1, 5, Some(Sign::ArchiveClass)),
            ("STANDARD", 200_000, 1, None),
            ("INTELLIGENT_TIERING", 200_000, 1, Some(Sign::Tiering)),
            ("INTELLIGENT_TIERING", 200_000, 5, None),
            ("INTELLIGENT_TIERING", 1, 1, None),
        ] {
            let page = format!(
                "<R><Contents><Key>a&amp;b/c</Key><Size>{size}</Size><StorageClass>{class}\
                 </StorageClass><LastModified>2030-0{month}-01T00:00:00.000Z</LastModified>\
                 </Contents></R>"
            );
            signs.read_page(page.as_bytes(), now);
            assert_eq!(signs.get("a&b/c"), sign, "{class}, {size} bytes, month {month}");
        }
    }
}

//! The client of a store, which is made anew when its credentials change.
//!
//! A running process never follows the settings to another server, and keeps its client if the new
//! settings are unusable: their file may be half written.

use super::archive::Signs;
use super::{Environment, Service, StoreError, azure, google, http, s3};
use object_store::multipart::MultipartStore;
use object_store::path::Path;
use object_store::{ObjectStore, PutMode, PutPayload};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// The shortest time between two looks at the settings.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Whether this process has warned of plain http. An agent opens its stores again and again.
static WARNED: AtomicBool = AtomicBool::new(false);

/// Reads the settings of a store as they are now.
pub type Settings = Box<dyn Fn() -> Environment + Send + Sync>;

/// One client, with each of its interfaces.
#[derive(Clone)]
pub(super) struct Connection {
    pub(super) objects: Arc<dyn ObjectStore>,
    pub(super) parts: Option<Arc<dyn MultipartStore>>,
    pub(super) bucket: Option<Arc<s3::Bucket>>,
    /// What the responses have said of archived objects.
    pub(super) signs: Arc<Signs>,
    /// The URL or the account; `None`: the service's own server.
    server: Option<String>,
}

impl Connection {
    pub(super) fn of<C: ObjectStore + MultipartStore>(
        client: Arc<C>,
        server: Option<String>,
    ) -> Connection {
        Connection {
            objects: client.clone(),
            parts: Some(client),
            bucket: None,
            signs: Arc::default(),
            server,
        }
    }

    /// Writes a whole object.
    pub(super) async fn put(
        &self,
        path: &Path,
        bytes: PutPayload,
        mode: PutMode,
    ) -> object_store::Result<()> {
        let answer = match &self.bucket {
            Some(bucket) => bucket.checksums.put(path, bytes, mode.into()).await,
            None => self.objects.put_opts(path, bytes, mode.into()).await,
        };
        answer.map(drop)
    }

    fn open(
        service: Service,
        bucket: &str,
        settings: &Environment,
    ) -> Result<Connection, StoreError> {
        match service {
            Service::Azure => azure::connect(bucket, settings),
            Service::Google => google::connect(bucket, settings),
            Service::S3 => {
                let bucket = Arc::new(s3::connect(bucket, settings)?);
                let plain = Connection::of(Arc::new(bucket.s3.clone()), bucket.endpoint.clone());
                Ok(Connection { signs: bucket.signs.clone(), bucket: Some(bucket), ..plain })
            }
        }
    }
}

/// Gives the connection for the next call.
pub(super) enum Connector {
    Fixed(Connection),
    Renewing(Box<Renewing>),
}

pub(super) struct Renewing {
    service: Service,
    bucket: String,
    settings: Settings,
    /// Whether the first settings had variables of the service.
    had_variables: bool,
    current: Mutex<Current>,
}

struct Current {
    connection: Connection,
    /// The digest of the settings at the last look.
    seen: [u8; 32],
    looked: Instant,
}

impl Connector {
    pub(super) fn fixed(objects: Arc<dyn ObjectStore>) -> Connector {
        Connector::Fixed(Connection {
            objects,
            parts: None,
            bucket: None,
            signs: Arc::default(),
            server: None,
        })
    }

    pub(super) fn open(
        service: Service,
        bucket: &str,
        settings: Settings,
    ) -> Result<Connector, StoreError> {
        let first = settings();
        let (seen, looked) = (first.digest(), Instant::now());
        let connection = Connection::open(service, bucket, &first)?;
        if http::is_plain(connection.server.as_deref()) && !WARNED.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                "the {service:?} endpoint uses plain http: contents are encrypted, but names and \
                 sizes are not"
            );
        }
        Ok(Connector::Renewing(Box::new(Renewing {
            service,
            bucket: bucket.to_owned(),
            settings,
            had_variables: first.has_any(service.family()),
            current: Mutex::new(Current { connection, seen, looked }),
        })))
    }

    pub(super) fn get(&self) -> Connection {
        let own = match self {
            Connector::Fixed(connection) => return connection.clone(),
            Connector::Renewing(own) => own,
        };
        let mut current = own.current.lock().unwrap_or_else(PoisonError::into_inner);
        if current.looked.elapsed() >= LOOK_EVERY {
            let settings = (own.settings)();
            let digest = settings.digest();
            if std::mem::replace(&mut current.seen, digest) != digest {
                match own.renew(&settings, &current.connection) {
                    Ok(connection) => {
                        tracing::info!(bucket = own.bucket, "using the store's new credentials");
                        current.connection = connection;
                    }
                    Err(reason) => tracing::warn!(
                        bucket = own.bucket,
                        reason,
                        "the store's settings have changed, but the old ones stay in use"
                    ),
                }
            }
            current.looked = Instant::now();
        }
        current.connection.clone()
    }
}

impl Renewing {
    fn renew(&self, settings: &Environment, old: &Connection) -> Result<Connection, String> {
        if self.had_variables && !settings.has_any(self.service.family()) {
            return Err("they have no credentials".to_owned());
        }
        let new = Connection::open(self.service, &self.bucket, settings);
        let new = new.map_err(|error| error.to_string())?;
        let moved = "they name another server, which needs a reload of the agent";
        (new.server == old.server).then_some(new).ok_or_else(|| moved.to_owned())
    }
}

//! S3 servers for tests: versitygw or MinIO on loopback, with a temporary folder and test
//! credentials.

use holdfast_peers::peer;
use object_store::ClientOptions;
use object_store::aws::{AmazonS3, AmazonS3Builder, AwsAuthorizer, AwsCredential};
use object_store::client::{HttpClient, HttpConnector, HttpRequest, ReqwestConnector};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// Time for it to start listening, and to create a bucket.
const READY: Duration = Duration::from_secs(60);

/// The request body that turns versioning on.
const KEEP_VERSIONS: &str = "<VersioningConfiguration xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">\
    <Status>Enabled</Status></VersioningConfiguration>";

/// The server program. Both check signatures, SHA-256 checksums and conditional creates. They
/// differ in how they keep versions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Versity's gateway on a POSIX folder. It treats a delete marker as an object: a conditional
    /// create of a deleted key fails, and a put of a deleted key stays hidden.
    Versitygw,
    /// MinIO on one drive. Like S3, it allows a conditional create of a deleted key.
    Minio,
}

/// All servers. Tests of the object store run on each.
pub const KINDS: [Kind; 2] = [Kind::Versitygw, Kind::Minio];

/// A running server. Killed when dropped.
pub struct S3 {
    child: Child,
    folder: TempDir,
    port: u16,
    kind: Kind,
    /// Making a client reads all of the system's certificates, which takes longer than a request.
    http: HttpClient,
    /// Access key id.
    pub access_key: String,
    /// Secret access key.
    pub secret_key: String,
}

impl S3 {
    /// Starts it with one empty bucket for each name.
    ///
    /// # Panics
    /// It does not start, or does not create a bucket; with its log.
    pub async fn start(kind: Kind, buckets: &[&str]) -> S3 {
        let folder = TempDir::new().expect("a folder for a store");
        for sub in ["objects", "metadata", "versions"] {
            std::fs::create_dir(folder.path().join(sub)).expect("the folder is ours");
        }
        let [port, _] = holdfast_peers::free_ports();
        let access_key = "AKIAHOLDFASTTEST".to_owned();
        let secret_key = format!("test-secret-{}-{port}", std::process::id());
        let log = std::fs::File::create(folder.path().join("log")).expect("the folder is ours");
        let output = log.try_clone().expect("a second handle");
        let mut command = kind.command(folder.path(), port);
        // Every user of the machine can read arguments, so the credentials go into the environment.
        let child = command
            .envs(kind.credentials().into_iter().zip([&access_key, &secret_key]))
            .stdin(Stdio::null())
            .stdout(output)
            .stderr(log)
            .spawn()
            .unwrap_or_else(|error| panic!("{kind:?}: {error}"));
        let options = ClientOptions::new().with_allow_http(true).with_pool_max_idle_per_host(0);
        let http = ReqwestConnector::default().connect(&options).expect("a client");
        let mut s3 = S3 { child, folder, port, kind, http, access_key, secret_key };
        s3.wait_ready().await;
        for bucket in buckets {
            s3.create_bucket(bucket, None).await;
        }
        s3
    }

    /// Starts it with buckets that have object lock, and no default retention.
    pub async fn with_object_lock(kind: Kind, buckets: &[&str]) -> S3 {
        let s3 = S3::start(kind, &[]).await;
        for bucket in buckets {
            s3.create_bucket(bucket, Some(("x-amz-bucket-object-lock-enabled", "true"))).await;
        }
        s3
    }

    /// Sends a signed request, and returns the status and the body of the response.
    ///
    /// # Panics
    /// There is no response.
    pub async fn call(
        &self,
        method: &str,
        place: &str,
        body: &str,
        header: Option<(&'static str, &str)>,
    ) -> (u16, String) {
        let answer = self.request(method, place, body, header).await;
        answer.unwrap_or_else(|error| panic!("{:?}: {error}: {}", self.kind, self.log()))
    }

    /// The key and the id of each version in a bucket, without delete markers.
    ///
    /// # Panics
    /// There are more than 1,000.
    pub async fn versions(&self, bucket: &str) -> Vec<(String, String)> {
        let (_, page) = self.call("GET", &format!("{bucket}?versions="), "", None).await;
        assert_eq!(element(&page, "IsTruncated"), "false", "{page}");
        let version =
            |text| (element(text, "Key").to_owned(), element(text, "VersionId").to_owned());
        page.split("<Version>").skip(1).map(version).collect()
    }

    /// The mode and the end of the lock of a version; `None`: it never had one.
    pub async fn lock(
        &self,
        bucket: &str,
        (key, id): &(String, String),
    ) -> Option<(String, jiff::Timestamp)> {
        let (_, text) =
            self.call("GET", &format!("{bucket}/{key}?retention=&versionId={id}"), "", None).await;
        Some((element(&text, "Mode").to_owned(), element(&text, "RetainUntilDate").parse().ok()?))
    }

    /// Turns versioning on for a bucket.
    ///
    /// # Panics
    /// The request fails.
    pub async fn keep_versions(&self, bucket: &str) {
        let answer =
            self.request_status("PUT", &format!("{bucket}?versioning="), KEEP_VERSIONS).await;
        assert_eq!(answer, Ok(200), "{:?}: versions of {bucket}: {}", self.kind, self.log());
    }

    /// Puts an object with `sha256` (base64) as its checksum, and returns the HTTP status.
    ///
    /// # Panics
    /// There is no response.
    pub async fn put_with_checksum(&self, place: &str, body: &str, sha256: &str) -> u16 {
        let header = ("x-amz-checksum-sha256", sha256);
        let answer = self.request("PUT", place, body, Some(header)).await;
        answer.unwrap_or_else(|error| panic!("{:?}: {error}: {}", self.kind, self.log())).0
    }

    /// Its URL.
    pub fn endpoint(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    /// The folder with a bucket's objects.
    pub fn bucket_dir(&self, bucket: &str) -> PathBuf {
        self.folder.path().join("objects").join(bucket)
    }

    /// An `object_store` client of one bucket, independent of Holdfast's own.
    ///
    /// # Panics
    /// Never: the address is valid.
    pub fn client(&self, bucket: &str) -> AmazonS3 {
        let builder = AmazonS3Builder::new().with_bucket_name(bucket).with_region("us-east-1");
        let builder = builder.with_endpoint(self.endpoint()).with_allow_http(true);
        let builder = builder.with_access_key_id(&self.access_key);
        builder.with_secret_access_key(&self.secret_key).build().expect("a valid address")
    }

    /// The environment variables for a client, as for AWS's own tools.
    pub fn environment(&self) -> [(&'static str, String); 5] {
        [
            ("AWS_ACCESS_KEY_ID", self.access_key.clone()),
            ("AWS_SECRET_ACCESS_KEY", self.secret_key.clone()),
            ("AWS_ENDPOINT_URL", self.endpoint()),
            ("AWS_REGION", "us-east-1".to_owned()),
            ("AWS_ALLOW_HTTP", "true".to_owned()),
        ]
    }

    /// Kills it, so that the store cannot be reached.
    pub fn kill(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    async fn wait_ready(&mut self) {
        let end = Instant::now() + READY;
        while TcpStream::connect(("127.0.0.1", self.port)).is_err() {
            let ended = self.child.try_wait().expect("a child of ours");
            assert!(ended.is_none(), "{:?} ended with {ended:?}: {}", self.kind, self.log());
            assert!(Instant::now() < end, "{:?} does not listen: {}", self.kind, self.log());
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Creates a bucket. Repeats that, since a server may listen before its drive is ready.
    async fn create_bucket(&self, bucket: &str, header: Option<(&'static str, &str)>) {
        let end = Instant::now() + READY;
        loop {
            let answer = self.request("PUT", bucket, "", header).await.map(|(status, _)| status);
            if answer == Ok(200) {
                return;
            }
            let late = Instant::now() >= end;
            assert!(!late, "{:?} creates no bucket: {answer:?}: {}", self.kind, self.log());
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Sends a signed request that `object_store` does not offer, and returns the HTTP status.
    async fn request_status(&self, method: &str, place: &str, body: &str) -> Result<u16, String> {
        Ok(self.request(method, place, body, None).await?.0)
    }

    async fn request(
        &self,
        method: &str,
        place: &str,
        body: &str,
        header: Option<(&'static str, &str)>,
    ) -> Result<(u16, String), String> {
        let mut request = HttpRequest::new(body.to_owned().into());
        *request.method_mut() = method.parse().expect("a method");
        *request.uri_mut() = format!("{}/{place}", self.endpoint()).parse().expect("an address");
        if let Some((name, value)) = header {
            request.headers_mut().insert(name, value.parse().expect("a header's value"));
        }
        let (key_id, secret_key) = (self.access_key.clone(), self.secret_key.clone());
        AwsAuthorizer::new(&AwsCredential { key_id, secret_key, token: None }, "s3", "us-east-1")
            .try_authorize(&mut request, None)
            .expect("our own request is well formed");
        let answer = self.http.execute(request).await.map_err(|error| error.to_string())?;
        let status = answer.status().as_u16();
        let body = answer.into_body().bytes().await.map_err(|error| error.to_string())?;
        Ok((status, String::from_utf8_lossy(&body).into_owned()))
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.folder.path().join("log")).unwrap_or_default()
    }
}

/// The text of the first XML element of this name.
fn element<'t>(text: &'t str, name: &str) -> &'t str {
    text.split(&format!("<{name}>"))
        .nth(1)
        .and_then(|rest| rest.split('<').next())
        .unwrap_or_default()
}

impl Kind {
    fn command(self, folder: &Path, port: u16) -> Command {
        let address = format!("127.0.0.1:{port}");
        let mut command;
        match self {
            Kind::Versitygw => {
                command = Command::new(peer("versitygw"));
                command.args(["--port", &address, "--quiet", "posix"]);
                command.arg("--sidecar").arg(folder.join("metadata"));
                command.arg("--versioning-dir").arg(folder.join("versions"));
                command.arg(folder.join("objects"));
            }
            Kind::Minio => {
                command = Command::new(peer("minio"));
                command.args(["server", "--quiet", "--anonymous", "--address", &address]);
                command.arg("--certs-dir").arg(folder.join("metadata"));
                command.arg(folder.join("objects"));
                command.envs([("MINIO_BROWSER", "off"), ("MINIO_UPDATE", "off")]);
            }
        }
        command
    }

    /// The variables for the access key and the secret key.
    fn credentials(self) -> [&'static str; 2] {
        match self {
            Kind::Versitygw => ["ROOT_ACCESS_KEY_ID", "ROOT_SECRET_ACCESS_KEY"],
            Kind::Minio => ["MINIO_ROOT_USER", "MINIO_ROOT_PASSWORD"],
        }
    }
}

impl Drop for S3 {
    fn drop(&mut self) {
        self.kill();
    }
}

//! Connects to a bucket: endpoint, region and credentials, and the requests that object_store does
//! not have.
//!
//! All settings come from the environment, or from ~/.aws in the format of Amazon's own tools. An
//! empty variable counts as not set. Messages never contain credentials.

mod bulk_delete;
pub(super) mod checksums;
mod profile;

use super::archive::{SignReader, Signs};
use super::environment::is_hidden;
use super::error::{classify, shorten};
use super::error_response::ErrorResponse;
use super::silence::{Impatient, LIMIT};
use super::{Environment, StoreError, error, http};
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey, AwsAuthorizer};
use object_store::client::{HttpClient, HttpConnector, HttpRequest, HttpResponse};

use base64::prelude::{BASE64_STANDARD, Engine};
use checksums::Checksums;
use md5::{Digest, Md5};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use profile::Profile;
use serde::de::DeserializeOwned;

use std::path::PathBuf;
use std::sync::Arc;

use url::Url;
use zeroize::Zeroizing;

/// Longest response that is read: a page has 1,000 entries of a few hundred bytes.
const MAX_PAGE_BYTES: usize = 8 << 20;
/// Variables with the server's URL; the first one that is set is used.
pub(super) const ENDPOINTS: [&str; 3] = ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"];
/// The ways to get credentials without a key, each with the variable that it needs besides.
pub(super) const PROVIDERS: [(&str, &str); 3] = [
    ("AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN"),
    ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"),
    ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"),
];
/// If it is `true`, the profile's server does not count.
pub(super) const IGNORES_PROFILE_SERVER: &str = "AWS_IGNORE_CONFIGURED_ENDPOINT_URLS";
const CA_BUNDLE: &str = "AWS_CA_BUNDLE";

/// What a signature encodes in a key.
const IN_KEY: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~').remove(b'/');

/// A request that object_store does not have.
#[derive(Clone, Copy)]
pub(super) struct Call<'a> {
    pub(super) method: &'static str,
    /// The object; empty: the bucket itself.
    pub(super) key: &'a str,
    pub(super) query: &'a [(&'a str, &'a str)],
    pub(super) body: &'a str,
}

/// A bucket.
pub(super) struct Bucket {
    pub(super) s3: AmazonS3,
    pub(super) checksums: Checksums,
    pub(super) endpoint: Option<String>,
    pub(super) signs: Arc<Signs>,
    client: HttpClient,
    url: Url,
    region: String,
}

impl std::fmt::Debug for Bucket {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Bucket").field("region", &self.region).finish_non_exhaustive()
    }
}

/// Creates the client for `bucket`. Sends no request.
pub(super) fn connect(bucket: &str, environment: &Environment) -> Result<Bucket, StoreError> {
    let wrong = |detail: String| StoreError::Configuration { detail };
    let mut builder = AmazonS3Builder::new();
    for (key, value) in environment.settings("AWS_") {
        if key != AmazonS3ConfigKey::Checksum {
            builder = builder.with_config(key, value);
        }
    }
    let mut endpoint = ENDPOINTS
        .into_iter()
        .find_map(|name| Some((name.to_owned(), environment.get(name)?.to_owned())));
    let mut authorities = environment.clone();
    for (name, value) in settings_of_profile(environment)? {
        if name == CA_BUNDLE {
            authorities =
                authorities.or(Environment::new([(name.into(), value.to_string())], None));
        } else if name == ENDPOINTS[1] {
            endpoint = Some(("endpoint_url in ~/.aws/config".to_owned(), value.to_string()));
        } else if let Ok(key) = name.to_ascii_lowercase().parse() {
            builder = builder.with_config(key, &*value);
        }
    }
    let hosted = match environment.get("AWS_VIRTUAL_HOSTED_STYLE_REQUEST") {
        Some(text) => parse_bool("AWS_VIRTUAL_HOSTED_STYLE_REQUEST", text)?,
        None => false,
    };
    if let Some((name, url)) = &endpoint {
        check_endpoint(name, url)?;
    }
    let endpoint = endpoint.map(|(_, url)| url);
    let options = http::client_options(&authorities, endpoint.as_deref(), Some(CA_BUNDLE))?;
    let signs = Arc::<Signs>::default();
    let mut builder = builder
        .with_http_connector(SignReader(signs.clone(), Impatient(LIMIT)))
        .with_bucket_name(bucket)
        .with_client_options(options.clone())
        .with_virtual_hosted_style_request(hosted)
        .with_disable_bulk_delete(true)
        .with_retry(http::retry());
    if let Some(endpoint) = &endpoint {
        builder = builder.with_endpoint(endpoint);
    }
    let region = builder.get_config_value(&AmazonS3ConfigKey::Region);
    let region = region.unwrap_or_else(|| "us-east-1".to_owned());
    let place = place(bucket, endpoint.as_deref(), &region, hosted);
    let url = Url::parse(&place)
        .map_err(|error| wrong(format!("the bucket's URL is not valid: {error}")))?;
    let client = Impatient(LIMIT).connect(&options);
    let client = client.map_err(|error| wrong(error::brief(&error)))?;
    let (checksums, s3) =
        Checksums::new(builder).map_err(|error| wrong(client_error(environment, &error)))?;
    Ok(Bucket { s3, checksums, endpoint, signs, client, url, region })
}

/// The bucket's URL, by the same rule as in object_store.
fn place(bucket: &str, endpoint: Option<&str>, region: &str, hosted: bool) -> String {
    match (endpoint, hosted) {
        (Some(endpoint), true) => endpoint.to_owned(),
        (Some(endpoint), false) => format!("{}/{bucket}", endpoint.trim_end_matches('/')),
        (None, true) => format!("https://{bucket}.s3.{region}.amazonaws.com"),
        (None, false) => format!("https://s3.{region}.amazonaws.com/{bucket}"),
    }
}

/// Accepts the same words as object_store.
fn parse_bool(name: &str, text: &str) -> Result<bool, StoreError> {
    match text.to_ascii_lowercase().as_str() {
        "1" | "true" | "on" | "yes" | "y" => Ok(true),
        "0" | "false" | "off" | "no" | "n" => Ok(false),
        _ => Err(StoreError::Configuration { detail: format!("{name} must be true or false") }),
    }
}

fn check_endpoint(name: &str, url: &str) -> Result<(), StoreError> {
    let known = ["http://", "https://"].iter().any(|scheme| url.starts_with(scheme));
    let whole = known && Url::parse(url).is_ok_and(|url| url.has_host());
    if whole {
        return Ok(());
    }
    let detail = format!("{name} is not the URL of a server, such as https://s3.example.com:9000");
    Err(StoreError::Configuration { detail })
}

/// Explains why the client cannot be created.
fn client_error(environment: &Environment, error: &object_store::Error) -> String {
    let keys = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"];
    match keys.map(|name| environment.get(name).is_some()) {
        [true, false] => format!("{} is set, but {} is not: set both", keys[0], keys[1]),
        [false, true] => format!("{} is set, but {} is not: set both", keys[1], keys[0]),
        _ => error::brief(error),
    }
}

/// The files `credentials` and `config`.
fn profile_files(environment: &Environment) -> [Option<PathBuf>; 2] {
    let file = |variable, name: &str| {
        let named = environment.get(variable).map(PathBuf::from);
        named.or_else(|| Some(environment.home.as_ref()?.join(".aws").join(name)))
    };
    [file("AWS_SHARED_CREDENTIALS_FILE", "credentials"), file("AWS_CONFIG_FILE", "config")]
}

/// What the profile in ~/.aws adds to the environment, by the names of variables. If the
/// credentials come from elsewhere, that is only where the server is.
fn settings_of_profile(
    environment: &Environment,
) -> Result<Vec<(&'static str, Zeroizing<String>)>, StoreError> {
    let has = |names: &[&str]| names.iter().any(|name| environment.get(name).is_some());
    let wanted = environment.get("AWS_PROFILE").or_else(|| environment.get("AWS_DEFAULT_PROFILE"));
    let profile = Profile::read(&profile_files(environment), wanted);
    let wrong = |detail| StoreError::Configuration { detail };
    let has_login = has(&["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"])
        || PROVIDERS.iter().any(|(name, other)| has(&[name]) && has(&[other]));
    let logs_in = !has_login && profile.logs_in().map_err(wrong)?;
    // object_store would go on to the machine's own role.
    if let Some((name, other)) = PROVIDERS.iter().find(|(name, _)| has(&[name]))
        && !(has_login || logs_in)
    {
        return Err(wrong(format!("{name} is set, but {other} is not: set both, or give keys")));
    }
    let ignores =
        environment.get(IGNORES_PROFILE_SERVER).or(profile.get("ignore_configured_endpoint_urls"));
    let server = match has(&ENDPOINTS) || ignores.is_some_and(|it| it.eq_ignore_ascii_case("true"))
    {
        true => None,
        false => profile.server().map_err(wrong)?,
    };
    let login = |setting| profile.get(setting).filter(|_| logs_in);
    let settings = [
        ("AWS_ACCESS_KEY_ID", login("aws_access_key_id")),
        ("AWS_SECRET_ACCESS_KEY", login("aws_secret_access_key")),
        ("AWS_SESSION_TOKEN", login("aws_session_token")),
        (ENDPOINTS[1], server),
        (CA_BUNDLE, profile.get("ca_bundle").filter(|_| !has(&[CA_BUNDLE]))),
        (
            "AWS_REGION",
            profile.get("region").filter(|_| !has(&["AWS_REGION", "AWS_DEFAULT_REGION"])),
        ),
    ];
    let found = |(name, value): (_, Option<&str>)| Some((name, Zeroizing::new(value?.to_owned())));
    Ok(settings.into_iter().filter_map(found).collect())
}

/// The same for the agent's unit. It follows the keys in a file that it can see.
pub(super) fn variables_of_profile(environment: &Environment) -> Vec<(&'static str, String)> {
    let sees_keys = profile_files(environment)[0].as_deref().is_some_and(|file| !is_hidden(file));
    let mut all = settings_of_profile(environment).unwrap_or_default();
    let is_named = environment.get("AWS_SHARED_CREDENTIALS_FILE").is_some();
    all.retain(|(name, _)| {
        !(is_named && sees_keys) || ["AWS_REGION", ENDPOINTS[1], CA_BUNDLE].contains(name)
    });
    all.into_iter().map(|(name, value)| (name, value.to_string())).collect()
}

impl Bucket {
    /// Reads one page of a listing that object_store does not support. `what` names it in errors.
    ///
    /// # Errors
    /// `Unsupported` or `Denied` if the store does not provide such a listing.
    pub(super) async fn page<T: DeserializeOwned>(
        &self,
        what: &str,
        prefix: &str,
        query: &[(&str, &str)],
    ) -> Result<T, StoreError> {
        let call = Call { method: "GET", key: "", query, body: "" };
        let text = read_body(prefix, self.send(prefix, call).await?).await?;
        quick_xml::de::from_str(&text).map_err(|error| StoreError::Unsupported {
            name: prefix.to_owned(),
            detail: shorten(format!("its listing of {what} cannot be read: {error}")),
        })
    }

    /// Sends a request once. `name` stands in errors.
    pub(super) async fn send(
        &self,
        name: &str,
        call: Call<'_>,
    ) -> Result<HttpResponse, StoreError> {
        let failed = |detail: String| StoreError::Unreachable { name: name.to_owned(), detail };
        let answer = self.client.execute(self.sign(name, call).await?).await;
        // The error's text may contain the whole URL with its query, so only its kind is printed.
        let answer = answer.map_err(|error| failed(format!("no response: {:?}", error.kind())))?;
        let status = answer.status().as_u16();
        if answer.status().is_success() {
            return Ok(answer);
        }
        let body = read_body(name, answer).await?;
        let (answer, name) = (ErrorResponse { status, server: None, body: &body }, name.to_owned());
        Err(match answer.store_error(&name) {
            Some(known) => known,
            None if status == 404 && !call.key.is_empty() => StoreError::NotFound { name },
            None if (400..500).contains(&status) => {
                StoreError::Unsupported { name, detail: answer.brief() }
            }
            None => failed(answer.brief()),
        })
    }

    async fn sign(&self, name: &str, call: Call<'_>) -> Result<HttpRequest, StoreError> {
        let mut url = self.url.clone();
        if !call.key.is_empty() {
            let key = utf8_percent_encode(call.key, IN_KEY);
            url.set_path(&format!("{}/{key}", self.url.path().trim_end_matches('/')));
        }
        // Signatures encode a space as %20, forms as +.
        let query =
            url::form_urlencoded::Serializer::new(String::new()).extend_pairs(call.query).finish();
        url.set_query(Some(query.replace('+', "%20").as_str()).filter(|it| !it.is_empty()));
        let wrong =
            || StoreError::Configuration { detail: "the bucket's URL is not valid".to_owned() };
        let mut request = HttpRequest::new(call.body.to_owned().into());
        *request.uri_mut() = url.as_str().parse().map_err(|_| wrong())?;
        *request.method_mut() = call.method.parse().map_err(|_| wrong())?;
        if !call.body.is_empty() {
            let digest = BASE64_STANDARD.encode(Md5::digest(call.body));
            request.headers_mut().insert("content-md5", digest.parse().map_err(|_| wrong())?);
        }
        let credential = self.s3.credentials().get_credential().await;
        let credential = credential.map_err(|error| classify(name, &error))?;
        AwsAuthorizer::new(&credential, "s3", &self.region)
            .try_authorize(&mut request, None)
            .map_err(|error| classify(name, &error))?;
        Ok(request)
    }
}

/// The text of a response about `name`.
pub(super) async fn read_body(name: &str, answer: HttpResponse) -> Result<String, StoreError> {
    let (mut pieces, mut body) = (answer.into_body().bytes_stream(), Vec::new());
    while let Some(piece) = futures::StreamExt::next(&mut pieces).await {
        body.extend(piece.map_err(|error| StoreError::Unreachable {
            name: name.to_owned(),
            detail: format!("the response is incomplete: {:?}", error.kind()),
        })?);
        if body.len() > MAX_PAGE_BYTES {
            let detail = format!("a response of more than {MAX_PAGE_BYTES} bytes");
            return Err(StoreError::Size { name: name.to_owned(), detail });
        }
    }
    Ok(String::from_utf8_lossy(&body).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn environment(pairs: &[(&str, &str)]) -> Environment {
        let keys = [("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "hidden")];
        let pairs = keys.iter().chain(pairs).map(|(name, value)| ((*name).into(), (*value).into()));
        Environment::new(pairs, None)
    }

    #[test]
    fn virtual_hosted_style_accepts_all_boolean_words() {
        let hosted = "AWS_VIRTUAL_HOSTED_STYLE_REQUEST";
        for (word, host) in [
            ("true", "backups.s3.eu-west-1.amazonaws.com"),
            ("1", "backups.s3.eu-west-1.amazonaws.com"),
            ("yes", "backups.s3.eu-west-1.amazonaws.com"),
            ("On", "backups.s3.eu-west-1.amazonaws.com"),
            ("0", "s3.eu-west-1.amazonaws.com"),
            ("", "s3.eu-west-1.amazonaws.com"),
        ] {
            let environment = environment(&[(hosted, word), ("AWS_REGION", "eu-west-1")]);
            let bucket = connect("backups", &environment).unwrap();
            assert_eq!(bucket.url.host_str(), Some(host), "{word}");
        }
        let error = connect("backups", &environment(&[(hosted, "maybe")])).unwrap_err();
        assert!(error.to_string().contains(hosted), "{error}");
    }

    #[test]
    fn invalid_environment_variables_are_named() {
        let only = |name: &str| Environment::new([(name.to_owned(), "hidden".to_owned())], None);
        for (environment, words) in [
            (environment(&[("AWS_ENDPOINT_URL", "minio:9000")]), "AWS_ENDPOINT_URL is not the URL"),
            (environment(&[("AWS_ENDPOINT_URL", "https://")]), "AWS_ENDPOINT_URL is not the URL"),
            (only("AWS_ACCESS_KEY_ID"), "AWS_SECRET_ACCESS_KEY is not"),
            (only("AWS_SECRET_ACCESS_KEY"), "AWS_ACCESS_KEY_ID is not"),
        ] {
            let error = connect("backups", &environment).unwrap_err().to_string();
            assert!(error.contains(words) && !error.contains("hidden"), "{error}");
            assert!(!format!("{environment:?}").contains("hidden"));
        }
    }

    #[test]
    fn credentials_go_only_to_the_server_that_the_settings_name() {
        let home = tempfile::tempdir().unwrap();
        std::fs::create_dir(home.path().join(".aws")).unwrap();
        let config = "[default]\nendpoint_url = http://127.0.0.1:1\n";
        std::fs::write(home.path().join(".aws/config"), config).unwrap();
        let server = |names: &str, replica| {
            let variables = names.split(' ').map(|name| (name.to_owned(), "true".to_owned()));
            let all = Environment::new(variables, Some(home.path().to_owned()));
            connect("bucket", &all.for_replica(replica)).map(|bucket| bucket.endpoint.is_some())
        };
        let keys = "AWS_ACCESS_KEY_ID AWS_SECRET_ACCESS_KEY";
        assert_eq!(server(keys, 0), Ok(true));
        assert_eq!(server(&format!("{keys} {IGNORES_PROFILE_SERVER}"), 0), Ok(false));
        assert_eq!(server(&keys.replace("AWS", "REPLICA1_AWS"), 1), Ok(false));
        let with_login = "REPLICA1_AWS_WEB_IDENTITY_TOKEN_FILE REPLICA1_AWS_ROLE_ARN";
        assert_eq!(server(with_login, 1), Ok(false));
        for (name, other) in [PROVIDERS[0], PROVIDERS[2]] {
            assert!(server(name, 0).unwrap_err().to_string().contains(other));
        }
    }
}

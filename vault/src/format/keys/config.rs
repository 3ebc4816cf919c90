//! Reads a Kubernetes EncryptionConfiguration and rejects everything unknown.
//!
//! The syntax is that of `k8s.io/apiserver` v0.34, `pkg/apis/apiserver/v1/types_encryption.go` and
//! `.../validation_encryption.go`, including the key sizes and the default `kms` version. Holdfast
//! adds three rules: `resources` has exactly one element (a vault has one order of providers; the
//! resources that it names don't matter, since everything is sealed), kms v1 is refused, and no key
//! may occur twice. An unknown, missing or repeated field or a wrong size gives an error with line
//! and column. Errors never show values.

mod fields;

use super::ProviderKind;
use crate::format::seal::sha256;
use fields::{Cursor, Problem};
use holdfast_policies::document::{Document, read_document};
use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;
use zeroize::Zeroizing;

/// How to create a valid key.
const MAKE_KEY: &str = "create one with: head -c 32 /dev/urandom | base64";

/// Timeout of a KMS plugin if the configuration has none; the default of Kubernetes.
const DEFAULT_KMS_TIMEOUT: Duration = Duration::from_secs(3);

/// Providers in order: the first one wraps, all can open.
#[derive(Debug, Clone)]
pub struct EncryptionConfig {
    /// The resources that the configuration names; not used.
    pub resources: Vec<String>,
    /// At least one.
    pub providers: Vec<ProviderConfig>,
}

/// One provider.
#[derive(Debug, Clone)]
pub enum ProviderConfig {
    /// aesgcm, aescbc or secretbox, with at least one key.
    Local {
        /// Which of the three.
        kind: ProviderKind,
        /// Keys in order.
        keys: Vec<LocalSecret>,
    },
    /// No sealing.
    Identity,
    /// A KMS v2 plugin.
    Kms(KmsConfig),
}

/// A local key.
#[derive(Clone)]
pub struct LocalSecret {
    /// Its name; several keys may have the same one.
    pub name: String,
    /// 16, 24 or 32 bytes (secretbox: 32).
    pub(crate) secret: Zeroizing<Vec<u8>>,
}

/// The secret in etc/encryption.yaml, which is public.
const EXAMPLE_SECRET: &[u8; 32] = b"example-key-replace-it-before-us";

impl LocalSecret {
    /// Whether this is the example's key, which is public.
    pub fn is_example(&self) -> bool {
        self.secret[..] == EXAMPLE_SECRET[..]
    }
}

impl fmt::Debug for LocalSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "LocalSecret({:?})", self.name)
    }
}

/// Where a KMS plugin listens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KmsConfig {
    /// Its name; without a colon, and unique.
    pub name: String,
    /// `unix:///path`, or `unix:///@name` for an abstract socket.
    pub endpoint: String,
    /// How long one call may take.
    pub timeout: Duration,
}

/// What is wrong with a configuration, and where.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigError {
    /// Line, from 1; `None` if the error concerns the whole document.
    pub line: Option<usize>,
    /// Column, from 1.
    pub column: Option<usize>,
    /// The field, such as `resources[0].providers[1].aesgcm.keys[0].secret`; empty for the whole
    /// document.
    pub field: String,
    /// What to change.
    pub message: String,
}

impl std::error::Error for ConfigError {}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let (Some(line), Some(column)) = (self.line, self.column) {
            write!(f, "line {line}, column {column}: ")?;
        }
        if !self.field.is_empty() {
            write!(f, "{}: ", self.field)?;
        }
        f.write_str(&self.message)
    }
}

/// Reads a configuration, YAML or JSON, from the bytes of its file.
pub fn read_encryption_config(bytes: &[u8]) -> Result<EncryptionConfig, ConfigError> {
    let document = read_document(bytes).and_then(Document::alone).map_err(|error| ConfigError {
        line: error.line(),
        column: error.column().or(error.line().map(|_| 1)),
        field: String::new(),
        message: error.to_string(),
    })?;
    read_root(&Cursor::root(&document.root)).map_err(|problem| {
        let (line, column) = document.locate(&problem.steps).unzip();
        ConfigError { line, column, field: problem.field, message: problem.message }
    })
}

/// Reads a configuration, YAML or JSON.
pub fn parse_encryption_config(text: &str) -> Result<EncryptionConfig, ConfigError> {
    read_encryption_config(text.as_bytes())
}

fn read_root(root: &Cursor<'_>) -> Result<EncryptionConfig, Problem> {
    let document = root.map(&["apiVersion", "kind", "resources"])?;
    let kind = document.required("kind")?;
    let wanted = match kind.text()? {
        "EncryptionConfiguration" => "apiserver.config.k8s.io/v1",
        // An early page of the Kubernetes documentation used this name, and kube-apiserver accepts
        // it.
        "EncryptionConfig" => "v1",
        _ => {
            return Err(kind.problem(
                "must be EncryptionConfiguration; use the file that kube-apiserver's \
                 --encryption-provider-config names",
            ));
        }
    };
    let version = document.required("apiVersion")?;
    if version.text()? != wanted {
        return Err(version.problem(&format!("must be {wanted}")));
    }
    let list = document.required("resources")?;
    let elements = list.items()?;
    let [element] = &elements[..] else {
        let second = elements.get(1).unwrap_or(&list);
        return Err(second.problem(
            "exactly one element is allowed here: a vault uses one order of providers for all its \
             data",
        ));
    };
    let element = element.map(&["resources", "providers"])?;
    let mut seen = BTreeSet::new();
    let mut resources = Vec::new();
    for resource in element.required("resources")?.items()? {
        let name = resource.name()?;
        if !seen.insert(name.to_owned()) {
            return Err(resource.problem("this resource is given twice"));
        }
        resources.push(name.to_owned());
    }
    let providers = read_providers(&element.required("providers")?)?;
    Ok(EncryptionConfig { resources, providers })
}

fn read_providers(list: &Cursor<'_>) -> Result<Vec<ProviderConfig>, Problem> {
    let mut providers = Vec::new();
    let mut keys = SeenKeys::new();
    for element in list.items()? {
        let kinds = ["aesgcm", "aescbc", "secretbox", "identity", "kms"];
        let entries = element.map(&kinds)?.entries();
        let [(kind, body)] = &entries[..] else {
            return Err(element.problem("exactly one provider is allowed in each element"));
        };
        providers.push(match kind.parse::<ProviderKind>() {
            Ok(ProviderKind::Identity) => {
                body.map(&[])?;
                if !keys.insert((ProviderKind::Identity, String::new(), [0; 32])) {
                    return Err(body.problem("identity is already in the list"));
                }
                ProviderConfig::Identity
            }
            Ok(ProviderKind::Kms) => {
                let kms = read_kms(body)?;
                if !keys.insert((ProviderKind::Kms, kms.name.clone(), [0; 32])) {
                    return Err(body.problem("a kms plugin with this name is already in the list"));
                }
                ProviderConfig::Kms(kms)
            }
            Ok(kind) => read_local(kind, body, &mut keys)?,
            Err(()) => return Err(element.problem("unknown provider")),
        });
    }
    Ok(providers)
}

/// Kind, name and SHA-256 of the keys read before.
type SeenKeys = BTreeSet<(ProviderKind, String, [u8; 32])>;

fn read_local(
    kind: ProviderKind,
    body: &Cursor<'_>,
    seen: &mut SeenKeys,
) -> Result<ProviderConfig, Problem> {
    let mut keys = Vec::new();
    for element in body.map(&["keys"])?.required("keys")?.items()? {
        let key = element.map(&["name", "secret"])?;
        let name = key.required("name")?.name()?.to_owned();
        let field = key.required("secret")?;
        let secret = field.base64()?;
        let sizes: &[usize] = if kind == ProviderKind::Secretbox { &[32] } else { &[16, 24, 32] };
        if !sizes.contains(&secret.len()) {
            let sizes = if sizes.len() == 1 { "32" } else { "16, 24 or 32" };
            let found = secret.len();
            let problem = format!("{found} bytes long; {kind} takes {sizes} bytes; {MAKE_KEY}");
            return Err(field.problem(&problem));
        }
        if !seen.insert((kind, name.clone(), sha256(&secret))) {
            return Err(element.problem("this key is already in the list"));
        }
        keys.push(LocalSecret { name, secret });
    }
    Ok(ProviderConfig::Local { kind, keys })
}

fn read_kms(body: &Cursor<'_>) -> Result<KmsConfig, Problem> {
    let kms = body.map(&["apiVersion", "name", "endpoint", "timeout", "cachesize"])?;
    let Some(version) = kms.optional("apiVersion") else {
        return Err(body.problem(
            "kms v1, the default without apiVersion, is not supported; set apiVersion: v2",
        ));
    };
    match version.text()? {
        "v2" => {}
        "v1" => return Err(version.problem("kms v1 is not supported; use a v2 plugin")),
        _ => return Err(version.problem("must be v2")),
    }
    if let Some(cache) = kms.optional("cachesize") {
        return Err(cache.problem("cachesize belongs to kms v1; remove it"));
    }
    let name = kms.required("name")?;
    if name.name()?.contains(':') {
        return Err(name.problem("a plugin's name must not contain a colon"));
    }
    let endpoint = kms.required("endpoint")?;
    let path = endpoint.text()?.strip_prefix("unix://");
    if !path.is_some_and(|path| path.starts_with('/') && path.len() > 1) {
        return Err(endpoint.problem("must be unix:///path or unix:///@name"));
    }
    let timeout = match kms.optional("timeout") {
        Some(timeout) => timeout.duration()?,
        None => DEFAULT_KMS_TIMEOUT,
    };
    let (name, endpoint) = (name.text()?.to_owned(), endpoint.text()?.to_owned());
    Ok(KmsConfig { name, endpoint, timeout })
}

//! What a kubeconfig's user shows to the API server: a certificate, a token, a password, or what a
//! credential plugin prints.

use std::io::{IsTerminal, Read};
use std::process::{Command, Stdio};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use holdfast_policies::document::{LONGEST_BYTES, Node, read_document};
use serde_json::{Value, json};
use zeroize::Zeroizing;

use super::kubeconfig::{Kubeconfig, KubeconfigError, is_true};

/// The extension of a cluster that its credential plugin gets.
const PLUGIN_EXTENSION: &str = "client.authentication.k8s.io/exec";

pub(super) struct Credentials {
    /// The certificate and its key, as PEM.
    pub(super) identity: Option<Zeroizing<Vec<u8>>>,
    /// The value of that header.
    pub(super) authorization: Option<Zeroizing<String>>,
}

fn bearer(token: &str) -> Zeroizing<String> {
    ["Bearer ", token.trim()].concat().into()
}

pub(super) fn basic(user: &str, password: &str) -> Zeroizing<String> {
    let pair = Zeroizing::new([user, ":", password].concat());
    ["Basic ", &Zeroizing::new(STANDARD.encode(&pair))].concat().into()
}

fn identity(certificate: &[u8], key: &[u8]) -> Zeroizing<Vec<u8>> {
    [certificate, b"\n", key].concat().into()
}

impl Credentials {
    pub(super) fn of(config: &Kubeconfig) -> Result<Credentials, KubeconfigError> {
        let user = &config.user;
        let pair = match (user.content("client-certificate")?, user.content("client-key")?) {
            (Some(_), None) => return Err(user.wrong("client-certificate needs a client-key")),
            (certificate, key) => certificate.zip(key),
        };
        let in_file = match user.content("tokenFile") {
            Err(_) if user.text("token").is_some() => None,
            read => read?,
        };
        let password = user.text("password").unwrap_or_default();
        let provider = user.field("auth-provider");
        let token =
            in_file.as_ref().and_then(|it| std::str::from_utf8(it).ok()).or(user.text("token"));
        let token = token.or(provider.field("config").field("id-token").scalar());
        let own = Credentials {
            identity: pair.map(|it| identity(&it.0, &it.1)),
            authorization: token
                .map(bearer)
                .or_else(|| Some(basic(user.text("username")?, password))),
        };
        match (user.field("exec"), provider) {
            _ if own.identity.is_some() || own.authorization.is_some() => Ok(own),
            (exec @ Node::Map(_), _) => from_plugin(config, exec),
            (_, Node::Map(_)) => {
                Err(user.wrong("auth-provider is not supported; use the provider's exec plugin"))
            }
            _ => Ok(own),
        }
    }
}

fn to_json(node: &Node) -> Value {
    match node {
        Node::Null => Value::Null,
        Node::Bool(switch) => (*switch).into(),
        Node::Number(digits) => digits.parse().unwrap_or_else(|_| digits.as_str().into()),
        Node::Text(text) => text.as_str().into(),
        Node::List(items) => items.iter().map(to_json).collect(),
        Node::Map(entries) => {
            entries.iter().map(|entry| (entry.key.clone(), to_json(&entry.value))).collect()
        }
    }
}

/// What a plugin with `provideClusterInfo` is told.
fn cluster_info(config: &Kubeconfig) -> Result<Value, KubeconfigError> {
    let cluster = &config.cluster;
    let authority = cluster.content("certificate-authority")?.map(|pem| STANDARD.encode(pem));
    let mut extensions = cluster.field("extensions").items().iter();
    let own = extensions.find(|entry| entry.field("name").scalar() == Some(PLUGIN_EXTENSION));
    Ok(json!({"server": config.server(), "certificate-authority-data": authority,
        "tls-server-name": cluster.text("tls-server-name"), "proxy-url": cluster.text("proxy-url"),
        "insecure-skip-tls-verify": cluster.is_on("insecure-skip-tls-verify"),
        "config": own.map(|entry| to_json(entry.field("extension")))}))
}

fn from_plugin(config: &Kubeconfig, exec: &Node) -> Result<Credentials, KubeconfigError> {
    let text = |name| exec.field(name).scalar().unwrap_or_default();
    let name = text("command");
    let wrong = |reason: &dyn std::fmt::Display| {
        config.user.wrong(format!("the credential plugin {name:?} {reason}"))
    };
    let is_interactive = text("interactiveMode") != "Never" && std::io::stdin().is_terminal();
    let mut request = json!({"apiVersion": text("apiVersion"), "kind": "ExecCredential", "spec": {"interactive": is_interactive}});
    if is_true(exec.field("provideClusterInfo")) {
        request["spec"]["cluster"] = cluster_info(config)?;
    }
    let variables = exec.field("env").items().iter();
    let child = Command::new(if name.contains('/') { config.user.path(name) } else { name.into() })
        .args(exec.field("args").items().iter().filter_map(Node::scalar))
        .envs(variables.filter_map(|it| it.field("name").scalar().zip(it.field("value").scalar())))
        .env("KUBERNETES_EXEC_INFO", request.to_string())
        .stdin(if is_interactive { Stdio::inherit() } else { Stdio::null() })
        .stdout(Stdio::piped())
        .spawn();
    let hint = text("installHint");
    let mut child =
        child.map_err(|error| wrong(&format!("does not start: {error} {hint}").trim_end()))?;
    let mut output = Zeroizing::new(Vec::with_capacity(32 << 10));
    let read = child.stdout.take().map(|it| it.take(LONGEST_BYTES + 1).read_to_end(&mut output));
    let status = read.transpose().and(child.wait()).map_err(|error| wrong(&error))?;
    if !status.success() {
        return Err(wrong(&format!("ended with {status}")));
    }
    let answer = read_document(&output).map_err(|_| wrong(&"printed no ExecCredential"))?;
    let field = |name| answer.root.field("status").field(name).scalar().filter(|it| !it.is_empty());
    match (field("token"), field("clientCertificateData").zip(field("clientKeyData"))) {
        (None, None) => Err(wrong(&"printed neither a token nor a certificate")),
        (token, pair) => Ok(Credentials {
            identity: pair.map(|it| identity(it.0.as_bytes(), it.1.as_bytes())),
            authorization: token.map(bearer),
        }),
    }
}

//! What a kubeconfig's user shows to the API server: a certificate, a token, or what a credential
//! plugin prints.

use std::io::{IsTerminal, Read};
use std::process::{Command, Stdio};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use holdfast_policies::document::{LONGEST_BYTES, Node, read_document};
use serde_json::json;
use zeroize::Zeroizing;

use super::kubeconfig::{Kubeconfig, KubeconfigError};

pub(super) struct Credentials {
    /// The certificate and its key, as PEM.
    pub(super) identity: Option<Zeroizing<Vec<u8>>>,
    /// The value of that header.
    pub(super) authorization: Option<Zeroizing<String>>,
}

fn bearer(token: &str) -> Zeroizing<String> {
    ["Bearer ", token.trim()].concat().into()
}

fn identity(certificate: &[u8], key: &[u8]) -> Zeroizing<Vec<u8>> {
    [certificate, b"\n", key].concat().into()
}

impl Credentials {
    pub(super) fn of(config: &Kubeconfig) -> Result<Credentials, KubeconfigError> {
        let user = &config.user;
        let pair = user.content("client-certificate")?.zip(user.content("client-key")?);
        let in_file = user.content("tokenFile")?;
        let provider = user.field("auth-provider");
        let token =
            in_file.as_ref().and_then(|it| std::str::from_utf8(it).ok()).or(user.text("token"));
        let token = token.or(provider.field("config").field("id-token").scalar());
        let own = Credentials {
            identity: pair.map(|it| identity(&it.0, &it.1)),
            authorization: token.map(bearer),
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

fn from_plugin(config: &Kubeconfig, exec: &Node) -> Result<Credentials, KubeconfigError> {
    let text = |name| exec.field(name).scalar().unwrap_or_default();
    let name = text("command");
    let wrong = |reason: &dyn std::fmt::Display| {
        config.user.wrong(format!("the credential plugin {name:?} {reason}"))
    };
    let is_interactive = text("interactiveMode") != "Never" && std::io::stdin().is_terminal();
    let mut request = json!({"apiVersion": text("apiVersion"), "kind": "ExecCredential", "spec": {"interactive": is_interactive}});
    if text("provideClusterInfo") == "true" {
        let authority =
            config.cluster.content("certificate-authority")?.map(|it| STANDARD.encode(it));
        request["spec"]["cluster"] =
            json!({"server": config.server(), "certificate-authority-data": authority});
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

//! `holdfast grow`: adds members to a running cluster and prints the command that starts each.

use super::consent::{self, Consent};
use super::document::Document;
use super::output::Stream;
use super::restore::member::TlsArguments;
use super::runtime;
use anyhow::bail;
use clap::Args;
use holdfast_agent::etcd::survey::{client_config, read_password};
use holdfast_api::client::{ClientConfig, Pem, Tls};
use holdfast_policies::outcome::{Failure, Kind, Outcome};
use holdfast_restore::grow::{
    self, AskOperator, GrowDeadlines, GrowEvent, GrowRequest, MemberStart, NewMember,
};
use holdfast_restore::node::Node;
use holdfast_restore::start::{ClientTls, default_client_urls, is_https};
use serde_json::json;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Arguments of `holdfast grow`.
#[derive(Args)]
#[command(mut_arg("endpoints", |flag| flag.required(false)))]
pub(crate) struct GrowArguments {
    #[command(flatten)]
    etcd: EtcdArguments,
    /// The agent's configuration; supplies the connection to etcd if there is no --endpoints
    /// [default: /etc/holdfast/agent.yaml]
    #[arg(long, value_name = "FILE", env = "HOLDFAST_CONFIG")]
    config: Option<PathBuf>,
    /// A member to add, as name=peer-url; repeat the option for each member, in the order of
    /// joining
    #[arg(long = "add", value_name = "NAME=PEER_URL", required = true, value_delimiter = ',')]
    add: Vec<String>,
    /// Client URL of a member to add, as name=client-url; used in the printed command and to reach
    /// the member
    #[arg(long = "client-url", value_name = "NAME=CLIENT_URL")]
    client_urls: Vec<String>,
    /// How long to wait for each member to start; a plain number means minutes
    #[arg(long, value_name = "DURATION", default_value = "60m", value_parser = super::duration_or_number::<60>)]
    wait: Duration,
    /// Print the plan without changing anything
    #[arg(long = "dry-run")]
    plan_only: bool,
    #[command(flatten)]
    tls: TlsArguments,
}

/// Options for the connection to a running etcd, as in etcdctl.
#[derive(Args)]
pub(crate) struct EtcdArguments {
    /// Client URL of a running member; can be repeated
    #[arg(
        long,
        value_name = "URL",
        required = true,
        value_delimiter = ',',
        env = "ETCDCTL_ENDPOINTS"
    )]
    pub(super) endpoints: Vec<String>,
    /// CA certificate that verifies the servers' certificates
    #[arg(long, value_name = "FILE", env = "ETCDCTL_CACERT")]
    pub(super) cacert: Option<PathBuf>,
    /// Client certificate
    #[arg(long, value_name = "FILE", requires = "key", env = "ETCDCTL_CERT")]
    pub(super) cert: Option<PathBuf>,
    /// Private key of the client certificate
    #[arg(long, value_name = "FILE", requires = "cert", env = "ETCDCTL_KEY")]
    pub(super) key: Option<PathBuf>,
    /// User name, if authentication is enabled
    #[arg(long, requires = "password_file")]
    pub(super) user: Option<String>,
    /// File with the user's password
    #[arg(long, value_name = "FILE", requires = "user")]
    pub(super) password_file: Option<PathBuf>,
}

impl EtcdArguments {
    /// The client's configuration. Without TLS options, kubeadm's client certificate is used if
    /// this machine has one.
    pub(crate) fn config(&self) -> anyhow::Result<ClientConfig> {
        let mut config = ClientConfig::new(self.endpoints.iter().cloned());
        let https = self.endpoints.iter().any(|endpoint| endpoint.starts_with("https://"));
        let named = self.cacert.is_some() || self.cert.is_some();
        let kubeadm = Node::inspect(Path::new("/")).client_files().filter(|_| https && !named);
        if let Some([ca, cert, key]) = kubeadm {
            errln!("No --cacert was given: using kubeadm's client certificate {}.", cert.display());
            config = config.with_tls(Tls::from_files(&ca, &cert, &key));
        } else if let Some(ca) = &self.cacert {
            let mut tls = Tls::new(Pem::File(ca.clone()));
            tls.identity = self
                .cert
                .clone()
                .zip(self.key.clone())
                .map(|(cert, key)| (Pem::File(cert), Pem::File(key)));
            config = config.with_tls(tls);
        } else if self.cert.is_some() {
            let text = "--cert and --key need --cacert, which verifies the server's certificate";
            bail!(Failure::Configuration.because(text));
        }
        if let (Some(user), Some(file)) = (&self.user, &self.password_file) {
            config = config.with_credentials(user, &read_password(file)?);
        }
        Ok(config)
    }
}

impl GrowArguments {
    fn connection(&self) -> anyhow::Result<ClientConfig> {
        let etcd = &self.etcd;
        if !etcd.endpoints.is_empty() {
            return etcd.config();
        }
        let config = match &self.config {
            _ if etcd.cacert.is_some() || etcd.cert.is_some() || etcd.user.is_some() => None,
            Some(path) => Some(holdfast_agent::Config::load(path)?),
            None => super::access::default_config()?,
        };
        let text = "give --endpoints with the client URL of a running member";
        let config = config.ok_or_else(|| Failure::Configuration.because(text))?;
        Ok(client_config(&config.etcd)?)
    }
}

pub(crate) fn run(arguments: &GrowArguments, outcome: &Outcome) -> anyhow::Result<Document> {
    let (client, members) = (arguments.connection()?, members(arguments)?);
    for member in &members {
        super::urls::check_peer_urls(&member.peer_urls, &member.client_urls, &client.endpoints)?;
    }
    let request = GrowRequest {
        client,
        members,
        deadlines: GrowDeadlines { appear: arguments.wait, ..GrowDeadlines::default() },
    };
    runtime()?.block_on(async {
        let report = &mut |event: GrowEvent| match event {
            GrowEvent::PeerUrlUnchecked { .. } => {
                outcome.add(Kind::NewMemberSettings, event);
                consent::show(outcome);
            }
            event => outln!("  {event}"),
        };
        let plan = outcome.take(grow::plan(&request, report).await?);
        outln!("{plan}\n");
        let carried_out = async {
            let consent = if arguments.plan_only { Consent::Unattended } else { Consent::Implied };
            let permit = consent::permit(outcome, consent)?;
            if arguments.plan_only {
                return anyhow::Ok(None);
            }
            let tls = arguments.tls.files(Node::inspect(Path::new("/")).tls());
            let mut starter = AskOperator(|start: &MemberStart| {
                Stream::for_people().line(&format!("\n{}\n", start.instructions(&tls)));
            });
            Ok(Some(grow::grow(&request, &mut starter, report, &permit).await?))
        };
        let ended = carried_out.await;
        let result = ended.as_ref().ok().and_then(Option::as_ref);
        result.inspect(|result| outln!("\n{result}"));
        Ok(Document::object(json!({"plan": plan, "result": result})).failed_with(ended.err()))
    })
}

fn members(arguments: &GrowArguments) -> anyhow::Result<Vec<NewMember>> {
    let mut members: Vec<NewMember> = Vec::new();
    for text in &arguments.add {
        let (name, url) = pair("--add", text)?;
        match members.iter_mut().find(|member| member.name == name) {
            Some(member) => member.peer_urls.push(url),
            None => members.push(NewMember { name, peer_urls: vec![url], client_urls: vec![] }),
        }
    }
    for text in &arguments.client_urls {
        let (name, url) = pair("--client-url", text)?;
        let member = members.iter_mut().find(|member| member.name == name);
        let text = format!("--client-url {text}: there is no --add for member {name}");
        member.ok_or_else(|| Failure::Usage.because(text))?.client_urls.push(url);
    }
    let has_certificate = arguments.tls.has_client_certificate();
    for member in members.iter_mut().filter(|it| has_certificate && it.client_urls.is_empty()) {
        // With https peers the default has TLS anyway, and the member may advertise another URL.
        if !is_https(&member.peer_urls) {
            member.client_urls = default_client_urls(&member.peer_urls, ClientTls::Given);
        }
    }
    Ok(members)
}

fn pair(flag: &str, text: &str) -> anyhow::Result<(String, String)> {
    match text.split_once('=') {
        Some((name, url)) if !name.is_empty() && url.contains("://") => {
            Ok((name.to_owned(), url.to_owned()))
        }
        _ => bail!(Failure::Usage.because(format!(
            "{flag} {text}: expected name=URL, for example cp2=https://10.0.0.2:2380"
        ))),
    }
}

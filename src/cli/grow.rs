//! `holdfast grow`: adds members to a running cluster and prints the command that starts each.

use super::restore::member::TlsArguments;
use super::runtime;
use crate::cli::legacy::ExitCode;
use anyhow::{Context, bail};
use clap::Args;
use holdfast_agent::etcd::survey::{client_config, read_password};
use holdfast_api::client::{ClientConfig, Pem, Tls};
use holdfast_policies::outcome::Outcome;
use holdfast_restore::grow::{
    self, AskOperator, GrowDeadlines, GrowRequest, MemberStart, NewMember,
};
use holdfast_restore::node::Node;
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
    #[arg(long = "dry-run", alias = "plan-only")]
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
        alias = "endpoint",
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
            bail!("--cert and --key need --cacert, which verifies the server's certificate");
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
        let config = config.context("give --endpoints with the client URL of a running member")?;
        Ok(client_config(&config.etcd)?)
    }
}

pub(crate) fn run(arguments: &GrowArguments, outcome: &Outcome) -> anyhow::Result<ExitCode> {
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
        let report = &mut |event| outln!("  {event}");
        outln!("{}\n", grow::plan(&request, report).await?);
        if arguments.plan_only {
            return Ok(ExitCode::SUCCESS);
        }
        let tls = arguments.tls.files(Node::inspect(Path::new("/")).tls());
        let mut starter =
            AskOperator(|start: &MemberStart| println!("\n{}\n", start.instructions(&tls)));
        let report = grow::grow(&request, &mut starter, report).await?;
        outln!("\n{report}");
        Ok(ExitCode::SUCCESS)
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
        member
            .with_context(|| format!("--client-url {text}: there is no --add for member {name}"))?
            .client_urls
            .push(url);
    }
    Ok(members)
}

fn pair(flag: &str, text: &str) -> anyhow::Result<(String, String)> {
    match text.split_once('=') {
        Some((name, url)) if !name.is_empty() && url.contains("://") => {
            Ok((name.to_owned(), url.to_owned()))
        }
        _ => bail!("{flag} {text}: expected name=URL, for example cp2=https://10.0.0.2:2380"),
    }
}

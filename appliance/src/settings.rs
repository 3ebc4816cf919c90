//! A member's settings: etcd's flags, completed so that all members can have the same, and the
//! agent's configuration.

use crate::program::Program;
use crate::state::Roster;
use anyhow::{Context, anyhow, ensure};
use holdfast_agent::config::machine;
use holdfast_agent::env::{ConnectKms, Env};
use holdfast_core::bootstrap::MemberDirs;
use holdfast_core::versions::{EtcdVersion, NEWEST_TAKEN_OVER};
use holdfast_restore::grow::NewMember;
use holdfast_restore::start::{ClientTls, default_client_urls, is_https, is_loopback, listen_urls};
use holdfast_server::config::variables::{Variables, as_variables, with_absolute_paths};
use holdfast_server::config::{Config, MemberUrl, flag_of_variable, parse_cluster};

/// The client URL of a member that must not serve the network.
const LOOPBACK: &str = "http://127.0.0.1:2379";

/// The most members that are asked.
pub(crate) const MAX_MEMBERS: usize = 32;

/// All that a member is started with.
pub struct Settings {
    pub(crate) agent: holdfast_agent::Config,
    pub(crate) env: Env,
    /// `None`: the server is the bundled one.
    pub(crate) program: Option<Program>,
    /// With a `program`, only what [`is_shared`] with it.
    pub(crate) server: Box<Config>,
    /// The server's flags. With them it never founds a cluster.
    pub(crate) flags: Vec<String>,
    pub(crate) configured: Roster,
    pub(crate) installation: String,
    /// Whether it serves the network without TLS, at a URL that nobody has typed.
    pub(crate) is_open_by_default: bool,
    /// Replaces the agent's endpoints, if the member serves only there.
    pub(crate) own_endpoint: Option<&'static str>,
}

impl Settings {
    /// Completes and checks etcd's flags and variables.
    ///
    /// # Errors
    /// One is missing or wrong, or would take a decision away from the members.
    pub fn new(
        mut agent: holdfast_agent::Config,
        connect_kms: ConnectKms,
        flags: &[String],
        variables: &Variables,
    ) -> anyhow::Result<Settings> {
        let flags = variables.completed(flags);
        let typed = ["ETCD_ADVERTISE_CLIENT_URLS", "ETCD_LISTEN_CLIENT_URLS"];
        let has_url = typed.iter().any(|name| as_variables(&flags).get(name).is_some());
        let agent_has_tls = !agent.etcd.endpoints.iter().any(|url| url.starts_with("http://"))
            && (agent.etcd.ca_file.is_some() || agent.etcd.insecure_skip_tls_verify);
        let (flags, configured) = complete(flags, &machine::host(), agent_has_tls)?;
        let program = agent.run.server_binary.as_deref().map(Program::new);
        let program = program.transpose().context("run.serverBinary")?;
        let server = if program.is_some() {
            let shared = as_variables(&flags).0.into_iter().filter(|(name, _)| is_shared(name));
            Variables(shared.collect()).config(&[])?
        } else {
            Variables::default().config(&flags)?
        };
        ensure!(
            !server.force_new_cluster,
            "--force-new-cluster would split the cluster; use `holdfast member recover --survivor`"
        );
        Config { is_new_cluster: true, ..*server.clone() }.check_initial_cluster()?;
        let first = || configured.values().next().cloned();
        let installation = agent.run.installation.clone().or_else(first).unwrap_or_default();
        let urls = texts(&server.advertise_client_urls);
        let own_endpoint = (!has_url && urls == [LOOPBACK]).then_some(LOOPBACK);
        let own_endpoint =
            own_endpoint.filter(|_| !agent.etcd.endpoints.iter().any(|url| is_loopback(url)));
        if let Some(url) = own_endpoint {
            agent.etcd.endpoints = vec![url.to_owned()];
        }
        let is_open_by_default =
            !has_url && !is_https(&urls) && !urls.iter().all(|url| is_loopback(url));
        Ok(Settings {
            agent,
            env: Env::system(connect_kms),
            program,
            server,
            flags,
            configured,
            installation,
            is_open_by_default,
            own_endpoint,
        })
    }

    /// The version for which a new member's files are written.
    pub(crate) fn target_version(&self) -> EtcdVersion {
        self.program.as_ref().map_or(NEWEST_TAKEN_OVER, |program| program.minor_version)
    }

    pub(crate) fn server_version(&self) -> &str {
        self.program.as_ref().map_or(holdfast_server::version::VERSION, |program| &program.version)
    }

    pub(crate) fn dirs(&self) -> MemberDirs {
        MemberDirs::new(&self.server.data_dir, None)
    }

    pub(crate) fn member(&self) -> NewMember {
        NewMember {
            name: self.server.name.clone(),
            peer_urls: texts(&self.server.advertise_peer_urls),
            client_urls: texts(&self.server.advertise_client_urls),
        }
    }
}

/// Whether the member itself needs this setting of upstream's etcd. The others are not checked,
/// since each version has its own.
fn is_shared(variable: &str) -> bool {
    const STARTS: [&str; 19] = [
        "name",
        "data-dir",
        "initial-",
        "listen-",
        "advertise-",
        "peer-",
        "client-",
        "cert-file",
        "key-file",
        "trusted-ca-file",
        "auto-tls",
        "self-signed-",
        "cipher-suites",
        "tls-",
        "quota-",
        "bcrypt-cost",
        "force-new-cluster",
        "election-timeout",
        "heartbeat-interval",
    ];
    flag_of_variable(variable).is_some_and(|flag| STARTS.iter().any(|own| flag.starts_with(own)))
}

fn texts(urls: &[MemberUrl]) -> Vec<String> {
    urls.iter().map(ToString::to_string).collect()
}

/// The client URL of a member for which none is typed. With certificates it has TLS, unless the
/// member's own agent could not connect then: backups must go on, so it stays on loopback.
fn client_urls(peer_urls: &[String], given: &Variables, agent_has_tls: bool) -> Vec<String> {
    let plain = default_client_urls(peer_urls, ClientTls::Unused);
    let (has_tls, listens) =
        (given.has_client_tls(), given.get("ETCD_LISTEN_CLIENT_URLS").is_some());
    if has_tls && (agent_has_tls || listens) {
        return default_client_urls(peer_urls, ClientTls::Given);
    }
    let is_meant_closed = has_tls || !listens && given.get("ETCD_TRUSTED_CA_FILE").is_some();
    if !is_meant_closed || is_https(&plain) || plain.iter().all(|url| is_loopback(url)) {
        return plain;
    }
    tracing::error!(
        "The member has certificates, but it or `etcd` in the agent's configuration lacks some for \
         TLS, so it serves only on loopback. Complete them, or give --advertise-client-urls."
    );
    vec![LOOPBACK.to_owned()]
}

/// Of a repeated flag the server takes the last, so the defaults come first.
fn complete(
    flags: Vec<String>,
    host: &str,
    agent_has_tls: bool,
) -> anyhow::Result<(Vec<String>, Roster)> {
    let given = as_variables(&flags);
    ensure!(
        given.get("ETCD_CONFIG_FILE").is_none(),
        "give the settings of --config-file as flags or variables"
    );
    ensure!(
        given.get("ETCD_WAL_DIR").is_none(),
        "--wal-dir is not supported: a member has one volume"
    );
    given.get("ETCD_DATA_DIR").context("give --data-dir, on a volume that outlasts the process")?;
    let list = given.get("ETCD_INITIAL_CLUSTER").context(
        "give --initial-cluster with all members, such as a=http://a:2380,b=http://b:2380,c=http://c:2380",
    )?;
    let members = parse_cluster(list).map_err(|why| anyhow!("--initial-cluster: {why}"))?;
    ensure!(members.len() <= MAX_MEMBERS, "--initial-cluster has more than {MAX_MEMBERS} members");
    let names = given
        .get("ETCD_NAME")
        .map_or_else(|| [host, host.split('.').next().unwrap_or(host)], |name| [name; 2]);
    let own = names.iter().find_map(|name| members.iter().find(|(listed, _)| listed == name));
    let (name, urls) = own.with_context(|| {
        format!(
            "--initial-cluster has no member {:?}; the name is --name, or the host name",
            names[0]
        )
    })?;
    let peer_urls = texts(urls);
    let client_urls = match given.get("ETCD_ADVERTISE_CLIENT_URLS") {
        Some(urls) => urls.split(',').map(str::to_owned).collect(),
        None => client_urls(&peer_urls, &given, agent_has_tls),
    };
    let mut all = vec![
        format!("--name={name}"),
        format!("--initial-advertise-peer-urls={}", peer_urls.join(",")),
        format!("--advertise-client-urls={}", client_urls.join(",")),
        format!("--listen-peer-urls={}", listen_urls(&peer_urls, false)),
        format!("--listen-client-urls={}", listen_urls(&client_urls, true)),
    ];
    all.extend(flags);
    all.push("--initial-cluster-state=existing".to_owned());
    let roster =
        members.iter().filter_map(|(name, urls)| Some((name.clone(), urls.first()?.to_string())));
    Ok((with_absolute_paths(all), roster.collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn server(more: &str, host: &str) -> anyhow::Result<Box<Config>> {
        let flags =
            format!("--data-dir /d --initial-cluster a=http://a.x:2380,b=http://b.x:2380 {more}");
        let (flags, _) =
            complete(flags.split_whitespace().map(str::to_owned).collect(), host, true)?;
        Ok(Variables::default().config(&flags)?)
    }

    #[test]
    fn a_member_with_certificates_serves_no_plain_http_beyond_loopback_unless_that_is_typed() {
        for (flags, agent_has_tls, url) in [
            ("--cert-file=c", true, "https://a:2379"),
            ("--auto-tls", true, "https://a:2379"),
            ("--cert-file=c", false, "http://127.0.0.1:2379"),
            ("--cert-file=c --listen-client-urls=http://0.0.0.0:2379", true, "http://a:2379"),
            ("--client-cert-auth --trusted-ca-file=c", true, "http://127.0.0.1:2379"),
            ("--auto-tls=false", true, "http://a:2379"),
        ] {
            let given = as_variables(&Vec::from_iter(flags.split(' ').map(str::to_owned)));
            let derived = client_urls(&["http://a:2380".to_owned()], &given, agent_has_tls);
            assert_eq!(derived, [url], "{flags}");
        }
    }

    #[test]
    fn the_host_name_chooses_the_urls_and_no_flag_founds_a_cluster() {
        let config = server("--initial-cluster-state new", "b.example.com").unwrap();
        assert_eq!((&*config.name, config.is_new_cluster), ("b", false));
        assert_eq!(texts(&config.advertise_client_urls), ["http://b.x:2379"]);
        assert_eq!(texts(&config.listen_peer_urls), ["http://0.0.0.0:2380"]);

        let config = server("--name a --listen-peer-urls http://[::]:2380", "b").unwrap();
        assert_eq!(texts(&config.advertise_peer_urls), ["http://a.x:2380"]);
        assert_eq!(texts(&config.listen_peer_urls), ["http://[::]:2380"]);
        assert!(server("", "c").unwrap_err().to_string().contains("no member \"c\""));
    }
}

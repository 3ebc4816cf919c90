//! What makes a server of k3s or rke2 one of its cluster: the token, and the server to join.

use std::net::IpAddr;

use holdfast_policies::outcome::Kind;
use holdfast_vault::access::sha256;
use holdfast_vault::chain::Chain;
use holdfast_vault::format::hex;
use holdfast_vault::proto::Member;

use crate::node::Command;
use crate::node::control_plane::coverage::StoredNodes;
use crate::node::control_plane::files::{FileSet, Files};
use crate::node::control_plane::layout::{Layout, NODE_PASSWORD, host_of};
use crate::node::control_plane::rancher::Server;
use crate::node::control_plane::unit::Unit;
use crate::recover::contents::{BOOTSTRAP, Contents};
use crate::recover::files::prepare::Prepared;
use crate::recover::machine::addresses::{Addresses, addresses, is_local, is_local_url};
use crate::recover::machine::probe::host_and_port;
use crate::recover::{RecoverError, failed};

/// In `config.yaml.d`. The last file there wins.
const DROP_IN: &str = "zz-holdfast-recover.yaml";

/// The key under which the data keeps what this token opens. In its long form,
/// `K10<digest>::server:<password>`, only the password counts.
fn bootstrap_key(token: &str) -> Vec<u8> {
    let long =
        token.trim().strip_prefix("K10").and_then(|it| it.split_once("::")?.1.split_once(':'));
    let password = long.map_or(token.trim(), |it| it.1);
    format!("{BOOTSTRAP}{}", hex(&sha256(password.as_bytes())[..6])).into_bytes()
}

/// Gives the node the token that opens the data. An installer leaves a new one, and that of an
/// earlier moment may have been rotated since.
pub(super) async fn choose_token(
    node: &mut Prepared,
    chain: &Chain,
    contents: &Contents,
    path: &str,
) -> Result<(), RecoverError> {
    let fits = |files: &dyn Files| {
        let is_wanted = |key| contents.bootstrap.is_empty() || contents.bootstrap.contains(&key);
        files.text(path).is_some_and(|token| is_wanted(bootstrap_key(&token)))
    };
    if fits(&node.files) {
        return Ok(());
    }
    let stored = StoredNodes::newest(chain, |it| fits(&FileSet::of(it))).await.map_err(failed)?;
    let Some(token) = stored.current.last().and_then(|it| FileSet::of(it).read(path).ok()) else {
        return Err(RecoverError::Unfit(format!(
            "{} the {path} that opens this data: put your copy there",
            node.origin.nobody_has()
        )));
    };
    node.files.put(token);
    // The installer has made a new password too, and the cluster knows the node by its old one.
    let password = node.stored.as_ref().and_then(|it| FileSet::of(it).read(NODE_PASSWORD).ok());
    password.into_iter().for_each(|file| node.files.put(file));
    node.note(Kind::NodeFiles, [format!("{path} becomes the one that opens this data; a `--token-file` of the unit must hold the same")]);
    Ok(())
}

/// The URL at which a server joins `target`, which is a host or any of its URLs.
pub(super) fn join_url(server: &Server, target: &str) -> String {
    let of_url = host_and_port(target).filter(|_| target.contains("://"));
    let host = of_url.map_or(target.to_owned(), |(host, _)| host);
    match host.parse() {
        Ok(IpAddr::V6(host)) => format!("https://[{host}]:{}", server.join_port()),
        _ => format!("https://{host}:{}", server.join_port()),
    }
}

/// Names the server to join, and the token if the settings have none or another. A file of the
/// configuration wins over the unit's variables, but not over its flags.
pub(super) fn configure(node: &mut Prepared, server: &Server, join: Option<&str>) {
    let (command, token) = (&server.service.command, server.path("token"));
    let in_file = command.file("token-file").and_then(|path| node.files.text(&path));
    let named = in_file.as_deref().map(String::as_str);
    let named = named.or_else(|| command.flag("token")).or_else(|| command.flag("t"));
    let right = node.files.text(&token).map(|token| bootstrap_key(&token));
    if join.is_none() && named.is_none_or(|named| Some(bootstrap_key(named)) == right) {
        return;
    }
    let settings = [("server", join), ("token-file", Some(token.as_str()))];
    let line = |(name, value): (&str, Option<&str>)| {
        Some(format!("{name}: {}\n", serde_json::Value::from(value?)))
    };
    let text = String::from_iter(settings.into_iter().filter_map(line));
    node.files.rewrite(&format!("{}.d/{DROP_IN}", server.config()), text);
    let unit = Unit::find(&node.files, &server.service.unit, &node.host).unwrap_or_default();
    let flags = Command::new(unit.words, &[]);
    if let Some((old, new)) = flags.flag("server").or_else(|| flags.flag("s")).zip(join) {
        unit.paths.iter().for_each(|path| node.replace_in(path, old, new));
    }
}

/// Whether this machine has a peer address of the member, other than those that every machine has.
pub(super) fn has_address_of(member: &Member) -> bool {
    let hosts = member.peer_urls.iter().filter_map(|url| host_and_port(url));
    let mut all = hosts.flat_map(|(host, _)| addresses(&host));
    all.any(|address| is_local(address) && !address.is_loopback() && !address.is_unspecified())
}

/// The name of a member's Node. The server adds eight random digits to it.
pub(super) fn node_of(member: &Member) -> &str {
    member.name.rsplit_once('-').map_or(&member.name, |(node, _)| node)
}

/// The name of the Node on `host`.
pub(super) fn name_of(layout: &Layout, host: &str) -> String {
    let named = layout.server.as_ref().and_then(|server| server.service.command.flag("node-name"));
    named.unwrap_or(host).to_lowercase()
}

/// That of the node which this machine becomes.
pub(super) fn own_name(node: &Prepared) -> String {
    let stored = node.stored.as_ref().filter(|stored| stored.node == node.name).map(host_of);
    name_of(&node.layout(), stored.unwrap_or(&node.name))
}

/// Warns of what must fit this node and its cluster, and cannot be checked from here.
pub(super) fn warn(node: &mut Prepared, server: &Server, members: &[Member], join: Option<&str>) {
    let (program, token) = (server.name, server.path("token"));
    node.note(
        Kind::NodeUnchecked,
        join.map(|target| {
            format!(
                "{token} must be the same as on {target}: compare them before you start {program}"
            )
        }),
    );
    if node.stored.as_ref().is_some_and(|stored| stored.node != node.name) {
        // Another node's password would take its name.
        node.files.writes.0.remove(NODE_PASSWORD);
        let text = "the configuration is another node's: check names and addresses";
        node.note(Kind::NodeUnchecked, [text.to_owned()]);
    }
    let name = own_name(node);
    let own = members.iter().filter(|member| node_of(member) == name);
    let urls = own.flat_map(|member| &member.peer_urls).filter(|url| !is_local_url(url));
    let of_member = urls.filter_map(|url| host_and_port(url)?.0.parse().ok());
    let mut lost = Vec::from_iter(of_member.chain(node.old_addresses.iter().copied()));
    lost.sort();
    lost.dedup();
    node.note(Kind::AddressChanged, lost.iter().map(|old| {
        format!(
            "this machine lacks the node's address {old}. The node's files name its own in that \
             place; correct load balancers, and `server` on the nodes that call the old one"
        )
    }));
    let mut external = Addresses::of(&node.files, &node.layout()).external;
    external.retain(|address| !is_local(*address) && !node.is_installed);
    node.note(Kind::AddressChanged, external.iter().map(|address| {
        format!(
            "workers and pods will call node-external-ip {address}: it must lead to this machine"
        )
    }));
}

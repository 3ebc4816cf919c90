//! The addresses of this machine, and those in a node's settings.

use std::net::{IpAddr, ToSocketAddrs, UdpSocket};

use holdfast_vault::proto::NodeFiles;

use super::probe::host_and_port;
use super::settings::replace_word;
use crate::node::control_plane::certificate::Kubeconfig;
use crate::node::control_plane::files::{FileSet, Files};
use crate::node::control_plane::layout::{ADMIN, KEEPALIVED, Layout};
use crate::recover::RecoverError;

/// Whether an interface of this machine has the address. A bind would not tell, since it always
/// succeeds with `ip_nonlocal_bind`.
pub(crate) fn is_local(address: IpAddr) -> bool {
    let mut own =
        nix::ifaddrs::getifaddrs().into_iter().flatten().filter_map(|interface| interface.address);
    address.is_loopback()
        || address.is_unspecified()
        || own.any(|own| {
            own.as_sockaddr_in().is_some_and(|own| own.ip() == address)
                || own.as_sockaddr_in6().is_some_and(|own| own.ip() == address)
        })
}

/// Whether a URL leads to this machine. It may wait for DNS.
pub fn is_local_url(url: &str) -> bool {
    host_and_port(url).is_some_and(|(host, _)| addresses(&host).into_iter().any(is_local))
}

/// The addresses of a host name or an address.
pub(crate) fn addresses(host: &str) -> Vec<IpAddr> {
    (host, 0).to_socket_addrs().into_iter().flatten().map(|it| it.ip()).collect()
}

/// The address from which this machine would send to another. Nothing is sent.
pub(crate) fn route_to(other: IpAddr) -> Result<IpAddr, RecoverError> {
    let any: IpAddr = if other.is_ipv4() { [0_u8; 4].into() } else { [0_u8; 16].into() };
    let socket =
        UdpSocket::bind((any, 0)).and_then(|it| it.connect((other, 9)).and(it.local_addr()));
    let unknown =
        |_| RecoverError::Unfit("cannot tell this machine's address: give --address".into());
    socket.map(|it| it.ip()).map_err(unknown)
}

/// The addresses that belong to a node alone. One that it shares with others is not among them.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Addresses {
    /// Those that an interface must have.
    bound: Vec<IpAddr>,
    /// Those that it only advertises, and that a router may translate.
    advertised: Vec<IpAddr>,
    /// `node-external-ip`. No interface need have it, so only the loss of another one shows its.
    pub(crate) external: Vec<IpAddr>,
}

/// The addresses among URLs and hosts, each once.
fn parse(words: impl Iterator<Item = String>) -> Vec<IpAddr> {
    let (address, mut found) = (
        |word: String| word.parse().ok().or_else(|| host_and_port(&word)?.0.parse::<IpAddr>().ok()),
        Vec::new(),
    );
    for address in words.filter_map(address) {
        if !address.is_loopback() && !address.is_unspecified() && !found.contains(&address) {
            found.push(address);
        }
    }
    found
}

/// Whether kube-vip or keepalived moves an address between nodes.
pub(crate) fn is_virtual(files: &dyn Files, layout: &Layout, address: IpAddr) -> bool {
    let names_it = |text: &str| replace_word(text, &address.to_string(), "") != text;
    let pods = layout.pods.iter().filter(|(_, command)| command.image.contains("kube-vip"));
    let paths = layout.balancers.iter().flat_map(|service| &service.paths).map(String::as_str);
    let keepalived = Vec::from_iter(paths.chain([KEEPALIVED]).filter_map(|path| files.text(path)));
    let mut blocks = keepalived
        .iter()
        .flat_map(|text| text.split("virtual_ipaddress").skip(1))
        .filter_map(|rest| rest.split('}').next());
    // For BGP, kube-vip names the node's own address too.
    let in_pod =
        |text: &str| text.split("name:").any(|entry| !entry.contains("bgp_") && names_it(entry));
    blocks.any(names_it) || pods.filter_map(|(path, _)| files.text(path)).any(|text| in_pod(&text))
}

impl Addresses {
    pub(crate) fn of(files: &dyn Files, layout: &Layout) -> Addresses {
        let (etcd, services) = (layout.etcd.iter().map(|etcd| &etcd.command), layout.services());
        let commands = Vec::from_iter(
            etcd.chain(layout.api_server()).chain(services.iter().map(|service| &service.command)),
        );
        let in_flags = |flags: &[&str]| {
            let mut found = parse(
                flags
                    .iter()
                    .flat_map(|flag| commands.iter().flat_map(|command| command.urls(flag))),
            );
            found.retain(|address| !is_virtual(files, layout, *address));
            found
        };
        let bound = in_flags(&[
            "initial-advertise-peer-urls",
            "listen-peer-urls",
            "listen-client-urls",
            "bind-address",
            "node-ip",
        ]);
        let endpoint = parse(Kubeconfig::read(files, ADMIN).map(|admin| admin.server).into_iter());
        let mut advertised = in_flags(&["advertise-address", "advertise-client-urls"]);
        advertised.retain(|address| {
            bound.is_empty() || !bound.contains(address) && !endpoint.contains(address)
        });
        let mut external = in_flags(&["node-external-ip"]);
        external.retain(|address| !bound.contains(address) && !advertised.contains(address));
        if !bound.is_empty() {
            advertised.append(&mut external);
        }
        Addresses { bound, advertised, external }
    }

    pub(crate) fn of_stored(node: &NodeFiles) -> Addresses {
        Addresses::of(&FileSet::of(node), &Layout::of(node))
    }

    /// The member's comes first.
    pub(crate) fn all(&self) -> Vec<IpAddr> {
        [&self.bound[..], &self.advertised].concat()
    }

    /// Those to replace. A node that has all its bound addresses keeps the advertised ones too.
    pub(crate) fn lost(&self, is_absent: impl Fn(&IpAddr) -> bool) -> Vec<IpAddr> {
        let has_moved = self.bound.is_empty() || self.bound.iter().any(&is_absent);
        self.all().into_iter().filter(|address| has_moved && is_absent(address)).collect()
    }
}

//! The names and the addresses of hosts. Node n has the addresses 10.0.0.n and fd00::n, unless the test has fixed its first.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    ops::Range,
    sync::Arc,
};

use harness::{NodeId, guest::IpHeader};
use nix::errno::Errno;

use super::ports::BoundAddress;
use crate::{
    kernel::recorder::Recorder,
    supervision::{
        Launch, ipv6_of,
        names::{HostNames, NameTable},
    },
};

const LOOPBACK_NAMES: [(IpAddr, &str); 2] = [
    (IpAddr::V4(Ipv4Addr::LOCALHOST), "localhost"),
    (IpAddr::V6(Ipv6Addr::LOCALHOST), "ip6-localhost"),
];

/// The address of Docker's name server.
pub(super) const DOCKER_NAME_SERVER: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 11);

/// The hosts of the cluster.
pub(crate) struct Hosts {
    own: NodeId,
    names: Vec<String>,
    roles: Vec<(String, Range<NodeId>)>,
    /// The IPv4 address of each node.
    addresses: Vec<Ipv4Addr>,
    chosen: Arc<NameTable>,
}

impl Hosts {
    pub(crate) fn new(launch: &Launch) -> Self {
        let nodes = 1..=launch.hosts.len() as NodeId;
        Self {
            own: launch.node,
            names: launch.hosts.clone(),
            roles: launch.roles.clone(),
            addresses: nodes.map(|node| launch.names.address(node, &launch.hosts)).collect(),
            chosen: launch.names.clone(),
        }
    }

    pub(crate) fn own(&self) -> NodeId {
        self.own
    }

    pub(crate) fn name_of(&self, node: NodeId) -> &str {
        &self.names[node as usize - 1]
    }

    /// Returns the name that the node calls itself.
    pub(crate) fn own_name(&self) -> &str {
        self.chosen.hostname(self.name_of(self.own))
    }

    /// Returns what a compose file has set for a node, if that is one of its services.
    pub(super) fn service(&self, node: NodeId) -> Option<&HostNames> {
        self.chosen.0.get(self.name_of(node))
    }

    pub(crate) fn address_of(&self, node: NodeId) -> Ipv4Addr {
        self.addresses[node as usize - 1]
    }

    /// Returns the address of a node, or that of the loopback interface, in the same family as `like`.
    pub(crate) fn address_like(&self, like: IpAddr, node: Option<NodeId>) -> IpAddr {
        match like {
            IpAddr::V4(_) => node.map_or(Ipv4Addr::LOCALHOST, |node| self.address_of(node)).into(),
            IpAddr::V6(_) => node.map_or(Ipv6Addr::LOCALHOST, ipv6_of).into(),
        }
    }

    pub(crate) fn is_own(&self, ip: IpAddr) -> bool {
        self.node_at(ip) == Some(self.own)
    }

    /// Returns the node that has an address.
    pub(super) fn node_at(&self, ip: IpAddr) -> Option<NodeId> {
        let ip = ip.to_canonical();
        if ip.is_loopback() || ip.is_unspecified() {
            return Some(self.own);
        }
        (1..=self.names.len() as NodeId)
            .find(|node| ip == self.address_of(*node) || ip == ipv6_of(*node))
    }

    /// Returns the node that has an address, and reports one outside the cluster.
    pub(crate) fn route(
        &self,
        address: SocketAddr,
        recorder: &mut Recorder,
    ) -> Result<NodeId, Errno> {
        match self.node_at(address.ip()) {
            Some(node) => Ok(node),
            None => recorder.refuse(
                format_args!("the address {address}, which is outside the cluster"),
                Errno::ENETUNREACH,
            ),
        }
    }

    /// Returns each name with each of its addresses. The name of a role stands for all its nodes, and follows their own.
    fn entries(&self) -> Vec<(IpAddr, &str)> {
        let mut entries = LOOPBACK_NAMES.to_vec();
        for (node, name) in (1..).zip(&self.names) {
            entries.push((self.address_of(node).into(), name));
        }
        for (node, name) in (1..).zip(&self.names) {
            let address = self.address_of(node).into();
            entries.extend(self.chosen.aliases(name).map(|alias| (address, alias.as_str())));
        }
        for (role, nodes) in self.roles.iter().filter(|(_, nodes)| nodes.len() > 1) {
            entries.extend(nodes.clone().map(|node| (self.address_of(node).into(), role.as_str())));
        }
        entries
    }

    fn extra_hosts(&self) -> impl Iterator<Item = (IpAddr, &str)> {
        let lines = self.service(self.own).into_iter().flat_map(|own| &own.extra_hosts);
        lines.map(|(address, name)| (*address, name.as_str()))
    }

    /// Returns all that the name server knows while every node is up.
    pub(super) fn records(&self) -> Vec<(IpAddr, &str)> {
        let mut records = self.entries();
        records.extend(self.extra_hosts());
        for (node, address) in (1..).zip(&self.addresses) {
            let names = self.service(node).into_iter().flat_map(|service| &service.derived);
            records.extend(names.map(|name| (IpAddr::from(*address), name.as_str())));
        }
        without_repeats(records)
    }

    /// Formats `/etc/hosts`. As under Docker, that of a service has no other container, whose name may come and go.
    pub(crate) fn table(&self) -> String {
        let entries = if self.service(self.own).is_some() {
            let own = (self.address_of(self.own).into(), self.own_name());
            LOOPBACK_NAMES.into_iter().chain([own]).chain(self.extra_hosts()).collect()
        } else {
            self.entries()
        };

        let mut table = String::new();
        for (address, name) in without_repeats(entries) {
            table += &format!("{address} {name}\n");
        }
        table
    }

    /// Formats `/etc/resolv.conf`.
    pub(crate) fn resolver_settings(&self) -> String {
        if self.service(self.own).is_some() {
            format!("nameserver {DOCKER_NAME_SERVER}\noptions ndots:0\n")
        } else {
            "nameserver 127.0.0.1\n".into()
        }
    }
}

fn without_repeats(mut entries: Vec<(IpAddr, &str)>) -> Vec<(IpAddr, &str)> {
    let mut seen = BTreeSet::new();
    entries.retain(|entry| seen.insert(*entry));
    entries
}

/// Returns the addresses of a packet from a service or from the harness's driver, which name only a node and a port. It goes
/// to the first of the port's sockets that its sender can reach, and to one of IPv4 before others.
pub(super) fn implied_header(
    bindings: impl Iterator<Item = BoundAddress>,
    hosts: &Hosts,
    peer: NodeId,
    peer_port: u16,
) -> Option<IpHeader> {
    let own = hosts.own;
    let mut target = bindings
        .flat_map(|binding| {
            binding.addresses().map(move |ip| SocketAddr::new(ip, binding.address.port()))
        })
        .filter(|address| peer == own || !address.ip().is_loopback())
        .min_by_key(SocketAddr::is_ipv6)?;
    if target.ip().is_unspecified() {
        target.set_ip(hosts.address_like(target.ip(), (peer != own).then_some(own)));
    }

    let source = hosts.address_like(target.ip(), (!target.ip().is_loopback()).then_some(peer));
    Some(IpHeader::new(SocketAddr::new(source, peer_port), target))
}

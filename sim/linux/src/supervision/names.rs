//! The names and the addresses that a test has chosen for its hosts, which of those hosts are up, and the volumes that they share.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    fmt,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use harness::{NodeId, guest::Volume};
use sim_image::container::SharedVolume;

pub fn address_of(node: NodeId) -> Ipv4Addr {
    Ipv4Addr::new(10, 0, 0, u8::try_from(node).expect("a run has at most 100 hosts"))
}

pub fn ipv6_of(node: NodeId) -> Ipv6Addr {
    const UNIQUE_LOCAL_PREFIX: u16 = 0xfd00;

    Ipv6Addr::new(UNIQUE_LOCAL_PREFIX, 0, 0, 0, 0, 0, 0, node as u16)
}

/// What a test has set for one host.
#[derive(Clone, Default)]
pub struct HostNames {
    /// The name that it calls itself, unless that is the node's.
    pub hostname: Option<String>,
    /// The further names by which all hosts reach it.
    pub aliases: Vec<String>,
    pub address: Option<Ipv4Addr>,
    /// The further lines of its own `/etc/hosts`.
    pub extra_hosts: Vec<(IpAddr, String)>,
    /// The names that Docker derives from those of the project and its networks. Only DNS has them.
    pub derived: Vec<String>,
    /// Whether it starts again after any number of errors, and so retries a name that was missing.
    pub is_restarted: bool,
}

/// A scenario has a hash of this. It must not depend on the project's name, which is by default that of the checkout.
#[allow(clippy::missing_fields_in_debug, reason = "see above")]
impl fmt::Debug for HostNames {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HostNames")
            .field("hostname", &self.hostname)
            .field("aliases", &self.aliases)
            .field("address", &self.address)
            .field("extra_hosts", &self.extra_hosts)
            .finish()
    }
}

/// The settings of the hosts that have any, by the names of their nodes.
#[derive(Clone, Debug, Default)]
pub struct NameTable(pub BTreeMap<String, HostNames>);

impl NameTable {
    /// Returns the IPv4 address of a node, given the names of all.
    pub fn address(&self, node: NodeId, hosts: &[String]) -> Ipv4Addr {
        let own = hosts.get(node as usize - 1).and_then(|name| self.0.get(name)?.address);
        let is_free = |address: &Ipv4Addr| self.0.values().all(|it| it.address != Some(*address));

        // A fixed address may be another node's default one.
        let [first, _, third, fourth] = address_of(node).octets();
        let mut defaults = (0..=u8::MAX).map(|second| Ipv4Addr::new(first, second, third, fourth));
        own.or_else(|| defaults.find(is_free)).expect("a run has at most 100 hosts")
    }

    /// Returns the name that a node calls itself.
    pub(crate) fn hostname<'a>(&'a self, node: &'a str) -> &'a str {
        self.0.get(node).and_then(|it| it.hostname.as_deref()).unwrap_or(node)
    }

    /// Iterates over the further names of a node.
    pub fn aliases(&self, node: &str) -> impl Iterator<Item = &String> {
        self.0.get(node).into_iter().flat_map(|it| it.hostname.iter().chain(&it.aliases))
    }
}

/// Whether a node's names are in DNS.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Presence {
    NotStarted,
    Up,
    /// A fault has stopped it.
    Down,
}

/// The presence of each node of a run.
#[derive(Default)]
pub struct Presences(RefCell<BTreeMap<NodeId, Presence>>);

impl Presences {
    pub(crate) fn of(&self, node: NodeId) -> Presence {
        self.0.borrow().get(&node).copied().unwrap_or(Presence::NotStarted)
    }

    pub(crate) fn set(&self, node: NodeId, presence: Presence) {
        self.0.borrow_mut().insert(node, presence);
    }
}

/// The shared volumes of a run, by their names.
#[derive(Default)]
pub struct SharedVolumes(RefCell<BTreeMap<String, Volume>>);

impl SharedVolumes {
    /// Returns a volume as the node with a disk uses it. The first node to mount it creates it, with the quota of its own disk.
    pub(crate) fn mount(&self, shared: &SharedVolume, disk: &Volume) -> Volume {
        let create = || {
            let volume = disk.new_shared(&shared.name);
            volume.install_base(shared.root.clone(), shared.directory);
            volume
        };
        disk.mount(self.0.borrow_mut().entry(shared.name.clone()).or_insert_with(create))
    }
}

//! The reservation of a node's ports, by the rules of ip(7) and socket(7).

use std::{
    cell::Cell,
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    rc::{Rc, Weak},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use harness::guest::Network;
use nix::errno::Errno;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// For how long the end of a connection that has closed first keeps its port.
const TIME_WAIT: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Protocol {
    Tcp,
    Udp,
}

/// The address of a socket, with all that decides whether another may share it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct BoundAddress {
    pub(crate) protocol: Protocol,
    /// An address of IPv4 is never in its mapped form.
    pub(crate) address: SocketAddr,
    pub(crate) is_ipv6_only: bool,
    pub(crate) reuses_address: bool,
    pub(crate) reuses_port: bool,
    pub(crate) is_listening: bool,
}

impl BoundAddress {
    /// Returns its address, and the wildcard of IPv4 if it is a dual-stack socket.
    pub(super) fn addresses(self) -> impl Iterator<Item = IpAddr> {
        let ip = self.address.ip();
        let is_dual = ip.is_ipv6() && ip.is_unspecified() && !self.is_ipv6_only;
        std::iter::once(ip).chain(is_dual.then_some(Ipv4Addr::UNSPECIFIED.into()))
    }

    /// Returns whether it receives what is sent to an address.
    pub(super) fn covers(self, target: IpAddr) -> bool {
        self.addresses()
            .any(|ip| ip == target || ip.is_unspecified() && ip.is_ipv4() == target.is_ipv4())
    }

    /// Ranks the sockets that cover an address: an exact match wins over a wildcard, and that over a dual-stack one.
    pub(super) fn rank(self) -> u8 {
        match self.address.ip() {
            ip if !ip.is_unspecified() => 2,
            IpAddr::V4(_) => 1,
            IpAddr::V6(_) => 0,
        }
    }

    fn conflicts_with(self, holder: Self) -> bool {
        let overlaps = self.addresses().any(|ip| holder.covers(ip))
            || holder.addresses().any(|ip| self.covers(ip));
        let is_shared = self.reuses_address && holder.reuses_address && !holder.is_listening
            || self.reuses_port && holder.reuses_port;
        self.protocol == holder.protocol && overlaps && !is_shared
    }
}

/// Chooses among the sockets that share a port. A sender always reaches the same one.
pub(super) fn spread<T>(sockets: &[T], sender: SocketAddr, seed: u64) -> Option<&T> {
    if sockets.len() < 2 {
        return sockets.first();
    }
    let hash = xxh3_64_with_seed(sender.to_string().as_bytes(), seed);
    sockets.get(hash as usize % sockets.len())
}

/// The times of the run until which closed connections hold one port.
type Expiries = BTreeMap<BoundAddress, Duration>;

/// The ports of closed connections. The kernel holds them, so they outlast a kill.
#[derive(Default)]
pub(crate) struct LingeringPorts(Mutex<BTreeMap<u16, Expiries>>);

impl LingeringPorts {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u16, Expiries>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A socket's hold on a port, which ends when it is dropped.
pub(crate) struct Reservation {
    pub(crate) binding: Cell<BoundAddress>,
    lingering: Arc<LingeringPorts>,
    network: Network,
}

impl Reservation {
    /// Keeps the port for [`TIME_WAIT`] from now.
    pub(crate) fn linger(&self) {
        let binding = self.binding.get();
        let expiry = self.network.elapsed() + TIME_WAIT;
        self.lingering.lock().entry(binding.address.port()).or_default().insert(binding, expiry);
    }
}

pub(crate) struct PortTable {
    reservations: BTreeMap<u16, Vec<Weak<Reservation>>>,
    lingering: Arc<LingeringPorts>,
    network: Network,
}

impl PortTable {
    pub(super) fn new(network: Network, lingering: Arc<LingeringPorts>) -> Self {
        Self { reservations: BTreeMap::new(), lingering, network }
    }

    /// Fails if a reservation other than the socket's `own` excludes a binding.
    pub(crate) fn check_free(
        &self,
        binding: BoundAddress,
        own: Option<&Rc<Reservation>>,
    ) -> Result<(), Errno> {
        let port = binding.address.port();
        let open = self.reservations.get(&port).into_iter().flatten().filter_map(Weak::upgrade);
        let others = open.filter(|other| own.is_none_or(|own| !Rc::ptr_eq(own, other)));
        let mut holders = Vec::from_iter(others.map(|other| other.binding.get()));

        if let Some(expiries) = self.lingering.lock().get_mut(&port) {
            expiries.retain(|_, expiry| *expiry > self.network.elapsed());
            holders.extend(expiries.keys());
        }

        let is_taken = holders.into_iter().any(|holder| binding.conflicts_with(holder));
        if is_taken { Err(Errno::EADDRINUSE) } else { Ok(()) }
    }

    /// Returns an ephemeral port that a binding would share with no other.
    pub(crate) fn choose(
        &self,
        binding: BoundAddress,
        preferred: Option<u16>,
    ) -> Result<u16, Errno> {
        let mut exclusive = BoundAddress { reuses_address: false, reuses_port: false, ..binding };
        let candidates = std::iter::from_fn(|| self.network.free_port()).take(u16::MAX.into());

        for port in preferred.into_iter().chain(candidates) {
            exclusive.address.set_port(port);
            if self.check_free(exclusive, None).is_ok() {
                return Ok(port);
            }
        }
        Err(Errno::EADDRINUSE)
    }

    /// Reserves a port, without a check.
    pub(crate) fn reserve(&mut self, binding: BoundAddress) -> Rc<Reservation> {
        let reservation = Rc::new(Reservation {
            binding: Cell::new(binding),
            lingering: self.lingering.clone(),
            network: self.network.clone(),
        });

        let holders = self.reservations.entry(binding.address.port()).or_default();
        holders.retain(|holder| holder.strong_count() > 0);
        holders.push(Rc::downgrade(&reservation));
        reservation
    }
}

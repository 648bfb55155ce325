//! The state of a socket, and the ports of a node. TCP and UDP are the harness's.

use std::{
    cell::RefCell,
    collections::{BTreeMap, VecDeque},
    net::{IpAddr, SocketAddr},
    rc::{Rc, Weak},
};

use harness::{
    NodeId,
    guest::{Listener, Network, Stream, UdpSocket},
};
use libc::*;
use nix::errno::Errno;

use super::{address::Address, bytes::u64_at, pipe::Endpoint, readiness::Readiness};

/// The connections that wait at a Unix socket.
pub(super) type Backlog = RefCell<VecDeque<Endpoint>>;

/// A port of the harness, which several sockets share if they are bound to different addresses or set `SO_REUSEPORT`.
pub(super) struct Port<T> {
    pub(super) inner: T,
    own: NodeId,
    /// The addresses to which its sockets are bound. Each socket holds its own.
    addresses: RefCell<Vec<Weak<IpAddr>>>,
}

/// A socket's share of a port.
pub(super) struct Share<T> {
    pub(super) port: Rc<Port<T>>,
    address: Rc<IpAddr>,
}

impl<T> Port<T> {
    fn addresses(&self) -> Vec<Rc<IpAddr>> {
        self.addresses.borrow().iter().filter_map(Weak::upgrade).collect()
    }

    /// Returns whether only the node itself can reach it.
    pub(super) fn is_local(&self) -> bool {
        self.addresses().iter().all(|address| address.to_canonical().is_loopback())
    }
}

impl<T> Share<T> {
    /// Returns whether this is the socket of its port that receives from a peer: the first that the peer can reach, and
    /// one of IPv4 before others.
    fn serves(&self, peer: NodeId) -> bool {
        let reachable = self
            .port
            .addresses()
            .into_iter()
            .filter(|address| peer == self.port.own || !address.to_canonical().is_loopback());
        reachable
            .min_by_key(|address| address.is_ipv6())
            .is_some_and(|address| Rc::ptr_eq(&address, &self.address))
    }
}

impl Share<Listener> {
    /// Returns the number of connections that wait, if the first is for this socket.
    pub(super) fn pending(&self) -> usize {
        match self.port.inner.pending() {
            (count, Some(peer)) if self.serves(peer) => count,
            _ => 0,
        }
    }
}

impl Share<UdpSocket> {
    /// Returns the number of datagrams that wait, if the first is for this socket.
    pub(super) fn pending(&self) -> usize {
        let socket = &self.port.inner;
        let is_served = || socket.receive(true).is_some_and(|datagram| self.serves(datagram.from));
        if Rc::strong_count(&self.port) == 1 || is_served() { socket.pending() } else { 0 }
    }
}

/// The ports of one protocol.
pub(super) struct PortTable<T>(BTreeMap<u16, Weak<Port<T>>>);

impl<T> PortTable<T> {
    pub(super) fn numbers(&self) -> impl Iterator<Item = u16> {
        self.0.iter().filter(|(_, port)| port.strong_count() > 0).map(|(number, _)| *number)
    }

    /// Fails if another socket has an address that overlaps this one.
    pub(super) fn check_free(&self, address: SocketAddr) -> Result<(), Errno> {
        let wanted = address.ip();
        let overlaps = |other: &Rc<IpAddr>| {
            other.is_ipv4() == wanted.is_ipv4()
                && (**other == wanted || other.is_unspecified() || wanted.is_unspecified())
        };
        let port = self.0.get(&address.port()).and_then(Weak::upgrade);
        if port.is_some_and(|port| port.addresses().iter().any(overlaps)) {
            Err(Errno::EADDRINUSE)
        } else {
            Ok(())
        }
    }

    /// Joins the port of an address. If no socket has that port, `open` creates it in the harness.
    pub(super) fn share(
        &mut self,
        address: SocketAddr,
        own: NodeId,
        open: impl FnOnce(u16) -> T,
    ) -> Share<T> {
        self.0.retain(|_, port| port.strong_count() > 0);
        let existing = self.0.get(&address.port()).and_then(Weak::upgrade);
        let port = existing.unwrap_or_else(|| {
            Rc::new(Port { inner: open(address.port()), own, addresses: RefCell::default() })
        });
        self.0.insert(address.port(), Rc::downgrade(&port));

        let address = Rc::new(address.ip());
        port.addresses.borrow_mut().push(Rc::downgrade(&address));
        Share { port, address }
    }
}

/// The names by which sockets reach each other.
pub(super) struct Ports {
    pub(super) network: Network,
    pub(super) tcp: PortTable<Listener>,
    pub(super) udp: PortTable<UdpSocket>,
    /// The Unix sockets that listen, by their resolved paths or abstract names.
    pub(super) unix: BTreeMap<Vec<u8>, Weak<Backlog>>,
}

impl Ports {
    pub(super) fn new(network: Network) -> Self {
        Self {
            network,
            tcp: PortTable(BTreeMap::new()),
            udp: PortTable(BTreeMap::new()),
            unix: BTreeMap::new(),
        }
    }
}

/// What a socket is connected to, or listens on.
pub(super) enum Link {
    None,
    Listener(Share<Listener>),
    Stream(Stream),
    Udp(Share<UdpSocket>),
    UnixListener(Rc<Backlog>),
    Unix(Endpoint),
    /// A netlink socket, with the messages that wait.
    Netlink(VecDeque<Vec<u8>>),
}

pub(super) struct Socket {
    pub(super) family: c_int,
    pub(super) kind: c_int,
    pub(super) local: Address,
    pub(super) peer: Option<Address>,
    /// The name under which a Unix socket is bound.
    pub(super) name: Option<Vec<u8>>,
    pub(super) link: Link,
    /// The values that the program has set, by level and name.
    pub(super) options: BTreeMap<(c_int, c_int), Vec<u8>>,
    /// The number of connections or datagrams that it has taken.
    pub(super) taken: u64,
    /// Whether a `connect` has yet to return its result.
    pub(super) is_connecting: bool,
    pub(super) has_stopped_reading: bool,
}

impl Socket {
    pub(super) fn new(family: c_int, kind: c_int, link: Link) -> Self {
        Self {
            family,
            kind,
            local: Address::unspecified(family),
            peer: matches!(link, Link::Unix(_)).then(|| Address::Unix(Vec::new())),
            name: None,
            link,
            options: BTreeMap::new(),
            taken: 0,
            is_connecting: false,
            has_stopped_reading: false,
        }
    }

    /// Lets a UDP socket receive from every peer again.
    pub(super) fn disconnect(&mut self) {
        self.peer = None;
        if let Link::Udp(share) = &self.link {
            share.port.inner.set_peer(None);
        }
    }

    pub(super) fn has_option(&self, level: c_int, name: c_int) -> bool {
        self.options.get(&(level, name)).is_some_and(|value| value.iter().any(|byte| *byte != 0))
    }

    /// Returns the timeout that an option sets, in nanoseconds.
    pub(super) fn timeout(&self, option: c_int) -> Option<u64> {
        let value = self
            .options
            .get(&(SOL_SOCKET, option))
            .filter(|value| value.len() == size_of::<timeval>())?;
        let timeout = u64_at(value, 0)
            .saturating_mul(1_000_000_000)
            .saturating_add(u64_at(value, 8).saturating_mul(1_000));
        Some(timeout.min(u64::MAX / 4)).filter(|timeout| *timeout > 0)
    }

    pub(super) fn unread(&self) -> usize {
        match &self.link {
            Link::Stream(stream) => stream.state().unread,
            Link::Unix(endpoint) => endpoint.unread(),
            Link::Udp(share) => {
                share.port.inner.receive(true).map_or(0, |datagram| datagram.bytes.len())
            }
            _ => 0,
        }
    }

    pub(super) fn readiness(&self) -> Readiness {
        // Taken and waiting items add up to all arrivals, so each arrival is an edge, and taking one is not.
        let waiting =
            |count: usize| Readiness::new(self.taken + count as u64).with(EPOLLIN, count > 0);

        let readiness = match &self.link {
            Link::None => {
                Readiness::default().with(EPOLLOUT, true).with(EPOLLHUP, self.kind == SOCK_STREAM)
            }
            Link::Listener(share) => waiting(share.pending()),
            Link::UnixListener(backlog) => waiting(backlog.borrow().len()),
            Link::Udp(share) => waiting(share.pending()).with(EPOLLOUT, true),
            Link::Netlink(messages) => waiting(messages.len()).with(EPOLLOUT, true),
            Link::Unix(endpoint) => endpoint.readiness(),
            Link::Stream(stream) => {
                let state = stream.state();
                // A write that would fail does not block either.
                let is_writable = state.has_failed
                    || !state.is_connecting && (state.has_window || state.is_shut_down);

                Readiness::new(state.received)
                    .with(EPOLLIN, state.unread > 0)
                    .with(EPOLLIN | EPOLLRDHUP, state.has_ended || state.has_failed)
                    .with(EPOLLOUT, is_writable)
                    .with(EPOLLHUP, state.has_failed || state.has_ended && state.is_shut_down)
                    .with(EPOLLERR, state.has_error)
            }
        };

        readiness.with(EPOLLIN | EPOLLRDHUP, self.has_stopped_reading)
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        // `SO_LINGER` with a time of zero asks for a reset.
        let resets = self
            .options
            .get(&(SOL_SOCKET, SO_LINGER))
            .is_some_and(|linger| linger[..] == [1, 0, 0, 0, 0, 0, 0, 0]);
        if let Link::Stream(stream) = std::mem::replace(&mut self.link, Link::None)
            && resets
        {
            stream.abort();
        }
    }
}

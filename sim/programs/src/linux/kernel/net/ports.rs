//! The ports of a node, and their sharing between sockets.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    rc::{Rc, Weak},
};

use derive_where::derive_where;
use harness::{
    NodeId,
    guest::{Listener, UdpSocket},
};
use nix::errno::Errno;

/// A port of the harness, which several sockets share if they are bound to different addresses or set `SO_REUSEPORT`.
pub(crate) struct Port<T> {
    pub(crate) inner: T,
    own: NodeId,
    /// The addresses to which its sockets are bound. Each socket holds its own.
    addresses: RefCell<Vec<Weak<IpAddr>>>,
}

/// A socket's share of a port.
pub(crate) struct Share<T> {
    pub(crate) port: Rc<Port<T>>,
    address: Rc<IpAddr>,
}

impl<T> Port<T> {
    fn addresses(&self) -> Vec<Rc<IpAddr>> {
        self.addresses.borrow().iter().filter_map(Weak::upgrade).collect()
    }

    /// Returns whether only the node itself can reach it.
    pub(crate) fn is_local(&self) -> bool {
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
    pub(crate) fn pending(&self) -> usize {
        match self.port.inner.pending() {
            (count, Some(peer)) if self.serves(peer) => count,
            _ => 0,
        }
    }
}

impl Share<UdpSocket> {
    /// Returns the number of datagrams that wait, if the first is for this socket.
    pub(crate) fn pending(&self) -> usize {
        let socket = &self.port.inner;
        let is_served = || socket.receive(true).is_some_and(|datagram| self.serves(datagram.from));
        if Rc::strong_count(&self.port) == 1 || is_served() { socket.pending() } else { 0 }
    }
}

/// The ports of one protocol.
#[derive_where(Default)]
pub(crate) struct PortTable<T>(BTreeMap<u16, Weak<Port<T>>>);

impl<T> PortTable<T> {
    pub(crate) fn numbers(&self) -> impl Iterator<Item = u16> {
        self.0.iter().filter(|(_, port)| port.strong_count() > 0).map(|(number, _)| *number)
    }

    /// Fails if another socket has an address that overlaps this one.
    pub(crate) fn check_free(&self, address: SocketAddr) -> Result<(), Errno> {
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
    pub(crate) fn share(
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

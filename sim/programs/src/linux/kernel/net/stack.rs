//! The names by which sockets reach each other. TCP and UDP themselves are the harness's.

use std::{
    cell::RefCell,
    collections::{BTreeMap, VecDeque},
    net::SocketAddr,
    rc::{Rc, Weak},
};

use harness::{
    NodeId,
    guest::{Listener, Network, Stream, UdpSocket},
};
use libc::{SOCK_DGRAM, c_int};
use nix::errno::Errno;

use super::{
    hosts::Hosts,
    ports::{PortTable, Share},
};
use crate::linux::kernel::{channel::Endpoint, fs::namespace::FileKey};

/// The connections that wait at a Unix socket.
pub(crate) type Backlog = RefCell<VecDeque<Endpoint>>;

/// The identity of a bound Unix socket.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum UnixKey {
    /// A path stands for its inode, so that a client finds the socket by any path that leads there.
    Inode(FileKey),
    Abstract(Vec<u8>),
}

pub(crate) struct NetworkStack {
    hosts: Hosts,
    network: Network,
    tcp: PortTable<Listener>,
    udp: PortTable<UdpSocket>,
    /// The Unix sockets that listen.
    unix: BTreeMap<UnixKey, Weak<Backlog>>,
}

impl NetworkStack {
    pub(crate) fn new(hosts: Hosts, network: Network) -> Self {
        Self {
            hosts,
            network,
            tcp: PortTable::default(),
            udp: PortTable::default(),
            unix: BTreeMap::new(),
        }
    }

    pub(crate) fn hosts(&self) -> &Hosts {
        &self.hosts
    }

    pub(crate) fn listening_ports(&self) -> Vec<u16> {
        self.tcp.numbers().collect()
    }

    pub(crate) fn has_udp_port(&self, port: u16) -> bool {
        self.udp.numbers().any(|number| number == port)
    }

    /// Checks that an address is the node's own, and gives it a free port if it has none.
    pub(crate) fn assign(&self, mut address: SocketAddr) -> Result<SocketAddr, Errno> {
        if self.hosts.node_at(address.ip()) != Some(self.hosts.own()) {
            return Err(Errno::EADDRNOTAVAIL);
        }

        if address.port() == 0 {
            address.set_port(self.network.free_port().ok_or(Errno::EADDRINUSE)?);
        }
        Ok(address)
    }

    /// Fails if another socket of this type has an address that overlaps this one.
    pub(crate) fn check_free(&self, kind: c_int, address: SocketAddr) -> Result<(), Errno> {
        if kind == SOCK_DGRAM { self.udp.check_free(address) } else { self.tcp.check_free(address) }
    }

    pub(crate) fn bind_udp(&mut self, address: SocketAddr) -> Share<UdpSocket> {
        let share = self.udp.share(address, self.hosts.own(), |port| self.network.bind_udp(port));
        share.port.inner.set_local(share.port.is_local());
        share
    }

    pub(crate) fn listen_tcp(&mut self, address: SocketAddr) -> Share<Listener> {
        let share = self.tcp.share(address, self.hosts.own(), |port| self.network.listen(port));
        share.port.inner.set_local(share.port.is_local());
        share
    }

    pub(crate) fn connect_tcp(&self, node: NodeId, port: u16) -> Stream {
        self.network.connect(node, port)
    }

    pub(crate) fn listen_unix(&mut self, key: UnixKey) -> Rc<Backlog> {
        let backlog = Rc::default();
        self.unix.insert(key, Rc::downgrade(&backlog));
        backlog
    }

    pub(crate) fn connect_unix(
        &self,
        key: &UnixKey,
        keeps_boundaries: bool,
    ) -> Result<Endpoint, Errno> {
        let backlog = self.unix.get(key).and_then(Weak::upgrade).ok_or(Errno::ECONNREFUSED)?;
        let [client, server] = Endpoint::pair(keeps_boundaries);
        backlog.borrow_mut().push_back(server);
        Ok(client)
    }
}

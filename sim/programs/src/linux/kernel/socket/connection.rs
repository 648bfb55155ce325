//! The binding, connecting and shutting down of a socket.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use harness::NodeId;
use libc::{
    AF_INET6, AF_UNIX, IPPROTO_IPV6, IPV6_V6ONLY, SHUT_RD, SHUT_WR, SO_REUSEPORT, SOCK_DGRAM,
    SOCK_STREAM, SOL_SOCKET, c_int,
};
use nix::errno::Errno;

use super::state::{Link, Socket};
use crate::linux::{
    abi::{Address, errno_of},
    kernel::{
        file::interface::Context,
        net::{
            hosts::address_like,
            stack::{NetworkStack, UnixKey},
        },
    },
};

impl Socket {
    pub(crate) fn local_address(&self) -> &Address {
        &self.local
    }

    /// Returns the address of its peer, even if the connection is not established.
    pub(crate) fn peer_address(&self) -> Option<&Address> {
        self.peer.as_ref()
    }

    pub(crate) fn is_bound(&self) -> bool {
        self.local != Address::unspecified(self.family)
    }

    pub(crate) fn can_connect(&self) -> bool {
        matches!(self.link, Link::None | Link::Udp(_))
    }

    pub(crate) fn is_connecting(&self) -> bool {
        self.is_connecting
    }

    pub(crate) fn is_established(&self) -> bool {
        match &self.link {
            Link::None => false,
            Link::Stream(stream) => !stream.state().is_connecting && !stream.state().has_failed,
            _ => true,
        }
    }

    pub(crate) fn bind_port(
        &mut self,
        network: &mut NetworkStack,
        address: SocketAddr,
    ) -> Result<(), Errno> {
        let address = network.assign(address)?;
        if !self.has_option(SOL_SOCKET, SO_REUSEPORT) {
            network.check_free(self.kind, address)?;
        }

        // A UDP socket receives from here on. A TCP socket takes its port only in `listen`.
        if self.kind == SOCK_DGRAM {
            self.link = Link::Udp(network.bind_udp(address));
        }
        self.local = Address::Internet(address);
        Ok(())
    }

    pub(crate) fn bind_name(&mut self, name: Vec<u8>, key: UnixKey) {
        self.unix_key = Some(key);
        self.local = Address::Unix(name);
    }

    /// Gives it a free port, unless it is bound. Returns its address.
    fn bind_implicitly(&mut self, network: &mut NetworkStack) -> Result<SocketAddr, Errno> {
        let address = self.local.internet()?;
        if address.port() == 0 {
            self.bind_port(network, address)?;
        }
        self.local.internet()
    }

    pub(crate) fn listen(&mut self, network: &mut NetworkStack) -> Result<(), Errno> {
        match self.link {
            _ if self.kind == SOCK_DGRAM => return Err(Errno::ENOTSUP),
            Link::Listener(_) | Link::UnixListener(_) => return Ok(()),
            Link::None => {}
            _ => return Err(Errno::EINVAL),
        }

        self.link = if self.family == AF_UNIX {
            Link::UnixListener(network.listen_unix(self.unix_key.clone().ok_or(Errno::EINVAL)?))
        } else {
            let address = self.bind_implicitly(network)?;
            Link::Listener(network.listen_tcp(address))
        };
        Ok(())
    }

    pub(crate) fn connect_to_port(
        &mut self,
        context: &mut Context<'_>,
        mut target: SocketAddr,
    ) -> Result<(), Errno> {
        if let IpAddr::V4(ip) = target.ip()
            && self.family == AF_INET6
        {
            target.set_ip(ip.to_ipv6_mapped().into());
        }
        let node = context.network.hosts().route(target, context.recorder)?;
        if self.family == AF_UNIX {
            return Err(Errno::EAFNOSUPPORT);
        }

        let port = if self.kind == SOCK_STREAM {
            let stream = context.network.connect_tcp(node, target.port());
            let (own_port, _) = stream.ports();
            self.link = Link::Stream(stream);
            own_port
        } else {
            self.bind_implicitly(context.network)?.port()
        };
        if let Link::Udp(share) = &self.link {
            share.port.inner.set_peer(Some((node, target.port())));
        }

        // The source is the loopback address if the target is, and otherwise the node's own.
        let ip = target.ip().to_canonical();
        let own = context.network.hosts().own();
        let source = Some(own).filter(|_| !ip.is_loopback() && !ip.is_unspecified());
        self.local = Address::Internet((address_like(target.ip(), source), port).into());
        self.peer = Some(Address::Internet(target));
        Ok(())
    }

    pub(crate) fn connect_to_name(
        &mut self,
        context: &mut Context<'_>,
        name: Vec<u8>,
        key: &UnixKey,
    ) -> Result<(), Errno> {
        self.link = Link::Unix(context.network.connect_unix(key, self.kind != SOCK_STREAM)?);
        self.peer = Some(Address::Unix(name));
        context.wakes_waiters = true;
        Ok(())
    }

    /// Returns whether its `connect` is complete. Only TCP takes time. After an error the socket can connect again.
    pub(crate) fn poll_connection(&mut self) -> Result<bool, Errno> {
        let Link::Stream(stream) = &self.link else { return Ok(true) };
        let state = stream.state();
        self.is_connecting = state.is_connecting && !state.has_failed;

        match stream.take_error() {
            Some(error) => {
                self.link = Link::None;
                Err(errno_of(error))
            }
            None if state.has_failed => Err(Errno::ECONNABORTED),
            None => Ok(!self.is_connecting),
        }
    }

    /// Lets a UDP socket receive from every peer again.
    pub(crate) fn disconnect(&mut self) {
        self.peer = None;
        if let Link::Udp(share) = &self.link {
            share.port.inner.set_peer(None);
        }
    }

    /// Returns the addresses of this node and of a peer, as a socket that has not connected itself sees them.
    pub(super) fn addresses_of(&self, own: NodeId, peer: NodeId) -> Result<[IpAddr; 2], Errno> {
        // A dual-stack socket sees its peers as IPv4 addresses in the form of IPv6.
        let bound = self.local.internet()?.ip();
        let is_dual = bound.is_ipv6()
            && bound.is_unspecified()
            && !self.has_option(IPPROTO_IPV6, IPV6_V6ONLY);
        let like = if is_dual { Ipv4Addr::UNSPECIFIED.to_ipv6_mapped().into() } else { bound };

        let bound = bound.to_canonical();
        let is_loopback = peer == own && (bound.is_unspecified() || bound.is_loopback());
        Ok([own, peer].map(|node| address_like(like, Some(node).filter(|_| !is_loopback))))
    }

    /// Takes the next connection of a listener on the node `own`, if one waits.
    pub(crate) fn accept(&mut self, own: NodeId) -> Result<Option<Self>, Errno> {
        let link = match &self.link {
            Link::Listener(share) if share.pending() == 0 => None,
            Link::Listener(share) => share.port.inner.accept().map(Link::Stream),
            Link::UnixListener(backlog) => backlog.borrow_mut().pop_front().map(Link::Unix),
            _ => return Err(Errno::EINVAL),
        };
        let Some(link) = link else { return Ok(None) };
        self.taken += 1;

        let mut socket = Self::with_link(self.family, self.kind, link);
        socket.options = self.options.clone();
        socket.local = self.local.clone();
        if let Link::Stream(stream) = &socket.link {
            let [own, peer] = self.addresses_of(own, stream.peer())?;
            let (own_port, peer_port) = stream.ports();
            socket.local = Address::Internet((own, own_port).into());
            socket.peer = Some(Address::Internet((peer, peer_port).into()));
        }
        Ok(Some(socket))
    }

    pub(crate) fn shut_down(&mut self, how: c_int) -> Result<(), Errno> {
        match &self.link {
            Link::None => return Err(Errno::ENOTCONN),
            Link::Stream(stream) if stream.state().has_failed => return Err(Errno::ENOTCONN),
            _ if how == SHUT_RD => {}
            Link::Stream(stream) => stream.shut_down(),
            Link::Unix(endpoint) => endpoint.shut_down(),
            _ => {}
        }

        self.has_stopped_reading |= how != SHUT_WR;
        if self.has_stopped_reading && self.is_listening() {
            self.link = Link::None;
        }
        Ok(())
    }
}

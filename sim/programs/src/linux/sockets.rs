//! The calls that create, name and connect sockets.

use std::{
    collections::VecDeque,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    rc::{Rc, Weak},
};

use harness::{NodeId, guest::InodeKind};
use libc::*;
use nix::errno::Errno;

use super::{
    address::{Address, address_like},
    namespace::errno_of,
    object::Object,
    pipe::Endpoint,
    socket::{Link, Socket},
    state::{OK, Outcome, Supervisor},
};

const SOCKET_FLAGS: c_int = SOCK_NONBLOCK | SOCK_CLOEXEC;

/// Returns whether the name of a Unix socket is a path, rather than abstract or empty.
fn is_path(name: &[u8]) -> bool {
    name.first().is_some_and(|first| *first != 0)
}

impl Supervisor {
    /// Runs `action` on a descriptor's socket, which is borrowed meanwhile.
    pub(super) fn with_socket<T>(
        &mut self,
        fd: c_int,
        action: impl FnOnce(&mut Self, &mut Socket) -> Result<T, Errno>,
    ) -> Result<T, Errno> {
        let description = self.description(fd)?;
        let Object::Socket(socket) = &mut *description.object.borrow_mut() else {
            return Err(Errno::ENOTSOCK);
        };
        action(self, socket)
    }

    pub(super) fn load_address(&mut self, address: u64, length: u64) -> Result<Address, Errno> {
        let length = length as u32 as usize;
        if !(2..=size_of::<sockaddr_storage>()).contains(&length) {
            return Err(Errno::EINVAL);
        }
        Address::parse(&self.load_bytes(address, length)?)
    }

    pub(super) fn socket(&mut self, family: c_int, kind: c_int, protocol: c_int) -> Outcome {
        let link = match (family, kind & !SOCKET_FLAGS, protocol) {
            (AF_INET | AF_INET6, SOCK_STREAM, 0 | IPPROTO_TCP)
            | (AF_INET | AF_INET6, SOCK_DGRAM, 0 | IPPROTO_UDP)
            | (AF_UNIX, SOCK_STREAM | SOCK_SEQPACKET | SOCK_DGRAM, _) => Link::None,
            (AF_NETLINK, _, NETLINK_ROUTE) => Link::Netlink(VecDeque::new()),
            // Go tries this first for every listener.
            (AF_INET | AF_INET6, _, IPPROTO_MPTCP) => return Err(Errno::EPROTONOSUPPORT),
            (_, kind, _) => {
                let what = format_args!(
                    "a socket of the family {family}, the type {kind} and the protocol {protocol}"
                );
                return self.refuse(what, Errno::EAFNOSUPPORT);
            }
        };

        self.create(
            Object::Socket(Socket::new(family, kind & !SOCKET_FLAGS, link)),
            kind & SOCKET_FLAGS | O_RDWR,
        )
    }

    pub(super) fn socket_pair(&mut self, family: c_int, kind: c_int, address: u64) -> Outcome {
        if family != AF_UNIX {
            return Err(Errno::ENOTSUP);
        }

        let flags = kind & SOCKET_FLAGS | O_RDWR;
        let kind = kind & !SOCKET_FLAGS;
        let ends = Endpoint::pair(kind != SOCK_STREAM)
            .map(|end| (Object::Socket(Socket::new(family, kind, Link::Unix(end))), flags));
        self.create_pair(ends, address)
    }

    pub(super) fn bind(&mut self, fd: c_int, address: u64, length: u64) -> Outcome {
        self.with_socket(fd, |supervisor, socket| {
            if socket.family == AF_NETLINK {
                return OK;
            }
            if socket.local != Address::unspecified(socket.family) {
                return Err(Errno::EINVAL);
            }

            match supervisor.load_address(address, length)? {
                Address::Internet(address) if socket.family != AF_UNIX => {
                    supervisor.bind_port(socket, address).and(OK)
                }
                Address::Unix(name) if socket.family == AF_UNIX => {
                    supervisor.bind_name(socket, name)
                }
                _ => Err(Errno::EINVAL),
            }
        })
    }

    pub(super) fn bind_port(
        &mut self,
        socket: &mut Socket,
        mut address: SocketAddr,
    ) -> Result<(), Errno> {
        let own = self.hosts.own;
        if self.hosts.node_at(address.ip()) != Some(own) {
            return Err(Errno::EADDRNOTAVAIL);
        }

        let ports = &mut self.ports;
        if address.port() == 0 {
            address.set_port(ports.network.free_port().ok_or(Errno::EADDRINUSE)?);
        }

        if !socket.has_option(SOL_SOCKET, SO_REUSEPORT) {
            if socket.kind == SOCK_DGRAM {
                ports.udp.check_free(address)?;
            } else {
                ports.tcp.check_free(address)?;
            }
        }

        // A UDP socket receives from here on. A TCP socket takes its port only in `listen`.
        if socket.kind == SOCK_DGRAM {
            let share = ports.udp.share(address, own, |port| ports.network.bind_udp(port));
            share.port.inner.set_local(share.port.is_local());
            socket.link = Link::Udp(share);
        }
        socket.local = Address::Internet(address);
        Ok(())
    }

    fn bind_name(&mut self, socket: &mut Socket, name: Vec<u8>) -> Outcome {
        if socket.kind == SOCK_DGRAM {
            self.report("has bound a Unix socket for datagrams, to which nothing can send");
        }

        // A path stands for its inode, so that a client finds the socket by any path that leads there.
        socket.name = Some(if is_path(&name) {
            let location = self.resolve(AT_FDCWD, &String::from_utf8_lossy(&name), false)?;
            let created = self.create_inode(location, InodeKind::Socket, 0o777);
            let file = created
                .map_err(|error| if error == Errno::EEXIST { Errno::EADDRINUSE } else { error })?;
            format!("{:?}", file.key).into_bytes()
        } else {
            name.clone()
        });
        socket.local = Address::Unix(name);
        OK
    }

    pub(super) fn listen(&mut self, fd: c_int) -> Outcome {
        self.with_socket(fd, |supervisor, socket| {
            match socket.link {
                _ if socket.kind == SOCK_DGRAM => return Err(Errno::ENOTSUP),
                Link::Listener(_) | Link::UnixListener(_) => return OK,
                Link::None => {}
                _ => return Err(Errno::EINVAL),
            }

            if socket.family == AF_UNIX {
                let name = socket.name.clone().ok_or(Errno::EINVAL)?;
                let backlog = Rc::default();
                supervisor.ports.unix.insert(name, Rc::downgrade(&backlog));
                socket.link = Link::UnixListener(backlog);
                return OK;
            }

            // A socket that is not bound gets a free port.
            if socket.local.internet()?.port() == 0 {
                supervisor.bind_port(socket, socket.local.internet()?)?;
            }

            let ports = &mut supervisor.ports;
            let share = ports.tcp.share(socket.local.internet()?, supervisor.hosts.own, |port| {
                ports.network.listen(port)
            });
            share.port.inner.set_local(share.port.is_local());
            socket.link = Link::Listener(share);
            OK
        })
    }

    /// Returns the TCP ports on which the program listens.
    pub(crate) fn listening_ports(&self) -> Vec<u16> {
        self.ports.tcp.numbers().collect()
    }

    /// Returns the node that has an address, and reports one outside the cluster.
    pub(super) fn route(&mut self, address: SocketAddr) -> Result<NodeId, Errno> {
        match self.hosts.node_at(address.ip()) {
            Some(node) => Ok(node),
            None => self.refuse(
                format_args!("the address {address}, which is outside the cluster"),
                Errno::ENETUNREACH,
            ),
        }
    }

    pub(super) fn connect(&mut self, fd: c_int, address: u64, length: u64) -> Outcome {
        let description = self.description(fd)?;

        // Only the first attempt starts a connection. A later one, or a second call, finds it in progress.
        let is_first_attempt = self.with_socket(fd, |supervisor, socket| {
            if !matches!(socket.link, Link::None | Link::Udp(_)) {
                return if socket.is_connecting { Ok(false) } else { Err(Errno::EISCONN) };
            }

            match supervisor.load_address(address, length) {
                // This dissolves the association of a UDP socket.
                Err(Errno::EAFNOSUPPORT) if socket.kind == SOCK_DGRAM => socket.disconnect(),
                Ok(Address::Unix(name)) if socket.family == AF_UNIX => {
                    supervisor.connect_to_name(socket, name)?
                }
                address => supervisor.connect_to_port(socket, address?.internet()?)?,
            }
            Ok(true)
        })?;

        // Only TCP takes time. After an error the socket can connect again.
        let is_pending = self.with_socket(fd, |_, socket| {
            let Link::Stream(stream) = &socket.link else { return Ok(false) };
            let state = stream.state();
            socket.is_connecting = state.is_connecting && !state.has_failed;
            match stream.take_error() {
                Some(error) => {
                    socket.link = Link::None;
                    Err(errno_of(error))
                }
                None if state.has_failed => Err(Errno::ECONNABORTED),
                None => Ok(socket.is_connecting),
            }
        })?;
        if !is_pending {
            return OK;
        }

        // A call that cannot wait, or times out, leaves the connection in progress.
        let is_repeated = !is_first_attempt && description.has_flag(O_NONBLOCK);
        self.block(&description, 0, SO_SNDTIMEO)
            .map_err(|_| if is_repeated { Errno::EALREADY } else { Errno::EINPROGRESS })
    }

    fn connect_to_port(
        &mut self,
        socket: &mut Socket,
        mut target: SocketAddr,
    ) -> Result<(), Errno> {
        if let IpAddr::V4(ip) = target.ip()
            && socket.family == AF_INET6
        {
            target.set_ip(ip.to_ipv6_mapped().into());
        }

        let node = self.route(target)?;
        let bound = socket.local.internet()?;
        if socket.kind == SOCK_STREAM {
            socket.link = Link::Stream(self.ports.network.connect(node, target.port()));
        } else if bound.port() == 0 {
            self.bind_port(socket, bound)?;
        }

        let port = match &socket.link {
            Link::Stream(stream) => {
                let (own_port, _) = stream.ports();
                own_port
            }
            _ => socket.local.internet()?.port(),
        };
        if let Link::Udp(share) = &socket.link {
            share.port.inner.set_peer(Some((node, target.port())));
        }

        // The source is the loopback address if the target is, and otherwise the node's own.
        let ip = target.ip().to_canonical();
        let source = Some(self.hosts.own).filter(|_| !ip.is_loopback() && !ip.is_unspecified());
        socket.local = Address::Internet((address_like(target.ip(), source), port).into());
        socket.peer = Some(Address::Internet(target));
        Ok(())
    }

    fn connect_to_name(&mut self, socket: &mut Socket, name: Vec<u8>) -> Result<(), Errno> {
        // The key is the one that `bind_name` has given the listener.
        let key = if is_path(&name) {
            let location = self.resolve(AT_FDCWD, &String::from_utf8_lossy(&name), true)?;
            self.status_at(&location)?;
            format!("{:?}", self.own(location)?.open()?.key).into_bytes()
        } else {
            name.clone()
        };
        let backlog =
            self.ports.unix.get(&key).and_then(Weak::upgrade).ok_or(Errno::ECONNREFUSED)?;

        let [client, server] = Endpoint::pair(socket.kind != SOCK_STREAM);
        backlog.borrow_mut().push_back(server);
        socket.link = Link::Unix(client);
        socket.peer = Some(Address::Unix(name));
        self.notify();
        Ok(())
    }

    /// Returns the addresses of this node and of a peer, as a socket that has not connected itself sees them.
    pub(super) fn addresses_with(
        &self,
        socket: &Socket,
        peer: NodeId,
    ) -> Result<[IpAddr; 2], Errno> {
        // A dual-stack socket sees its peers as IPv4 addresses in the form of IPv6.
        let bound = socket.local.internet()?.ip();
        let is_dual = bound.is_ipv6()
            && bound.is_unspecified()
            && !socket.has_option(IPPROTO_IPV6, IPV6_V6ONLY);
        let like = if is_dual { Ipv4Addr::UNSPECIFIED.to_ipv6_mapped().into() } else { bound };

        let bound = bound.to_canonical();
        let is_loopback = peer == self.hosts.own && (bound.is_unspecified() || bound.is_loopback());
        Ok([self.hosts.own, peer]
            .map(|node| address_like(like, Some(node).filter(|_| !is_loopback))))
    }

    pub(super) fn accept(
        &mut self,
        fd: c_int,
        address: u64,
        length_address: u64,
        flags: c_int,
    ) -> Outcome {
        let accepted = self.with_socket(fd, |supervisor, listener| {
            let link = match &listener.link {
                Link::Listener(share) if share.pending() == 0 => None,
                Link::Listener(share) => share.port.inner.accept().map(Link::Stream),
                Link::UnixListener(backlog) => backlog.borrow_mut().pop_front().map(Link::Unix),
                _ => return Err(Errno::EINVAL),
            };
            let Some(link) = link else { return Ok(None) };
            listener.taken += 1;

            let mut socket = Socket::new(listener.family, listener.kind, link);
            socket.options = listener.options.clone();
            socket.local = listener.local.clone();
            if let Link::Stream(stream) = &socket.link {
                let [own, peer] = supervisor.addresses_with(listener, stream.peer())?;
                let (own_port, peer_port) = stream.ports();
                socket.local = Address::Internet((own, own_port).into());
                socket.peer = Some(Address::Internet((peer, peer_port).into()));
            }
            Ok(Some(socket))
        })?;
        let Some(socket) = accepted else {
            let description = self.description(fd)?;
            return self.block(&description, 0, SO_RCVTIMEO);
        };

        // The next connection may be for another socket of the port.
        self.notify();

        let peer = socket.peer.as_ref().map(Address::bytes).unwrap_or_default();
        self.store_sized(address, length_address, &peer)?;
        self.create(Object::Socket(socket), flags | O_RDWR)
    }

    pub(super) fn shutdown(&mut self, fd: c_int, how: c_int) -> Outcome {
        // Waiters only try again after this call, so they can be woken first.
        self.notify();
        self.with_socket(fd, |_, socket| {
            match &socket.link {
                Link::None => return Err(Errno::ENOTCONN),
                Link::Stream(stream) if stream.state().has_failed => return Err(Errno::ENOTCONN),
                _ if how == SHUT_RD => {}
                Link::Stream(stream) => stream.shut_down(),
                Link::Unix(endpoint) => endpoint.shut_down(),
                _ => {}
            }

            socket.has_stopped_reading |= how != SHUT_WR;
            if socket.has_stopped_reading
                && matches!(socket.link, Link::Listener(_) | Link::UnixListener(_))
            {
                socket.link = Link::None;
            }
            OK
        })
    }

    pub(super) fn own_address(&mut self, fd: c_int, address: u64, length_address: u64) -> Outcome {
        let bytes = self.with_socket(fd, |supervisor, socket| {
            Ok(if socket.family == AF_NETLINK {
                supervisor.netlink_address(true)
            } else {
                socket.local.bytes()
            })
        })?;
        self.store_sized(address, length_address, &bytes)
    }

    pub(super) fn peer_address(&mut self, fd: c_int, address: u64, length_address: u64) -> Outcome {
        let peer = self.with_socket(fd, |_, socket| match &socket.link {
            Link::None => Ok(None),
            Link::Stream(stream) if stream.state().is_connecting || stream.state().has_failed => {
                Ok(None)
            }
            _ => Ok(socket.peer.clone()),
        })?;
        self.store_sized(address, length_address, &peer.ok_or(Errno::ENOTCONN)?.bytes())
    }
}

//! The local address of a TCP or UDP socket, and its routes. Only the program sees an address of IPv4 in its mapped form.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    ops::Range,
    rc::Rc,
};

use harness::{NodeId, guest::IpHeader};
use libc::{
    AF_INET6, IP_BIND_ADDRESS_NO_PORT, IP_FREEBIND, IPPROTO_IP, IPPROTO_IPV6, IPV6_V6ONLY,
    SO_REUSEADDR, SO_REUSEPORT, SOL_SOCKET, c_int,
};
use nix::errno::Errno;

use super::options::Options;
use crate::{
    abi::Address,
    kernel::{
        file::interface::Context,
        net::{
            ports::{BoundAddress, Protocol, Reservation},
            stack::NetworkStack,
        },
    },
};

const PRIVILEGED_PORTS: Range<u16> = 1..1_024;

pub(super) struct LocalAddress {
    is_ipv6: bool,
    /// The argument of `bind`. What it has left open is open again after a disconnect.
    requested: SocketAddr,
    /// Whether `bind` leaves the choice of a port to the first use.
    defers_port: bool,
    /// Whether Linux would let it bind an address that the machine lacks.
    binds_freely: bool,
    binding: BoundAddress,
    reservation: Option<Rc<Reservation>>,
}

impl LocalAddress {
    pub(super) fn new(family: c_int, protocol: Protocol) -> Self {
        let is_ipv6 = family == AF_INET6;
        let ip = if is_ipv6 { Ipv6Addr::UNSPECIFIED.into() } else { Ipv4Addr::UNSPECIFIED.into() };
        let address = SocketAddr::new(ip, 0);

        let binding = BoundAddress {
            protocol,
            address,
            is_ipv6_only: false,
            reuses_address: false,
            reuses_port: false,
            is_listening: false,
        };
        Self {
            is_ipv6,
            requested: address,
            defers_port: false,
            binds_freely: false,
            binding,
            reservation: None,
        }
    }

    /// Returns the address of a connection that this listener has accepted.
    pub(super) fn of_connection(&self, network: &mut NetworkStack, address: SocketAddr) -> Self {
        let binding = BoundAddress { address, is_listening: false, ..self.binding };
        let reservation = Some(network.ports.reserve(binding));
        Self {
            is_ipv6: self.is_ipv6,
            requested: address,
            defers_port: false,
            binds_freely: false,
            binding,
            reservation,
        }
    }

    fn update(&mut self, change: impl FnOnce(&mut BoundAddress)) {
        change(&mut self.binding);
        if let Some(reservation) = &self.reservation {
            reservation.binding.set(self.binding);
        }
    }

    pub(super) fn configure(&mut self, options: &Options) {
        self.defers_port = options.is_on(IPPROTO_IP, IP_BIND_ADDRESS_NO_PORT);
        self.binds_freely = options.is_on(IPPROTO_IP, IP_FREEBIND);
        self.update(|binding| {
            binding.is_ipv6_only = options.is_on(IPPROTO_IPV6, IPV6_V6ONLY);
            binding.reuses_address = options.is_on(SOL_SOCKET, SO_REUSEADDR);
            binding.reuses_port = options.is_on(SOL_SOCKET, SO_REUSEPORT);
        });
    }

    pub(super) fn is_ipv6(&self) -> bool {
        self.is_ipv6
    }

    pub(super) fn address(&self) -> Address {
        self.present(self.binding.address)
    }

    /// Converts an address to the socket's family.
    pub(super) fn present(&self, address: SocketAddr) -> Address {
        match address.ip() {
            IpAddr::V4(ip) if self.is_ipv6 => {
                Address::Internet((ip.to_ipv6_mapped(), address.port()).into())
            }
            _ => Address::Internet(address),
        }
    }

    /// Converts an address that must be of the socket's family.
    pub(super) fn parse(&self, address: &Address) -> Result<SocketAddr, Errno> {
        match address.internet()? {
            SocketAddr::V4(_) if self.is_ipv6 => Err(Errno::EINVAL),
            SocketAddr::V6(_) if !self.is_ipv6 => Err(Errno::EAFNOSUPPORT),
            address => Ok(SocketAddr::new(address.ip().to_canonical(), address.port())),
        }
    }

    pub(super) fn is_bound(&self) -> bool {
        self.reservation.is_some()
    }

    pub(super) fn bind(
        &mut self,
        context: &mut Context<'_>,
        address: &Address,
    ) -> Result<(), Errno> {
        let address = self.parse(address)?;
        if address.ip().is_multicast() {
            return context.recorder.refuse("multicast", Errno::EADDRNOTAVAIL);
        }
        if !context.network.hosts().is_own(address.ip()) {
            if self.binds_freely {
                let what = "an address of another machine, despite IP_FREEBIND";
                return context.recorder.refuse(what, Errno::EADDRNOTAVAIL);
            }
            return Err(Errno::EADDRNOTAVAIL);
        }
        if self.is_bound() || address.is_ipv4() && self.binding.is_ipv6_only {
            return Err(Errno::EINVAL);
        }

        // Any user may take such a port, as under Docker's `ip_unprivileged_port_start` of 0. A command of the host is never root
        // here, so a refusal would fail each suite that takes port 80 as root or in a container. But a test may expect it.
        let is_privileged = PRIVILEGED_PORTS.contains(&address.port());
        if is_privileged && context.sender.user != 0 && context.recorder.is_command() {
            context
                .recorder
                .report("binds a port below 1024, which outside a container only root can");
        }

        if address.port() == 0 && self.defers_port {
            self.requested = address;
            self.binding.address = address;
            return Ok(());
        }

        let ports = &mut context.network.ports;
        let mut binding = BoundAddress { address, ..self.binding };
        if address.port() == 0 {
            binding.address.set_port(ports.choose(binding, None)?);
        }
        ports.check_free(binding, None)?;

        self.requested = address;
        self.binding = binding;
        self.reservation = Some(ports.reserve(binding));
        Ok(())
    }

    /// Gives it a free port, unless it has one.
    pub(super) fn reserve(
        &mut self,
        network: &mut NetworkStack,
        preferred: Option<u16>,
    ) -> Result<Rc<Reservation>, Errno> {
        if !self.is_bound() {
            self.binding.address.set_port(network.ports.choose(self.binding, preferred)?);
        }
        Ok(self.reservation.get_or_insert_with(|| network.ports.reserve(self.binding)).clone())
    }

    /// Marks it as a listener's. Of the sockets that share an address by `SO_REUSEADDR`, only the first can listen.
    pub(super) fn listen(&mut self, network: &mut NetworkStack) -> Result<BoundAddress, Errno> {
        let reservation = self.reserve(network, None)?;
        network.ports.check_free(self.binding, Some(&reservation))?;

        self.update(|binding| binding.is_listening = true);
        Ok(self.binding)
    }

    /// Returns the node that has a target, and the addresses of a packet to it.
    pub(super) fn route(
        &self,
        context: &mut Context<'_>,
        mut target: SocketAddr,
    ) -> Result<(NodeId, IpHeader), Errno> {
        let mut source = self.binding.address;
        let is_dual = source.ip() == Ipv6Addr::UNSPECIFIED && !self.binding.is_ipv6_only;
        if source.is_ipv4() != target.is_ipv4() && !is_dual {
            return Err(Errno::ENETUNREACH);
        }

        let own = context.network.hosts().own();
        let node = context.network.hosts().route(target, context.recorder)?;
        if node != own && source.ip().is_loopback() {
            return Err(Errno::EINVAL);
        }

        // The source is the loopback address if the target is, and otherwise the node's own. A wildcard names the source.
        if source.ip().is_unspecified() {
            let is_loopback = target.ip().is_loopback() || target.ip().is_unspecified();
            let node = (!is_loopback).then_some(own);
            source.set_ip(context.network.hosts().address_like(target.ip(), node));
        }
        if target.ip().is_unspecified() {
            target.set_ip(source.ip());
        }
        Ok((node, IpHeader::new(source, target)))
    }

    /// Narrows a wildcard to the source of its connection, and returns its address.
    pub(super) fn connect(&mut self, source: IpAddr) -> SocketAddr {
        self.update(|binding| binding.address.set_ip(source));
        self.binding.address
    }

    /// Releases all that `bind` has not named.
    pub(super) fn disconnect(&mut self) {
        let address = self.requested;
        if address.port() == 0 {
            self.reservation = None;
        }
        self.update(|binding| *binding = BoundAddress { address, is_listening: false, ..*binding });
    }

    /// Keeps the port of a closed connection. An ephemeral one is released, because Linux uses those again for other peers.
    pub(super) fn linger(&self) {
        if let Some(reservation) = &self.reservation
            && self.requested.port() != 0
        {
            reservation.linger();
        }
    }
}

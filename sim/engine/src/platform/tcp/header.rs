//! The IP header that a guest adds to its packets. Those of a service name only a node and a port.

use std::{
    fmt,
    hash::{Hash, Hasher},
    net::{IpAddr, SocketAddr},
};

/// The addresses of a datagram, or those with which a client opens a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct IpHeader {
    /// The sender.
    pub source: SocketAddr,
    /// The address that the sender has named.
    pub target: SocketAddr,
    /// The hop limit, or time to live. No router lowers it.
    pub hop_limit: u8,
    /// The traffic class, or type of service.
    pub traffic_class: u8,
}

impl IpHeader {
    /// Returns a header with the defaults of Linux.
    pub fn new(source: SocketAddr, target: SocketAddr) -> Self {
        Self { source, target, hop_limit: 64, traffic_class: 0 }
    }

    /// Returns the addresses to which its receiver may be bound, with the better match first.
    pub fn receivers(&self) -> [IpAddr; 2] {
        let wildcard = if self.target.is_ipv4() { [0_u8; 4].into() } else { [0_u8; 16].into() };
        [self.target.ip(), wildcard]
    }
}

/// A packet's header, if it has one. An absent one adds nothing to its text or its hash, on which saved runs depend.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct OptionalHeader(Option<Box<IpHeader>>);

impl OptionalHeader {
    pub(crate) const NONE: Self = Self(None);

    pub fn new(header: IpHeader) -> Self {
        Self(Some(Box::new(header)))
    }

    pub fn is_some(&self) -> bool {
        self.0.is_some()
    }

    pub fn get(&self) -> Option<IpHeader> {
        self.0.as_deref().copied()
    }

    /// Ends the text of its packet.
    pub fn finish(&self, packet: &mut fmt::DebugStruct<'_, '_>) -> fmt::Result {
        if let Some(header) = &self.0 {
            packet.field("header", header);
        }
        packet.finish()
    }
}

impl Hash for OptionalHeader {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        if let Some(header) = &self.0 {
            header.hash(hasher);
        }
    }
}

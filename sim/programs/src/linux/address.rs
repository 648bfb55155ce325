//! The addresses of hosts, and their form in the kernel's structures.
//!
//! Node n has the addresses 10.0.0.n and fd00::n.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    ops::Range,
};

use harness::NodeId;
use libc::*;
use nix::errno::Errno;

use super::bytes::u16_at;
use crate::supervision::address_of;

const UNIQUE_LOCAL_PREFIX: u16 = 0xfd00;

/// The hosts of the cluster.
pub(super) struct Hosts {
    pub(super) own: NodeId,
    pub(super) names: Vec<String>,
    pub(super) roles: Vec<(String, Range<NodeId>)>,
}

pub(super) fn ipv6_of(node: NodeId) -> Ipv6Addr {
    Ipv6Addr::new(UNIQUE_LOCAL_PREFIX, 0, 0, 0, 0, 0, 0, node as u16)
}

impl Hosts {
    pub(super) fn own_name(&self) -> &str {
        &self.names[self.own as usize - 1]
    }

    /// Returns the node that has an address.
    pub(super) fn node_at(&self, ip: IpAddr) -> Option<NodeId> {
        let ip = ip.to_canonical();
        if ip.is_loopback() || ip.is_unspecified() {
            return Some(self.own);
        }
        (1..=self.names.len() as NodeId)
            .find(|node| ip == address_of(*node) || ip == ipv6_of(*node))
    }

    /// Formats `/etc/hosts`. The name of a role stands for all its nodes.
    pub(super) fn table(&self) -> String {
        let mut table = "127.0.0.1 localhost\n::1 ip6-localhost\n".to_owned();
        for (node, name) in (1..).zip(&self.names) {
            table += &format!("{} {name}\n", address_of(node));
        }
        for (role, nodes) in self.roles.iter().filter(|(_, nodes)| nodes.len() > 1) {
            table.extend(nodes.clone().map(|node| format!("{} {role}\n", address_of(node))));
        }
        table
    }
}

/// Returns the address of a node, or that of the loopback interface, in the same form as `like`.
pub(super) fn address_like(like: IpAddr, node: Option<NodeId>) -> IpAddr {
    let v4 = node.map_or(Ipv4Addr::LOCALHOST, address_of);
    match like {
        IpAddr::V4(_) => v4.into(),
        IpAddr::V6(v6) if v6.to_ipv4_mapped().is_some() => v4.to_ipv6_mapped().into(),
        IpAddr::V6(_) => node.map_or(Ipv6Addr::LOCALHOST, ipv6_of).into(),
    }
}

/// The address of a socket.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Address {
    Internet(SocketAddr),
    /// A path, an abstract name that begins with a zero byte, or nothing.
    Unix(Vec<u8>),
}

impl Address {
    /// Returns the address of a socket that is not bound.
    pub(super) fn unspecified(family: c_int) -> Self {
        match family {
            AF_INET => Self::Internet((Ipv4Addr::UNSPECIFIED, 0).into()),
            AF_INET6 => Self::Internet((Ipv6Addr::UNSPECIFIED, 0).into()),
            _ => Self::Unix(Vec::new()),
        }
    }

    /// Parses a `sockaddr` of at least two bytes. Its padding is ignored.
    pub(super) fn parse(bytes: &[u8]) -> Result<Self, Errno> {
        let port = || u16_at(bytes, 2).swap_bytes();

        match c_int::from(u16_at(bytes, 0)) {
            AF_INET => {
                let octets: &[u8; 4] =
                    bytes.get(4..).and_then(<[u8]>::first_chunk).ok_or(Errno::EINVAL)?;
                Ok(Self::Internet((*octets, port()).into()))
            }
            AF_INET6 => {
                let octets: &[u8; 16] =
                    bytes.get(8..).and_then(<[u8]>::first_chunk).ok_or(Errno::EINVAL)?;
                Ok(Self::Internet((*octets, port()).into()))
            }
            AF_UNIX if bytes.get(2) == Some(&0) => Ok(Self::Unix(bytes[2..].to_vec())),
            AF_UNIX => {
                Ok(Self::Unix(bytes[2..].iter().copied().take_while(|byte| *byte != 0).collect()))
            }
            _ => Err(Errno::EAFNOSUPPORT),
        }
    }

    pub(super) fn internet(&self) -> Result<SocketAddr, Errno> {
        match self {
            Self::Internet(address) => Ok(*address),
            Self::Unix(_) => Err(Errno::EAFNOSUPPORT),
        }
    }

    /// Formats it as a `sockaddr`.
    pub(super) fn bytes(&self) -> Vec<u8> {
        let family = |family: c_int| (family as u16).to_le_bytes();
        match self {
            Self::Internet(SocketAddr::V4(address)) => [
                &family(AF_INET)[..],
                &address.port().to_be_bytes(),
                &address.ip().octets(),
                &[0; 8],
            ]
            .concat(),
            Self::Internet(SocketAddr::V6(address)) => [
                &family(AF_INET6)[..],
                &address.port().to_be_bytes(),
                &[0; 4],
                &address.ip().octets(),
                &[0; 4],
            ]
            .concat(),
            Self::Unix(name) if name.first().is_some_and(|first| *first != 0) => {
                [&family(AF_UNIX)[..], name, &[0]].concat()
            }
            Self::Unix(name) => [&family(AF_UNIX)[..], name].concat(),
        }
    }
}

//! The structures of sockets.

use std::net::SocketAddr;

use libc::{
    AF_INET, AF_INET6, AF_NETLINK, AF_UNIX, AF_UNSPEC, SHUT_RD, SHUT_RDWR, SHUT_WR, c_int, c_ulong,
};
use nix::errno::Errno;
use zerocopy::{FromBytes, Immutable, IntoBytes, network_endian::U16};

use super::{
    argument::{Argument, UserPtr, padded, split_structure},
    file::Buffer,
    flags::OFlag,
    machine::Id,
    netlink::NetlinkAddress,
};

/// The second argument of `socket`: a type such as `SOCK_STREAM`, with the flags of the descriptor.
#[derive(Clone, Copy)]
pub(crate) struct SocketType {
    pub(crate) kind: c_int,
    pub(crate) flags: OFlag,
}

impl Argument for SocketType {
    fn from_register(register: u64) -> Self {
        let flags = OFlag::from_register(register) & (OFlag::O_NONBLOCK | OFlag::O_CLOEXEC);
        Self { kind: register as c_int & !flags.bits(), flags }
    }
}

bitflags::bitflags! {
    /// The directions of a socket that have ended.
    #[derive(Clone, Copy, Default)]
    pub(crate) struct Shutdown: u8 {
        const READ = 1;
        const WRITE = 2;
    }
}

impl Shutdown {
    pub(crate) fn parse(how: c_int) -> Result<Self, Errno> {
        match how {
            SHUT_RD => Ok(Self::READ),
            SHUT_WR => Ok(Self::WRITE),
            SHUT_RDWR => Ok(Self::all()),
            _ => Err(Errno::EINVAL),
        }
    }

    /// Returns the same directions as the peer sees them.
    pub(crate) fn mirrored(self) -> Self {
        let mut mirrored = Self::empty();
        mirrored.set(Self::READ, self.contains(Self::WRITE));
        mirrored.set(Self::WRITE, self.contains(Self::READ));
        mirrored
    }
}

/// The part of a `msghdr` that the program fills in.
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(crate) struct MessageHeader {
    pub(crate) name: UserPtr<Address>,
    pub(crate) name_length: u32,
    pub(crate) _padding: u32,
    pub(crate) buffers: UserPtr<Buffer>,
    pub(crate) buffer_count: usize,
    pub(crate) control: UserPtr,
    pub(crate) control_length: usize,
}

/// The end of a `msghdr`, which `recvmsg` fills in.
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable)]
#[repr(C, packed)]
pub(crate) struct MessageResult {
    pub(crate) control_length: usize,
    pub(crate) flags: c_int,
}

/// A `cmsghdr`.
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(crate) struct ControlHeader {
    pub(crate) length: usize,
    pub(crate) level: c_int,
    pub(crate) kind: c_int,
}

#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(crate) struct Linger {
    pub(crate) is_enabled: c_int,
    pub(crate) seconds: c_int,
}

/// A `ucred`.
#[derive(Clone, Copy, PartialEq, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(crate) struct Ucred {
    pub(crate) process: Id,
    pub(crate) user: u32,
    pub(crate) group: u32,
}

impl Ucred {
    /// Those of a socket without a peer on this node.
    pub(crate) const NONE: Self = Self { process: 0, user: u32::MAX, group: u32::MAX };
}

/// An `in_pktinfo`.
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(crate) struct Ipv4PacketInfo {
    pub(crate) interface: u32,
    pub(crate) local: [u8; 4],
    pub(crate) target: [u8; 4],
}

/// An `in6_pktinfo`.
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(crate) struct Ipv6PacketInfo {
    pub(crate) address: [u8; 16],
    pub(crate) interface: u32,
}

/// A `sock_extended_err`.
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(crate) struct ExtendedError {
    pub(crate) number: u32,
    pub(crate) origin: u8,
    pub(crate) kind: u8,
    pub(crate) code: u8,
    pub(crate) rest: [u8; 9],
}

/// The request of `sockatmark`, which `libc` lacks.
pub(crate) const SIOCATMARK: c_ulong = 0x8905;

/// The states that `TCP_INFO` reports.
pub(crate) enum TcpState {
    Established = 1,
    SynSent = 2,
    FinWait2 = 5,
    Close = 7,
    CloseWait = 8,
    Listen = 10,
}

#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(crate) struct TcpInfo {
    pub(crate) state: u8,
    pub(crate) statistics: [u8; 231],
}

/// A `sockaddr_in` without its padding.
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(crate) struct Ipv4Endpoint {
    pub(crate) family: u16,
    pub(crate) port: U16,
    pub(crate) octets: [u8; 4],
}

/// A `sockaddr_in6` without its scope.
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(crate) struct Ipv6Endpoint {
    pub(crate) family: u16,
    pub(crate) port: U16,
    pub(crate) flow: u32,
    pub(crate) octets: [u8; 16],
}

/// The address of a socket.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Address {
    Internet(SocketAddr),
    /// A path, an abstract name that begins with a zero byte, or nothing.
    Unix(Vec<u8>),
    Netlink(Id),
    /// `AF_UNSPEC`, with which `connect` dissolves an association.
    Unspecified,
}

/// Returns whether the name of a Unix socket is a path, rather than abstract or empty.
pub(crate) fn is_socket_path(name: &[u8]) -> bool {
    name.first().is_some_and(|first| *first != 0)
}

impl Address {
    /// Parses a `sockaddr`. Its padding is ignored.
    pub(crate) fn parse(bytes: &[u8]) -> Result<Self, Errno> {
        let (family, name) = split_structure::<u16>(bytes)?;

        match c_int::from(family) {
            AF_INET if bytes.len() < size_of::<libc::sockaddr_in>() => Err(Errno::EINVAL),
            AF_UNIX if bytes.len() > size_of::<libc::sockaddr_un>() => Err(Errno::EINVAL),
            AF_INET => {
                let (Ipv4Endpoint { octets, port, .. }, _) = split_structure(bytes)?;
                Ok(Self::Internet((octets, port.get()).into()))
            }
            AF_INET6 => {
                let (Ipv6Endpoint { octets, port, .. }, _) = split_structure(bytes)?;
                Ok(Self::Internet((octets, port.get()).into()))
            }
            AF_UNIX if is_socket_path(name) => {
                Ok(Self::Unix(name.iter().copied().take_while(|byte| *byte != 0).collect()))
            }
            AF_UNIX => Ok(Self::Unix(name.to_vec())),
            AF_NETLINK => Ok(Self::Netlink(split_structure::<NetlinkAddress>(bytes)?.0.process)),
            AF_UNSPEC => Ok(Self::Unspecified),
            _ => Err(Errno::EAFNOSUPPORT),
        }
    }

    pub(crate) fn internet(&self) -> Result<SocketAddr, Errno> {
        match self {
            Self::Internet(address) => Ok(*address),
            _ => Err(Errno::EAFNOSUPPORT),
        }
    }

    pub(crate) fn unix(&self) -> Result<&[u8], Errno> {
        match self {
            Self::Unix(name) => Ok(name),
            _ => Err(Errno::EINVAL),
        }
    }

    /// Formats it as a `sockaddr`.
    pub(crate) fn bytes(&self) -> Vec<u8> {
        match self {
            Self::Internet(SocketAddr::V4(address)) => {
                let endpoint = Ipv4Endpoint {
                    family: AF_INET as u16,
                    port: address.port().into(),
                    octets: address.ip().octets(),
                };
                padded::<{ size_of::<libc::sockaddr_in>() }>(endpoint.as_bytes()).to_vec()
            }
            Self::Internet(SocketAddr::V6(address)) => {
                let endpoint = Ipv6Endpoint {
                    family: AF_INET6 as u16,
                    port: address.port().into(),
                    flow: 0,
                    octets: address.ip().octets(),
                };
                padded::<{ size_of::<libc::sockaddr_in6>() }>(endpoint.as_bytes()).to_vec()
            }
            Self::Unix(name) => {
                let terminator: &[u8] = if is_socket_path(name) { &[0] } else { &[] };
                [(AF_UNIX as u16).as_bytes(), name, terminator].concat()
            }
            Self::Netlink(port) => NetlinkAddress::of(*port).as_bytes().to_vec(),
            Self::Unspecified => (AF_UNSPEC as u16).as_bytes().to_vec(),
        }
    }
}

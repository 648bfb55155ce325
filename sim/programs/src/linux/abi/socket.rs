//! The structures of sockets.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use libc::{AF_INET, AF_INET6, AF_UNIX, c_int};
use nix::errno::Errno;
use zerocopy::{FromBytes, Immutable, IntoBytes, network_endian::U16};

use super::{
    argument::{Argument, UserPtr, padded, split_structure},
    file::Buffer,
    flags::OFlag,
    machine::Id,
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
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(crate) struct Credentials {
    pub(crate) process: Id,
    pub(crate) user: u32,
    pub(crate) group: u32,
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
}

/// Returns whether the name of a Unix socket is a path, rather than abstract or empty.
pub(crate) fn is_socket_path(name: &[u8]) -> bool {
    name.first().is_some_and(|first| *first != 0)
}

impl Address {
    /// Returns the address of a socket that is not bound.
    pub(crate) fn unspecified(family: c_int) -> Self {
        match family {
            AF_INET => Self::Internet((Ipv4Addr::UNSPECIFIED, 0).into()),
            AF_INET6 => Self::Internet((Ipv6Addr::UNSPECIFIED, 0).into()),
            _ => Self::Unix(Vec::new()),
        }
    }

    /// Parses a `sockaddr`. Its padding is ignored.
    pub(crate) fn parse(bytes: &[u8]) -> Result<Self, Errno> {
        let (family, name) = split_structure::<u16>(bytes)?;

        match c_int::from(family) {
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
            _ => Err(Errno::EAFNOSUPPORT),
        }
    }

    pub(crate) fn internet(&self) -> Result<SocketAddr, Errno> {
        match self {
            Self::Internet(address) => Ok(*address),
            Self::Unix(_) => Err(Errno::EAFNOSUPPORT),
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
        }
    }
}

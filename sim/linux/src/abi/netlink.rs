//! The structures in which netlink and `ioctl` describe network interfaces.

use libc::{AF_NETLINK, IFNAMSIZ, c_int};
use zerocopy::{FromBytes, Immutable, IntoBytes};

use super::{argument::UserPtr, machine::Id};

#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(crate) struct NetlinkAddress {
    pub(crate) family: u16,
    pub(crate) _padding: u16,
    pub(crate) process: Id,
    pub(crate) groups: u32,
}

impl NetlinkAddress {
    pub(crate) const fn of(process: Id) -> Self {
        Self { family: AF_NETLINK as u16, _padding: 0, process, groups: 0 }
    }
}

#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(crate) struct NetlinkHeader {
    pub(crate) length: u32,
    pub(crate) kind: u16,
    pub(crate) flags: u16,
    pub(crate) sequence: u32,
    pub(crate) process: Id,
}

impl NetlinkHeader {
    /// Returns whether it only reads. Each table has four kinds of request in a row: new, delete, get and set.
    pub(crate) fn is_query(self) -> bool {
        self.kind % 4 == libc::RTM_GETLINK % 4
    }
}

#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(crate) struct AttributeHeader {
    pub(crate) length: u16,
    pub(crate) kind: u16,
}

/// An `ifinfomsg`.
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(crate) struct LinkHeader {
    pub(crate) family: u8,
    pub(crate) _padding: u8,
    pub(crate) hardware_kind: u16,
    pub(crate) index: u32,
    pub(crate) flags: c_int,
    pub(crate) changed_flags: u32,
}

/// An `ifaddrmsg`.
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(crate) struct AddressHeader {
    pub(crate) family: u8,
    pub(crate) prefix_bits: u8,
    pub(crate) flags: u8,
    pub(crate) scope: u8,
    pub(crate) index: u32,
}

/// The part of an `ifreq` that selects an interface.
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(crate) struct InterfaceQuery {
    pub(crate) name: [u8; IFNAMSIZ],
    pub(crate) index: u32,
}

/// An `ifreq` as the kernel returns it.
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(crate) struct InterfaceValue {
    pub(crate) name: [u8; IFNAMSIZ],
    pub(crate) value: [u8; 24],
}

/// An `ifconf`.
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(crate) struct InterfaceList {
    pub(crate) length: c_int,
    pub(crate) _padding: u32,
    pub(crate) entries: UserPtr<InterfaceValue>,
}

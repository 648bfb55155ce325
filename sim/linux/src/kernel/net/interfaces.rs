//! The list of network interfaces, as netlink and `ioctl` give it. A node has `lo` and `eth0`.

use std::{
    collections::VecDeque,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use libc::{
    AF_INET, AF_INET6, ARPHRD_ETHER, ARPHRD_LOOPBACK, IFA_ADDRESS, IFA_LABEL, IFA_LOCAL,
    IFF_LOOPBACK, IFF_RUNNING, IFF_UP, IFLA_ADDRESS, IFLA_IFNAME, IFLA_MTU, NLM_F_MULTI,
    NLMSG_DONE, RTM_GETADDR, RTM_GETLINK, RTM_NEWADDR, RTM_NEWLINK, SIOCGIFADDR, SIOCGIFBRDADDR,
    SIOCGIFFLAGS, SIOCGIFHWADDR, SIOCGIFINDEX, SIOCGIFMTU, SIOCGIFNAME, SIOCGIFNETMASK, c_int,
    c_ulong,
};
use nix::errno::Errno;
use zerocopy::{FromZeros as _, IntoBytes as _};

use super::hosts::Hosts;
use crate::{
    abi::{
        Address, AddressHeader, AttributeHeader, Id, InterfaceQuery, InterfaceValue, LinkHeader,
        NetlinkHeader, c_string, padded, split_structure,
    },
    supervision::ipv6_of,
};

pub(crate) const MTU: u32 = 1_500;
const LOOPBACK_INDEX: u32 = 1;
const ETHERNET_INDEX: u32 = 2;

/// Returns the index of the interface that has one of the node's addresses.
pub(crate) fn index_of(ip: IpAddr) -> u32 {
    if ip.is_loopback() { LOOPBACK_INDEX } else { ETHERNET_INDEX }
}

pub(crate) struct Interface {
    index: u32,
    name: &'static str,
    ipv4: Ipv4Addr,
    ipv4_prefix_bits: u8,
    ipv6: Ipv6Addr,
    ipv6_prefix_bits: u8,
    flags: c_int,
    hardware_kind: u16,
    hardware: [u8; 6],
}

/// Formats an attribute of a netlink message.
fn attribute(kind: u16, value: &[u8]) -> Vec<u8> {
    let length = size_of::<AttributeHeader>() + value.len();
    let mut bytes = [AttributeHeader { length: length as u16, kind }.as_bytes(), value].concat();
    bytes.resize(length.next_multiple_of(4), 0);
    bytes
}

fn socket_address(ip: Ipv4Addr) -> Vec<u8> {
    Address::Internet((ip, 0).into()).bytes()
}

impl Interface {
    pub(crate) fn all_of(hosts: &Hosts) -> [Self; 2] {
        let node = hosts.own();
        let up = IFF_UP | IFF_RUNNING;
        [
            Self {
                index: LOOPBACK_INDEX,
                name: "lo",
                ipv4: Ipv4Addr::LOCALHOST,
                ipv4_prefix_bits: 8,
                ipv6: Ipv6Addr::LOCALHOST,
                ipv6_prefix_bits: 128,
                flags: up | IFF_LOOPBACK,
                hardware_kind: ARPHRD_LOOPBACK,
                hardware: [0; 6],
            },
            Self {
                index: ETHERNET_INDEX,
                name: "eth0",
                ipv4: hosts.address_of(node),
                ipv4_prefix_bits: 24,
                ipv6: ipv6_of(node),
                ipv6_prefix_bits: 64,
                flags: up,
                hardware_kind: ARPHRD_ETHER,
                hardware: [2, 0, 0, 0, 0, node as u8],
            },
        ]
    }

    /// Returns whether an `ioctl` request selects it.
    pub(crate) fn is_selected(&self, request: c_ulong, query: &InterfaceQuery) -> bool {
        if request == SIOCGIFNAME {
            self.index == query.index
        } else {
            query.name.starts_with(&c_string(self.name))
        }
    }

    /// Answers an `ioctl` request, if that is supported.
    pub(crate) fn describe(&self, request: c_ulong) -> Option<InterfaceValue> {
        let netmask = Ipv4Addr::from_bits(u32::MAX << (32 - self.ipv4_prefix_bits));
        let value = match request {
            SIOCGIFNAME | SIOCGIFINDEX => padded(self.index.as_bytes()),
            SIOCGIFFLAGS => padded(self.flags.as_bytes()),
            SIOCGIFMTU => padded(MTU.as_bytes()),
            SIOCGIFADDR | SIOCGIFBRDADDR => padded(&socket_address(self.ipv4)),
            SIOCGIFNETMASK => padded(&socket_address(netmask)),
            SIOCGIFHWADDR => padded(&[self.hardware_kind.as_bytes(), &self.hardware].concat()),
            _ => return None,
        };
        Some(InterfaceValue { name: padded(self.name.as_bytes()), value })
    }

    fn link_message(&self) -> Vec<u8> {
        let Self { hardware_kind, index, flags, .. } = *self;
        [
            LinkHeader { hardware_kind, index, flags, ..LinkHeader::new_zeroed() }.as_bytes(),
            &attribute(IFLA_IFNAME, &c_string(self.name)),
            &attribute(IFLA_MTU, MTU.as_bytes()),
            &attribute(IFLA_ADDRESS, &self.hardware),
        ]
        .concat()
    }

    fn address_header(&self, family: c_int, prefix_bits: u8) -> AddressHeader {
        AddressHeader { family: family as u8, prefix_bits, flags: 0, scope: 0, index: self.index }
    }

    fn ipv4_message(&self) -> Vec<u8> {
        [
            self.address_header(AF_INET, self.ipv4_prefix_bits).as_bytes(),
            &attribute(IFA_ADDRESS, &self.ipv4.octets()),
            &attribute(IFA_LOCAL, &self.ipv4.octets()),
            &attribute(IFA_LABEL, &c_string(self.name)),
        ]
        .concat()
    }

    fn ipv6_message(&self) -> Vec<u8> {
        let header = self.address_header(AF_INET6, self.ipv6_prefix_bits);
        [header.as_bytes(), &attribute(IFA_ADDRESS, &self.ipv6.octets())].concat()
    }
}

/// Answers a process's request for a table. All but those of links and addresses are empty.
pub(crate) fn answer_netlink(
    hosts: &Hosts,
    process: Id,
    request: &[u8],
) -> Result<VecDeque<Vec<u8>>, Errno> {
    let (request, body) = split_structure::<NetlinkHeader>(request)?;
    let family = c_int::from(*body.first().ok_or(Errno::EINVAL)?);
    let message = |kind: u16, body: &[u8]| {
        let header = NetlinkHeader {
            length: (size_of::<NetlinkHeader>() + body.len()) as u32,
            kind,
            flags: NLM_F_MULTI as u16,
            sequence: request.sequence,
            process,
        };
        [header.as_bytes(), body].concat()
    };

    let interfaces = Interface::all_of(hosts);
    let mut messages = VecDeque::new();
    if request.kind == RTM_GETLINK {
        messages.extend(interfaces.iter().map(|it| message(RTM_NEWLINK, &it.link_message())));
    }
    if request.kind == RTM_GETADDR && family != AF_INET6 {
        messages.extend(interfaces.iter().map(|it| message(RTM_NEWADDR, &it.ipv4_message())));
    }
    if request.kind == RTM_GETADDR && family != AF_INET {
        messages.extend(interfaces.iter().map(|it| message(RTM_NEWADDR, &it.ipv6_message())));
    }

    messages.push_back(message(NLMSG_DONE as u16, 0_i32.as_bytes()));
    Ok(messages)
}

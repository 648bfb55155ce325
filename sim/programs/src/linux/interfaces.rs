//! The list of network interfaces, as netlink and `ioctl` give it. A node has `lo` and `eth0`.

use std::{
    collections::VecDeque,
    net::{Ipv4Addr, Ipv6Addr},
};

use harness::NodeId;
use libc::*;
use nix::errno::Errno;

use super::{
    address::{Address, ipv6_of},
    bytes::{c_string, i32_at, u16_at, u64_at},
    state::{Outcome, Supervisor},
};
use crate::supervision::address_of;

const MTU: u32 = 1_500;

struct Interface {
    index: u32,
    name: &'static str,
    address: Ipv4Addr,
    prefix_bits: u8,
    flags: c_int,
    hardware: [u8; 6],
}

/// Formats an attribute of a netlink message.
fn attribute(kind: u16, value: &[u8]) -> Vec<u8> {
    let mut bytes =
        [&(4 + value.len() as u16).to_le_bytes()[..], &kind.to_le_bytes(), value].concat();
    bytes.resize(bytes.len().next_multiple_of(4), 0);
    bytes
}

impl Interface {
    fn hardware_kind(&self) -> u16 {
        if self.address.is_loopback() { ARPHRD_LOOPBACK } else { ARPHRD_ETHER }
    }

    fn link_message(&self) -> Vec<u8> {
        let header = [u32::from(self.hardware_kind()) << 16, self.index, self.flags as u32, 0]
            .map(u32::to_le_bytes)
            .concat();
        let name = attribute(IFLA_IFNAME, &c_string(self.name));
        [
            header,
            name,
            attribute(IFLA_MTU, &MTU.to_le_bytes()),
            attribute(IFLA_ADDRESS, &self.hardware),
        ]
        .concat()
    }

    fn address_message(&self) -> Vec<u8> {
        let header = [[AF_INET as u8, self.prefix_bits, 0, 0], self.index.to_le_bytes()].concat();
        let addresses =
            [IFA_ADDRESS, IFA_LOCAL].map(|kind| attribute(kind, &self.address.octets())).concat();
        [header, addresses, attribute(IFA_LABEL, &c_string(self.name))].concat()
    }

    fn ipv6_message(&self, own: NodeId) -> Vec<u8> {
        let address = if self.address.is_loopback() { Ipv6Addr::LOCALHOST } else { ipv6_of(own) };
        let prefix_bits = if address.is_loopback() { 128 } else { 64 };
        let header = [[AF_INET6 as u8, prefix_bits, 0, 0], self.index.to_le_bytes()].concat();
        [header, attribute(IFA_ADDRESS, &address.octets())].concat()
    }

    /// Formats an `ifreq` with its name and a value.
    fn request(&self, value: &[u8]) -> Vec<u8> {
        let mut bytes = [format!("{:\0<16}", self.name).as_bytes(), value].concat();
        bytes.resize(size_of::<ifreq>(), 0);
        bytes
    }
}

fn socket_address(ip: Ipv4Addr) -> Vec<u8> {
    Address::Internet((ip, 0).into()).bytes()
}

impl Supervisor {
    fn interfaces(&self) -> [Interface; 2] {
        let up = IFF_UP | IFF_RUNNING;
        let own = self.hosts.own;
        [
            Interface {
                index: 1,
                name: "lo",
                address: Ipv4Addr::LOCALHOST,
                prefix_bits: 8,
                flags: up | IFF_LOOPBACK,
                hardware: [0; 6],
            },
            Interface {
                index: 2,
                name: "eth0",
                address: address_of(own),
                prefix_bits: 24,
                flags: up,
                hardware: [2, 0, 0, 0, 0, own as u8],
            },
        ]
    }

    /// Formats the `sockaddr_nl` of the current process, or of the kernel.
    pub(super) fn netlink_address(&self, is_own: bool) -> Vec<u8> {
        [AF_NETLINK as u32, if is_own { self.process_id() } else { 0 }, 0]
            .map(u32::to_le_bytes)
            .concat()
    }

    /// Answers a request for a table. All but those of links and addresses are empty.
    pub(super) fn answer_netlink(&self, request: &[u8]) -> Result<VecDeque<Vec<u8>>, Errno> {
        // The request's header has its type at byte 4, and at byte 8 a sequence number that each answer repeats.
        let family = c_int::from(*request.get(size_of::<nlmsghdr>()).ok_or(Errno::EINVAL)?);
        let message = |kind: u16, body: Vec<u8>| {
            let length = (size_of::<nlmsghdr>() + body.len()) as u32;
            let header = [
                length,
                u32::from(kind) | (NLM_F_MULTI as u32) << 16,
                i32_at(request, 8) as u32,
                self.process_id(),
            ];
            [header.map(u32::to_le_bytes).concat(), body].concat()
        };

        let mut messages = VecDeque::new();
        match u16_at(request, 4) {
            RTM_GETLINK => {
                messages.extend(self.interfaces().map(|it| message(RTM_NEWLINK, it.link_message())))
            }
            RTM_GETADDR => {
                let ipv4 = self
                    .interfaces()
                    .map(|it| it.address_message())
                    .into_iter()
                    .filter(|_| family != AF_INET6);
                let ipv6 = self
                    .interfaces()
                    .map(|it| it.ipv6_message(self.hosts.own))
                    .into_iter()
                    .filter(|_| family != AF_INET);
                messages.extend(ipv4.chain(ipv6).map(|body| message(RTM_NEWADDR, body)));
            }
            _ => {}
        }

        messages.push_back(message(NLMSG_DONE as u16, vec![0; 4]));
        Ok(messages)
    }

    /// Handles the `ioctl` requests on interfaces.
    pub(super) fn describe_interface(&mut self, request: c_ulong, address: u64) -> Outcome {
        let interfaces = self.interfaces();
        if request == SIOCGIFCONF {
            // An `ifconf` has a capacity and a buffer. Without a buffer, the call only returns the length that it
            // needs.
            let list = self.load_bytes(address, 16)?;
            let capacity = i32_at(&list, 0) as usize;
            let buffer = u64_at(&list, 8);

            let mut entries = interfaces.map(|it| it.request(&socket_address(it.address))).concat();
            if buffer != 0 {
                entries.truncate(capacity / size_of::<ifreq>() * size_of::<ifreq>());
            }
            self.store(buffer, &entries)?;
            return self.store(address, &(entries.len() as u32).to_le_bytes());
        }

        // An `ifreq` selects an interface by its name, or by the index that follows the name.
        let query = self.load_bytes(address, 20)?;
        let is_meant = |it: &Interface| {
            if request == SIOCGIFNAME {
                it.index == i32_at(&query, 16) as u32
            } else {
                query.starts_with(&c_string(it.name))
            }
        };
        let interface = interfaces.into_iter().find(is_meant).ok_or(Errno::ENODEV)?;

        let answer = match request {
            SIOCGIFNAME | SIOCGIFINDEX => interface.index.to_le_bytes().to_vec(),
            SIOCGIFFLAGS => interface.flags.to_le_bytes().to_vec(),
            SIOCGIFMTU => MTU.to_le_bytes().to_vec(),
            SIOCGIFADDR | SIOCGIFBRDADDR => socket_address(interface.address),
            SIOCGIFNETMASK => {
                socket_address(Ipv4Addr::from_bits(u32::MAX << (32 - interface.prefix_bits)))
            }
            SIOCGIFHWADDR => {
                [&interface.hardware_kind().to_le_bytes()[..], &interface.hardware].concat()
            }
            _ => return self.refuse(format_args!("the ioctl request {request:#x}"), Errno::EPERM),
        };
        self.store(address, &interface.request(&answer))
    }
}

//! The addresses of the nodes' hosts.

use std::net::{IpAddr, Ipv4Addr};

pub const CLIENT_PORT: u16 = 7_000;
const PEER_PORT: u16 = 17_000;
/// A node moves to another port of its host, so that the faults of its links, disk and clock still apply.
pub(super) const MOVED_PEER_PORT: u16 = 17_001;

/// A server, as its clients know it.
#[derive(Clone)]
pub struct Server {
    pub address: String,
    /// The member id under which its operations are recorded.
    pub member: u32,
}

impl Server {
    /// Returns the server on a node, for commands outside the history. The node's number stands in for the member id.
    pub fn on(node: u32) -> Self {
        Self { address: client_address(node), member: node }
    }
}

/// Returns the IP address of a node's host.
pub fn machine(node: u32) -> IpAddr {
    let [_, _, high, low] = node.to_be_bytes();
    IpAddr::V4(Ipv4Addr::new(10, 0, high, low))
}

/// Returns a node's client address.
pub fn client_address(node: u32) -> String {
    format!("{}:{CLIENT_PORT}", machine(node))
}

/// Returns a node's initial peer address.
pub fn peer_address(node: u32) -> String {
    format!("{}:{PEER_PORT}", machine(node))
}

/// Returns the node on a host, if any.
pub fn node_on(machine: IpAddr) -> Option<u32> {
    match machine {
        IpAddr::V4(address) => match address.octets() {
            [10, 0, high, low] => Some(u32::from_be_bytes([0, 0, high, low])),
            _ => None,
        },
        IpAddr::V6(_) => None,
    }
}

//! Ports that no other test takes, in this process or in another.
//!
//! A port is unbound before its node starts and while the node is down, so it is not enough to find it free. A process
//! therefore leases a block of ports, by binding the UDP port of the block's first number. The kernel ends the lease with the
//! process.

use std::{
    collections::VecDeque,
    net::{TcpListener, UdpSocket},
    ops::{Range, RangeInclusive},
    sync::Mutex,
};

use crate::process::eventually;

/// These and their peer ports are below the ephemeral range, so dialing a node that is not listening yet cannot cause a TCP
/// self-connect.
const CLIENT_PORTS: Range<u16> = 10_000..20_000;
/// The distance from a node's client port to its peer port.
const PEER_OFFSET: u16 = 10_000;
/// The stored samples of the releases have these peer ports in their rings.
const SAMPLE_PORTS: RangeInclusive<u16> = 28_101..=28_104;

/// Enough for the largest cluster and its spare ports.
const BLOCK_SIZE: u16 = 125;
/// A process keeps only its newest leases, which cover about 150 clusters, so that a soak test cannot use up the blocks.
const MAX_LEASES: usize = 16;

struct Allocator {
    /// Oldest first.
    leases: VecDeque<UdpSocket>,
    /// The rest of the newest block.
    unused: Range<u16>,
}

impl Allocator {
    const fn new() -> Self {
        Self { leases: VecDeque::new(), unused: 0..0 }
    }

    /// Returns the next ports, or `None` while every block is leased.
    fn take(&mut self, count: u16) -> Option<Range<u16>> {
        if self.unused.len() < count.into() {
            self.lease_block()?;
        }

        let first = self.unused.start;
        self.unused.start += count;
        Some(first..self.unused.start)
    }

    fn lease_block(&mut self) -> Option<()> {
        // Processes start at different blocks, so that one rarely inherits the ports of another that has just ended.
        let blocks = CLIENT_PORTS.step_by(BLOCK_SIZE.into());
        let count = blocks.len();
        let mut blocks = blocks.cycle().skip(std::process::id() as usize % count).take(count);
        let (first, lease) =
            blocks.find_map(|first| Some((first, UdpSocket::bind(("127.0.0.1", first)).ok()?)))?;

        if self.leases.len() == MAX_LEASES {
            self.leases.pop_front();
        }
        self.leases.push_back(lease);
        self.unused = first..first + BLOCK_SIZE;
        Some(())
    }
}

/// Returns the first of `count` consecutive free ports, of which there are at most 125. The ports 10,000 above them are free
/// too.
pub fn consecutive_ports(count: u16) -> u16 {
    static ALLOCATOR: Mutex<Allocator> = Mutex::new(Allocator::new());
    assert!(count <= BLOCK_SIZE, "a test gets at most {BLOCK_SIZE} consecutive ports, not {count}");

    // Programs other than our tests know nothing of leases.
    let is_free =
        |port| !SAMPLE_PORTS.contains(&port) && TcpListener::bind(("127.0.0.1", port)).is_ok();
    eventually("free ports", || {
        let mut ports = ALLOCATOR.lock().expect("no allocation panics").take(count)?;
        let first = ports.start;
        ports.all(|port| is_free(port) && is_free(port + PEER_OFFSET)).then_some(first)
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn allocators_share_no_port_although_none_is_bound() {
        let mut allocators = [Allocator::new(), Allocator::new()];
        let mut taken = BTreeSet::new();
        for turn in 0..10 {
            for port in allocators[turn % 2].take(50).unwrap() {
                assert!(taken.insert(port), "port {port} is taken twice");
            }
        }
    }
}

//! The table of a node's UDP sockets.

use std::{
    collections::{BTreeMap, VecDeque},
    task::Waker,
};

use super::packet::Udp;
use crate::platform::topology::NodeId;

/// The number of datagrams that a socket holds for its reader. Later ones are dropped, as they are when a kernel's buffer is full.
const MAX_RECEIVED: usize = 256;
/// The number of bytes that count as one more effect, so that the default limit of a step allows about 256 MiB.
const BYTES_PER_EFFECT: u64 = 2_700;

/// A bound UDP socket.
#[derive(Default)]
pub struct UdpPort {
    /// Whether it is bound to the loopback address, which no other node reaches.
    pub is_local: bool,
    /// The only sender that it accepts, with its port, once it is connected.
    pub peer: Option<(NodeId, u16)>,
    pub received: VecDeque<(NodeId, Udp)>,
    pub readers: Vec<Waker>,
}

#[derive(Default)]
pub struct UdpTable {
    pub ports: BTreeMap<u16, UdpPort>,
    /// The datagrams of this step, each with its receiver.
    sent: Vec<(NodeId, Udp)>,
    /// Their number, where a large one counts as several.
    weight: u64,
}

impl UdpTable {
    /// Sends a datagram, and returns the weight of those of this step.
    pub fn send(&mut self, to: NodeId, datagram: Udp) -> u64 {
        self.weight += 1 + datagram.bytes.0.len() as u64 / BYTES_PER_EFFECT;
        self.sent.push((to, datagram));
        self.weight
    }

    /// Ends a step, and returns its datagrams.
    pub fn take_sent(&mut self) -> Vec<(NodeId, Udp)> {
        self.weight = 0;
        std::mem::take(&mut self.sent)
    }

    /// Handles a datagram that arrives at `node`.
    pub fn receive(&mut self, node: NodeId, from: NodeId, datagram: Udp, wakers: &mut Vec<Waker>) {
        let Some(port) = self.ports.get_mut(&datagram.to_port) else { return };
        let is_accepted = (from == node || !port.is_local)
            && port.peer.is_none_or(|peer| peer == (from, datagram.from_port));

        if is_accepted && port.received.len() < MAX_RECEIVED {
            port.received.push_back((from, datagram));
            wakers.append(&mut port.readers);
        }
    }
}

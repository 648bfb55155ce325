//! The table of a node's UDP sockets.

use std::{
    collections::{BTreeMap, VecDeque},
    task::Waker,
};

use super::packet::Udp;
use crate::node::context::NodeId;

/// The number of datagrams that a socket holds for its reader, and that a node sends in one step. Later ones are dropped, as
/// they are when a kernel's buffers are full.
const MAX_RECEIVED: usize = 256;
const MAX_SENT: usize = 10_000;

/// A bound UDP socket.
#[derive(Default)]
pub(super) struct UdpPort {
    /// Whether it is bound to the loopback address, which no other node reaches.
    pub(super) is_local: bool,
    /// The only sender that it accepts, with its port, once it is connected.
    pub(super) peer: Option<(NodeId, u16)>,
    pub(super) received: VecDeque<(NodeId, Udp)>,
    pub(super) readers: Vec<Waker>,
}

#[derive(Default)]
pub(super) struct UdpTable {
    pub(super) ports: BTreeMap<u16, UdpPort>,
    /// The datagrams of this step, each with its receiver.
    pub(super) sent: Vec<(NodeId, Udp)>,
}

impl UdpTable {
    pub(super) fn send(&mut self, to: NodeId, datagram: Udp) {
        if self.sent.len() < MAX_SENT {
            self.sent.push((to, datagram));
        }
    }

    /// Handles a datagram that arrives at `node`.
    pub(super) fn receive(
        &mut self,
        node: NodeId,
        from: NodeId,
        datagram: Udp,
        wakers: &mut Vec<Waker>,
    ) {
        let Some(port) = self.ports.get_mut(&datagram.to_port) else { return };
        let is_accepted = (from == node || !port.is_local)
            && port.peer.is_none_or(|peer| peer == (from, datagram.from_port));

        if is_accepted && port.received.len() < MAX_RECEIVED {
            port.received.push_back((from, datagram));
            wakers.append(&mut port.readers);
        }
    }
}

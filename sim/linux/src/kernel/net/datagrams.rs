//! The queues of UDP sockets. The harness has one socket for each port, whose datagrams are distributed here.

use std::{
    cell::RefCell,
    collections::VecDeque,
    net::SocketAddr,
    rc::{Rc, Weak},
};

use harness::{
    NodeId,
    guest::{IpHeader, UdpSocket},
};

use super::{
    hosts::{Hosts, implied_header},
    ports::{BoundAddress, Reservation, spread},
};

/// The space that a datagram takes beyond its bytes. As on Linux, the default buffer holds about 256 small ones.
const OVERHEAD_BYTES: usize = 832;

#[derive(Clone)]
pub(crate) struct Datagram {
    pub(crate) header: IpHeader,
    pub(crate) bytes: Vec<u8>,
}

impl Datagram {
    fn space(&self) -> usize {
        self.bytes.len() + OVERHEAD_BYTES
    }
}

/// The datagrams that wait at one socket.
#[derive(Default)]
pub(crate) struct Inbox {
    /// The only sender that it accepts, once it is connected.
    pub(crate) peer: Option<SocketAddr>,
    pub(crate) capacity: usize,
    pub(crate) edges: u64,
    /// Whether its next call fails, because one of its datagrams has found no socket.
    pub(crate) is_refused: bool,
    /// Whether it keeps such datagrams of IPv4, and of IPv6.
    pub(crate) keeps_refused_ipv4: bool,
    pub(crate) keeps_refused_ipv6: bool,
    refused: VecDeque<Datagram>,
    datagrams: VecDeque<Datagram>,
    used: usize,
}

impl Inbox {
    pub(crate) fn first(&self) -> Option<&Datagram> {
        self.datagrams.front()
    }

    pub(crate) fn pop(&mut self) -> Option<Datagram> {
        self.datagrams.pop_front().inspect(|first| self.used -= first.space())
    }

    pub(crate) fn has_error(&self) -> bool {
        self.is_refused || !self.refused.is_empty()
    }

    /// Takes the oldest of its own datagrams that have found no socket. The next one becomes the pending error.
    pub(crate) fn pop_refused(&mut self) -> Option<Datagram> {
        let first = self.refused.pop_front()?;
        self.used -= first.space();
        self.is_refused = !self.refused.is_empty();
        self.edges += u64::from(self.is_refused);
        Some(first)
    }

    pub(crate) fn drop_refused(&mut self) {
        self.used -= self.refused.drain(..).map(|datagram| datagram.space()).sum::<usize>();
    }

    /// Notes that one of its own datagrams has found no socket. By default only a connected socket learns of that.
    fn refuse(&mut self, datagram: Datagram) {
        let is_ipv4 = datagram.header.target.is_ipv4();
        let is_kept = if is_ipv4 { self.keeps_refused_ipv4 } else { self.keeps_refused_ipv6 };
        if is_kept && self.used < self.capacity {
            self.used += datagram.space();
            self.refused.push_back(datagram);
        }

        if is_kept || self.peer.is_some() {
            self.is_refused = true;
            self.edges += 1;
        }
    }

    /// Adds a datagram, or drops it if the buffer is full.
    fn push(&mut self, datagram: Datagram) {
        if self.used < self.capacity {
            self.used += datagram.space();
            self.datagrams.push_back(datagram);
            self.edges += 1;
        }
    }
}

/// A socket's share of a port.
pub(crate) struct Receiver {
    port: Rc<UdpPort>,
    reservation: Rc<Reservation>,
    inbox: Rc<RefCell<Inbox>>,
}

impl Receiver {
    /// Sends a datagram from its port to another node.
    pub(crate) fn send(&self, to: NodeId, datagram: Datagram) {
        self.port.socket.send_with(to, datagram.header, datagram.bytes);
    }

    pub(super) fn deliver(&self, datagram: Datagram) {
        self.inbox.borrow_mut().push(datagram);
    }

    /// Returns a datagram to its sender, because no socket has its target.
    pub(super) fn refuse(&self, datagram: Datagram) {
        self.inbox.borrow_mut().refuse(datagram);
    }

    fn binding(&self) -> BoundAddress {
        self.reservation.binding.get()
    }

    /// Returns how well it matches a datagram, if it does. A connected socket wins.
    fn rank(&self, header: &IpHeader) -> Option<u8> {
        match self.inbox.borrow().peer {
            _ if !self.binding().covers(header.target.ip()) => None,
            Some(peer) => (peer == header.source).then_some(u8::MAX),
            None => Some(self.binding().rank()),
        }
    }
}

pub(super) struct UdpPort {
    socket: UdpSocket,
    receivers: RefCell<Vec<Weak<Receiver>>>,
}

impl UdpPort {
    pub(super) fn new(socket: UdpSocket) -> Rc<Self> {
        Rc::new(Self { socket, receivers: RefCell::default() })
    }

    pub(super) fn join(
        self: Rc<Self>,
        reservation: Rc<Reservation>,
        inbox: Rc<RefCell<Inbox>>,
    ) -> Rc<Receiver> {
        let receiver = Rc::new(Receiver { port: self.clone(), reservation, inbox });

        let mut receivers = self.receivers.borrow_mut();
        receivers.retain(|other| other.strong_count() > 0);
        receivers.push(Rc::downgrade(&receiver));
        receiver
    }

    fn receivers(&self) -> Vec<Rc<Receiver>> {
        self.receivers.borrow().iter().filter_map(Weak::upgrade).collect()
    }

    /// Returns the socket that gets a datagram with these addresses.
    pub(super) fn find_receiver(&self, header: &IpHeader, seed: u64) -> Option<Rc<Receiver>> {
        let mut receivers = self.receivers();
        let best = receivers.iter().filter_map(|receiver| receiver.rank(header)).max();
        receivers.retain(|receiver| best.is_some() && receiver.rank(header) == best);

        // With `SO_REUSEADDR` alone, the socket that was bound last gets all.
        let chosen = match receivers.last() {
            Some(last) if last.binding().reuses_port => spread(&receivers, header.source, seed),
            last => last,
        };
        chosen.cloned()
    }

    /// Delivers the datagrams that have arrived from other nodes.
    pub(super) fn distribute(&self, hosts: &Hosts, seed: u64) {
        loop {
            let header = self.socket.next_header();
            let Some(arrived) = self.socket.receive(false) else { return };

            let bound = self.receivers().into_iter().map(|receiver| receiver.binding());
            if let Some(header) =
                header.or_else(|| implied_header(bound, hosts, arrived.from, arrived.port))
                && let Some(receiver) = self.find_receiver(&header, seed)
            {
                receiver.deliver(Datagram { header, bytes: arrived.bytes });
            }
        }
    }
}

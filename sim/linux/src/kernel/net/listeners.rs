//! The queues of listening TCP sockets. The harness has one listener for each port, whose streams are distributed here.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, VecDeque},
    net::IpAddr,
    rc::{Rc, Weak},
};

use harness::guest::{IpHeader, Listener, Stream, StreamOptions};

use super::{
    hosts::{Hosts, implied_header},
    ports::{BoundAddress, spread},
};
use crate::{abi::EpollFlags, kernel::readiness::FileReadiness};

pub(super) struct TcpPort {
    listener: Listener,
    queues: RefCell<Vec<Weak<AcceptQueue>>>,
}

impl TcpPort {
    pub(super) fn new(listener: Listener) -> Rc<Self> {
        Rc::new(Self { listener, queues: RefCell::default() })
    }

    pub(super) fn join(self: Rc<Self>, binding: BoundAddress) -> Rc<AcceptQueue> {
        let queue = Rc::new(AcceptQueue {
            port: self.clone(),
            binding,
            capacity: Cell::new(0),
            streams: RefCell::default(),
            arrivals: Cell::new(0),
        });
        self.queues.borrow_mut().push(Rc::downgrade(&queue));
        queue
    }

    fn queues(&self) -> Vec<Rc<AcceptQueue>> {
        self.queues.borrow().iter().filter_map(Weak::upgrade).collect()
    }

    /// Returns whether one of its sockets listens on an address.
    pub(super) fn covers(&self, address: IpAddr) -> bool {
        self.queues().iter().any(|queue| queue.binding.covers(address))
    }

    /// Passes the addresses and the space of its queues to the harness, which responds to handshakes.
    fn publish(&self) {
        let mut capacities = BTreeMap::new();
        for queue in self.queues() {
            let space = queue.capacity.get().saturating_sub(queue.streams.borrow().len());
            for ip in queue.binding.addresses() {
                *capacities.entry(ip).or_default() += space;
            }
        }

        self.listener.set_local(capacities.keys().all(IpAddr::is_loopback));
        self.listener.set_capacities(capacities);
    }

    /// Moves the streams that have arrived to their queues.
    pub(super) fn distribute(&self, hosts: &Hosts, seed: u64) {
        while let Some(stream) = self.listener.accept() {
            // A stream that is never accepted is reset.
            let mut options = StreamOptions::default();
            options.resets_on_close = true;
            stream.configure(options);

            let mut queues = self.queues();
            let (_, peer_port) = stream.ports();
            let bound = queues.iter().map(|queue| queue.binding);
            let header =
                stream.header().or_else(|| implied_header(bound, hosts, stream.peer(), peer_port));
            let Some(header) = header else { continue };

            queues.retain(|queue| queue.binding.covers(header.target.ip()));
            let best = queues.iter().map(|queue| queue.binding.rank()).max();
            queues.retain(|queue| Some(queue.binding.rank()) == best);
            if let Some(queue) = spread(&queues, header.source, seed) {
                queue.streams.borrow_mut().push_back((stream, header));
                queue.arrivals.update(|count| count + 1);
            }
            self.publish();
        }
    }
}

/// The connections that wait at one socket.
pub(crate) struct AcceptQueue {
    port: Rc<TcpPort>,
    binding: BoundAddress,
    capacity: Cell<usize>,
    streams: RefCell<VecDeque<(Stream, IpHeader)>>,
    arrivals: Cell<u64>,
}

impl AcceptQueue {
    pub(crate) fn set_capacity(&self, capacity: usize) {
        self.capacity.set(capacity);
        self.port.publish();
    }

    pub(crate) fn pop(&self) -> Option<(Stream, IpHeader)> {
        let first = self.streams.borrow_mut().pop_front()?;
        self.port.publish();
        Some(first)
    }

    pub(crate) fn readiness(&self) -> FileReadiness {
        FileReadiness::new(self.arrivals.get())
            .with(EpollFlags::EPOLLIN, !self.streams.borrow().is_empty())
    }
}

impl Drop for AcceptQueue {
    fn drop(&mut self) {
        self.port.queues.borrow_mut().retain(|queue| queue.strong_count() > 0);
        self.port.publish();
    }
}

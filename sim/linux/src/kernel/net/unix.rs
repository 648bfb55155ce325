//! The part of a Unix socket that its peers reach, and the names by which they find it.

use std::{
    any::Any,
    cell::{Cell, RefCell},
    collections::{BTreeMap, VecDeque},
    rc::{Rc, Weak},
};

use libc::{SOCK_DGRAM, c_int};
use nix::errno::Errno;

use crate::{
    abi::{Shutdown, Ucred},
    kernel::fs::location::FileKey,
};

/// The space that a packet takes beyond its bytes. As on Linux, the default buffer holds about 278 small ones.
const OVERHEAD_BYTES: usize = 768;
/// The number of datagrams that may wait at a socket, unless they come from its peer. This is systemd's value.
const MAX_DATAGRAMS: usize = 512;
/// The number of a node's packets that may carry descriptions at once. It bounds what sockets can hold of each other.
const MAX_PASSING_PACKETS: usize = 512;

/// The identity of a bound Unix socket.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum UnixKey {
    /// A path stands for its inode, so that a client finds the socket by any path that leads there.
    Inode(FileKey),
    /// Each type of socket has abstract names of its own.
    Abstract { kind: c_int, name: Vec<u8> },
}

/// The descriptions that a packet passes. Their type is hidden, because they may hold endpoints.
#[derive(Clone)]
pub(crate) struct Passed {
    pub(crate) descriptions: Vec<Rc<dyn Any>>,
    _permit: Rc<()>,
}

#[derive(Default)]
pub(crate) struct UnixTable {
    names: BTreeMap<UnixKey, Weak<Endpoint>>,
    /// Each [`Passed`] holds a clone.
    permits: Rc<()>,
}

impl UnixTable {
    pub(crate) fn find(&self, key: &UnixKey) -> Option<Rc<Endpoint>> {
        self.names.get(key)?.upgrade().filter(|endpoint| !endpoint.is_closed.get())
    }

    pub(crate) fn insert(&mut self, key: UnixKey, endpoint: &Rc<Endpoint>) {
        self.names.retain(|_, other| other.strong_count() > 0);
        self.names.insert(key, Rc::downgrade(endpoint));
    }

    /// Wraps descriptions for a packet, unless too many are in flight.
    pub(crate) fn pass(&self, descriptions: Vec<Rc<dyn Any>>) -> Option<Passed> {
        let is_allowed = Rc::strong_count(&self.permits) <= MAX_PASSING_PACKETS;
        is_allowed.then(|| Passed { descriptions, _permit: self.permits.clone() })
    }
}

/// The bytes of one write. They count against the buffer of their sender until all have been read.
pub(crate) struct Packet {
    pub(crate) sender: Rc<Endpoint>,
    pub(crate) process: Ucred,
    pub(crate) passed: Option<Passed>,
    /// The number of its bytes that have been read.
    pub(crate) taken: usize,
    bytes: Vec<u8>,
}

impl Packet {
    pub(crate) fn new(
        sender: Rc<Endpoint>,
        process: Ucred,
        bytes: Vec<u8>,
        passed: Option<Passed>,
    ) -> Self {
        sender.in_flight.update(|used| used + bytes.len() + OVERHEAD_BYTES);
        Self { sender, process, passed, taken: 0, bytes }
    }

    pub(crate) fn unread(&self) -> &[u8] {
        &self.bytes[self.taken..]
    }
}

impl Drop for Packet {
    fn drop(&mut self) {
        let was_writable = self.sender.is_writable();
        self.sender.in_flight.update(|used| used - self.bytes.len() - OVERHEAD_BYTES);
        if !was_writable && self.sender.is_writable() {
            self.sender.add_edge();
        }
    }
}

/// Each field is a cell of its own, because a socket for datagrams can be its own peer.
#[derive(Default)]
pub(crate) struct Endpoint {
    pub(crate) kind: c_int,
    pub(crate) name: RefCell<Vec<u8>>,
    /// Its peer, which stays after that has been closed.
    pub(crate) peer: RefCell<Option<Rc<Self>>>,
    /// The process that has connected the peer. A listener has its own.
    pub(crate) peer_process: Cell<Option<Ucred>>,
    pub(crate) packets: RefCell<VecDeque<Packet>>,

    /// The number of connections that may wait, if it listens, and their ends.
    pub(crate) max_waiting: Cell<Option<usize>>,
    pub(crate) waiting: RefCell<VecDeque<Rc<Self>>>,

    pub(crate) send_buffer: Cell<usize>,
    pub(crate) in_flight: Cell<usize>,
    pub(crate) shutdown: Cell<Shutdown>,
    pub(crate) is_closed: Cell<bool>,
    pub(crate) error: Cell<Option<Errno>>,
    pub(crate) edges: Cell<u64>,
}

impl Endpoint {
    pub(crate) fn new(kind: c_int) -> Rc<Self> {
        Rc::new(Self { kind, ..Self::default() })
    }

    pub(crate) fn peer(&self) -> Option<Rc<Self>> {
        self.peer.borrow().clone()
    }

    /// Returns the other end of its connection. A socket for datagrams has none.
    fn other_end(&self) -> Option<Rc<Self>> {
        self.peer().filter(|_| self.kind != SOCK_DGRAM)
    }

    pub(crate) fn attach(&self, peer: &Rc<Self>, process: Option<Ucred>) {
        self.peer.replace(Some(peer.clone()));
        self.peer_process.set(process);
    }

    fn has_peer(&self, other: &Self) -> bool {
        self.peer().is_some_and(|peer| std::ptr::eq(&*peer, other))
    }

    /// Fails if it is connected to a socket other than the sender.
    pub(crate) fn check_sender(&self, sender: &Self) -> Result<(), Errno> {
        if self.peer().is_none() || self.has_peer(sender) { Ok(()) } else { Err(Errno::EPERM) }
    }

    pub(crate) fn is_full_for(&self, sender: &Self) -> bool {
        self.packets.borrow().len() > MAX_DATAGRAMS && !self.has_peer(sender)
    }

    /// Returns whether `poll` reports space, which it does only when three quarters of the buffer are free.
    pub(crate) fn is_writable(&self) -> bool {
        self.in_flight.get() * 4 <= self.send_buffer.get()
    }

    pub(crate) fn add_edge(&self) {
        self.edges.update(|count| count + 1);
    }

    /// Changes the peer of a socket for datagrams, which drops what the old one has sent.
    pub(crate) fn replace_peer(&self, peer: Option<Rc<Self>>) {
        let Some(old) = self.peer.replace(peer).filter(|old| !self.has_peer(old)) else { return };
        if !self.packets.take().is_empty() && old.has_peer(self) {
            old.error.set(Some(Errno::ECONNRESET));
        }
    }

    pub(crate) fn shut_down(&self, how: Shutdown) {
        self.shutdown.update(|earlier| earlier | how);
        self.add_edge();

        if let Some(peer) = self.other_end() {
            peer.shutdown.update(|earlier| earlier | how.mirrored());
            peer.add_edge();
        }
    }

    fn reset_peer(&self) {
        if let Some(peer) = self.other_end() {
            peer.error.set(Some(Errno::ECONNRESET));
        }
    }

    /// Closes it. Unread bytes, and connections that it has not accepted, are a reset for their senders.
    pub(crate) fn close(&self) {
        self.is_closed.set(true);
        self.shut_down(Shutdown::all());
        if !self.packets.take().is_empty() {
            self.reset_peer();
        }
        self.peer.take();

        for connection in self.waiting.take() {
            connection.reset_peer();
            connection.close();
        }
    }
}

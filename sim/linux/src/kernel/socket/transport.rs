//! The methods that every kind of socket has.

use std::rc::Rc;

use nix::errno::Errno;

use super::options::Options;
use crate::{
    abi::{Address, ControlMessage, EpollFlags, Shutdown, Ucred},
    kernel::{
        file::{description::Description, interface::Context},
        fs::location::FileKey,
        readiness::FileReadiness,
    },
};

/// An address, with its inode if it is a path.
pub(crate) struct Name {
    pub(crate) address: Address,
    pub(crate) inode: Option<FileKey>,
}

/// All that goes with the bytes of a send.
#[derive(Default)]
pub(crate) struct Envelope {
    pub(crate) to: Option<Name>,
    pub(crate) passed: Vec<Rc<Description>>,
    /// The control messages, except for those that pass descriptions.
    pub(crate) control: Vec<ControlMessage>,
    /// Whether it has `MSG_MORE`.
    pub(crate) has_more: bool,
    /// Whether its last byte is urgent.
    pub(crate) is_urgent: bool,
}

/// Bytes of a stream, or an entire datagram.
#[derive(Default)]
pub(crate) struct Message {
    pub(crate) bytes: Vec<u8>,
    pub(crate) sender: Option<Address>,
    pub(crate) passed: Vec<Rc<Description>>,
    pub(crate) control: Vec<ControlMessage>,
}

/// The protocol of a socket. No method waits: one that would have to fails with `EAGAIN`.
pub(crate) trait Transport {
    /// Applies the socket's options: first when it is created, and again after each change.
    fn configure(&mut self, options: &Rc<Options>);

    fn local_address(&self) -> Address;

    fn peer_address(&self) -> Option<Address>;

    fn peer_process(&self) -> Option<Ucred> {
        None
    }

    fn bind(&mut self, context: &mut Context<'_>, name: &Name) -> Result<(), Errno>;

    /// Connects it. A handshake begins with `EINPROGRESS`, and further calls fail with `EALREADY` until it has a result.
    fn connect(&mut self, context: &mut Context<'_>, name: &Name) -> Result<(), Errno>;

    /// Lets up to `capacity` connections wait.
    fn listen(&mut self, _context: &mut Context<'_>, _capacity: usize) -> Result<(), Errno> {
        Err(Errno::EOPNOTSUPP)
    }

    fn is_listening(&self) -> bool {
        false
    }

    /// Takes the next connection, with the address of its client.
    fn accept(
        &mut self,
        _context: &mut Context<'_>,
    ) -> Result<(Box<dyn Transport>, Address), Errno> {
        Err(Errno::EOPNOTSUPP)
    }

    fn shut_down(&mut self, how: Shutdown) -> Result<(), Errno>;

    /// Sends the bytes that fit, and returns their number.
    fn send(
        &mut self,
        context: &mut Context<'_>,
        bytes: Vec<u8>,
        envelope: &Envelope,
    ) -> Result<usize, Errno>;

    /// Takes up to `limit` bytes of a stream, or the next datagram.
    fn receive(
        &mut self,
        context: &mut Context<'_>,
        limit: usize,
        peeks: bool,
    ) -> Result<Message, Errno>;

    /// Takes the urgent byte of a stream.
    fn receive_urgent(&mut self, _peeks: bool) -> Result<Message, Errno> {
        Err(Errno::EINVAL)
    }

    /// Returns whether the next byte of its stream is the urgent one.
    fn is_at_mark(&self) -> bool {
        false
    }

    /// Takes the oldest of its queued errors.
    fn receive_error(&mut self) -> Result<Message, Errno> {
        Err(Errno::EAGAIN)
    }

    fn readiness(&self) -> FileReadiness;

    /// Returns the number of bytes that wait in a stream, or that of the next datagram.
    fn unread(&self) -> usize;

    /// Returns the number of bytes in its send buffer.
    fn in_flight(&self) -> usize {
        0
    }

    /// Returns its pending error, once.
    fn take_error(&mut self) -> Option<Errno> {
        None
    }

    fn check_error(&mut self) -> Result<(), Errno> {
        self.take_error().map_or(Ok(()), Err)
    }

    /// Returns its state, as `TCP_INFO` numbers it.
    fn tcp_state(&self) -> u8 {
        0
    }
}

/// Returns the events that follow from the directions which have ended.
pub(super) fn readiness_after(shutdown: Shutdown, edges: u64) -> FileReadiness {
    FileReadiness::new(edges)
        .with(EpollFlags::EPOLLIN | EpollFlags::EPOLLRDHUP, shutdown.contains(Shutdown::READ))
        .with(EpollFlags::EPOLLHUP, shutdown.is_all())
}

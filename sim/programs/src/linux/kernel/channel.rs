//! The buffers of pipes, and of the connections of Unix sockets.

use std::{any::Any, cell::RefCell, collections::VecDeque, rc::Rc};

use libc::PIPE_BUF;
use nix::errno::Errno;

use super::readiness::Readiness;
use crate::linux::abi::EpollFlags;

/// The capacities of a pipe and of each direction of a Unix socket, as on Linux.
pub(crate) const PIPE_BYTES: usize = 64 << 10;
const SOCKET_BYTES: usize = 208 << 10;

/// The bytes of one write, with the descriptions that it has passed. Their type is hidden, because they may hold endpoints.
#[derive(Clone, Default)]
pub(crate) struct Chunk {
    pub(crate) bytes: Vec<u8>,
    pub(crate) passed: Vec<Rc<dyn Any>>,
}

impl From<Vec<u8>> for Chunk {
    fn from(bytes: Vec<u8>) -> Self {
        Self { bytes, passed: Vec::new() }
    }
}

/// One direction.
#[derive(Default)]
struct Channel {
    chunks: VecDeque<Chunk>,
    capacity: usize,
    /// The number of bytes in `chunks`.
    unread: usize,
    /// The number of writes so far, each of which is an edge for the reader.
    writes: u64,
    keeps_boundaries: bool,
    /// Whether the writer has shut down, and whether the reader is gone.
    has_ended: bool,
    is_abandoned: bool,
}

type Shared = Rc<RefCell<Channel>>;

fn channel(capacity: usize, keeps_boundaries: bool) -> Shared {
    Rc::new(RefCell::new(Channel { capacity, keeps_boundaries, ..Channel::default() }))
}

/// One end of a pipe or of a Unix connection.
pub(crate) struct Endpoint {
    incoming: Option<Shared>,
    outgoing: Option<Shared>,
}

impl Endpoint {
    /// Returns the reader and the writer of a new pipe.
    pub(crate) fn pipe() -> [Self; 2] {
        let channel = channel(PIPE_BYTES, false);
        [
            Self { incoming: Some(channel.clone()), outgoing: None },
            Self { incoming: None, outgoing: Some(channel) },
        ]
    }

    /// Returns the two ends of a new Unix connection.
    pub(crate) fn pair(keeps_boundaries: bool) -> [Self; 2] {
        let forth = Some(channel(SOCKET_BYTES, keeps_boundaries));
        let back = Some(channel(SOCKET_BYTES, keeps_boundaries));
        [
            Self { incoming: back.clone(), outgoing: forth.clone() },
            Self { incoming: forth, outgoing: back },
        ]
    }

    pub(crate) fn unread(&self) -> usize {
        self.incoming.as_ref().map_or(0, |channel| channel.borrow().unread)
    }

    /// Returns up to `limit` bytes, or one whole message. No bytes are the end.
    pub(crate) fn read(&self, limit: usize, peeks: bool) -> Result<Chunk, Errno> {
        let channel = &mut *self.incoming.as_ref().ok_or(Errno::EBADF)?.borrow_mut();
        if channel.chunks.is_empty() {
            return if channel.has_ended || limit == 0 {
                Ok(Chunk::default())
            } else {
                Err(Errno::EAGAIN)
            };
        }

        let limit = if channel.keeps_boundaries { channel.chunks[0].bytes.len() } else { limit };
        if peeks {
            let bytes =
                channel.chunks.iter().flat_map(|chunk| &chunk.bytes).take(limit).copied().collect();
            return Ok(Chunk { bytes, passed: Vec::new() });
        }

        // A read joins chunks, but stops after one that has passed descriptions.
        let mut taken = Chunk::default();
        while let Some(chunk) = channel.chunks.front_mut() {
            let count = chunk.bytes.len().min(limit - taken.bytes.len());
            taken.bytes.extend(chunk.bytes.drain(..count));
            taken.passed = std::mem::take(&mut chunk.passed);
            channel.chunks.pop_front_if(|chunk| chunk.bytes.is_empty());
            if taken.bytes.len() == limit || !taken.passed.is_empty() {
                break;
            }
        }
        channel.unread -= taken.bytes.len();
        Ok(taken)
    }

    /// Writes the bytes that fit, and returns their number. A message, and a write of at most `PIPE_BUF` bytes, is not split.
    pub(crate) fn write(&self, mut chunk: Chunk) -> Result<usize, Errno> {
        let channel = &mut *self.outgoing.as_ref().ok_or(Errno::EBADF)?.borrow_mut();
        if channel.is_abandoned || channel.has_ended {
            return Err(Errno::EPIPE);
        }

        let length = chunk.bytes.len();
        if channel.keeps_boundaries && length > channel.capacity {
            return Err(Errno::EMSGSIZE);
        }

        let space = channel.capacity - channel.unread;
        let needed = if channel.keeps_boundaries || length <= PIPE_BUF { length } else { 1 };
        if space < needed {
            return Err(Errno::EAGAIN);
        }

        let count = length.min(space);
        if count > 0 {
            chunk.bytes.truncate(count);
            channel.chunks.push_back(chunk);
            channel.unread += count;
            channel.writes += 1;
        }
        Ok(count)
    }

    pub(crate) fn shut_down(&self) {
        if let Some(channel) = &self.outgoing {
            channel.borrow_mut().has_ended = true;
        }
    }

    pub(crate) fn readiness(&self) -> Readiness {
        let incoming = self.incoming.as_deref().map(RefCell::borrow);
        let outgoing = self.outgoing.as_deref().map(RefCell::borrow);
        let has_ended = incoming.as_ref().is_some_and(|channel| channel.has_ended);
        let is_abandoned = outgoing.as_ref().is_some_and(|channel| channel.is_abandoned);
        let has_space =
            outgoing.as_ref().is_some_and(|channel| channel.capacity - channel.unread >= PIPE_BUF);
        let cannot_write =
            outgoing.as_ref().is_none_or(|channel| channel.has_ended || is_abandoned);

        // The end of a socket's input makes it readable, whereas that of a pipe is only a hang-up. The writer of a pipe
        // without a reader has an error.
        Readiness::new(incoming.as_ref().map_or(0, |channel| channel.writes))
            .with(EpollFlags::EPOLLIN, self.unread() > 0)
            .with(EpollFlags::EPOLLIN | EpollFlags::EPOLLRDHUP, has_ended && outgoing.is_some())
            .with(EpollFlags::EPOLLOUT, has_space)
            .with(EpollFlags::EPOLLHUP, has_ended && cannot_write)
            .with(EpollFlags::EPOLLERR, is_abandoned && incoming.is_none())
    }
}

impl Drop for Endpoint {
    fn drop(&mut self) {
        self.shut_down();
        let Some(channel) = &self.incoming else { return };
        channel.borrow_mut().is_abandoned = true;

        // The chunks may hold the other end, whose destructor borrows the channel.
        let chunks = std::mem::take(&mut channel.borrow_mut().chunks);
        drop(chunks);
    }
}

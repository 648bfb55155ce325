//! The methods that every kind of file has.

use std::any::Any;

use libc::{SI_USER, SIGXFSZ};
use nix::errno::Errno;

use crate::{
    abi::{Id, SignalInfo, SignalSet, Ucred},
    kernel::{
        channel::SharedChannel,
        entropy::Entropy,
        fs::{location::OwnFile, status::Status},
        memory::page_cache::PageCache,
        net::stack::NetworkStack,
        pending::PendingSignals,
        readiness::FileReadiness,
        recorder::Recorder,
    },
};

/// The most bytes that one attempt moves to or from a stream.
pub(crate) const MAX_CHUNK_BYTES: usize = 256 << 10;

/// The parts of the kernel that a file may use, on behalf of the calling thread.
pub(crate) struct Context<'a> {
    pub(crate) process: Id,
    pub(crate) sender: Ucred,
    /// The offset at which the process's `RLIMIT_FSIZE` ends a write.
    pub(crate) max_file_bytes: u64,
    pub(crate) signals: PendingSignals<'a>,
    pub(crate) page_cache: &'a PageCache,
    pub(crate) network: &'a mut NetworkStack,
    pub(crate) entropy: &'a mut Entropy,
    pub(crate) recorder: &'a mut Recorder,
    /// A file sets this after a change for which another thread may wait.
    pub(crate) wakes_waiters: bool,
}

impl Context<'_> {
    /// Fails a call that would take a file beyond the process's limit, with the signal that goes with that.
    pub(crate) fn exceed_file_limit<T>(&mut self) -> Result<T, Errno> {
        self.signals.of_thread.push(SignalInfo::new(SIGXFSZ, SI_USER, self.process));
        Err(Errno::EFBIG)
    }
}

#[derive(Clone, Copy)]
pub(crate) enum Direction {
    Input,
    Output,
}

/// An open file of any kind. No method waits: one that would have to fails with `EAGAIN`.
pub(crate) trait File: Any {
    /// Returns whether it has offsets. Such a file is always ready, and epoll rejects it.
    fn is_seekable(&self) -> bool;

    /// Describes it. A file without an inode takes `number` for that.
    fn status(&self, number: u64) -> Result<Status, Errno>;

    /// Returns its events at this moment, for a thread with these pending signals. They are computed on demand, so
    /// nothing needs to post them.
    fn readiness(&self, pending: SignalSet) -> FileReadiness;

    /// Returns up to `limit` bytes. Only a seekable file uses the offset.
    fn read(
        &mut self,
        context: &mut Context<'_>,
        offset: u64,
        limit: usize,
    ) -> Result<Vec<u8>, Errno>;

    /// Writes the bytes that fit, and returns their number.
    fn write(
        &mut self,
        _context: &mut Context<'_>,
        _offset: u64,
        _bytes: Vec<u8>,
    ) -> Result<usize, Errno> {
        Err(Errno::EINVAL)
    }

    /// Returns its inode, if it is on one of the node's volumes.
    fn own_file(&self) -> Option<&OwnFile> {
        None
    }

    /// Returns its path, if it has one outside the node's volumes.
    fn read_only_path(&self) -> Option<&str> {
        None
    }

    /// Returns the name of its kind in `/proc`, if it has no type.
    fn anonymous_name(&self) -> Option<&'static str> {
        None
    }

    /// Returns the number of bytes that wait in a stream.
    fn unread(&self) -> usize {
        0
    }

    /// Returns its buffer, if it is a pipe.
    fn channel(&self) -> Option<SharedChannel> {
        None
    }

    /// Returns for how many nanoseconds a transfer may wait.
    fn timeout(&self, _direction: Direction) -> Option<u64> {
        None
    }
}

//! One end of a pipe.

use libc::S_IFIFO;
use nix::errno::Errno;

use super::interface::{Context, Direction, File};
use crate::{
    abi::SignalSet,
    kernel::{
        channel::{Channel, PIPE_BYTES, SharedChannel},
        fs::status::Status,
        readiness::FileReadiness,
    },
};

pub(crate) struct Pipe {
    channel: SharedChannel,
    direction: Direction,
}

impl Pipe {
    pub(crate) const CAPACITY: usize = PIPE_BYTES;

    /// Returns the reader and the writer of a new pipe.
    pub(crate) fn pair() -> [Self; 2] {
        let channel = Channel::shared();
        [Direction::Input, Direction::Output]
            .map(|direction| Self { channel: channel.clone(), direction })
    }

    /// Removes up to `limit` bytes, without waking a writer.
    pub(crate) fn take(&self, limit: usize) -> Result<Vec<u8>, Errno> {
        let mut channel = self.channel.borrow_mut();
        channel.peek(limit).inspect(|bytes| channel.consume(bytes.len()))
    }

    /// Adds the bytes that fit, without waking a reader.
    pub(crate) fn put(&self, bytes: Vec<u8>) -> Result<usize, Errno> {
        self.channel.borrow_mut().write(&bytes)
    }
}

impl File for Pipe {
    fn is_seekable(&self) -> bool {
        false
    }

    fn status(&self, number: u64) -> Result<Status, Errno> {
        Ok(Status::made_up(number, S_IFIFO | 0o600, 0))
    }

    fn readiness(&self, _: SignalSet) -> FileReadiness {
        match self.direction {
            Direction::Input => self.channel.borrow().reader_readiness(),
            Direction::Output => self.channel.borrow().writer_readiness(),
        }
    }

    fn read(&mut self, context: &mut Context<'_>, _: u64, limit: usize) -> Result<Vec<u8>, Errno> {
        self.take(limit).inspect(|_| context.wakes_waiters = true)
    }

    fn write(&mut self, context: &mut Context<'_>, _: u64, bytes: Vec<u8>) -> Result<usize, Errno> {
        self.put(bytes).inspect(|_| context.wakes_waiters = true)
    }

    fn unread(&self) -> usize {
        self.channel.borrow().unread()
    }

    fn channel(&self) -> Option<SharedChannel> {
        Some(self.channel.clone())
    }
}

impl Drop for Pipe {
    fn drop(&mut self) {
        match self.direction {
            Direction::Input => self.channel.borrow_mut().has_reader = false,
            Direction::Output => self.channel.borrow_mut().has_writer = false,
        }
    }
}

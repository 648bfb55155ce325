//! One end of a pipe.

use libc::S_IFIFO;
use nix::errno::Errno;

use super::interface::{Context, File};
use crate::linux::{
    abi::SignalSet,
    kernel::{
        channel::{Endpoint, PIPE_BYTES},
        fs::status::Status,
        readiness::Readiness,
    },
};

pub(crate) struct Pipe(Endpoint);

impl Pipe {
    pub(crate) const CAPACITY: usize = PIPE_BYTES;

    /// Returns the reader and the writer of a new pipe.
    pub(crate) fn pair() -> [Self; 2] {
        Endpoint::pipe().map(Self)
    }

    /// Removes up to `limit` bytes, without waking a writer.
    pub(crate) fn take(&self, limit: usize) -> Result<Vec<u8>, Errno> {
        Ok(self.0.read(limit, false)?.bytes)
    }

    /// Adds the bytes that fit, without waking a reader.
    pub(crate) fn put(&self, bytes: Vec<u8>) -> Result<usize, Errno> {
        self.0.write(bytes.into())
    }
}

impl File for Pipe {
    fn is_seekable(&self) -> bool {
        false
    }

    fn status(&self, number: u64) -> Result<Status, Errno> {
        Ok(Status::made_up(number, S_IFIFO | 0o600, 0))
    }

    fn readiness(&self, _: SignalSet) -> Readiness {
        self.0.readiness()
    }

    fn read(&mut self, context: &mut Context<'_>, _: u64, limit: usize) -> Result<Vec<u8>, Errno> {
        self.take(limit).inspect(|_| context.wakes_waiters = true)
    }

    fn write(&mut self, context: &mut Context<'_>, _: u64, bytes: Vec<u8>) -> Result<usize, Errno> {
        self.put(bytes).inspect(|_| context.wakes_waiters = true)
    }

    fn unread(&self) -> usize {
        self.0.unread()
    }
}

//! The file `comm` of a thread in `/proc`. A write changes the thread, so the handler of `write` does that.

use libc::S_IFREG;
use nix::errno::Errno;

use super::{
    interface::{Context, File},
    regular::TextFile,
};
use crate::{
    abi::{Id, SignalSet},
    kernel::{fs::status::Status, readiness::FileReadiness},
};

pub(crate) struct ThreadName {
    pub(crate) thread: Id,
    /// The name when the file was opened, or last written through this description.
    pub(crate) contents: TextFile,
}

impl File for ThreadName {
    fn is_seekable(&self) -> bool {
        true
    }

    fn readiness(&self, _: SignalSet) -> FileReadiness {
        FileReadiness::ALWAYS
    }

    fn status(&self, number: u64) -> Result<Status, Errno> {
        Ok(Status::made_up(number, S_IFREG | 0o644, self.contents.0.len()))
    }

    fn read(
        &mut self,
        context: &mut Context<'_>,
        offset: u64,
        limit: usize,
    ) -> Result<Vec<u8>, Errno> {
        self.contents.read(context, offset, limit)
    }
}

//! An inotify instance. It accepts watches, and has no events.

use libc::c_int;
use nix::errno::Errno;

use super::interface::{Context, File};
use crate::linux::{
    abi::SignalSet,
    kernel::{fs::status::Status, readiness::Readiness},
};

#[derive(Default)]
pub(crate) struct Inotify {
    watches: c_int,
}

impl Inotify {
    /// Returns the number of a new watch.
    pub(crate) fn add_watch(&mut self) -> c_int {
        self.watches += 1;
        self.watches
    }
}

impl File for Inotify {
    fn is_seekable(&self) -> bool {
        false
    }

    fn status(&self, number: u64) -> Result<Status, Errno> {
        Ok(Status::anonymous(number))
    }

    fn readiness(&self, _: SignalSet) -> Readiness {
        Readiness::NONE
    }

    fn read(&mut self, _: &mut Context<'_>, _: u64, limit: usize) -> Result<Vec<u8>, Errno> {
        Err(if limit < size_of::<u64>() { Errno::EINVAL } else { Errno::EAGAIN })
    }
}

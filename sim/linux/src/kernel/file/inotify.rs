//! An inotify instance, from which a thread reads the events of its watches.

use nix::errno::Errno;

use super::interface::{Context, File};
use crate::{
    abi::SignalSet,
    kernel::{
        fs::{status::Status, watches::Instance},
        readiness::FileReadiness,
    },
};

impl File for Instance {
    fn is_seekable(&self) -> bool {
        false
    }

    fn status(&self, number: u64) -> Result<Status, Errno> {
        Ok(Status::anonymous(number))
    }

    fn anonymous_name(&self) -> Option<&'static str> {
        Some("inotify")
    }

    fn readiness(&self, _: SignalSet) -> FileReadiness {
        self.queue().readiness()
    }

    fn read(&mut self, _: &mut Context<'_>, _: u64, limit: usize) -> Result<Vec<u8>, Errno> {
        self.queue().take(limit)
    }

    fn unread(&self) -> usize {
        self.queue().unread()
    }
}

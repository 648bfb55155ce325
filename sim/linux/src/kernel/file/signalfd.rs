//! A signalfd, from which a thread reads its pending signals.

use nix::errno::Errno;
use zerocopy::IntoBytes as _;

use super::interface::{Context, File};
use crate::{
    abi::{EpollFlags, SignalSet, SignalfdInfo},
    kernel::{fs::status::Status, readiness::FileReadiness},
};

pub(crate) struct SignalFd {
    set: SignalSet,
    /// The number of signals that have been read.
    taken: u64,
}

impl SignalFd {
    pub(crate) fn new(set: SignalSet) -> Self {
        Self { set, taken: 0 }
    }

    pub(crate) fn replace_set(&mut self, set: SignalSet) {
        self.set = set;
    }
}

impl File for SignalFd {
    fn is_seekable(&self) -> bool {
        false
    }

    fn status(&self, number: u64) -> Result<Status, Errno> {
        Ok(Status::anonymous(number))
    }

    fn anonymous_name(&self) -> Option<&'static str> {
        Some("[signalfd]")
    }

    fn readiness(&self, pending: SignalSet) -> FileReadiness {
        FileReadiness::new(self.taken).with(EpollFlags::EPOLLIN, pending.intersects(self.set))
    }

    fn read(&mut self, context: &mut Context<'_>, _: u64, limit: usize) -> Result<Vec<u8>, Errno> {
        if limit < size_of::<SignalfdInfo>() {
            return Err(Errno::EINVAL);
        }

        let pending = std::iter::from_fn(|| context.signals.take(self.set)).map(SignalfdInfo::from);
        let taken = Vec::from_iter(pending.take(limit / size_of::<SignalfdInfo>()));
        self.taken += taken.len() as u64;
        if taken.is_empty() { Err(Errno::EAGAIN) } else { Ok(taken.as_bytes().to_vec()) }
    }
}

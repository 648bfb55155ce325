//! An eventfd: a counter that writes raise and reads take.

use nix::errno::Errno;
use zerocopy::{FromBytes as _, IntoBytes as _};

use super::interface::{Context, File};
use crate::{
    abi::{EpollFlags, SignalSet},
    kernel::{fs::status::Status, readiness::FileReadiness},
};

const MAX_COUNT: u64 = u64::MAX - 1;

pub(crate) struct EventFd {
    count: u64,
    is_semaphore: bool,
    writes: u64,
}

impl EventFd {
    pub(crate) fn new(count: u64, is_semaphore: bool) -> Self {
        Self { count, is_semaphore, writes: 0 }
    }
}

impl File for EventFd {
    fn is_seekable(&self) -> bool {
        false
    }

    fn status(&self, number: u64) -> Result<Status, Errno> {
        Ok(Status::anonymous(number))
    }

    fn anonymous_name(&self) -> Option<&'static str> {
        Some("[eventfd]")
    }

    fn readiness(&self, _: SignalSet) -> FileReadiness {
        FileReadiness::new(self.writes)
            .with(EpollFlags::EPOLLIN, self.count > 0)
            .with(EpollFlags::EPOLLOUT, self.count < MAX_COUNT)
    }

    fn read(&mut self, context: &mut Context<'_>, _: u64, limit: usize) -> Result<Vec<u8>, Errno> {
        if limit < size_of::<u64>() {
            return Err(Errno::EINVAL);
        }
        if self.count == 0 {
            return Err(Errno::EAGAIN);
        }

        let taken = if self.is_semaphore { 1 } else { self.count };
        self.count -= taken;
        context.wakes_waiters = true;
        Ok(taken.as_bytes().to_vec())
    }

    fn write(&mut self, context: &mut Context<'_>, _: u64, bytes: Vec<u8>) -> Result<usize, Errno> {
        let added = u64::read_from_bytes(&bytes)
            .ok()
            .filter(|added| *added <= MAX_COUNT)
            .ok_or(Errno::EINVAL)?;
        let sum = self.count.checked_add(added).filter(|sum| *sum <= MAX_COUNT);

        self.count = sum.ok_or(Errno::EAGAIN)?;
        self.writes += 1;
        context.wakes_waiters = true;
        Ok(bytes.len())
    }
}

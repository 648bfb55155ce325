//! A pidfd, which stands for a process and becomes readable when that ends.

use std::{cell::Cell, rc::Rc};

use nix::errno::Errno;

use super::interface::{Context, File};
use crate::{
    abi::{EpollFlags, Id, SignalSet},
    kernel::{fs::status::Status, readiness::FileReadiness},
};

pub(crate) struct PidFd {
    /// A node never uses an id twice, so this cannot come to name another process.
    process: Id,
    has_ended: Rc<Cell<bool>>,
}

impl PidFd {
    /// Creates one for a process that sets `has_ended` at its end.
    pub(crate) fn new(process: Id, has_ended: Rc<Cell<bool>>) -> Self {
        Self { process, has_ended }
    }

    pub(crate) fn process(&self) -> Id {
        self.process
    }
}

impl File for PidFd {
    fn is_seekable(&self) -> bool {
        false
    }

    fn status(&self, number: u64) -> Result<Status, Errno> {
        Ok(Status::anonymous(number))
    }

    fn anonymous_name(&self) -> Option<&'static str> {
        Some("[pidfd]")
    }

    fn readiness(&self, _: SignalSet) -> FileReadiness {
        FileReadiness::NONE.with(EpollFlags::EPOLLIN, self.has_ended.get())
    }

    fn read(&mut self, _: &mut Context<'_>, _: u64, _: usize) -> Result<Vec<u8>, Errno> {
        Err(Errno::EINVAL)
    }
}

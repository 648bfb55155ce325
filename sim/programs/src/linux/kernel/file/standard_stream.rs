//! The standard streams of a command. Each looks like a pipe whose other end is infinitely fast, so the pace of the real reader
//! or writer has no effect on a run.

use std::io::Read;

use libc::S_IFIFO;
use nix::errno::Errno;

use super::interface::{Context, File, MAX_CHUNK_BYTES};
use crate::{
    linux::{
        abi::{EpollFlags, SignalSet},
        kernel::{fs::status::Status, readiness::Readiness},
    },
    supervision::{Event, Input},
};

pub(crate) enum StandardStream {
    Input(Input),
    Output,
    Error,
}

impl File for StandardStream {
    fn is_seekable(&self) -> bool {
        false
    }

    fn status(&self, number: u64) -> Result<Status, Errno> {
        Ok(Status::made_up(number, S_IFIFO | 0o600, 0))
    }

    fn readiness(&self, _: SignalSet) -> Readiness {
        let events = match self {
            Self::Input(_) => EpollFlags::EPOLLIN,
            Self::Output | Self::Error => EpollFlags::EPOLLOUT,
        };
        Readiness { events, ..Readiness::ALWAYS }
    }

    fn read(&mut self, context: &mut Context<'_>, _: u64, limit: usize) -> Result<Vec<u8>, Errno> {
        let Self::Input(input) = self else { return Err(Errno::EBADF) };
        let source = &mut *input.borrow_mut();

        // Only the end of the input cuts a read short, however the real bytes arrive.
        let mut bytes = Vec::new();
        match Read::take(source, limit.min(MAX_CHUNK_BYTES) as u64).read_to_end(&mut bytes) {
            Ok(_) => Ok(bytes),
            Err(error) => context.recorder.exceed(format!("cannot read its input: {error}")),
        }
    }

    fn write(&mut self, context: &mut Context<'_>, _: u64, bytes: Vec<u8>) -> Result<usize, Errno> {
        let count = bytes.len();
        context.recorder.emit(match self {
            Self::Input(_) => return Err(Errno::EBADF),
            Self::Output => Event::Stdout(bytes),
            Self::Error => Event::Stderr(bytes),
        });
        Ok(count)
    }
}

//! The standard streams of a command. Each looks like a pipe whose other end is infinitely fast, so the pace of the real reader
//! or writer has no effect on a run.

use std::{cell::RefCell, io::Read, rc::Weak};

use libc::S_IFIFO;
use nix::errno::Errno;

use super::interface::{Context, File, MAX_CHUNK_BYTES};
use crate::{
    abi::{EpollFlags, SignalSet},
    kernel::{fs::status::Status, readiness::FileReadiness},
    supervision::{Capture, Event, Input},
};

pub(crate) enum StandardStream {
    Input(Input),
    Output,
    Error,
    /// The events of a test runner's plug-in.
    Report,
    /// An output of a command beside the node's program. That of a process which outlives the command joins the node's log.
    Captured {
        capture: Weak<RefCell<Capture>>,
        is_stdout: bool,
    },
}

impl File for StandardStream {
    fn is_seekable(&self) -> bool {
        false
    }

    fn status(&self, number: u64) -> Result<Status, Errno> {
        Ok(Status::made_up(number, S_IFIFO | 0o600, 0))
    }

    fn readiness(&self, _: SignalSet) -> FileReadiness {
        let events = match self {
            Self::Input(_) => EpollFlags::EPOLLIN,
            Self::Output | Self::Error | Self::Report | Self::Captured { .. } => {
                EpollFlags::EPOLLOUT
            }
        };
        FileReadiness { events, ..FileReadiness::ALWAYS }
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
        match self {
            Self::Input(_) => return Err(Errno::EBADF),
            Self::Output => context.recorder.emit(Event::Stdout(bytes)),
            Self::Error => context.recorder.emit(Event::Stderr(bytes)),
            Self::Report => context.recorder.emit(Event::Report(bytes)),
            Self::Captured { capture, is_stdout } => match capture.upgrade() {
                Some(capture) => {
                    context.recorder.capture(&mut capture.borrow_mut(), &bytes, *is_stdout)?
                }
                None => context.recorder.log(&bytes)?,
            },
        }
        Ok(count)
    }
}

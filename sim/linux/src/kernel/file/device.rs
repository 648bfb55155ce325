//! Character devices.

use libc::S_IFCHR;
use nix::errno::Errno;

use super::interface::{Context, File};
use crate::{
    abi::SignalSet,
    kernel::{fs::status::Status, readiness::FileReadiness},
};

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Device {
    Null,
    Zero,
    Full,
    Random,
    /// The program's standard output and standard error.
    Log,
}

impl File for Device {
    fn is_seekable(&self) -> bool {
        true
    }

    fn readiness(&self, _: SignalSet) -> FileReadiness {
        FileReadiness::ALWAYS
    }

    fn status(&self, number: u64) -> Result<Status, Errno> {
        Ok(Status::made_up(number, S_IFCHR | 0o666, 0))
    }

    fn read(&mut self, context: &mut Context<'_>, _: u64, limit: usize) -> Result<Vec<u8>, Errno> {
        Ok(match self {
            Self::Null | Self::Log => Vec::new(),
            Self::Zero | Self::Full => vec![0; limit],
            Self::Random => context.entropy.bytes(limit),
        })
    }

    fn write(&mut self, context: &mut Context<'_>, _: u64, bytes: Vec<u8>) -> Result<usize, Errno> {
        match self {
            Self::Log => context.recorder.log(&bytes)?,
            Self::Full => return Err(Errno::ENOSPC),
            Self::Null | Self::Zero | Self::Random => {}
        }
        Ok(bytes.len())
    }
}

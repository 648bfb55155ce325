//! The file to which Antithesis's SDKs write their assertions. No truncation or power failure loses a line of it.
//!
//! Once it is open, it is a terminal. Some SDKs never flush, and only then do libc and most interpreters write each line at once.

use libc::S_IFCHR;
use nix::errno::Errno;

use super::interface::{Context, File};
use crate::{
    abi::{OFlag, SignalSet, allows_writes},
    kernel::{
        fs::status::Status, readiness::FileReadiness, recorder::Recorder, sdk_messages::Unwritten,
    },
    supervision::SDK_FILE,
};

pub(crate) struct SdkOutput {
    unwritten: Option<Unwritten>,
}

impl SdkOutput {
    pub(crate) fn open(recorder: &Recorder, flags: OFlag) -> Self {
        Self { unwritten: allows_writes(flags).then(|| recorder.sdk_messages.mark_unwritten()) }
    }
}

impl File for SdkOutput {
    fn is_seekable(&self) -> bool {
        true
    }

    fn readiness(&self, _: SignalSet) -> FileReadiness {
        FileReadiness::ALWAYS
    }

    fn status(&self, number: u64) -> Result<Status, Errno> {
        Ok(Status::made_up(number, S_IFCHR | 0o666, 0))
    }

    fn read_only_path(&self) -> Option<&str> {
        Some(SDK_FILE)
    }

    fn read(&mut self, _: &mut Context<'_>, _: u64, _: usize) -> Result<Vec<u8>, Errno> {
        Ok(Vec::new())
    }

    fn write(&mut self, context: &mut Context<'_>, _: u64, bytes: Vec<u8>) -> Result<usize, Errno> {
        drop(self.unwritten.take());
        context.recorder.record_sdk_output(context.process, &bytes)?;
        Ok(bytes.len())
    }
}

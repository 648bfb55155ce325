//! The file to which Antithesis's SDKs write their assertions. No truncation or power failure loses a line of it.

use std::collections::BTreeMap;

use libc::S_IFREG;
use nix::errno::Errno;
use serde::de::IgnoredAny;

use super::interface::{Context, File};
use crate::linux::{
    abi::{Id, SignalSet},
    kernel::{fs::status::Status, readiness::Readiness},
};

const MAX_LINE_BYTES: usize = 1 << 20;

/// The line that each process is writing. Some SDKs need several calls for one, and a child inherits the descriptor.
#[derive(Default)]
pub(crate) struct SdkOutput(BTreeMap<Id, Vec<u8>>);

impl File for SdkOutput {
    fn is_seekable(&self) -> bool {
        true
    }

    fn readiness(&self, _: SignalSet) -> Readiness {
        Readiness::ALWAYS
    }

    fn status(&self, number: u64) -> Result<Status, Errno> {
        Ok(Status::made_up(number, S_IFREG | 0o666, 0))
    }

    fn read(&mut self, _: &mut Context<'_>, _: u64, _: usize) -> Result<Vec<u8>, Errno> {
        Ok(Vec::new())
    }

    fn write(&mut self, context: &mut Context<'_>, _: u64, bytes: Vec<u8>) -> Result<usize, Errno> {
        let mut line = self.0.remove(&context.process).unwrap_or_default();
        for part in bytes.split_inclusive(|byte| *byte == b'\n') {
            line.extend(part);
            if line.len() > MAX_LINE_BYTES {
                return context.recorder.exceed(format!(
                    "has written an assertion of more than {} MiB",
                    MAX_LINE_BYTES >> 20
                ));
            }

            // A complete object counts at once, because its line break may never follow.
            let is_object =
                || line.ends_with(b"}") && serde_json::from_slice::<IgnoredAny>(&line).is_ok();
            if line.ends_with(b"\n") || is_object() {
                context.recorder.record_sdk_line(std::mem::take(&mut line));
            }
        }

        if !line.is_empty() {
            self.0.insert(context.process, line);
        }
        Ok(bytes.len())
    }
}

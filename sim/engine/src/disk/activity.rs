//! The record of a step's file operations, for the event log and the story.

use std::{hash::BuildHasher as _, io};

use rustc_hash::FxBuildHasher;

use super::{crash_points::Strike, operation::FileOperation};
use crate::input::plan::CodeSite;

/// The maximum number of operations of one step that are described. The hash covers all.
const MAX_LINES: usize = 10_000;

/// Consecutive writes to one file, which a story shows in one line.
struct Writes {
    process: Option<String>,
    file: String,
    /// The offset of the first, if each further one continues it.
    start: Option<u64>,
    count: usize,
    bytes: usize,
}

/// A node's file operations since the simulation last collected them.
#[derive(Default)]
pub struct Activity {
    pub(crate) hash: u64,
    /// A line for each operation, and the story's shorter version. Both are empty unless the run keeps its text.
    pub(crate) log: Vec<String>,
    pub(crate) story: Vec<String>,
    /// The crash point that the step has reached, if any.
    pub(crate) strike: Option<Strike>,
    /// The operation that the crash precedes, if the run keeps its text.
    pub(crate) prevented: Option<String>,
    /// The sites of the operations, if the node runs a program.
    pub(crate) sites: Vec<CodeSite>,
    pub(crate) has_fsync: bool,
    /// The process that makes the next operations, if the story names it.
    pub(super) process: Option<String>,
    last_writes: Option<Writes>,
}

impl Activity {
    pub(super) fn record(
        &mut self,
        operation: FileOperation<'_>,
        error: Option<&io::Error>,
        keeps_text: bool,
    ) {
        self.hash = FxBuildHasher.hash_one((self.hash, operation, error.is_some()));
        self.has_fsync |= operation.is_fsync();
        if !keeps_text || self.log.len() == MAX_LINES {
            return;
        }

        let earlier = self.last_writes.take();
        let line = match (operation, error) {
            (_, Some(error)) => format!("{operation}, which fails: {error}"),
            (FileOperation::Write { file, at, length, checksum }, None) => {
                self.log.push(format!("{operation}, checksum {:04x}", checksum as u16));
                let earlier =
                    earlier.filter(|writes| writes.file == file && writes.process == self.process);
                return self.fold(earlier, operation, at, length);
            }
            (_, None) => operation.to_string(),
        };
        self.log.push(line.clone());
        self.add_to_story(line);
    }

    fn add_to_story(&mut self, line: String) {
        self.story.push(match &self.process {
            Some(process) => format!("{process} {line}"),
            None => line,
        });
    }

    /// Adds a write to the story, in the line of the `earlier` ones if there are any.
    fn fold(&mut self, earlier: Option<Writes>, write: FileOperation<'_>, at: u64, bytes: usize) {
        let Some(mut writes) = earlier else {
            self.add_to_story(write.to_string());
            let process = self.process.clone();
            let file = write.path().into();
            self.last_writes = Some(Writes { process, file, start: Some(at), count: 1, bytes });
            return;
        };

        writes.start = writes.start.filter(|start| start + writes.bytes as u64 == at);
        writes.count += 1;
        writes.bytes += bytes;

        let Writes { file, start, count, bytes, .. } = &writes;
        let place = start.map_or_else(|| "to".into(), |start| format!("at {start} of"));
        self.story.pop();
        self.add_to_story(format!("writes {bytes} bytes {place} {file} in {count} writes"));
        self.last_writes = Some(writes);
    }
}

//! The files that a replay leaves for the user's own tools.
//!
//! A further run of the plan collects them. Nothing is written until it stops, because a program may list the directory that
//! gains a file, and would then run differently. Only the core file of a fatal signal cannot wait.

use std::{
    any::Any,
    collections::BTreeMap,
    ops::RangeInclusive,
    path::PathBuf,
    sync::{Mutex, MutexGuard, PoisonError},
};

use super::{debugger::Recording, tcp::capture::SentPacket, topology::NodeId};

/// The exports that a replay is asked for, and their content so far.
#[derive(Default)]
pub struct Exports {
    /// The directory for the nodes' disks, and that for their core files.
    pub files: Option<PathBuf>,
    pub cores: Option<PathBuf>,
    /// Whether the starts of nodes are recorded for a debugger.
    pub is_recorded: bool,
    /// The nodes that get core files or are recorded, unless that applies to all.
    pub nodes: Option<RangeInclusive<NodeId>>,
    /// The time before which the run stops, in microseconds.
    pub stop_us: Option<u64>,
    pub collected: Mutex<Collected>,
}

#[derive(Default)]
pub struct Collected {
    pub logs: BTreeMap<NodeId, Vec<u8>>,
    /// The segments that nodes have sent to themselves, which the event log lacks.
    pub loopback: Vec<SentPacket>,
    /// For each core file, the command that opens it.
    pub cores: Vec<Result<String, String>>,
    pub(crate) are_cores_due: bool,
    pub recordings: BTreeMap<NodeId, Vec<Recording>>,
    /// Why the copy of the disks is incomplete, if it is.
    pub file_error: Option<String>,
}

impl Exports {
    pub fn collected(&self) -> MutexGuard<'_, Collected> {
        self.collected.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns whether the run stops before its events of this time.
    pub fn stops_before(&self, at_us: u64) -> bool {
        let Some(stop_us) = self.stop_us else { return false };

        // A crash within a step of the last instant ends its program at the very place that the user wants to see.
        self.collected().are_cores_due = at_us + 1 >= stop_us;
        at_us >= stop_us
    }

    /// Notes the end of the run. After a fatal signal, the core files of other processes would only distract.
    pub fn end_run(&self) {
        let mut collected = self.collected();
        collected.are_cores_due = self.stop_us.is_some() || collected.cores.is_empty();
    }

    fn includes(&self, node: NodeId) -> bool {
        self.nodes.as_ref().is_none_or(|nodes| nodes.contains(&node))
    }

    /// Returns the start of the paths of a node's core files, if it gets any.
    pub fn core_prefix(&self, node: NodeId, name: &str) -> Option<PathBuf> {
        self.cores.as_ref().filter(|_| self.includes(node)).map(|directory| directory.join(name))
    }

    /// Returns whether a guest that is dropped now must write its core files.
    pub fn are_cores_due(&self) -> bool {
        self.collected().are_cores_due
    }

    /// Records the command that opens a core file, or why there is none.
    pub fn add_core(&self, command: Result<String, String>) {
        self.collected().cores.push(command);
    }

    /// Returns whether the starts of a node must be recorded for a debugger.
    pub fn records(&self, node: NodeId) -> bool {
        self.is_recorded && self.includes(node)
    }

    /// Keeps the recording of a node's latest start for the [`DebugSession`](super::debugger::DebugSession).
    pub fn add_recording(&self, node: NodeId, recording: Box<dyn Any + Send>) {
        self.collected().recordings.entry(node).or_default().push(recording);
    }
}

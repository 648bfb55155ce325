//! The interface to the debugger of `replay --gdb`, which the crate `programs` supplies.

use std::{any::Any, time::Duration};

/// The recording of one start of a node. Only the debugger knows its type.
pub(crate) type Recording = Box<dyn Any + Send>;

#[derive(Clone, Copy)]
pub struct Debugger {
    /// Checks that a session can start, on a port or without one.
    pub check: fn(Option<u16>) -> Result<(), String>,
    /// Runs a session, until the user ends it.
    pub run: fn(DebugSession) -> Result<(), String>,
}

/// A recorded run, and the user's choices for its debugger. Its times are those of the story.
pub struct DebugSession {
    pub port: Option<u16>,
    pub process: Option<String>,
    pub stop_at: Option<Duration>,
    pub suspect: Option<String>,
    pub story: Vec<(Duration, String)>,
    pub hash: u64,
    pub nodes: Vec<(String, Vec<Recording>)>,
}

impl DebugSession {
    /// Returns the port on which it listens, if it starts no debugger.
    pub fn port(&self) -> Option<u16> {
        self.port
    }

    /// Returns the id or the name of the process that the user has chosen.
    pub fn process(&self) -> Option<&str> {
        self.process.as_deref()
    }

    /// Returns the time just before which it starts, if the user has chosen one.
    pub fn stop_at(&self) -> Option<Duration> {
        self.stop_at
    }

    /// Returns the name of the node of the chosen fault or operation, or else of the violation.
    pub fn suspect(&self) -> Option<&str> {
        self.suspect.as_deref()
    }

    /// Iterates over the lines of the story, in the order of their times.
    pub fn story(&self) -> impl Iterator<Item = (Duration, &str)> {
        self.story.iter().map(|(time, text)| (*time, text.as_str()))
    }

    /// Returns the hash of the run's event log.
    pub fn hash(&self) -> u64 {
        self.hash
    }

    /// Returns the name of each recorded node, with the recordings of its starts in their order. There is at least one of each.
    pub fn into_nodes(self) -> Vec<(String, Vec<Box<dyn Any + Send>>)> {
        self.nodes
    }
}

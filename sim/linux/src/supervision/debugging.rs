//! The description of a session of a debugger.

use std::time::Duration;

/// A line of the story of a run.
pub struct StoryLine {
    pub time: Duration,
    pub text: String,
}

/// The time of the next events and notes of a step, and their numbers.
pub struct Stamp {
    pub uptime: Duration,
    pub events: usize,
    pub notes: usize,
}

/// The user's choices for a session, and the facts of its run. Times are those of the story: a cluster's elapsed time, or a command's uptime.
#[derive(Default)]
pub struct DebugRequest {
    /// With a port, the session listens on loopback, and starts no debugger. Zero takes a free one.
    pub port: Option<u16>,
    /// The id of a process, or the name of its program.
    pub process: Option<String>,
    /// The session starts just before this time, or at the program's entry point if that is later. The default is the first stall, or
    /// else the end of the process.
    pub stop_at: Option<Duration>,
    /// The node that is debugged if none has a stall or a failed process.
    pub suspect: Option<String>,
    /// In the order of their times.
    pub story: Vec<StoryLine>,
    /// The hash of the recorded run.
    pub hash: u64,
}

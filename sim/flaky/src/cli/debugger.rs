//! The flags with which `exec` and `flaky` start a debugger.

use std::time::Duration;

use clap::Args;
use harness::arguments::story_time;
use sim_linux::{launch::target::check_debugger, supervision::debugging::DebugRequest};

#[derive(Args)]
pub(super) struct Debugger {
    /// Debug the run in gdb, forward and backward. With a port, only listen on loopback, for an editor or another debugger.
    #[arg(long, value_name = "PORT", num_args = 0..=1, require_equals = true)]
    gdb: Option<Option<u16>>,
    /// Start the debugger just before this uptime, such as 12.5 in milliseconds, or 4s [default: at the first stall, or else at the end].
    #[arg(long, value_name = "MS", requires = "gdb", value_parser = story_time)]
    stop_at: Option<Duration>,
    /// Debug the process with this id, or of the program with this name.
    #[arg(long, value_name = "NAME|ID", requires = "gdb")]
    process: Option<String>,
}

impl Debugger {
    pub(super) fn is_wanted(&self) -> bool {
        self.gdb.is_some()
    }

    /// Checks that a session can start, if one is wanted.
    pub(super) fn check(&self) -> Result<(), String> {
        self.gdb.map_or(Ok(()), check_debugger)
    }

    pub(super) fn request(&self) -> DebugRequest {
        DebugRequest {
            port: self.gdb.flatten(),
            process: self.process.clone(),
            stop_at: self.stop_at,
            ..DebugRequest::default()
        }
    }
}

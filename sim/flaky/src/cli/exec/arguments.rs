//! The flags of `exec`.

use std::{path::PathBuf, time::Duration};

use clap::Args;
use harness::Date;

use crate::{
    cli::{
        debugger::Debugger,
        machine::{Machine, delay, duration},
    },
    exec::target::Target,
};

#[derive(Args)]
pub struct Exec {
    /// The seed, or the first of several [default: 0].
    #[arg(long)]
    pub(super) seed: Option<u64>,
    /// Start on this day in UTC, at a time that the seed draws [default: tomorrow].
    #[arg(long, value_name = "YYYY-MM-DD")]
    pub(super) date: Option<Date>,
    /// Run this many seeds. Stop at the first that fails, and show the stalls that it needs.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=u64::from(u32::MAX)))]
    pub(super) seeds: Option<u64>,
    /// Start no seed after this much real time, such as 90s or 10m.
    #[arg(long, value_name = "TIME", value_parser = duration)]
    pub(super) time: Option<Duration>,
    /// Run this many seeds at once. Their outputs keep their order [default: the number of cores].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=1_024))]
    pub(super) jobs: Option<u64>,
    /// Shrink the stalls of a failing seed for this much real time, or not at all with 0 [default: 30s].
    #[arg(long, value_name = "TIME", value_parser = duration)]
    pub(super) shrink_time: Option<Duration>,
    /// Run the seed, the date and the stalls that a search has saved in this file.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["seed", "date", "seeds", "time", "no_breakpoints", "max_delay"])]
    pub(super) stalls: Option<PathBuf>,
    /// Run only this one of the test programs of `cargo test` or `go test`, as a failure names it.
    #[arg(long, value_name = "PROGRAM", conflicts_with = "image")]
    pub(super) only: Option<String>,
    /// In one seed of 16, let a thread be late by up to this much, or never with 0 [default: 2s].
    #[arg(long, value_name = "TIME", value_parser = delay)]
    pub(super) max_delay: Option<Duration>,
    /// Stop the command after this much simulated time, such as 90s or 10m [default: 1h].
    #[arg(long, value_name = "TIME", value_parser = duration)]
    pub(super) timeout: Option<Duration>,
    /// Print each system call to the standard error, as strace does.
    #[arg(long)]
    pub(super) calls: bool,
    /// Write core files for gdb here: at a fatal signal, and if the command waits forever or exceeds a limit. Later runs
    /// see a new directory below the current one, unless it is hidden, such as `.cores`.
    #[arg(long, value_name = "DIR")]
    pub(super) cores: Option<PathBuf>,
    #[command(flatten)]
    pub(super) debugger: Debugger,
    /// Also print what is not checked each time that it occurs, and the hash of each run and printed call.
    #[arg(long, short)]
    pub(super) verbose: bool,
    #[command(flatten)]
    pub(super) machine: Machine,
    /// The program and its arguments. They follow the entrypoint of an image, which may have a default.
    #[arg(required_unless_present = "image", trailing_var_arg = true)]
    pub(super) command: Vec<String>,
}

impl Exec {
    pub(super) fn target(&self) -> Target {
        self.machine.target(&self.command, self.timeout)
    }
}

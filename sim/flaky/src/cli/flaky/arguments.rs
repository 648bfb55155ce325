//! The flags of `flaky`.

use std::{path::PathBuf, time::Duration};

use clap::Args;
use harness::{
    Date,
    arguments::parse_duration,
    low_level::{shard::Shard, text::unknown},
};

use crate::{
    Cause,
    cli::{
        debugger::Debugger,
        machine::{Machine, delay, duration},
    },
    exec::target::Target,
    options::{self, CAUSES, DEFAULT_DIRECTORY, Options},
    pool::job_count,
};

#[derive(Args)]
pub struct Flaky {
    /// Search for this much real time, such as 90s or 10m [default: 2m, unless --seeds is given].
    #[arg(long, value_name = "TIME", value_parser = duration)]
    pub(super) time: Option<Duration>,
    /// Make this many runs with disturbances. They are the same in each search on one date.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(..=u64::from(u32::MAX)))]
    pub(super) seeds: Option<u64>,
    /// Draw other runs.
    #[arg(long, default_value_t = 0)]
    pub(super) seed: u64,
    /// Search only the test with this name, or else those whose names contain it.
    #[arg(long, value_name = "NAME")]
    pub(super) test: Option<String>,
    /// Search only for these causes: race, wait, order, clock, random [default: all].
    #[arg(long, value_name = "CAUSES", value_delimiter = ',', value_parser = cause)]
    pub(super) causes: Vec<Cause>,
    /// Let a thread be late by up to this much [default: 2s].
    #[arg(long, value_name = "TIME", value_parser = delay)]
    pub(super) max_delay: Option<Duration>,
    /// Start on this day in UTC [default: tomorrow].
    #[arg(long, value_name = "YYYY-MM-DD")]
    pub(super) date: Option<Date>,
    /// Make this many runs at once [default: the number of cores].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=1_024))]
    pub(super) jobs: Option<u64>,
    /// Spend at most this much real time on the causes of all failures [default: 2m, or no limit with only --seeds].
    #[arg(long, value_name = "TIME", value_parser = duration)]
    pub(super) shrink_time: Option<Duration>,
    /// Take a test for hung after this much simulated time [default: 5m, or 1h for a command that counts as one test].
    #[arg(long, value_name = "TIME", value_parser = duration)]
    pub(super) timeout: Option<Duration>,
    /// Take the results from this JUnit file, or directory of them, which the command writes.
    #[arg(long, value_name = "PATH")]
    pub(super) results: Option<String>,
    /// Repeat the failure that a search has saved in this file. If it passes, search its test.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["test", "causes", "timeout", "results", "shard", "no_breakpoints", "read_only", "disk", "memory", "image", "Policy"])]
    pub(super) replay: Option<PathBuf>,
    #[command(flatten)]
    pub(super) debugger: Debugger,
    /// The directory of saved failures and of the report.
    #[arg(long, value_name = "DIR", default_value = DEFAULT_DIRECTORY)]
    pub(super) directory: PathBuf,
    /// Start the runner again for every run, without snapshots of earlier ones.
    #[arg(long)]
    pub(super) no_prefix_cache: bool,
    /// Print JSON.
    #[arg(long)]
    pub(super) json: bool,
    /// Print every test with its runs, and all details.
    #[arg(long, short)]
    pub(super) verbose: bool,
    #[command(flatten)]
    pub(super) policy: Policy,
    /// Make only part I of N of the runs, counting from 1.
    #[arg(long, value_name = "I/N", requires = "out", conflicts_with = "add_known")]
    pub(super) shard: Option<Shard>,
    /// Write the shard's result to this file, for `merge`.
    #[arg(long, value_name = "FILE", requires = "shard")]
    pub(super) out: Option<PathBuf>,
    #[command(flatten)]
    pub(super) machine: Machine,
    /// The command that runs the tests [default: as the project's files imply].
    #[arg(trailing_var_arg = true)]
    pub(super) command: Vec<String>,
}

/// The flags that decide which tests fail the command, and how CI learns of them. `merge` has them too.
#[derive(Args, Default, PartialEq)]
pub struct Policy {
    /// Do not fail for the tests and the errors that this file lists, one on each line [default: known.txt in the directory].
    #[arg(long, value_name = "FILE")]
    pub(super) known: Option<PathBuf>,
    /// Add the tests and the errors that would fail the command to that file.
    #[arg(long)]
    pub(super) add_known: bool,
    /// Do not fail for a flaky test that needs a thread to be at least this late, such as 500ms.
    #[arg(long, value_name = "TIME", value_parser = margin)]
    pub(super) tolerate: Option<Duration>,
    /// Also write the verdict on each test to this file, as JUnit XML.
    #[arg(long, value_name = "FILE")]
    pub(super) junit: Option<PathBuf>,
}

/// A bare number could mean milliseconds as well as seconds.
fn margin(text: &str) -> Result<Duration, &'static str> {
    parse_duration(text).ok_or("expected a time with its unit, such as 500ms or 1s")
}

fn cause(text: &str) -> Result<Cause, String> {
    let names = CAUSES.map(|cause| cause.to_string());
    let position = names.iter().position(|name| name.eq_ignore_ascii_case(text.trim()));
    position
        .map(|position| CAUSES[position])
        .ok_or_else(|| unknown("cause", text, names.iter().map(String::as_str)))
}

impl Flaky {
    pub(super) fn options(&self) -> Options {
        let target = Target {
            results: self.results.clone(),
            ..self.machine.target(&self.command, self.timeout)
        };
        let defaults = Options::new(target);
        Options {
            date: self.date,
            time: self.time,
            seeds: self.seeds,
            seed: self.seed,
            shard: self.shard.map_or(defaults.shard, |shard| options::Shard {
                index: u64::from(shard.index() - 1),
                count: u64::from(shard.count()),
            }),
            jobs: job_count(self.jobs),
            max_delay: self.max_delay.unwrap_or(defaults.max_delay),
            tolerance: self.policy.tolerate,
            causes: if self.causes.is_empty() {
                CAUSES.into()
            } else {
                self.causes.iter().copied().collect()
            },
            test: self.test.clone(),
            shrink_time: self.shrink_time,
            has_prefix_cache: !self.no_prefix_cache,
            directory: Some(self.directory.clone()),
            ..defaults
        }
    }
}

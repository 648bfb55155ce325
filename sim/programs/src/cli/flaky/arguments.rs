//! The flags of `flaky`.

use std::{path::PathBuf, time::Duration};

use clap::Args;
use harness::Date;

use crate::{
    cli::machine::{Machine, delay, duration},
    exec::{parallel::job_count, target::Target},
    flaky::{
        Cause,
        options::{CAUSES, DEFAULT_DIRECTORY, Options},
    },
    text::unknown,
};

#[derive(Args)]
pub(in crate::cli) struct Flaky {
    /// Search for this much real time, such as 90s or 10m [default: 2m, unless --seeds is given].
    #[arg(long, value_name = "TIME", value_parser = duration)]
    pub(super) time: Option<Duration>,
    /// Make this many runs with disturbances. They are the same in each search on one date.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=u64::from(u32::MAX)))]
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
    /// Spend at most this much real time on the causes of all failures [default: 2m].
    #[arg(long, value_name = "TIME", value_parser = duration)]
    pub(super) shrink_time: Option<Duration>,
    /// Take a test for hung after this much simulated time [default: 5m, or 1h for a command that counts as one test].
    #[arg(long, value_name = "TIME", value_parser = duration)]
    pub(super) timeout: Option<Duration>,
    /// Take the results from this JUnit file, or directory of them, which the command writes.
    #[arg(long, value_name = "PATH")]
    pub(super) results: Option<String>,
    /// Repeat the failure that a search has saved in this file, with the command in it.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["command", "time", "seeds", "seed", "test", "causes", "max_delay", "date", "timeout", "results", "Machine"])]
    pub(super) replay: Option<PathBuf>,
    /// The directory of saved failures and of the report.
    #[arg(long, value_name = "DIR", default_value = DEFAULT_DIRECTORY)]
    pub(super) directory: PathBuf,
    /// Print JSON.
    #[arg(long)]
    pub(super) json: bool,
    #[command(flatten)]
    pub(super) machine: Machine,
    /// The command that runs the tests [default: as the project's files imply].
    #[arg(trailing_var_arg = true)]
    pub(super) command: Vec<String>,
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
            jobs: job_count(self.jobs),
            max_delay: self.max_delay.unwrap_or(defaults.max_delay),
            causes: if self.causes.is_empty() {
                CAUSES.into()
            } else {
                self.causes.iter().copied().collect()
            },
            test: self.test.clone(),
            shrink_time: self.shrink_time.unwrap_or(defaults.shrink_time),
            directory: Some(self.directory.clone()),
            ..defaults
        }
    }
}

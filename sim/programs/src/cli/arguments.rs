//! The definition of the command line, from which the help, the man pages and the completions are generated.

use std::{path::PathBuf, time::Duration};

use clap::{ArgGroup, Args, Parser, Subcommand, value_parser};

use crate::operations::choice::Choice;

/// Tests a cluster of unmodified programs under simulated faults, deterministically.
///
/// Exits with 0 if the checks pass, 1 if one fails, and 2 if there is no verdict: after invalid usage, a mistake in the file,
/// or a program that cannot run. Start with `orrery-sim init`.
#[derive(Parser)]
#[command(name = "orrery-sim", version)]
pub(super) struct Cli {
    #[command(subcommand)]
    pub(super) command: Command,
}

#[derive(Subcommand)]
pub(super) enum Command {
    /// Write a commented test, and the small Python server that it runs.
    Init {
        /// The directory, which is created if it is missing.
        #[arg(default_value = ".")]
        directory: PathBuf,
    },
    /// Start the cluster without faults, and report whether it serves, repeats, and was refused anything.
    Doctor(Test),
    /// Replay the saved failures, run many seeds, and shrink the first that fails.
    Run(Run),
    /// Run one scenario or seed, and print its story.
    #[command(override_usage = "orrery-sim replay [OPTIONS] <FILE> <SCENARIO|--seed <SEED>>")]
    Replay(Replay),
    /// Minimize a failing scenario or seed.
    #[command(override_usage = "orrery-sim shrink [OPTIONS] <FILE> <SCENARIO|--seed <SEED>>")]
    Shrink {
        #[command(flatten)]
        test: Test,
        #[command(flatten)]
        source: Source,
    },
    /// Combine the results of all shards of a run into one verdict.
    Merge {
        #[command(flatten)]
        test: Test,
        /// The files that the shards wrote.
        #[arg(required = true)]
        shards: Vec<PathBuf>,
    },
    /// Check a recorded history: our JSON lines, or Jepsen's EDN or JSON.
    Check(Check),
    /// Print the completion script for a shell.
    Completions {
        /// The shell.
        shell: clap_complete::Shell,
    },
    /// Write the man pages.
    Man {
        /// The directory, which is created if it is missing.
        directory: PathBuf,
    },
}

#[derive(Args)]
pub(super) struct Test {
    /// The TOML file of the test.
    pub(super) file: PathBuf,
    /// The directory of saved failures and their reports [default: as the file sets it].
    #[arg(long, value_name = "DIR")]
    pub(super) directory: Option<PathBuf>,
    /// Print JSON.
    #[arg(long)]
    pub(super) json: bool,
    /// Also print every counter.
    #[arg(long, short)]
    pub(super) verbose: bool,
}

#[derive(Args)]
pub(super) struct Run {
    #[command(flatten)]
    pub(super) test: Test,
    /// Start no seed after this much real time, such as 90s or 10m [default: as the file sets it, or 2m if no number of seeds is set].
    #[arg(long, value_parser = duration, conflicts_with = "shard")]
    pub(super) time: Option<Duration>,
    /// Run this many seeds [default: as the file sets it, or as many as fit in the time].
    #[arg(long, value_parser = value_parser!(u64).range(1..=u64::from(u32::MAX)))]
    pub(super) seeds: Option<u64>,
    /// The first seed [default: 0].
    #[arg(long, value_name = "SEED", value_parser = value_parser!(u64).range(..=u64::MAX / 2))]
    pub(super) from: Option<u64>,
    /// Number of seeds to run in parallel [default: the number of cores].
    #[arg(long, value_parser = value_parser!(u16).range(1..=1024))]
    pub(super) jobs: Option<u16>,
    /// Go on after a failure, and list each distinct failure once.
    #[arg(long)]
    pub(super) keep_going: bool,
    /// Also write the verdict to this file, as JUnit XML.
    #[arg(long, value_name = "FILE")]
    pub(super) junit: Option<PathBuf>,
    /// Run only part I of N of the seeds, counting from 1.
    #[arg(long, value_name = "I/N", requires = "out", value_parser = shard)]
    pub(super) shard: Option<String>,
    /// Write the shard's result to this file, for `merge`.
    #[arg(long, value_name = "FILE", requires = "shard")]
    pub(super) out: Option<PathBuf>,
}

#[derive(Args)]
pub(super) struct Replay {
    #[command(flatten)]
    pub(super) test: Test,
    #[command(flatten)]
    pub(super) source: Source,
    /// Write the report of the run to this file.
    #[arg(long, value_name = "FILE")]
    pub(super) html: Option<PathBuf>,
    /// Write the event log to this file.
    #[arg(long, value_name = "FILE")]
    pub(super) log: Option<PathBuf>,
    /// Print the system calls of this node.
    #[arg(long, value_name = "NODE")]
    pub(super) calls: Option<String>,
    /// Copy each node's files, as they are when the run ends or fails, into this new directory.
    #[arg(long, value_name = "DIR")]
    pub(super) files: Option<PathBuf>,
}

#[derive(Args)]
#[command(group(ArgGroup::new("source").required(true).args(["seed", "scenario"])))]
pub(super) struct Source {
    /// A scenario file that a failure has saved.
    pub(super) scenario: Option<PathBuf>,
    /// A seed. If only one of its aimed runs fails, that run is taken.
    #[arg(long)]
    pub(super) seed: Option<u64>,
}

#[derive(Args)]
pub(super) struct Check {
    /// The file of the history. Its content determines its format.
    pub(super) history: PathBuf,
    #[command(flatten)]
    pub(super) choice: Choice,
    /// Draw a violation in this file [default: the history's path, and `.html`].
    #[arg(long, value_name = "FILE")]
    pub(super) html: Option<PathBuf>,
    /// Print JSON.
    #[arg(long)]
    pub(super) json: bool,
}

/// Parses a positive duration. A bare number counts seconds.
fn duration(text: &str) -> Result<Duration, &'static str> {
    let seconds = text.parse().ok().map(Duration::from_secs);
    let duration = seconds.or_else(|| humantime::parse_duration(text).ok());
    duration.filter(|duration| duration.as_secs() > 0).ok_or("expected at least 1s, such as 90s")
}

/// Validates a shard here, so that an error shows this program's usage.
fn shard(text: &str) -> Result<String, String> {
    let shard = text.parse::<harness::low_level::shard::Shard>();
    shard.map(|_| text.to_owned()).map_err(|error| error.to_string())
}

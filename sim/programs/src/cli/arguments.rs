//! The definition of the command line, from which the help, the man pages and the completions are generated.

use std::path::{Path, PathBuf};

use clap::{Args, Parser, Subcommand, ValueEnum};
use harness::{
    Date,
    arguments::{ReplayArgs, Source, SweepArgs},
};
use sim_flaky::cli::{
    exec::Exec,
    flaky::{Flaky, Policy},
};
use sim_history::Options;

/// Tests a cluster of unmodified programs under simulated faults, deterministically.
///
/// Exits with 0 if the checks pass, 1 if one fails, and 2 if there is no verdict: after invalid usage, a mistake in the file,
/// or a program that cannot run. After SIGINT or SIGTERM it exits with 130 or 143, unless a check has failed. Start with `orrery-sim demo` or `orrery-sim init`.
#[derive(Parser)]
#[command(name = "orrery-sim", version)]
pub(super) struct Cli {
    #[command(subcommand)]
    pub(super) command: Command,
}

#[derive(Subcommand)]
pub(super) enum Command {
    /// Run a built-in example to its shrunk failure.
    ///
    /// Keeps the example's files if they exist, so that you can fix the bug and run it again. A failure is expected, so it exits
    /// with 0 after either verdict.
    Demo {
        /// The directory in which each example gets a subdirectory.
        #[arg(
            long,
            value_name = "DIR",
            default_value = "orrery-demo",
            overrides_with = "directory"
        )]
        directory: PathBuf,
        /// The example to run.
        #[arg(long, value_name = "NAME", default_value = "shell")]
        example: Example,
    },
    /// Write a commented test: for a compose file, or with a small program that it runs.
    Init {
        /// The directory, which is created if it is missing.
        #[arg(default_value = ".")]
        directory: PathBuf,
        /// The example to write.
        #[arg(long, value_name = "NAME", default_value = "counter")]
        example: Example,
        /// Write orrery.toml for this compose file, instead of an example.
        #[arg(long, value_name = "FILE", conflicts_with = "example")]
        from: Option<PathBuf>,
    },
    /// Start the cluster without faults, and report whether it serves, repeats, and was refused anything.
    Doctor(Test),
    /// Replay the saved failures, run many seeds, and shrink the first that fails.
    Run(Run),
    /// Run one scenario or seed, and print its story.
    #[command(override_usage = "orrery-sim replay [OPTIONS] <FILE> <SCENARIO|--seed <SEED>>")]
    Replay {
        #[command(flatten)]
        test: Test,
        #[command(flatten)]
        replay: ReplayArgs,
    },
    /// Minimize a failing scenario or seed.
    #[command(override_usage = "orrery-sim shrink [OPTIONS] <FILE> <SCENARIO|--seed <SEED>>")]
    Shrink {
        #[command(flatten)]
        test: Test,
        #[command(flatten)]
        source: Source,
    },
    /// Combine the results of all shards of a run into one verdict, and shrink each distinct failure.
    ///
    /// The shards of `flaky` need no test's file before them.
    #[command(
        override_usage = "orrery-sim merge [OPTIONS] <FILE> <SHARDS>...\n       orrery-sim merge [OPTIONS] <SHARDS OF FLAKY>..."
    )]
    Merge(Merge),
    /// Find the flaky tests of a suite, with the cause and the rate of each.
    ///
    /// Runs the tests in a simulation, with late threads, other orders, boundaries of the calendar, other random numbers and
    /// races. Exits with 1 if it finds a new flaky test, with 2 if no test has passed, and otherwise with 130 or 143 after
    /// SIGINT or SIGTERM.
    Flaky(Box<Flaky>),
    /// Run one command on a simulated node, in a copy of the current directory or in an image.
    ///
    /// Passes on its input, its outputs and its exit code. Exits with 124 if it waits forever or times out, and with 2 if it has
    /// no verdict. `cargo test` and `go test` build once on this machine, and only their test programs are simulated.
    Exec(Exec),
    /// Check a recorded history: our JSON lines, or Jepsen's EDN, JSON, history.txt or log.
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

#[derive(Clone, Copy, ValueEnum)]
pub(super) enum Example {
    /// A replicated counter, with a built-in workload.
    Counter,
    /// A bank on PostgreSQL, with a set-up, a job and a check.
    Bank,
    /// Orders with an outbox and a queue.
    Outbox,
    /// A command-line tool that saves a file.
    Tool,
    /// Unmodified Redis, which loses a write in a power failure.
    Redis,
    /// A shell script that replaces a file. It needs nothing installed.
    Shell,
}

#[derive(Args)]
pub(super) struct Test {
    /// The TOML file of the test, or a compose file.
    pub(super) file: PathBuf,
    /// The directory of saved failures and their reports [default: as the file sets it].
    #[arg(long, value_name = "DIR")]
    pub(super) directory: Option<PathBuf>,
    /// Print JSON.
    #[arg(long)]
    pub(super) json: bool,
    /// Start the seeds on this day in UTC [default: as the file or the shards set it, or tomorrow].
    #[arg(long, value_name = "YYYY-MM-DD")]
    pub(super) date: Option<Date>,
    /// Run this service of a compose file as the test, after the faults: it must exit with 0 [default: as the file sets it].
    #[arg(long, value_name = "SERVICE")]
    pub(super) exit_code_from: Option<String>,
    /// Start every run afresh, without snapshots of earlier ones.
    #[arg(long)]
    pub(super) no_prefix_cache: bool,
    /// Also print every counter, or in a replay every event.
    #[arg(long, short)]
    pub(super) verbose: bool,
}

#[derive(Args)]
pub(super) struct Merge {
    #[command(flatten)]
    pub(super) test: Test,
    /// The files that the shards wrote.
    pub(super) shards: Vec<PathBuf>,
    #[command(flatten, next_help_heading = "For the shards of flaky")]
    pub(super) policy: Policy,
}

/// The help of the shared flags whose defaults come from the file.
const TIME_HELP: &str = "Start no seed after this much real time, such as 90s or 10m [default: as the file sets it, or 2m if no number of seeds is set]";
const SEEDS_HELP: &str =
    "Run this many seeds [default: as the file sets it, or as many as fit in the time]";

#[derive(Parser)]
#[command(mut_arg("time", |time| time.help(TIME_HELP)))]
#[command(mut_arg("seeds", |seeds| seeds.help(SEEDS_HELP)))]
pub(super) struct Run {
    #[command(flatten)]
    pub(super) test: Test,
    #[command(flatten)]
    pub(super) sweep: SweepArgs,
    /// Go on after a failure, and list each distinct failure once.
    #[arg(long)]
    pub(super) keep_going: bool,
}

impl Run {
    /// Returns the arguments of `run FILE`.
    pub(super) fn with_defaults(file: &Path) -> Self {
        Self::parse_from(["run".as_ref(), "--".as_ref(), file.as_os_str()])
    }
}

#[derive(Args)]
pub(super) struct Check {
    /// The file of the history, or - for the standard input. Its content determines its format.
    pub(super) history: PathBuf,
    #[command(flatten)]
    pub(super) options: Options,
    /// Draw a violation in this file [default: the history's path, and `.html`].
    #[arg(long, value_name = "FILE")]
    pub(super) html: Option<PathBuf>,
    /// Print JSON.
    #[arg(long)]
    pub(super) json: bool,
}

//! The arguments of the command line. `orrery-sim` embeds those of each command in its own.

use std::{
    ffi::OsString,
    path::PathBuf,
    time::{Duration, SystemTime},
};

use clap::{ArgGroup, Args, Parser, Subcommand};
use sim_engine::{
    explore::shard::Shard,
    input::date::Date,
    util::duration::{parse_duration, parse_seconds_or_duration},
};

/// Simulates the system under faults, and checks it. Without a command, runs a sweep.
///
/// Exits with 0 if the checks pass, 1 if one fails, 2 if there is no verdict, and 130 or 143 if SIGINT or SIGTERM ends it first.
#[derive(Parser)]
#[command(args_conflicts_with_subcommands = true)]
struct Cli {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    sweep: SweepArgs,
    /// Print JSON.
    #[arg(long, global = true)]
    json: bool,
    /// Go on after a failure, and list each distinct failure once.
    #[arg(long, global = true)]
    keep_going: bool,
    /// Also print every counter, and every event in a story of programs.
    #[arg(long, short, global = true)]
    verbose: bool,
    /// Start the clocks of programs on this day in UTC [default: as the program sets it, or tomorrow].
    #[arg(long, global = true, value_name = "YYYY-MM-DD")]
    date: Option<Date>,
}

/// A command, with its own arguments.
#[derive(Subcommand)]
#[non_exhaustive]
pub enum Command {
    /// Replay the regressions, run many seeds, and shrink the first that fails.
    Sweep(SweepArgs),
    /// Run one seed or scenario file, and print its story.
    Replay(ReplayArgs),
    /// Minimize a failing seed or scenario file.
    Shrink(Source),
    /// Combine the results of all shards of a sweep into one verdict, and shrink each distinct failure.
    Merge {
        /// The files that the shards wrote.
        #[arg(required = true)]
        files: Vec<PathBuf>,
    },
    /// Run the cluster without faults, and report whether it serves, repeats, and was refused anything.
    Doctor,
}

/// The arguments of a replay.
#[derive(Args)]
#[command(group(ArgGroup::new("export").multiple(true).args(["files", "logs", "pcap", "cores", "gdb"])))]
#[command(group(ArgGroup::new("inspection").args(["cores", "gdb"])))]
pub struct ReplayArgs {
    #[command(flatten)]
    pub(super) source: Source,
    /// Write the report of the run to this file.
    #[arg(long, value_name = "FILE")]
    pub(super) html: Option<PathBuf>,
    /// Write the event log to this file.
    #[arg(long, value_name = "FILE")]
    pub(super) log: Option<PathBuf>,
    /// Copy each node's files, as they are when the run ends or fails, into this new directory.
    #[arg(long, value_name = "DIR")]
    pub(super) files: Option<PathBuf>,
    /// Print the system calls of this node's program before the story.
    #[arg(long, value_name = "NODE")]
    pub(super) calls: Option<String>,
    /// Write the output of each node's programs into this new directory.
    #[arg(long, value_name = "DIR")]
    pub(super) logs: Option<PathBuf>,
    /// Write the packets of the programs to this file, for Wireshark.
    #[arg(long, value_name = "FILE")]
    pub(super) pcap: Option<PathBuf>,
    /// Write core files for gdb into this new directory: at a fatal signal, and otherwise when the run stops or ends.
    #[arg(long, value_name = "DIR")]
    pub(super) cores: Option<PathBuf>,
    /// Debug a program of the run in gdb, forward and backward. With a port, only listen on loopback, for an editor or another debugger.
    #[arg(long, value_name = "PORT", num_args = 0..=1, require_equals = true, conflicts_with_all = ["files", "logs", "pcap"])]
    pub(super) gdb: Option<Option<u16>>,
    /// Debug, or write the core files of, only this node or role.
    #[arg(long, value_name = "NODE", requires = "inspection")]
    pub(super) node: Option<String>,
    /// Debug the process with this id, or of the program with this name.
    #[arg(long, value_name = "NAME|ID", requires = "gdb", conflicts_with_all = ["files", "logs", "pcap", "cores"])]
    pub(super) process: Option<String>,
    /// Start the debugger, or take the cores, files, logs and packets, just before this time of the story, such as 4532.113 or 4s.
    #[arg(long, value_name = "MS", requires = "export", value_parser = story_time)]
    pub(super) stop_at: Option<Duration>,
    /// Do so just before the fault that has this number in the story.
    #[arg(long, value_name = "N", requires = "export", conflicts_with = "stop_at")]
    pub(super) stop_before_fault: Option<usize>,
    /// Do so just before the operation that the story calls `op N`.
    #[arg(long, value_name = "N", requires = "export", conflicts_with_all = ["stop_at", "stop_before_fault"])]
    pub(super) stop_before_operation: Option<usize>,
}

/// The arguments of a sweep.
#[derive(Args)]
pub struct SweepArgs {
    /// Start no seed after this much real time, such as 90s or 10m [default: as the program sets it].
    #[arg(long, value_parser = time_limit)]
    pub(super) time: Option<Duration>,
    /// Number of seeds [default: as the program sets it].
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=u64::from(u32::MAX)))]
    pub seeds: Option<u64>,
    /// The first seed.
    #[arg(long, visible_alias = "seed", value_name = "SEED", default_value_t = 0, value_parser = clap::value_parser!(u64).range(..=u64::MAX / 2))]
    pub(super) from: u64,
    /// Number of seeds to run in parallel [default: the number of cores].
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub(super) jobs: Option<u16>,
    /// Run only part I of N of the seeds, counting from 1.
    #[arg(long, value_name = "I/N", requires = "out")]
    pub shard: Option<Shard>,
    /// Write the shard's result to this file, for `merge`.
    #[arg(long, value_name = "FILE", requires = "shard")]
    pub(super) out: Option<PathBuf>,
    /// Save the shard's progress in its file as it goes, and continue from that file if it exists.
    #[arg(long, requires = "shard")]
    pub(super) resume: bool,
    /// Also write the verdict to this file, as JUnit XML.
    #[arg(long, value_name = "FILE")]
    pub(super) junit: Option<PathBuf>,
    /// Write the page of the sweep to this file [default for programs: sweep.html, beside the saved failures].
    #[arg(long, value_name = "FILE", conflicts_with = "shard")]
    pub(super) html: Option<PathBuf>,
}

/// The run to replay or shrink.
#[derive(Args)]
#[command(group(ArgGroup::new("source").required(true).args(["seed", "scenario"])))]
pub struct Source {
    /// A scenario file that a failure has saved.
    pub(super) scenario: Option<PathBuf>,
    /// The seed. If only one of its aimed runs fails, that run is taken.
    #[arg(long)]
    pub(super) seed: Option<u64>,
}

/// A parsed command line.
#[non_exhaustive]
pub struct Invocation {
    pub(super) command: Command,
    /// Whether to print JSON.
    pub json: bool,
    /// Whether to go on after a failure.
    pub keep_going: bool,
    /// Whether to print every counter.
    pub verbose: bool,
    /// The day on which the seeds of programs start, in place of the simulation's own.
    pub date: Option<Date>,
    /// The words that run it again, from which the command that continues it is made. By default, those of the process.
    pub words: Vec<OsString>,
    pub(super) began: SystemTime,
}

impl Invocation {
    /// Returns whether it replays a seed to look into its programs.
    #[doc(hidden)]
    pub fn inspects_seed(&self) -> bool {
        !self.reads_scenario() && self.replay().is_some_and(ReplayArgs::inspects_programs)
    }

    /// Creates the invocation of a command, without flags.
    pub fn new(command: Command) -> Self {
        let words = std::env::args_os().collect();
        Self {
            command,
            json: false,
            keep_going: false,
            verbose: false,
            date: None,
            words,
            began: SystemTime::now(),
        }
    }

    /// Parses arguments, of which the first is the program's name. Exits with 2 on invalid usage.
    pub(super) fn parse(arguments: Vec<OsString>) -> Self {
        let Cli { command, sweep, json, keep_going, verbose, date } = Cli::parse_from(arguments);
        Self {
            json,
            keep_going,
            verbose,
            date,
            ..Self::new(command.unwrap_or(Command::Sweep(sweep)))
        }
    }

    /// Returns the arguments of the sweep, if the command is one.
    pub(super) fn sweep(&self) -> Option<&SweepArgs> {
        if let Command::Sweep(args) = &self.command { Some(args) } else { None }
    }

    /// Returns whether the command has results to save if a signal interrupts it.
    pub(super) fn catches_signals(&self) -> bool {
        matches!(self.command, Command::Sweep(_) | Command::Shrink(_) | Command::Merge { .. })
    }

    /// Returns whether the command generates no run, because it reads one from a file.
    pub(super) fn reads_scenario(&self) -> bool {
        self.scenario().is_some()
    }

    pub(super) fn scenario(&self) -> Option<&PathBuf> {
        match &self.command {
            Command::Replay(ReplayArgs { source, .. }) | Command::Shrink(source) => {
                source.scenario.as_ref()
            }
            _ => None,
        }
    }

    /// Returns the arguments of the replay, if the command is one.
    pub(super) fn replay(&self) -> Option<&ReplayArgs> {
        if let Command::Replay(args) = &self.command { Some(args) } else { None }
    }
}

/// Parses a time of a story. A bare number is in milliseconds.
pub fn story_time(text: &str) -> Result<Duration, &'static str> {
    let time = parse_duration(text).or_else(|| parse_duration(&format!("{text}ms")));
    time.ok_or("expected milliseconds as in the story, such as 4532.113, or a time such as 4s")
}

fn time_limit(text: &str) -> Result<Duration, &'static str> {
    let limit = parse_seconds_or_duration(text).filter(|limit| limit.as_secs() > 0);
    limit.ok_or("expected at least 1s, such as 90s")
}

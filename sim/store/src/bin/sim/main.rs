//! `cargo sim`: runs seeded cluster simulations, and replays and shrinks failing ones.

mod args;
mod mix;
mod page;
mod replay;
mod report;
mod sweep;

use std::{path::PathBuf, process::ExitCode, time::Duration};

use clap::{Parser, Subcommand};
use sim::{commands::shrink, generate};
use sim_engine::low_level::{panics, shrink::Budget, text};

use self::{
    args::{WhichArgs, jobs_or_cores},
    replay::ReplayArgs,
    sweep::{MergeArgs, SweepArgs},
};

/// Simulates Orrery clusters under faults, one for each seed, and checks the store's guarantees.
///
/// Without options that select seeds or scenarios, it runs a mix: plain, dense, focused, aimed and full-server seeds, edge
/// cases, and a few large clusters.
#[derive(Parser)]
#[command(name = "cargo sim", version, args_conflicts_with_subcommands = true)]
struct Cli {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    sweep: SweepArgs,
}

#[derive(Subcommand)]
enum Command {
    /// Run one seed or scenario file, and print its story (a readable trace).
    Replay(ReplayArgs),
    /// Combine the shards of a sweep into one report and verdict, and shrink each distinct failure.
    Merge(MergeArgs),
    /// Minimize a failing scenario, keeping the violated property.
    Shrink {
        #[command(flatten)]
        which: WhichArgs,
        /// Time limit, in seconds or with a unit.
        #[arg(long, default_value = "60s", value_parser = args::time_limit)]
        budget: Duration,
        /// Number of scenarios to run in parallel [default: the number of cores].
        #[arg(long, value_parser = clap::value_parser!(u16).range(1..=1024))]
        jobs: Option<u16>,
        /// Write the minimized scenario to this file [default: in target/shrunk].
        #[arg(long)]
        save: Option<PathBuf>,
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Plant known bugs one at a time, and measure how soon each is found.
    #[cfg(feature = "bugs")]
    Bugs(planted::Options),
}

fn main() -> ExitCode {
    panics::quiet_panics();
    let cli = Cli::parse();

    // Each command returns whether it passed, or an error if it could not run.
    let result = match cli.command {
        None => return sweep::run(&cli.sweep).unwrap_or_else(report_error),
        Some(Command::Replay(args)) => replay::run(&args),
        Some(Command::Merge(args)) => sweep::merge(&args),
        Some(Command::Shrink { which, budget, jobs, save, json }) => {
            let budget = Budget { time: budget, jobs: jobs_or_cores(jobs) };
            which.scenario().and_then(|(world, scenario)| {
                if let Some(reason) = generate::unfair(&scenario) {
                    anyhow::bail!(
                        "this scenario exceeds the fault budget, so no guarantee applies: {reason}"
                    );
                }
                shrink::command(world, &scenario, budget, save, json)
            })
        }
        #[cfg(feature = "bugs")]
        Some(Command::Bugs(options)) => options.run(),
    };

    result.map_or_else(report_error, sweep::exit_code)
}

fn report_error(error: anyhow::Error) -> ExitCode {
    text::print_stderr(&format!("error: {error:#}"));
    ExitCode::from(2)
}

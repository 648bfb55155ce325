//! Runs a command, and turns its outcome into the exit code.

use std::process::ExitCode;

use clap::{CommandFactory as _, Parser as _};
use harness::arguments::Command as SimCommand;

use super::{
    arguments::{Cli, Command},
    check, demo, exec, flaky, init, init_from, manual, simulate,
};
use crate::exec::runner::run_as_hook;

/// Runs `orrery-sim` with the arguments of the process.
pub fn main() -> ExitCode {
    let outcome = run_as_hook().unwrap_or_else(|| run(Cli::parse().command));

    outcome.unwrap_or_else(|error| {
        harness::low_level::text::print_stderr(&format!("error: {error}"));
        ExitCode::from(2)
    })
}

fn run(command: Command) -> Result<ExitCode, String> {
    let succeeded = |()| ExitCode::SUCCESS;
    match command {
        Command::Demo { directory, example } => demo::run(&directory, example),
        Command::Init { directory, from: Some(compose), .. } => {
            init_from::run(&directory, &compose).map(succeeded)
        }
        Command::Init { directory, example, from: None } => {
            init::run(&directory, example).map(succeeded)
        }
        Command::Doctor(test) => simulate::command(&test, SimCommand::Doctor),
        Command::Run(run) => simulate::run(run, simulate::PROGRAM, std::env::args_os().collect()),
        Command::Replay { test, replay } => simulate::command(&test, SimCommand::Replay(replay)),
        Command::Shrink { test, source } => simulate::command(&test, SimCommand::Shrink(source)),
        Command::Merge { test, shards } => {
            simulate::command(&test, SimCommand::Merge { files: shards })
        }
        Command::Flaky(arguments) => flaky::run(&arguments),
        Command::Exec(arguments) => exec::run(&arguments),
        Command::Check(arguments) => check::run(&arguments),
        Command::Completions { shell } => manual::completions(Cli::command(), shell).map(succeeded),
        Command::Man { directory } => manual::man_pages(Cli::command(), &directory).map(succeeded),
    }
}

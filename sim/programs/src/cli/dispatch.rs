//! Runs a command, and turns its outcome into the exit code.

use std::{path::Path, process::ExitCode};

use clap::{CommandFactory as _, Parser as _};
use harness::{Conclusion, arguments::Command as SimCommand};
use sim_flaky::{
    cli::{exec, flaky},
    options::DEFAULT_DIRECTORY,
};
use sim_image::text::file_name;

use super::{
    arguments::{Cli, Command, Merge},
    check, demo, init, init_from, manual, simulate,
};

/// Runs `orrery-sim` with the arguments of the process.
pub fn main() -> ExitCode {
    let outcome = run(Cli::parse().command);

    outcome.unwrap_or_else(|error| {
        harness::low_level::text::print_stderr(&format!("error: {error}"));
        Conclusion::NoVerdict.into()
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
        Command::Doctor(test) => Ok(simulate::command(&test, SimCommand::Doctor)),
        Command::Run(run) => {
            Ok(simulate::run(run, simulate::PROGRAM, std::env::args_os().collect()))
        }
        Command::Replay { test, replay } => {
            Ok(simulate::command(&test, SimCommand::Replay(replay)))
        }
        Command::Shrink { test, source } => {
            Ok(simulate::command(&test, SimCommand::Shrink(source)))
        }
        Command::Merge(arguments) => merge(arguments),
        Command::Flaky(arguments) => flaky::run(&arguments),
        Command::Exec(arguments) => exec::run(&arguments),
        Command::Check(arguments) => check::run(&arguments),
        Command::Completions { shell } => manual::completions(Cli::command(), shell).map(succeeded),
        Command::Man { directory } => manual::man_pages(Cli::command(), &directory).map(succeeded),
    }
}

/// The content of the files decides whose shards they are.
fn merge(Merge { test, shards, policy }: Merge) -> Result<ExitCode, String> {
    let files = [std::slice::from_ref(&test.file), &shards].concat();
    if files.iter().any(|file| flaky::is_shard(file)) {
        if test.exit_code_from.is_some() {
            return Err("the shards of `flaky` do not take --exit-code-from".into());
        }
        let outputs = flaky::Outputs {
            policy: &policy,
            directory: test.directory.as_deref().unwrap_or(Path::new(DEFAULT_DIRECTORY)),
            is_json: test.json,
            is_verbose: test.verbose,
        };
        return flaky::merge(&files, test.date, &outputs);
    }

    let file = file_name(&test.file);
    if policy != flaky::Policy::default() {
        return Err(format!(
            "only the shards of `flaky` take --known, --add-known, --tolerate and --junit, and {file} is missing or is not one"
        ));
    }
    if shards.is_empty() {
        return Err(format!(
            "{file} is not a shard of `flaky`, so `merge` needs the files of the shards after it"
        ));
    }
    Ok(simulate::command(&test, SimCommand::Merge { files: shards }))
}

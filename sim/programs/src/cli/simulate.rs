//! The commands that run a cluster. Each loads the file, and passes its arguments to the harness.

use std::{ffi::OsString, process::ExitCode, time::Duration};

use harness::{
    Roles, Sim,
    arguments::{Command, Invocation},
};
use sim_image::text::{print, shell_word};

use super::arguments::{Run, Test};
use crate::{config::load, web::exploration::Findings};

/// The name of the installed program.
pub(super) const PROGRAM: &str = "orrery-sim";

/// The real time of a sweep that has no other limit.
const DEFAULT_TIME: Duration = Duration::from_secs(120);

/// The number of seeds of a sweep that only its time limits.
const MAX_SEEDS: u64 = 1_000_000;

/// Runs a command that needs nothing from the file's budget.
pub(super) fn command(test: &Test, command: Command) -> ExitCode {
    let describes_load = matches!(command, Command::Doctor);
    let invocation = invocation_of(command, test);

    let sim = load(&test.file, test.exit_code_from.as_deref()).and_then(|loaded| {
        // The calls, the log or the core of a program that does not start show why, and need no load.
        let mut explored = loaded.explore(&invocation);
        if explored.is_err() && invocation.inspects_seed() {
            explored = Ok(None);
        }
        if describes_load {
            describe_load(&explored, test)?;
        }
        loaded.into_sim(&explored)
    });
    invoke(sim, test, invocation, PROGRAM)
}

/// Runs a sweep. The command that replays its failure starts with `program`, and `words` run the sweep again.
pub(super) fn run(
    Run { test, sweep, keep_going }: Run,
    program: &str,
    words: Vec<OsString>,
) -> ExitCode {
    let asked_seeds = sweep.seeds;
    let is_shard = sweep.shard.is_some();
    let mut invocation = invocation_of(Command::Sweep(sweep), &test);
    invocation.keep_going = keep_going;
    invocation.words = words;

    let sim = load(&test.file, test.exit_code_from.as_deref()).and_then(|loaded| {
        let seeds = asked_seeds.or(loaded.seeds);
        if seeds.is_none() && is_shard {
            return Err(
                "shards divide a number of seeds; set --seeds, or `seeds` in [budget]".into()
            );
        }

        // `--seeds` asks for that many, so only `--time` may end them early. The harness applies that flag.
        let time = loaded.time.or(seeds.is_none().then_some(DEFAULT_TIME));
        let time = time.filter(|_| asked_seeds.is_none());

        let explored = loaded.explore(&invocation);
        describe_load(&explored, &test)?;
        let sim = loaded.into_sim(&explored)?.seeds(seeds.unwrap_or(MAX_SEEDS));
        Ok(time.into_iter().fold(sim, Sim::time_limit))
    });
    invoke(sim, &test, invocation, program)
}

fn invocation_of(command: Command, test: &Test) -> Invocation {
    let mut invocation = Invocation::new(command);
    invocation.date = test.date;
    invocation.json = test.json;
    invocation.verbose = test.verbose;
    invocation
}

/// Prints what an exploration has found, if it has found a load. JSON has the standard output to itself.
fn describe_load(explored: &Result<Option<Findings>, String>, test: &Test) -> Result<(), String> {
    match explored {
        Ok(Some(findings)) if !findings.apis.is_empty() && !test.json => {
            print(&findings.describe())
        }
        _ => Ok(()),
    }
}

/// Runs a command. The harness also reports a mistake in the file, so that its JSON and its JUnit have that verdict too.
fn invoke(
    sim: Result<Sim<Roles>, String>,
    test: &Test,
    invocation: Invocation,
    program: &str,
) -> ExitCode {
    let mut sim = sim.unwrap_or_else(|mistake| Sim::cluster().with_mistake(mistake));

    let mut replay = format!("{program} replay {}", shell_word(&test.file));
    if let Some(service) = &test.exit_code_from {
        replay += &format!(" --exit-code-from={}", shell_word(service.as_ref()));
    }
    sim = sim.replay_command(replay);
    if let Some(directory) = &test.directory {
        sim = sim.directory(directory);
    }

    sim.prefix_cache(!test.no_prefix_cache).invoke(invocation)
}

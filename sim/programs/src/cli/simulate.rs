//! The commands that run a cluster. Each loads the file, and forwards to the harness's command line.

use std::{ffi::OsString, path::PathBuf, process::ExitCode, time::Duration};

use harness::{Roles, Sim};

use super::arguments::{Replay, Run, Source, Test};
use crate::{
    config::{Loaded, load},
    text::shell_word,
};

/// The real time of a sweep that has no other limit.
const DEFAULT_TIME: Duration = Duration::from_secs(120);

/// The number of seeds of a sweep that only its time limits.
const MAX_SEEDS: u64 = 1_000_000;

pub(super) fn doctor(test: &Test) -> Result<ExitCode, String> {
    Ok(Forwarded::new("doctor").run(load(&test.file)?.sim, test))
}

pub(super) fn run(run: &Run) -> Result<ExitCode, String> {
    let Loaded { mut sim, time, seeds } = load(&run.test.file)?;
    let seeds = run.seeds.or(seeds);
    if seeds.is_none() && run.shard.is_some() {
        return Err("shards divide a number of seeds; set --seeds, or `seeds` in [budget]".into());
    }

    sim = sim.seeds(seeds.unwrap_or(MAX_SEEDS));
    if let Some(time) = run.time.or(time).or(seeds.is_none().then_some(DEFAULT_TIME)) {
        sim = sim.time_limit(time);
    }

    let command = Forwarded::new("sweep")
        .option("from", run.from.map(|seed| seed.to_string()))
        .option("jobs", run.jobs.map(|jobs| jobs.to_string()))
        .option("junit", run.junit.as_ref())
        .option("shard", run.shard.as_ref())
        .option("out", run.out.as_ref())
        .flag("keep-going", run.keep_going);
    Ok(command.run(sim, &run.test))
}

pub(super) fn replay(replay: &Replay) -> Result<ExitCode, String> {
    let command = Forwarded::new("replay")
        .option("html", replay.html.as_ref())
        .option("log", replay.log.as_ref())
        .option("calls", replay.calls.as_ref())
        .option("files", replay.files.as_ref())
        .source(&replay.source);
    Ok(command.run(load(&replay.test.file)?.sim, &replay.test))
}

pub(super) fn shrink(test: &Test, source: &Source) -> Result<ExitCode, String> {
    Ok(Forwarded::new("shrink").source(source).run(load(&test.file)?.sim, test))
}

pub(super) fn merge(test: &Test, shards: &[PathBuf]) -> Result<ExitCode, String> {
    let command = Forwarded { paths: shards.to_vec(), ..Forwarded::new("merge") };
    Ok(command.run(load(&test.file)?.sim, test))
}

/// A command of the harness.
struct Forwarded {
    words: Vec<OsString>,
    paths: Vec<PathBuf>,
}

impl Forwarded {
    fn new(command: &str) -> Self {
        Self { words: vec!["orrery-sim".into(), command.into()], paths: Vec::new() }
    }

    fn flag(mut self, name: &str, is_set: bool) -> Self {
        self.words.extend(is_set.then(|| format!("--{name}").into()));
        self
    }

    fn option(mut self, name: &str, value: Option<impl Into<OsString>>) -> Self {
        if let Some(value) = value {
            // One word, so that a value may start with a dash.
            let mut word = OsString::from(format!("--{name}="));
            word.push(value.into());
            self.words.push(word);
        }
        self
    }

    fn source(mut self, source: &Source) -> Self {
        self.paths.extend(source.scenario.clone());
        self.option("seed", source.seed.map(|seed| seed.to_string()))
    }

    fn run(self, mut sim: Sim<Roles>, test: &Test) -> ExitCode {
        sim = sim.replay_command(format!("orrery-sim replay {}", shell_word(&test.file)));
        if let Some(directory) = &test.directory {
            sim = sim.directory(directory);
        }

        let Self { mut words, paths } = self.flag("json", test.json).flag("verbose", test.verbose);
        words.push("--".into());
        words.extend(paths.into_iter().map(OsString::from));
        sim.main_with(words)
    }
}

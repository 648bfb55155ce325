//! The search for a planted bug. Each engine runs the same command that a developer would.

use std::{
    fs,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};
use serde_json::Value;
use sim_engine::low_level::text::count;

use crate::{
    engine::{Engine, Found, MAX_SEEDS, Replay, Shrunk},
    patch::Bug,
    process,
    programs::{Program, Programs},
    witness::{Witness, model_violation, violation},
};

/// The time limit for one sweep or exploration.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(3_600);
/// The time budget for shrinking a failing scenario, in seconds.
const SHRINK_BUDGET_SECS: &str = "3";
/// A sweep of this many seeds takes seconds. A stored witness would save little, and go stale.
const MAX_SEEDS_WITHOUT_WITNESS: u64 = 20;

/// The flags of a sweep, its first seed and its number of seeds.
type Stage = (&'static str, u64, u64);

/// Plain, dense and focused seeds alternate, because each kind is quick to find some bugs that the other is slow to find.
const NODE_STAGES: &[Stage] = &[
    ("", 0, 100),
    ("--dense", 0, 1_000),
    ("--focused", 0, 2_000),
    ("--focused --edge-cases", 0, 1_000),
    ("--focused --zones", 0, 400),
    ("--zones", 0, 100),
    ("", 100, MAX_SEEDS - 100),
    ("--focused", 2_000, 18_000),
];
const SERVER_STAGES: &[Stage] = &[
    ("--world full --focused", 0, 100),
    ("--runbook", 0, 100),
    ("--world full", 0, 20),
    ("--world full --focused --edge-cases", 0, 52),
    ("--world full --focused --zones", 0, 40),
    ("--world full --focused", 100, 900),
    ("--world full", 20, 980),
    ("--runbook", 100, 900),
];

/// The search for one bug.
pub struct Search<'a> {
    pub programs: &'a Programs,
    pub bug: &'a Bug,
    /// The directory of the stored witnesses.
    pub witnesses: &'a Path,
}

impl Search<'_> {
    /// Confirms the stored witness. If a bug of the simulation has none, its witness is the first seed that fails.
    pub fn run_quickly(&self, engine: Engine) -> Result<Found> {
        let Self { programs, bug, witnesses } = *self;
        let stored = Witness::of(bug, engine, witnesses);
        if matches!(&stored, Witness::Scenario(file, _) if !file.exists()) {
            let (Found { effort, seconds, .. }, flags) = self.sweep(engine)?;
            let found = Witness::Seed(&flags).confirm(programs, bug).context(flags.clone())?;
            return Ok(Found { effort, seconds, ..found });
        }

        let found = stored.confirm(programs, bug).context("stale witness")?;
        Ok(Found { effort: "witness".into(), ..found })
    }

    /// Returns the first failure, which is confirmed as a witness. If the stored witness is stale or missing, the new one takes
    /// its place, unless a few seeds have found the bug.
    pub fn run(&self, engine: Engine) -> Result<Found> {
        let Self { programs, bug, witnesses } = *self;
        let scratch = tempfile::tempdir()?;
        let witness = Witness::of(bug, engine, scratch.path());
        let (found, file) = match &witness {
            Witness::Scenario(file, _) => (self.simulate(engine, file)?, file),
            Witness::Counterexample(file) => (self.explore(file)?, file),
            Witness::Seed(_) | Witness::Tests(..) => return witness.confirm(programs, bug),
        };
        if matches!(witness, Witness::Scenario(..)) && found.shrunk.is_none() {
            return Ok(found);
        }

        // A witness that fails without its bug may show a real one, so its file stays.
        if let Err(error) = witness.confirm(programs, bug) {
            let _ = scratch.keep();
            return Err(error.context(format!("{}, after {}", file.display(), found.effort)));
        }

        let stored = Witness::of(bug, engine, witnesses);
        if let (Err(_), Some(path)) = (stored.confirm(programs, bug), stored.file()) {
            if found.seeds.is_none_or(|seeds| seeds > MAX_SEEDS_WITHOUT_WITNESS) {
                self.store(file, path)?;
            } else if path.exists() {
                fs::remove_file(path)
                    .with_context(|| format!("cannot remove {}", path.display()))?;
            }
        }
        Ok(found)
    }

    /// Copies a new witness to its place among the stored ones.
    fn store(&self, file: &Path, path: &Path) -> Result<()> {
        // The comments name the commit, which would make equal witnesses differ.
        let text = fs::read_to_string(file)?;
        let lines = text.split_inclusive('\n').filter(|line| !line.starts_with("// at "));
        fs::create_dir_all(self.witnesses)
            .and_then(|()| fs::write(path, lines.collect::<String>()))
            .with_context(|| format!("cannot write {}", path.display()))
    }

    /// Sweeps until a seed fails, and saves its shrunk scenario.
    fn simulate(&self, engine: Engine, file: &Path) -> Result<Found> {
        let (found, flags) = self.sweep(engine)?;
        // The watchdog ends the process, so such a run cannot be shrunk.
        let is_runaway = found.properties().next() == Some("runaway");
        let shrunk = if is_runaway { None } else { Some(self.shrink(&flags, file)?) };
        Ok(Found { shrunk, ..found })
    }

    /// Sweeps until a seed fails. Returns its failure, and the flags that select it.
    fn sweep(&self, engine: Engine) -> Result<(Found, String)> {
        let flags = |(flags, from, seeds): Stage| format!("{flags} --from {from} --seeds {seeds}");
        let stages = if engine == Engine::Servers { SERVER_STAGES } else { NODE_STAGES };
        let sweeps = if engine == Engine::Mix {
            vec![String::new()]
        } else {
            stages.iter().copied().map(flags).collect()
        };
        let mut seeds = 0;
        let mut seconds = 0.0;
        for flags in sweeps {
            let mut sweep = self.programs.command(Program::Sim, Some(self.bug));
            sweep.arg("--stop-at-first").args(flags.split_whitespace());
            let swept = process::json(&mut sweep, SEARCH_TIMEOUT)?;
            seeds += number(&swept, "seeds")?;
            seconds += swept["cpu_seconds"].as_f64().unwrap_or(0.0);
            let first = &swept["failed"][0];
            if let Some(found) = violation(first) {
                let replay = first["replay"].as_str().and_then(|it| it.split_once(" replay "));
                let flags = replay.context("missing replay command")?.1;
                let effort = count(seeds, "seed");
                return Ok((Found { effort, seeds: Some(seeds), seconds, ..found }, flags.into()));
            }
        }
        anyhow::bail!("{} pass", count(seeds, "seed"))
    }

    /// Shrinks the scenario that these flags select.
    fn shrink(&self, flags: &str, file: &Path) -> Result<Shrunk> {
        let started = Instant::now();
        let mut command = self.programs.command(Program::Sim, Some(self.bug));
        command.args(["shrink", "--budget", SHRINK_BUDGET_SECS]).args(flags.split_whitespace());
        let small = process::json(command.arg("--save").arg(file), SEARCH_TIMEOUT)?;
        Ok(Shrunk {
            operations: number(&small, "operations")?,
            faults: number(&small, "faults")? + number(&small, "changes")?,
            seconds: started.elapsed().as_secs_f64(),
        })
    }

    /// Explores models until one fails, saves its counterexample, and replays that in the simulation.
    fn explore(&self, file: &Path) -> Result<Found> {
        let scenarios = file.with_file_name("scenarios");
        let started = Instant::now();
        let mut command = self.programs.command(Program::Model, Some(self.bug));
        command.args(&self.bug.models).args(["--stop-at-first", "--save"]).arg(file);
        let explored = process::json(command.arg("--write").arg(&scenarios), SEARCH_TIMEOUT)?;
        let seconds = started.elapsed().as_secs_f64();
        let mut models = explored["models"].as_array().into_iter().flatten();
        let failing = models.find_map(|model| Some((model, model_violation(model)?)));
        let (model, found) = failing.context("the models hold")?;
        let path = &model["paths"][0];
        let replay = if let Some(name) = path["file"].as_str() {
            let found =
                Witness::Scenario(scenarios.join(name), None).run(self.programs, Some(self.bug))?;
            let first = found.as_ref().and_then(|found| found.properties().next());
            Replay::As(first.unwrap_or("nothing violated").into())
        } else {
            Replay::Impossible(path["no_file"].as_str().context("missing no_file reason")?.into())
        };
        let effort = format!("{} states, {} steps", model["states"], path["steps"]);
        Ok(Found { effort, seconds, replay, ..found })
    }
}

fn number(json: &Value, field: &str) -> Result<u64> {
    json[field].as_u64().with_context(|| format!("missing count of {field}"))
}

//! The engines that search for a planted bug. Each runs the same command that a developer would.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::Instant,
};

use anyhow::{Context as _, Result, bail, ensure};
use harness::text::count;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::tree::{LOOM, MADSIM, Planted, succeeds};

/// The simulation's seed budget per bug. Some bugs need a restart or a membership change at exactly the wrong moment.
pub const MAX_SEEDS: u64 = 4_000;
/// The seed budget of the full-server simulation, which is slower.
const MAX_SERVER_SEEDS: u64 = 1_000;
/// Time budget for shrinking a failing scenario, in seconds.
const SHRINK_BUDGET_SECS: u64 = 60;

/// A callback that receives the current stage.
pub type Progress<'a> = &'a dyn Fn(&str);

/// A way to search for bugs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Engine {
    /// A sweep of seeds: `cargo sim`.
    Simulation,
    /// A sweep of the full-server simulation: `cargo sim --world full`.
    Servers,
    /// Model checking of small clusters: `cargo model`.
    Model,
    /// Every interleaving of threads: `cargo loom`.
    Loom,
    /// Trace validation: the model follows each step of simulated runs.
    Trace,
    /// The unit tests that the patch names, for bugs that no client can observe in the other engines.
    Unit,
}

/// A failure that an engine found.
#[derive(Clone, Serialize, Deserialize)]
pub struct Found {
    /// The violated properties, or the failed test.
    pub failed: String,
    /// The model that found the violation.
    pub model: Option<String>,
    /// The effort needed, in the engine's own unit.
    pub effort: String,
    /// The number of seeds needed, if the engine uses seeds.
    pub seeds: Option<u64>,
    /// Seconds without the build: CPU time for the simulation, otherwise elapsed time.
    pub seconds: f64,
    /// The size of the failing scenario after shrinking.
    pub shrunk: Option<Shrunk>,
    /// The result of replaying the model's counterexample in the simulation.
    pub replay: Replay,
}

/// The size of a shrunk scenario.
#[derive(Clone, Serialize, Deserialize)]
pub struct Shrunk {
    /// The number of operations.
    pub operations: u64,
    /// The number of faults and membership changes.
    pub faults: u64,
    /// The time spent shrinking, in seconds.
    pub seconds: f64,
}

/// The result of replaying a model's counterexample in the simulation.
#[derive(Clone, Serialize, Deserialize)]
pub enum Replay {
    /// The engine is not the model checker.
    None,
    /// The property that the replay violated, or "nothing violated".
    As(String),
    /// The counterexample cannot be expressed as a scenario, for this reason.
    Impossible(String),
}

impl Engine {
    /// All engines.
    pub const ALL: [Self; 6] =
        [Self::Simulation, Self::Servers, Self::Model, Self::Loom, Self::Trace, Self::Unit];

    /// Returns the name used in patch headers.
    pub fn name(self) -> &'static str {
        match self {
            Self::Simulation => "simulation",
            Self::Servers => "servers",
            Self::Model => "model",
            Self::Loom => "loom",
            Self::Trace => "trace",
            Self::Unit => "unit",
        }
    }

    /// Returns all names, for error messages.
    pub fn names() -> String {
        Self::ALL.map(Self::name).join(", ")
    }

    /// Looks up an engine by name.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|engine| engine.name() == name)
    }

    /// Searches a tree for a failure. `may_fail` lists the expected properties and tests, and `models` restricts the
    /// models unless it is empty. Returns `None` if nothing fails.
    pub fn search(
        self,
        planted: Planted<'_>,
        may_fail: &[String],
        models: &[String],
        progress: Progress<'_>,
    ) -> Result<Option<Found>> {
        match self {
            Self::Simulation => simulation(planted, "node", MAX_SEEDS, progress),
            Self::Servers => simulation(planted, "full", MAX_SERVER_SEEDS, progress),
            Self::Model => model(planted, models, progress),
            Self::Loom => loom(planted, may_fail, progress),
            Self::Trace => trace(planted, progress),
            Self::Unit => unit(planted, may_fail, progress),
        }
    }
}

impl Found {
    /// Describes what failed, and in which model.
    pub fn describe(&self) -> String {
        match &self.model {
            Some(model) => format!("{} in {model}", self.failed),
            None => self.failed.clone(),
        }
    }

    /// Returns whether the failure is one of those expected. Any other is unrelated to the bug, or not understood.
    pub fn is_among(&self, may_fail: &[String]) -> bool {
        self.properties().any(|checked| may_fail.iter().any(|may| may == checked))
    }

    /// Returns the violated properties. One model invariant may cover several.
    fn properties(&self) -> impl Iterator<Item = &str> {
        self.failed.split(", ")
    }

    /// Returns whether the model's counterexample, if any, also fails in the simulation. Any property in `may_fail`
    /// counts, because the simulation reports only the first violation. If no scenario could be generated, the patch
    /// must declare that with `no replay`.
    pub fn replays(&self, may_fail: &[String], has_no_replay_header: bool) -> bool {
        match &self.replay {
            Replay::None => true,
            Replay::As(property) => {
                self.properties().any(|checked| checked == property) || may_fail.contains(property)
            }
            Replay::Impossible(_) => has_no_replay_header,
        }
    }
}

/// Builds binaries of the `sim` and `model` packages, and returns their directory. Both packages are always named,
/// because separately each would build the core with different features.
pub fn build(planted: Planted<'_>, programs: &[&str], progress: Progress<'_>) -> Result<PathBuf> {
    progress("compiling");
    let (mut command, built) = planted.cargo("build", MADSIM, "target");
    command.args(["-p", "sim", "-p", "model"]);
    for program in programs {
        command.args(["--bin", program]);
    }
    let clean_build = || {
        // An interrupted build may leave inconsistent artifacts.
        progress("rebuilding from scratch");
        fs::remove_dir_all(&built).with_context(|| built.display().to_string())
    };
    let output = command.output().context("cannot run cargo")?;
    if String::from_utf8_lossy(&output.stderr).contains("linking with") {
        clean_build()?;
        succeeds(command.output().context("cannot run cargo")?)?;
    } else {
        succeeds(output)?;
    }
    Ok(built)
}

pub fn json(command: &mut Command) -> Result<Value> {
    let output = command.stdin(Stdio::null()).output().context("cannot run the program")?;
    serde_json::from_slice(&output.stdout).with_context(|| {
        format!("invalid JSON output; stderr: {:?}", String::from_utf8_lossy(&output.stderr))
    })
}

fn simulation(
    planted: Planted<'_>,
    world: &str,
    max_seeds: u64,
    progress: Progress<'_>,
) -> Result<Option<Found>> {
    let sim = &build(planted, &["sim"], progress)?.join("sim");
    progress("running");
    let (max_seeds, world) = (max_seeds.to_string(), ["--world", world]);
    let mut sweep = planted.program(sim);
    sweep.args(["--stop-at-first", "--json", "--seeds", &max_seeds]).args(world);
    let swept = json(&mut sweep)?;
    let Some(first) = swept["failed"].get(0) else { return Ok(None) };
    let seeds = first["seed"].as_u64().context("missing seed in the output")? + 1;
    // A bug may violate several properties; they are listed in the order checked.
    let also = first["also"].as_array().into_iter().flatten();
    let all = [&first["property"]].into_iter().chain(also).filter_map(Value::as_str);
    let failed = all.collect::<Vec<_>>().join(", ");
    let seconds = swept["cpu_seconds"].as_f64().unwrap_or(0.0);
    let effort = count(seeds, "seed");
    progress("shrinking");
    let file = planted.tree.join("../shrunk.ron");
    let shrunk = Some(shrink(planted.program(sim), seeds - 1, world, &file)?);
    let (model, seeds, replay) = (None, Some(seeds), Replay::None);
    Ok(Some(Found { failed, model, effort, seeds, seconds, shrunk, replay }))
}

/// Shrinks the scenario of a failing seed.
fn shrink(mut command: Command, seed: u64, world: [&str; 2], file: &Path) -> Result<Shrunk> {
    let started = Instant::now();
    let (seed, budget) = (seed.to_string(), SHRINK_BUDGET_SECS.to_string());
    command.args(["shrink", "--json", "--seed", &seed, "--budget", &budget]);
    command.args(world).arg("--save").arg(file);
    let small = json(&mut command)?;
    let count =
        |field: &str| small[field].as_u64().with_context(|| format!("missing count of {field}"));
    let (operations, faults) = (count("operations")?, count("faults")? + count("changes")?);
    Ok(Shrunk { operations, faults, seconds: started.elapsed().as_secs_f64() })
}

fn model(planted: Planted<'_>, names: &[String], progress: Progress<'_>) -> Result<Option<Found>> {
    let built = build(planted, &["sim", "model"], progress)?;
    progress("running");
    let program = built.join("model");
    let started = Instant::now();
    let explored = explore(planted, &program, names, None)?;
    let Some(failing) = failing(&explored)? else { return Ok(None) };
    let seconds = started.elapsed().as_secs_f64();
    let property = failing["violated"][0].as_str().unwrap_or("?");
    let name = failing["model"].as_str().context("missing model name")?.to_string();
    progress("looking for the shortest path");
    let paths = planted.tree.join("../paths");
    if paths.exists() {
        fs::remove_dir_all(&paths).with_context(|| paths.display().to_string())?;
    }
    // A second run, for this model only: writing the paths of the passing models would take as long as checking them.
    let written = explore(planted, &program, std::slice::from_ref(&name), Some(&paths))?;
    let path = &self::failing(&written)?.context("the failure did not recur")?["paths"][0];
    let replay = match path["file"].as_str() {
        Some(file) => Replay::As(replay(planted.program(&built.join("sim")), &paths.join(file))?),
        None => Replay::Impossible(
            path["no_file"].as_str().context("missing no_file reason")?.to_string(),
        ),
    };
    let (states, steps) = (&failing["states"], &path["steps"]);
    Ok(Some(Found {
        failed: short(property).to_string(),
        model: Some(name),
        effort: format!("{states} states, {steps} steps"),
        seeds: None,
        seconds,
        shrunk: None,
        replay,
    }))
}

/// Explores models until one fails.
fn explore(
    planted: Planted<'_>,
    program: &Path,
    names: &[String],
    write: Option<&Path>,
) -> Result<Value> {
    let mut command = planted.program(program);
    command.current_dir(planted.tree).args(["--stop-at-first", "--json"]);
    if let Some(dir) = write {
        command.arg("--write").arg(dir);
    }
    json(command.args(names))
}

/// Returns the failing model, if any.
fn failing(explored: &Value) -> Result<Option<&Value>> {
    let models = explored["models"].as_array().context("missing list of models")?;
    Ok(models.iter().find(|model| model["violated"].get(0).is_some()))
}

/// Extracts the property ids from a model invariant's name, such as "P3, P4: quorum reads see …".
fn short(property: &str) -> &str {
    property.split_once(':').map_or(property, |(short, _)| short)
}

/// Replays a model's counterexample in the simulation, and returns the violated property.
fn replay(mut sim: Command, path: &Path) -> Result<String> {
    let report = json(sim.args(["replay", "--json"]).arg(path))?;
    let property = report["violation"]["property"].as_str();
    Ok(property.unwrap_or("nothing violated").to_string())
}

/// Runs only the loom tests that the patch names, because some of the others take minutes.
fn loom(
    planted: Planted<'_>,
    may_fail: &[String],
    progress: Progress<'_>,
) -> Result<Option<Found>> {
    let package = ["-p", "kv", "--no-default-features", "--test", "interleavings"];
    tests(planted, LOOM, "target-loom", &package, may_fail, progress)
}

fn trace(planted: Planted<'_>, progress: Progress<'_>) -> Result<Option<Found>> {
    let package = ["-p", "model", "--test", "trace"];
    Ok(test(planted, MADSIM, "target", &package, &["each_step"], progress)?.found)
}

fn unit(
    planted: Planted<'_>,
    may_fail: &[String],
    progress: Progress<'_>,
) -> Result<Option<Found>> {
    let package = ["-p", "kv", "--no-default-features", "--lib"];
    tests(planted, MADSIM, "target", &package, may_fail, progress)
}

/// Runs the tests named in `may_fail`.
fn tests(
    planted: Planted<'_>,
    flags: &str,
    dir: &str,
    package: &[&str],
    may_fail: &[String],
    progress: Progress<'_>,
) -> Result<Option<Found>> {
    let names: Vec<&str> = named_tests(may_fail).collect();
    ensure!(!names.is_empty(), "the patch names no test");
    let tested = test(planted, flags, dir, package, &names, progress)?;
    for name in names {
        // Otherwise a renamed or deleted test would go unnoticed.
        let exists = tested.started_tests.iter().any(|started_tests| started_tests == name)
            || tested.found.is_some();
        ensure!(exists, "unknown test {name}");
    }
    Ok(tested.found)
}

/// Returns the entries of `may_fail` that are tests. Unlike property names, test names contain underscores.
fn named_tests(may_fail: &[String]) -> impl Iterator<Item = &str> {
    may_fail.iter().map(String::as_str).filter(|name| name.contains('_'))
}

/// The result of a test run.
struct TestRun {
    /// The tests that started, without their module paths.
    started_tests: Vec<String>,
    /// The first failure.
    found: Option<Found>,
}

/// Runs the tests that match any of `names`, and reports the first that fails.
fn test(
    planted: Planted<'_>,
    flags: &str,
    dir: &str,
    args: &[&str],
    names: &[&str],
    progress: Progress<'_>,
) -> Result<TestRun> {
    progress("compiling");
    let command = || {
        let (mut command, _) = planted.cargo("test", flags, dir);
        command.args(args);
        command
    };
    succeeds(command().arg("--no-run").output().context("cannot run cargo")?)?;
    progress("running");
    let started = Instant::now();
    // With these options each name is printed before its test runs, which also identifies a test that aborts the
    // process.
    let listed = ["--", "--test-threads=1", "--format=pretty", "--nocapture"];
    let output = command().args(listed).args(names).output().context("cannot run cargo")?;
    let started_tests = started_tests(&String::from_utf8_lossy(&output.stdout));
    if output.status.success() {
        return Ok(TestRun { started_tests, found: None });
    }
    let Some(failed) = started_tests.last().cloned() else {
        bail!(String::from_utf8_lossy(&output.stderr).into_owned());
    };
    let effort = format!("{} tests before it passed", started_tests.len() - 1);
    let seconds = started.elapsed().as_secs_f64();
    let (model, seeds, shrunk, replay) = (None, None, None, Replay::None);
    let found = Found { failed, model, effort, seeds, seconds, shrunk, replay };
    Ok(TestRun { started_tests, found: Some(found) })
}

/// Returns the tests that started, up to the first that failed or aborted the process.
fn started_tests(stdout: &str) -> Vec<String> {
    let mut started_tests: Vec<&str> = Vec::new();
    for line in stdout.lines() {
        let name = line.strip_prefix("test ").and_then(|rest| rest.split_once(" ... "));
        started_tests.extend(name.map(|(name, _)| name));
        // A test's own output comes between its name and its result.
        if line == "FAILED" || line.ends_with(" ... FAILED") {
            break;
        }
    }
    started_tests.iter().filter_map(|name| name.rsplit("::").next()).map(str::to_string).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn test_output_is_parsed_up_to_first_failure() {
        let stdout = "running 3 tests\ntest a::one ... queue: 3\nok\ntest a::two ... FAILED\n\
                    test a::three ... FAILED\n\nfailures:\n\ntest result: FAILED. 1 passed\n";
        assert_eq!(started_tests(stdout), ["one", "two"]);
        assert_eq!(started_tests("test a::one ... \nFAILED\ntest a::two ... "), ["one"]);
        assert_eq!(started_tests("test a::one ... ok\ntest a::two ... "), ["one", "two"]);
        assert!(started_tests("").is_empty());
    }

    #[test]
    fn only_expected_failures_count_as_found() {
        let failed = "P3, P4".to_string();
        let (model, effort) = (Some("quorum".to_string()), String::new());
        let replay = Replay::As("P4".into());
        let (seeds, seconds, shrunk) = (None, 0.0, None);
        let found = Found { failed, model, effort, seeds, seconds, shrunk, replay };
        assert_eq!(found.describe(), "P3, P4 in quorum");
        let may_fail = |names: &[&str]| names.iter().map(ToString::to_string).collect::<Vec<_>>();
        assert!(found.is_among(&may_fail(&["P0", "P4"])));
        assert!(!found.is_among(&may_fail(&["P0", "P", "quorum", "a_test"])));
        assert!(found.replays(&[], false));
        let replayed = Found { replay: Replay::As("P1".into()), ..found };
        assert!(replayed.replays(&may_fail(&["P1", "P4"]), false));
        assert!(!replayed.replays(&may_fail(&["P4"]), false));
    }
}

//! The engines that test a mutant. Each is a program that is built once, with all mutants in it.

use std::{
    collections::BTreeSet,
    fs,
    io::{BufRead as _, BufReader, Read},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use planted::tree::{MADSIM, cargo, succeeds};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{
    mutants::Mutant,
    switch::{VARIABLE, WATCH},
};

/// The simulation's seed budget per mutant.
pub const SEEDS: u64 = 100;

/// Models that can be explored exhaustively within seconds.
const MODELS: [&str; 5] = ["put-get", "hints", "tombstones", "quorum-again", "ring-shrunk"];

/// Full optimization pays off: the engines are built once and run for hours.
const FAST: [&str; 2] = ["--config", "profile.release.opt-level=3"];

/// A short run does not repay that.
const QUICK: [&str; 2] = ["--config", "profile.release.codegen-units=16"];

/// Unit tests run with these checks, as in a normal test build.
const CHECKED: [&str; 4] = [
    "--config",
    "profile.release.package.kv.overflow-checks=true",
    "--config",
    "profile.release.package.kv.debug-assertions=true",
];

/// Address space limit in KiB, because some mutants allocate without bound.
const MAX_MEMORY_KIB: u32 = 4_000_000;

/// An engine's CPU time limit: a multiple of its time without a mutant, plus a constant.
const CPU_LIMIT: (u32, Duration) = (5, Duration::from_secs(2));
/// A process that uses no CPU for this long is considered hung. Total elapsed time would be unreliable on a busy
/// machine.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// The time budget of an engine's first batch of tests, and the factor by which each later batch grows. Usually one of
/// the fast tests fails.
const BATCH_BUDGET: (Duration, u32) = (Duration::from_millis(100), 8);

/// A program that tests mutants.
pub struct Engine {
    /// The name in the report.
    pub name: &'static str,
    /// Whether the engine is slow, and so runs only on mutants that survived the others.
    pub is_slow: bool,
    /// The engine tests only mutants whose path contains this string.
    path_filter: &'static str,
    program: PathBuf,
    arguments: Vec<String>,
    dir: PathBuf,
    /// Its tests or models, fastest first.
    parts: Vec<Part>,
}

/// One test or model of an engine, or its entire run.
#[derive(Debug)]
struct Part {
    /// The argument that selects it, or `None` for an entire run.
    name: Option<String>,
    /// The mutants whose code it executes. No other mutant can affect it.
    reaches: BTreeSet<u32>,
    /// Its CPU time without a mutant.
    took: Duration,
    /// The hash of its event logs without a mutant, if it has any.
    logs: Option<String>,
}

/// An engine's verdict on a mutant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verdict {
    /// The failure, or `None` if the mutant survived.
    pub failed: Option<String>,
    /// The number of seeds needed, if the engine uses seeds.
    pub seeds: Option<u64>,
    /// The CPU time used.
    pub took: Duration,
    /// Whether the engine compared event logs and found them identical to those without a mutant.
    pub is_same: bool,
}

/// The result of one process: its verdict, and the hash of its event logs if it has any.
struct RunResult {
    verdict: Verdict,
    logs: Option<String>,
}

/// Builds the engines, and runs each without a mutant to record its coverage and timing.
///
/// # Errors
///
/// A build fails, or an engine fails without a mutant.
pub fn all(tree: &Path, simulation_only: bool, progress: impl Fn(String)) -> Result<Vec<Engine>> {
    progress("compiling".into());
    let sim = program(tree, "sim", if simulation_only { &QUICK } else { &FAST })?;
    let sweep = |name, is_slow, flags: &str| {
        let arguments = format!("--jobs 1 --stop-at-first --json --seeds {flags}");
        (
            name,
            is_slow,
            "",
            sim.clone(),
            arguments.split(' ').map(String::from).collect(),
            Vec::new(),
        )
    };
    let mut engines = vec![sweep("simulation", false, &SEEDS.to_string())];
    if !simulation_only {
        engines.extend(tests_and_models(tree)?);
    }
    engines.push(sweep("dense simulation", true, "300 --dense"));
    engines.push(sweep("full servers", true, "50 --world full --focused"));
    let mut all = Vec::new();
    for (name, is_slow, path_filter, program, arguments, parts) in engines {
        progress(format!("{name}: without a mutant"));
        let dir = tree.to_path_buf();
        let mut engine =
            Engine { name, is_slow, path_filter, program, arguments, dir, parts: Vec::new() };
        let parts = parts.into_iter().map(Some);
        let parts = if parts.len() == 0 { vec![None] } else { parts.collect() };
        for part in parts {
            engine.parts.push(engine.profile(part)?);
        }
        engine.parts.sort_by_key(|part| part.took);
        all.push(engine);
    }
    Ok(all)
}

/// An engine's name, whether it is slow, its path filter, its program, its arguments and its parts.
type Recipe = (&'static str, bool, &'static str, PathBuf, Vec<String>, Vec<String>);

/// Builds the engines other than the simulations.
fn tests_and_models(tree: &Path) -> Result<[Recipe; 6]> {
    let models = program(tree, "model", &FAST)?;
    let unit =
        test(tree, &[&["-p", "kv", "--no-default-features", "--lib"], &CHECKED[..]].concat())?;
    let trace = test(tree, &["-p", "model", "--test", "trace"])?;
    let costs = test(tree, &["-p", "sim", "--test", "costs"])?;
    let words = |args: &[&str]| args.iter().map(ToString::to_string).collect::<Vec<_>>();
    let explore = words(&["--threads", "1", "--stop-at-first", "--json"]);
    let tests = words(&["--test-threads=1", "--exact"]);
    let with_slow_tests = [tests.clone(), words(&["--include-ignored"])].concat();
    let mut of_unit = listed(&unit, "")?;
    of_unit.retain(|name| !name.contains("campaign"));
    let of_trace = listed(&trace, "each_step")?;
    let of_costs = listed(&costs, "")?;
    Ok([
        ("unit", false, "", unit, with_slow_tests, of_unit),
        ("model", false, "", models.clone(), explore.clone(), words(&MODELS)),
        ("trace", false, "", trace, tests.clone(), of_trace),
        ("costs", true, "", costs, tests, of_costs),
        ("model of Paxos", true, "/topology/", models.clone(), explore.clone(), words(&["paxos"])),
        ("model of restarts", true, "/shard/", models, explore, words(&["restart"])),
    ])
}

/// Builds the program of a package, and returns the path of a copy, which no later build replaces.
fn program(tree: &Path, name: &str, settings: &[&str]) -> Result<PathBuf> {
    let (mut command, built) = cargo(tree, "build", MADSIM, "target");
    command.args(settings).args(["-p", name, "--bin", name]);
    succeeds(command.output().context("cannot run cargo")?)?;
    let copy = tree.join(format!("judge-{name}"));
    fs::copy(built.join(name), &copy).with_context(|| copy.display().to_string())?;
    Ok(copy)
}

/// Lists the tests of a binary whose names contain `filter`.
fn listed(program: &Path, filter: &str) -> Result<Vec<String>> {
    let listed = Command::new(program).args(["--list", "--format=terse", filter]).output();
    let listed = succeeds(listed.context("cannot run the program")?)?;
    let output = String::from_utf8_lossy(&listed.stdout);
    let tests = output.lines().filter_map(|line| line.strip_suffix(": test"));
    Ok(tests.map(str::to_string).collect())
}

/// Builds a test binary and returns its path.
fn test(tree: &Path, target_args: &[&str]) -> Result<PathBuf> {
    let (mut command, _) = cargo(tree, "test", MADSIM, "target");
    command.args(FAST).args(target_args).args(["--no-run", "--message-format=json"]);
    let built = succeeds(command.output().context("cannot run cargo")?)?;
    let output = String::from_utf8_lossy(&built.stdout);
    let mut programs = output.lines().filter_map(|line| {
        let output: Value = serde_json::from_str(line).ok()?;
        output["profile"]["test"].as_bool().filter(|is_test| *is_test)?;
        output["executable"].as_str().map(PathBuf::from)
    });
    programs.next().with_context(|| format!("no test binary for {target_args:?}"))
}

impl Engine {
    /// Returns whether this engine should test the mutant, given whether another one has already detected it.
    pub fn applies_to(&self, mutant: &Mutant, is_detected: bool) -> bool {
        mutant.file.contains(self.path_filter) && !(self.is_slow && is_detected)
    }

    /// Tests a mutant with every part that executes its code, fastest first.
    ///
    /// # Errors
    ///
    /// The program cannot be run.
    pub fn test_mutant(&self, mutant: &Mutant) -> Result<Verdict> {
        let mut all = Verdict { failed: None, seeds: None, took: Duration::ZERO, is_same: false };
        let mut left =
            self.parts.iter().filter(|part| part.reaches.contains(&mutant.number)).peekable();
        let (mut budget, growth) = BATCH_BUDGET;
        while left.peek().is_some() && all.failed.is_none() {
            let mut names = Vec::new();
            let mut took = Duration::ZERO;
            let mut logs = None;
            while let Some(part) =
                left.next_if(|part| names.is_empty() || took + part.took <= budget)
            {
                names.extend(&part.name);
                took += part.took;
                logs = logs.or(part.logs.as_ref());
            }
            let variable = (VARIABLE, mutant.number.to_string());
            let output = self.run(&names, variable, took * CPU_LIMIT.0 + CPU_LIMIT.1)?;
            let is_same = output.logs.is_some() && output.logs.as_ref() == logs;
            all = Verdict { took: all.took + output.verdict.took, is_same, ..output.verdict };
            budget *= growth;
        }
        Ok(all)
    }

    /// Runs a part without a mutant, and records which mutation sites it reaches.
    fn profile(&self, name: Option<String>) -> Result<Part> {
        let coverage_file = self.dir.join("reached");
        let _ = fs::remove_file(&coverage_file);
        let names: Vec<&String> = name.iter().collect();
        let variable = (WATCH, coverage_file.display().to_string());
        let RunResult { verdict, logs } = self.run(&names, variable, Duration::from_secs(600))?;
        let failed = verdict.failed;
        ensure!(failed.is_none(), "{} {name:?} fails without a mutant: {failed:?}", self.name);
        let reached = fs::read_to_string(&coverage_file).unwrap_or_default();
        let reaches = reached.lines().map(str::parse).collect::<Result<_, _>>();
        Ok(Part {
            name,
            reaches: reaches.context("invalid coverage file")?,
            took: verdict.took,
            logs,
        })
    }

    /// Runs these parts in one process, with a CPU time limit.
    fn run(
        &self,
        parts: &[&String],
        (variable, value): (&str, String),
        limit: Duration,
    ) -> Result<RunResult> {
        let mut command = Command::new("sh");
        let bounded = format!("ulimit -v {MAX_MEMORY_KIB}; exec \"$0\" \"$@\"");
        command.arg("-c").arg(bounded).arg(&self.program).args(&self.arguments).args(parts);
        command.current_dir(&self.dir).env(variable, value);
        command.env("RUST_BACKTRACE", "0").stdin(Stdio::null()).stderr(Stdio::null());
        let mut child = command.stdout(Stdio::piped()).spawn().context("cannot run the program")?;
        let out = child.stdout.take().context("stdout is not piped")?;
        // Read on another thread, because a full pipe would block the child.
        let has_failed = Arc::new(AtomicBool::new(false));
        let reader = std::thread::spawn({
            let has_failed = Arc::clone(&has_failed);
            move || read_all(out, &has_failed)
        });
        let mut took = Duration::ZERO;
        let mut last_progress = Instant::now();
        let exit_status = loop {
            let so_far = cpu_time(child.id()).unwrap_or(took);
            if so_far > took {
                took = so_far;
                last_progress = Instant::now();
            }
            let is_over = took > limit || last_progress.elapsed() > IDLE_TIMEOUT;
            match child.try_wait().context("cannot wait for the process")? {
                Some(status) => break Some(status),
                // One failed test is enough.
                None if is_over || has_failed.load(Relaxed) => {
                    child.kill().context("cannot kill the process")?;
                    let status = child.wait().context("cannot wait for the process")?;
                    break Some(status).filter(|_| !is_over);
                }
                None => std::thread::sleep(Duration::from_millis(5)),
            }
        };
        let output = reader.join().unwrap_or_default();
        let (failed, seeds) = match exit_status {
            None => (Some("timeout".to_string()), None),
            Some(status) if status.success() => (None, None),
            Some(_) => parse_failure(&output),
        };
        let json = serde_json::from_str::<Value>(&output).unwrap_or_default();
        let logs = json["log_hash"].as_str().filter(|_| failed.is_none()).map(str::to_string);
        Ok(RunResult { verdict: Verdict { failed, seeds, took, is_same: false }, logs })
    }
}

/// Reads a program's output to the end, and sets `has_failed` as soon as a test fails.
fn read_all(out: impl Read, has_failed: &AtomicBool) -> String {
    let mut out = BufReader::new(out);
    let mut output = Vec::new();
    let mut line = 0;
    while out.read_until(b'\n', &mut output).is_ok_and(|read| read > 0) {
        if failed_test(&String::from_utf8_lossy(&output[line..])).is_some() {
            has_failed.store(true, Relaxed);
        }
        line = output.len();
    }
    String::from_utf8_lossy(&output).into_owned()
}

/// Returns the name of the test if this line of the runner's output reports a failure.
fn failed_test(line: &str) -> Option<String> {
    line.trim_end().strip_prefix("test ")?.strip_suffix(" ... FAILED").map(str::to_string)
}

/// Returns the CPU time of a process, which Linux reports in hundredths of a second. `None` if it is zero or the
/// process is gone.
fn cpu_time(process: u32) -> Option<Duration> {
    let stat = fs::read_to_string(format!("/proc/{process}/stat")).ok()?;
    // The program's name may contain spaces; utime and stime are the twelfth and thirteenth fields after it.
    let mut words = stat.rsplit_once(')')?.1.split_whitespace().skip(11);
    let mut next = || words.next()?.parse::<u64>().ok();
    Some(Duration::from_millis(10 * (next()? + next()?))).filter(|took| !took.is_zero())
}

/// Extracts the failed property or the first failed test, and the number of seeds needed.
fn parse_failure(output: &str) -> (Option<String>, Option<u64>) {
    let crashed = || (Some("crash".to_string()), None);
    match serde_json::from_str::<Value>(output) {
        Ok(json) => {
            let seed = json["failed"][0]["seed"].as_u64().map(|seed| seed + 1);
            let models = json["models"].as_array().into_iter().flatten();
            let mut violated = models.filter_map(|model| model["violated"][0].as_str());
            let what = json["failed"][0]["property"].as_str().or_else(|| violated.next());
            what.map_or_else(crashed, |what| (Some(what.to_string()), seed))
        }
        Err(_) => {
            let failed = output.lines().find_map(failed_test);
            failed.map_or_else(crashed, |test| (Some(test), None))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_time_is_read_from_proc() {
        let started = Instant::now();
        while started.elapsed() < Duration::from_millis(60) {}
        assert!(cpu_time(std::process::id()).is_some_and(|took| took < Duration::from_secs(600)));
        assert_eq!(cpu_time(u32::MAX), None);
    }

    #[test]
    fn failed_test_is_detected_in_streamed_output() {
        for (output, fails) in [
            ("test a::b ... ok\ntest a::c ... FAILED\n", true),
            ("test a::b ... ok\n\nfailures:\n", false),
            ("{\"failed\": []}", false),
        ] {
            let has_failed = AtomicBool::new(false);
            assert_eq!(read_all(output.as_bytes(), &has_failed), output);
            assert_eq!(has_failed.load(Relaxed), fails, "{output}");
        }
    }

    #[test]
    fn failure_name_is_parsed_from_each_output_format() {
        let parse = |output: &str| parse_failure(output);
        let sweep = r#"{"failed": [{"seed": 4, "property": "P3"}]}"#;
        assert_eq!(parse(sweep), (Some("P3".into()), Some(5)));
        let models = r#"{"models": [{"violated": []}, {"violated": ["P4"]}]}"#;
        assert_eq!(parse(models), (Some("P4".into()), None));
        let tests = "test a::b ... ok\ntest a::c ... FAILED\n";
        assert_eq!(parse(tests), (Some("a::c".into()), None));
        assert_eq!(parse("test a::b ... "), (Some("crash".into()), None));
    }
}

//! `cargo verify`: all checks, and a summary.

mod coverage;

use std::{
    fs::File,
    io::{self, Read as _, Seek as _, Write as _},
    path::Path,
    process::{Command, ExitCode, Stdio},
    thread,
    time::{Duration, Instant},
};

use clap::Parser;
use serde_json::json;

/// Variables that would override the flags of the steps.
const OVERRIDES: [&str; 4] =
    ["RUSTFLAGS", "CARGO_ENCODED_RUSTFLAGS", "RUSTDOCFLAGS", "CARGO_ENCODED_RUSTDOCFLAGS"];

/// Runs all checks of the project, and says how to run just those that failed.
///
/// Those of the simulation, of the models and of loom compute, and those of real processes mostly wait: they run beside
/// each other.
#[derive(Parser)]
#[command(name = "cargo verify", version)]
struct Cli {
    /// Also check compatibility with the previous release: a rolling upgrade, and the public API. The first run builds that
    /// release from the git history and installs cargo-semver-checks, both under target/.
    #[arg(long)]
    long: bool,
    /// Just this step, which may be one of --long.
    #[arg(long)]
    only: Option<String>,
    /// Print the steps with their commands, and do nothing.
    #[arg(long)]
    list: bool,
    /// Instead, count which lines of the store its tests and simulations run, and write docs/reports/coverage.md.
    #[arg(long, conflicts_with_all = ["long", "only", "list", "json"])]
    coverage: bool,
    /// Print the summary as JSON.
    #[arg(long)]
    json: bool,
}

/// A check: a command that succeeds or fails.
struct Check {
    name: &'static str,
    lane: Lane,
    env: Env,
    args: Vec<&'static str>,
    /// What it prints if it did anything: a filter that takes no test passes, too.
    says: &'static str,
}

/// The steps of a lane run in order, and the lanes beside each other. Each builds in folders of its own: cargo lets one
/// build wait for another one in the same folder.
#[derive(Clone, Copy, PartialEq)]
enum Lane {
    /// What people run: the store and its tests. They have deadlines.
    Store,
    /// The tests of real processes, which mostly wait. They begin when the store's lane is done, and all run at once.
    Processes,
    /// The simulation and the models, which compute. They give way to the lanes above.
    Harness,
    /// loom has one thread, and no other step waits for it. It gives way to all, and so uses a core that would be idle.
    Loom,
    /// The steps of `--long`. They run after all other lanes, because their builds would starve tests that have deadlines.
    Long,
}

/// How a step went.
struct Outcome {
    passed: bool,
    /// What it says that it did not look at, because it cannot on this machine.
    skipped: Vec<String>,
    took: Duration,
}

/// The workspace.
const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

/// The word with which a test says that it did nothing.
const SKIPPED: &str = "SKIPPED";

const MADSIM: [&str; 4] =
    ["--config", "target.'cfg(all())'.rustflags=['--cfg','madsim']", "--target-dir", "target/sim"];

const LOOM: [&str; 6] = [
    "--config",
    "profile.release.lto='off'",
    "--config",
    "target.'cfg(all())'.rustflags=['--cfg','loom']",
    "--target-dir",
    "target/loom",
];
const INTERLEAVINGS: [&str; 5] = ["-p", "kv", "--no-default-features", "--test", "interleavings"];

/// With an example, the crates that all rests on have the features of tests, and clippy has looked at them already.
const DOCUMENTED: [&str; 4] = ["--lib", "--bins", "--example", "ring_speed"];

/// Clippy's lints fail the check, unless clippy is newer than the version in Cargo.toml: then they are only shown,
/// because some may be new.
fn lints() -> &'static str {
    let version = Command::new("rustc").arg("--version").output().map(|out| out.stdout);
    let version = String::from_utf8(version.unwrap_or_default()).unwrap_or_default();
    let minor = version.split('.').nth(1).and_then(|minor| minor.parse::<u32>().ok());
    let known = env!("CARGO_PKG_RUST_VERSION").split('.').nth(1).and_then(|it| it.parse().ok());
    if minor > known { "-Wclippy::all" } else { "-Dwarnings" }
}

/// What is set for a step.
type Env = Option<(&'static str, &'static str)>;

fn store(name: &'static str, env: Env, args: &[&[&'static str]]) -> Check {
    Check { name, lane: Lane::Store, env, args: args.concat(), says: "" }
}

fn harness(name: &'static str, env: Env, args: &[&[&'static str]]) -> Check {
    Check { name, lane: Lane::Harness, env, args: args.concat(), says: "" }
}

fn loom(name: &'static str, args: &[&[&'static str]]) -> Check {
    Check { lane: Lane::Loom, ..harness(name, None, args) }
}

/// The programs of tests whose names match.
fn processes(names: &'static str) -> Check {
    let args = ["test", "--quiet", "--no-fail-fast", "--test", names];
    Check { lane: Lane::Processes, ..store("processes", None, &[&args]) }
}

/// An ignored test of `tests/tests/compatibility`.
fn long(name: &'static str, filter: &'static str) -> Check {
    let args = ["test", "--quiet", "--test", "compatibility", "--", "--ignored", "--nocapture"];
    Check { lane: Lane::Long, says: "ok. 1 passed", ..store(name, None, &[&args, &[filter]]) }
}

/// Where packages are built as people run them, no step names any: the workspace's default members are meant. What these
/// rest on then has the same features for all steps, and is built once.
fn steps() -> Vec<Check> {
    let lints = lints();
    let doc = Some(("RUSTDOCFLAGS", "-D warnings"));
    let doc_sim = Some(("RUSTDOCFLAGS", "-D warnings --cfg madsim"));
    vec![
        store("format", None, &[&["fmt", "--all", "--check"]]),
        store("clippy", None, &[&["clippy", "--quiet", "--all-targets", "--", lints]]),
        store(
            "clippy-core",
            None,
            &[&["clippy", "--quiet", "-p", "kv", "--no-default-features"], &["--", lints]],
        ),
        harness(
            "clippy-sim",
            None,
            &[
                &["clippy", "--quiet", "--release"],
                &MADSIM,
                &["-p", "sim", "-p", "pipes", "-p", "model", "--all-targets", "--", lints],
            ],
        ),
        loom(
            "clippy-loom",
            &[&["clippy", "--quiet", "--release"], &LOOM, &INTERLEAVINGS, &["--", lints]],
        ),
        store("doc", doc, &[&["doc", "--quiet", "--no-deps"], &DOCUMENTED]),
        harness(
            "doc-sim",
            doc_sim,
            &[
                &["doc", "--quiet", "--release", "--no-deps"],
                &MADSIM,
                &["-p", "sim", "-p", "pipes", "-p", "model"],
            ],
        ),
        store("unit", None, &[&["test", "--quiet", "--no-fail-fast", "--lib", "--bins"]]),
        store("doctest", None, &[&["test", "--quiet", "--no-fail-fast", "--doc"]]),
        Check { says: " interleavings in ", ..loom("loom", &[&["loom"]]) },
        harness(
            "simulation",
            None,
            &[
                &["test", "--quiet", "--no-fail-fast", "--release"],
                &MADSIM,
                &["-p", "sim", "-p", "pipes"],
            ],
        ),
        harness(
            "model",
            None,
            &[&["test", "--quiet", "--no-fail-fast", "--release"], &MADSIM, &["-p", "model"]],
        ),
        harness("sweep", None, &[&["sim", "--seeds", "1000"]]),
        harness("hunt", None, &[&["sim", "hunt", "--runs", "4000"]]),
        harness("patches", None, &[&["sim", "bugs", "--check"]]),
        harness("servers", None, &[&["sim", "--world", "full", "--seeds", "400"]]),
        processes("[0-9A-Z_a-m]*"),
        processes("[n-z]*"),
    ]
}

impl Check {
    fn command(&self) -> String {
        let env = self.env.map(|(name, value)| format!("{name}='{value}' ")).unwrap_or_default();
        let quoted = |arg: &&str| match arg.contains([' ', '\'', '[', '*']) {
            true => format!("\"{arg}\""),
            false => arg.to_string(),
        };
        let args: Vec<String> = self.args.iter().map(quoted).collect();
        format!("{env}cargo {}", args.join(" "))
    }

    /// Runs the step. What it prints is shown when it failed.
    fn run(&self) -> Outcome {
        let started = Instant::now();
        let (passed, skipped) = self.try_run().unwrap_or_else(|why| {
            say(&format!("cargo cannot be run: {why}"));
            (false, Vec::new())
        });
        Outcome { passed, skipped, took: started.elapsed() }
    }

    fn try_run(&self) -> io::Result<(bool, Vec<String>)> {
        let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
        // A file, not a pipe: a process that a test left behind could keep a pipe open.
        let mut printed = tempfile::tempfile()?;
        let share = |file: &File| file.try_clone().map(Stdio::from);
        let mut command = Command::new(cargo);
        // target/sim is a place in this folder.
        command.args(&self.args).current_dir(ROOT);
        command.stdin(Stdio::null()).stdout(share(&printed)?).stderr(share(&printed)?);
        for name in OVERRIDES {
            command.env_remove(name);
        }
        if let Some((name, value)) = self.env {
            command.env(name, value);
        }
        let has_ended_well = command.status()?.success();
        let mut bytes = Vec::new();
        printed.rewind()?;
        printed.read_to_end(&mut bytes)?;
        let text = String::from_utf8_lossy(&bytes);
        let passed = has_ended_well && text.contains(self.says);
        if !passed {
            say(&text);
        }
        if has_ended_well && !passed {
            say(&format!("it did nothing: it should have printed {:?}", self.says));
        }
        Ok((passed, skips(&text)))
    }
}

/// The lines that tell of something skipped. The runner's dots may stand before them.
fn skips(text: &str) -> Vec<String> {
    let lines = text.lines().filter(|line| line.contains(SKIPPED));
    lines.map(|line| line.trim_start_matches('.').trim().to_string()).collect()
}

/// Prints a line of news. Whoever closed our output does not want to know.
fn say(line: &str) {
    let _ = writeln!(io::stderr(), "{line}");
}

/// Prints a line of the result.
fn print(line: &str) {
    let _ = writeln!(io::stdout(), "{line}");
}

fn main() -> ExitCode {
    let cli = Cli::parse();
    if cli.coverage {
        return match coverage::run(Path::new(ROOT)) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => {
                say(&format!("error: {error:#}"));
                ExitCode::from(2)
            }
        };
    }
    let mut steps = steps();
    if cli.long || cli.only.is_some() {
        steps.extend([long("upgrade", "upgrade::"), long("semver", "semver::")]);
    }
    if let Some(only) = &cli.only {
        steps.retain(|step| step.name == only);
        if steps.is_empty() {
            say(&format!("error: there is no step {only:?}; --long --list names them"));
            return ExitCode::from(2);
        }
    }
    if cli.list {
        steps.iter().for_each(|step| print(&format!("{:<12} {}", step.name, step.command())));
        return ExitCode::SUCCESS;
    }
    for name in OVERRIDES.iter().filter(|name| std::env::var_os(name).is_some()) {
        say(&format!("{name} is set; the steps run without it, for it would override their flags"));
    }
    let started = Instant::now();
    let results = run_all(&steps, started);
    summary(&results, started.elapsed(), cli.json)
}

/// Runs the lanes beside each other. What came of the steps, in their order.
fn run_all(steps: &[Check], started: Instant) -> Vec<(&Check, Outcome)> {
    let of = |lane| (1..).zip(steps).filter(move |(_, step)| step.lane == lane);
    let run = |(place, step): (usize, _)| (place, step, run_one(place, steps.len(), step, started));
    let mut results = thread::scope(|scope| {
        let giving_way = |(lane, niceness)| {
            scope.spawn(move || {
                // Where a system has this for whole processes only, all lanes are as nice.
                let _ = rustix::process::nice(niceness);
                of(lane).map(run).collect::<Vec<_>>()
            })
        };
        let mut lanes = Vec::from([(Lane::Harness, 10), (Lane::Loom, 19)].map(giving_way));
        let mut results: Vec<_> = of(Lane::Store).map(run).collect();
        lanes.extend(of(Lane::Processes).map(|step| scope.spawn(move || vec![run(step)])));
        results.extend(lanes.into_iter().flat_map(|lane| lane.join().expect("no step panics")));
        results
    });
    results.extend(of(Lane::Long).map(run));
    results.sort_by_key(|(place, ..)| *place);
    results.into_iter().map(|(_, step, outcome)| (step, outcome)).collect()
}

fn run_one(place: usize, count: usize, step: &Check, started: Instant) -> Outcome {
    let at = || format!("[{place}/{count}, {:.0} s]", started.elapsed().as_secs_f64());
    say(&format!("{} {:<12} {}", at(), step.name, step.command()));
    let outcome = step.run();
    let (word, seconds) = (word(outcome.passed), outcome.took.as_secs_f64());
    say(&format!("{} {:<12} {word} after {seconds:.1} s", at(), step.name));
    outcome
}

fn word(passed: bool) -> &'static str {
    if passed { "PASS" } else { "FAIL" }
}

fn summary(results: &[(&Check, Outcome)], took: Duration, as_json: bool) -> ExitCode {
    let failed = results.iter().filter(|(_, outcome)| !outcome.passed).count();
    let skipped: usize = results.iter().map(|(_, outcome)| outcome.skipped.len()).sum();
    let mut counts = format!("{} passed, {failed} failed", results.len() - failed);
    if skipped > 0 {
        counts += &format!(", {skipped} skipped");
    }
    let seconds = took.as_secs_f64();
    if as_json {
        let steps: Vec<_> = results.iter().map(|(step, outcome)| told(step, outcome)).collect();
        let all = json!({
            "steps": steps, "failed": failed, "skipped": skipped, "seconds": seconds,
        });
        print(&format!("{all:#}"));
        say(&counts);
    } else {
        print("");
        for (step, Outcome { passed, took, .. }) in results {
            let (name, seconds) = (step.name, took.as_secs_f64());
            print(&format!("{} {name:<12} {seconds:>7.1} s  {}", word(*passed), step.command()));
        }
        for (step, outcome) in results {
            outcome.skipped.iter().for_each(|line| print(&format!("{}: {line}", step.name)));
        }
        for (step, _) in results.iter().filter(|(_, outcome)| !outcome.passed) {
            print(&format!("{} failed; to run just that: {}", step.name, step.command()));
        }
        print(&format!("{seconds:.1} s in all"));
        print(&counts);
    }
    if failed == 0 { ExitCode::SUCCESS } else { ExitCode::from(1) }
}

/// A step as JSON.
fn told(step: &Check, Outcome { passed, skipped, took }: &Outcome) -> serde_json::Value {
    json!({
        "step": step.name, "passed": passed, "skipped": skipped, "seconds": took.as_secs_f64(),
        "command": step.command(),
    })
}

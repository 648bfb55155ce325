//! `cargo verify`: runs all checks, and prints a summary.

mod cargo;
mod coverage;

use std::{
    fs::File,
    io::{self, Read as _, Seek as _, Write as _},
    path::Path,
    process::{Command, ExitCode, Stdio},
    sync::{
        LazyLock, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use clap::Parser;
use indicatif::ProgressBar;
use serde_json::json;

/// Variables that would override the flags of the steps.
const OVERRIDES: [&str; 4] =
    ["RUSTFLAGS", "CARGO_ENCODED_RUSTFLAGS", "RUSTDOCFLAGS", "CARGO_ENCODED_RUSTDOCFLAGS"];

/// Runs all checks of the project, and prints how to rerun those that fail.
///
/// The simulation, the models and loom are CPU-bound, and tests of real processes mostly wait, so they run in parallel.
#[derive(Parser)]
#[command(name = "cargo verify", version)]
struct Cli {
    /// Also check the Debian package, the Kubernetes manifests, and compatibility with the previous release: a rolling
    /// upgrade, and the public API. The first run builds that release from the git history and installs tools, all under
    /// target/.
    #[arg(long)]
    long: bool,
    /// Run only this step, which may be one of --long.
    #[arg(long)]
    only: Option<String>,
    /// Print the steps with their commands, without running them.
    #[arg(long)]
    list: bool,
    /// Measure the store's line coverage instead, and write docs/reports/coverage.md.
    #[arg(long, conflicts_with_all = ["long", "only", "list", "json"])]
    coverage: bool,
    /// Also print each step's command when it starts, and in the summary.
    #[arg(long, short)]
    verbose: bool,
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
    /// Text that the output must contain, because a filter that matches no test also succeeds.
    expected_output: &'static str,
}

/// A sequence of steps. Lanes run in parallel, and use separate target directories because cargo locks each one.
#[derive(Clone, Copy, PartialEq)]
enum Lane {
    /// The store and its unit tests, which have timeouts.
    Store,
    /// The tests of real processes, which mostly wait. They all start when the store's lane is done.
    Processes,
    /// The simulation and the models, which are CPU-bound. They run at a lower priority than the lanes above.
    Harness,
    /// loom, which has one thread and blocks no other step. It has the lowest priority, so it uses idle time.
    Loom,
    /// The steps of `--long`. They run after all other lanes, because their builds would starve tests that have timeouts.
    Long,
}

/// The result of a step.
struct Outcome {
    passed: bool,
    /// The checks that the step reported as skipped on this machine.
    skipped: Vec<String>,
    elapsed: Duration,
}

/// The workspace.
const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

/// The marker that a test prints when it is skipped.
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

/// The targets to document. Naming an example gives the dependencies their test features, so clippy's build is reused.
const DOCUMENTED: [&str; 5] = ["--workspace", "--lib", "--bins", "--example", "ring_speed"];

/// Clippy's lints fail the check, unless clippy is newer than the version in Cargo.toml: then they are only shown,
/// because some may be new.
fn lints() -> &'static str {
    let version = Command::new("rustc").arg("--version").output().map(|out| out.stdout);
    let version = String::from_utf8(version.unwrap_or_default()).unwrap_or_default();
    let minor = version.split('.').nth(1).and_then(|minor| minor.parse::<u32>().ok());
    let known =
        env!("CARGO_PKG_RUST_VERSION").split('.').nth(1).and_then(|minor| minor.parse().ok());
    if minor > known { "-Wclippy::all" } else { "-Dwarnings" }
}

/// An environment variable for a step.
type Env = Option<(&'static str, &'static str)>;

fn store(name: &'static str, env: Env, args: &[&[&'static str]]) -> Check {
    Check { name, lane: Lane::Store, env, args: args.concat(), expected_output: "" }
}

fn harness(name: &'static str, env: Env, args: &[&[&'static str]]) -> Check {
    Check { name, lane: Lane::Harness, env, args: args.concat(), expected_output: "" }
}

fn loom(name: &'static str, args: &[&[&'static str]]) -> Check {
    Check { lane: Lane::Loom, ..harness(name, None, args) }
}

/// Runs the integration test programs whose names match a glob. loom has a step of its own.
fn processes(names: &'static str) -> Check {
    let args =
        ["test", "--quiet", "--no-fail-fast", "--test", names, "--", "--skip", "engine_loom"];
    Check { lane: Lane::Processes, ..store("processes", None, &[&args]) }
}

/// One ignored test of a test program.
fn long(name: &'static str, program: &'static str, filter: &'static str) -> Check {
    let args = ["test", "--quiet", "--test", program, "--", "--ignored", "--nocapture"];
    Check {
        lane: Lane::Long,
        expected_output: "ok. 1 passed",
        ..store(name, None, &[&args, &[filter]])
    }
}

/// Returns the steps. Test steps without compiler flags name no package, so they all build the default members with the
/// same features, and share one build.
fn steps() -> Vec<Check> {
    let lints = lints();
    let simulated = ["-p", "sim", "-p", "pipes", "-p", "model"];
    let clippy = ["clippy", "--quiet"];
    let doc = Some(("RUSTDOCFLAGS", "-D warnings"));
    let doc_sim = Some(("RUSTDOCFLAGS", "-D warnings --cfg madsim"));
    vec![
        store("format", None, &[&["fmt", "--all", "--check"]]),
        store("clippy", None, &[&clippy, &["--workspace", "--all-targets", "--", lints]]),
        store("clippy-core", None, &[&clippy, &["-p", "kv", "--no-default-features", "--", lints]]),
        harness(
            "clippy-sim",
            None,
            &[&clippy, &["--release"], &MADSIM, &simulated, &["--all-targets", "--", lints]],
        ),
        loom("clippy-loom", &[&clippy, &["--release"], &LOOM, &INTERLEAVINGS, &["--", lints]]),
        store("doc", doc, &[&["doc", "--quiet", "--no-deps"], &DOCUMENTED]),
        harness(
            "doc-sim",
            doc_sim,
            &[&["doc", "--quiet", "--release", "--no-deps"], &MADSIM, &simulated],
        ),
        store("unit", None, &[&["test", "--quiet", "--no-fail-fast", "--lib", "--bins"]]),
        store("doctest", None, &[&["test", "--quiet", "--no-fail-fast", "--doc"]]),
        Check { expected_output: " interleavings in ", ..loom("loom", &[&["loom"]]) },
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
        harness("mix", None, &[&["sim"]]),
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

    /// Runs the step, and shows its output if it fails.
    fn run(&self) -> Outcome {
        let started = Instant::now();
        let (passed, skipped) = self.try_run().unwrap_or_else(|error| {
            log(&format!("failed to run cargo: {error}"));
            (false, Vec::new())
        });
        Outcome { passed, skipped, elapsed: started.elapsed() }
    }

    fn try_run(&self) -> io::Result<(bool, Vec<String>)> {
        // A file, not a pipe: a process that a test left behind could keep a pipe open.
        let mut output = tempfile::tempfile()?;
        let share = |file: &File| file.try_clone().map(Stdio::from);
        let mut command = cargo::cargo();
        // The target directories in the arguments are relative to the workspace.
        command.args(&self.args).current_dir(ROOT);
        command.stdin(Stdio::null()).stdout(share(&output)?).stderr(share(&output)?);
        for name in OVERRIDES {
            command.env_remove(name);
        }
        if let Some((name, value)) = self.env {
            command.env(name, value);
        }
        let succeeded = command.status()?.success();
        let mut bytes = Vec::new();
        output.rewind()?;
        output.read_to_end(&mut bytes)?;
        let text = String::from_utf8_lossy(&bytes);
        let passed = succeeded && text.contains(self.expected_output);
        if !passed {
            log(&text);
        }
        if succeeded && !passed {
            log(&format!(
                "the step did nothing: it should have printed {:?}",
                self.expected_output
            ));
        }
        Ok((passed, skips(&text)))
    }
}

/// Returns the lines that report a skipped check. The test runner's dots may precede them.
fn skips(text: &str) -> Vec<String> {
    let lines = text.lines().filter(|line| line.contains(SKIPPED));
    lines.map(|line| line.trim_start_matches('.').trim().to_string()).collect()
}

/// The status line, which names the running steps. It is hidden unless standard error is a terminal.
static STATUS: LazyLock<ProgressBar> = LazyLock::new(ProgressBar::new_spinner);
/// The names of the running steps.
static RUNNING: Mutex<Vec<&str>> = Mutex::new(Vec::new());

/// Updates the list of running steps, and the status line.
fn update_status(change: impl FnOnce(&mut Vec<&str>)) {
    let mut running = RUNNING.lock().expect("no step panics");
    change(&mut running);
    STATUS.set_message(format!("running {}", running.join(", ")));
}

/// Prints a line of progress. A closed output is not an error.
fn log(line: &str) {
    let _ = STATUS.suspend(|| writeln!(io::stderr(), "{line}"));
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
                log(&format!("error: {error:#}"));
                ExitCode::from(2)
            }
        };
    }
    let mut steps = steps();
    if cli.long || cli.only.is_some() {
        steps.extend([
            long("deb", "operations", "packaging::debian::"),
            long("manifests", "operations", "packaging::lints::"),
            long("upgrade", "compatibility", "upgrade::"),
            long("semver", "compatibility", "semver::"),
        ]);
    }
    if let Some(only) = &cli.only {
        steps.retain(|step| step.name == only);
        if steps.is_empty() {
            log(&format!("error: unknown step {only:?}; --long --list names them"));
            return ExitCode::from(2);
        }
    }
    if cli.list {
        steps.iter().for_each(|step| print(&format!("{:<12} {}", step.name, step.command())));
        return ExitCode::SUCCESS;
    }
    for name in OVERRIDES.iter().filter(|name| std::env::var_os(name).is_some()) {
        log(&format!(
            "{name} is set; the steps run without it, because it would override their flags"
        ));
    }
    let started = Instant::now();
    if steps.len() > 2 {
        log(&format!(
            "running {} steps; from a cold build this takes about half an hour",
            steps.len()
        ));
    }
    STATUS.enable_steady_tick(Duration::from_millis(200));
    let results = run_all(&steps, cli.verbose);
    STATUS.finish_and_clear();
    summary(&results, started.elapsed(), &cli)
}

/// Runs the lanes in parallel, and returns the outcomes in step order.
fn run_all(steps: &[Check], verbose: bool) -> Vec<(&Check, Outcome)> {
    let steps_of = |lane| (1..).zip(steps).filter(move |(_, step)| step.lane == lane);
    let finished = AtomicUsize::new(0);
    let run =
        |(index, step): (usize, _)| (index, step, run_one(step, &finished, steps.len(), verbose));
    let mut results = thread::scope(|scope| {
        let spawn_lane = |(lane, niceness)| {
            scope.spawn(move || {
                // Linux applies this to the thread. Elsewhere all lanes get the same priority.
                let _ = rustix::process::nice(niceness);
                steps_of(lane).map(run).collect::<Vec<_>>()
            })
        };
        let mut lanes = Vec::from([(Lane::Harness, 10), (Lane::Loom, 19)].map(spawn_lane));
        let mut results: Vec<_> = steps_of(Lane::Store).map(run).collect();
        lanes.extend(steps_of(Lane::Processes).map(|step| scope.spawn(move || vec![run(step)])));
        results.extend(lanes.into_iter().flat_map(|lane| lane.join().expect("no step panics")));
        results
    });
    results.extend(steps_of(Lane::Long).map(run));
    results.sort_by_key(|(index, ..)| *index);
    results.into_iter().map(|(_, step, outcome)| (step, outcome)).collect()
}

fn run_one(step: &Check, finished: &AtomicUsize, total: usize, verbose: bool) -> Outcome {
    if verbose {
        log(&format!("starting {:<12} {}", step.name, step.command()));
    }
    update_status(|running| running.push(step.name));
    let outcome = step.run();
    update_status(|running| {
        // Two steps may share a name.
        let index = running.iter().position(|name| *name == step.name);
        running.remove(index.expect("the step was added"));
    });
    let count = finished.fetch_add(1, Ordering::Relaxed) + 1;
    let (status, seconds) = (status(outcome.passed), outcome.elapsed.as_secs_f64());
    log(&format!("[{count:>2}/{total}] {status} {:<12} {seconds:>7.1} s", step.name));
    outcome
}

fn status(passed: bool) -> &'static str {
    if passed { "PASS" } else { "FAIL" }
}

fn summary(results: &[(&Check, Outcome)], elapsed: Duration, cli: &Cli) -> ExitCode {
    let failed = results.iter().filter(|(_, outcome)| !outcome.passed).count();
    let skipped: usize = results.iter().map(|(_, outcome)| outcome.skipped.len()).sum();
    let mut counts = format!("{} passed, {failed} failed", results.len() - failed);
    if skipped > 0 {
        counts += &format!(", {skipped} skipped");
    }
    let seconds = elapsed.as_secs_f64();
    if cli.json {
        let steps: Vec<_> =
            results.iter().map(|(step, outcome)| step_json(step, outcome)).collect();
        let all = json!({
            "steps": steps, "failed": failed, "skipped": skipped, "seconds": seconds,
        });
        print(&format!("{all:#}"));
        log(&counts);
    } else {
        for (step, Outcome { passed, elapsed, .. }) in results.iter().filter(|_| cli.verbose) {
            let (name, seconds) = (step.name, elapsed.as_secs_f64());
            print(&format!("{} {name:<12} {seconds:>7.1} s  {}", status(*passed), step.command()));
        }
        for (step, outcome) in results {
            outcome.skipped.iter().for_each(|line| print(&format!("{}: {line}", step.name)));
        }
        for (step, _) in results.iter().filter(|(_, outcome)| !outcome.passed) {
            print(&format!("{} failed; to rerun it: {}", step.name, step.command()));
        }
        print(&format!("{seconds:.1} s in total"));
        print(&counts);
    }
    if failed == 0 { ExitCode::SUCCESS } else { ExitCode::from(1) }
}

/// Formats a step's outcome as JSON.
fn step_json(step: &Check, Outcome { passed, skipped, elapsed }: &Outcome) -> serde_json::Value {
    json!({
        "step": step.name, "passed": passed, "skipped": skipped, "seconds": elapsed.as_secs_f64(),
        "command": step.command(),
    })
}

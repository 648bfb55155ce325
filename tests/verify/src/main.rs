//! `cargo verify`: runs a tier of checks, and prints a summary.

#[path = "../../src/cargo.rs"]
mod cargo;
mod coverage;
mod fuzz;
mod output;
mod run;
mod steps;
mod workspace;

use std::{
    collections::BTreeSet,
    path::Path,
    process::ExitCode,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use clap::Parser;
use serde_json::json;

use self::{
    output::{STATUS, log, print},
    run::Outcome,
    steps::{Step, Tier},
    workspace::{OVERRIDES, ROOT},
};

/// The reasons for skipped checks that the summary shows for each step.
const MAX_SKIPS_SHOWN: usize = 5;

/// Runs the project's checks, and prints how to rerun those that fail.
///
/// The default tier is for every submission: lints, unit and process tests, the fuzz corpora, the simulation, the small
/// models and loom.
#[derive(Parser)]
#[command(name = "cargo verify", version)]
#[command(
    override_usage = "cargo verify [--all | --long | --only <STEP> | --fuzz <TARGET>] [OPTIONS]"
)]
struct Cli {
    /// Run what CI runs: also Python and Node.js clients, third-party tools, async services, the public API, the documented
    /// commands of the engines, and the lints and docs of every build.
    #[arg(long)]
    all: bool,
    /// Run --all, and also the large searches, planted bugs, benchmarks, Rust clients, openraft and tonic, the Debian
    /// package, the Kubernetes manifests, and compatibility with the releases. The first run builds the releases from the git
    /// history and installs tools, all under target/.
    #[arg(long)]
    long: bool,
    /// Run only this step, of any tier.
    #[arg(long, value_name = "STEP")]
    only: Option<String>,
    /// Print the steps with their commands, without running them.
    #[arg(long)]
    list: bool,
    /// Measure the store's line coverage with cargo-llvm-cov instead, and write docs/reports/coverage.md.
    #[arg(long, conflicts_with_all = ["all", "long", "only", "list", "json"])]
    coverage: bool,
    /// With --coverage: measure only the lines of the core, the node and the journal that `cargo sim` reaches.
    #[arg(long, requires = "coverage")]
    mix: bool,
    /// Fuzz this target instead, such as cluster or session. Needs cargo-fuzz.
    #[arg(long, value_name = "TARGET", conflicts_with_all = ["all", "long", "only", "list", "json", "coverage"])]
    fuzz: Option<String>,
    /// With --fuzz: how long to run after the build, at most 30 days.
    #[arg(long, requires = "fuzz", default_value_t = 60, value_parser = clap::value_parser!(u32).range(1..=2_592_000))]
    seconds: u32,
    /// Also print each step's command when it starts, and in the summary.
    #[arg(long, short)]
    verbose: bool,
    /// Print the summary as JSON.
    #[arg(long)]
    json: bool,
}

fn main() -> ExitCode {
    match verify(&Cli::parse()) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(1),
        Err(error) => {
            log(&format!("error: {error:#}"));
            ExitCode::from(2)
        }
    }
}

/// Returns whether every selected step passed.
fn verify(cli: &Cli) -> Result<bool> {
    if let Some(target) = &cli.fuzz {
        return fuzz::run(Path::new(ROOT), target, cli.seconds, cli.verbose);
    }
    if cli.mix {
        return coverage::of_mix(Path::new(ROOT));
    }
    if cli.coverage {
        return coverage::of_all(Path::new(ROOT)).map(|()| true);
    }
    let steps = select(cli)?;
    if cli.list {
        for step in &steps {
            let more = match step.commands.len() - 1 {
                0 => String::new(),
                count => format!("  # and {count} more, which --verbose shows"),
            };
            let first = step.shell(&step.commands[0]) + &more;
            print(&format!(
                "{:<12} {}",
                step.name,
                if cli.verbose { step.script() } else { first }
            ));
        }
        return Ok(true);
    }
    for name in OVERRIDES.iter().filter(|name| std::env::var_os(name).is_some()) {
        log(&format!(
            "{name} is set; the steps run without it, because it would override their flags"
        ));
    }
    let started = Instant::now();
    if cli.only.is_none() {
        log(&format!(
            "running {} steps; a first run spends most of its time compiling",
            steps.len()
        ));
    }
    STATUS.enable_steady_tick(Duration::from_millis(200));
    let results = run::all(&steps, cli.verbose);
    STATUS.finish_and_clear();
    Ok(summary(&results, started.elapsed(), cli))
}

fn select(cli: &Cli) -> Result<Vec<Step>> {
    let mut steps = steps::all()?;
    if let Some(only) = cli.only.as_deref() {
        let names: Vec<&str> = steps.iter().map(|step| step.name).collect();
        ensure!(names.contains(&only), "unknown step {only:?}; choose from {}", names.join(", "));
        steps.retain(|step| step.name == only || step.part_of.contains(&only));
    } else if !cli.long {
        let tier = if cli.all { Tier::All } else { Tier::Default };
        steps.retain(|step| step.tier <= tier);
    }
    Ok(steps)
}

/// Prints the summary, and returns whether every step passed.
fn summary(results: &[(&Step, Outcome)], elapsed: Duration, cli: &Cli) -> bool {
    let failed = results.iter().filter(|(_, outcome)| !outcome.passed()).count();
    let skipped: usize = results.iter().map(|(_, outcome)| outcome.skipped.len()).sum();
    let mut counts = format!("{} passed, {failed} failed", results.len() - failed);
    if skipped > 0 {
        counts += &format!(", {skipped} skipped");
    }
    let seconds = elapsed.as_secs_f64();
    let cpu: f64 = results.iter().map(|(_, outcome)| outcome.cpu.as_secs_f64()).sum();
    if cli.json {
        let steps: Vec<_> =
            results.iter().map(|(step, outcome)| step_json(step, outcome)).collect();
        let all = json!({
            "steps": steps, "failed": failed, "skipped": skipped, "seconds": seconds,
            "cpu_seconds": cpu,
        });
        print(&format!("{all:#}"));
        log(&counts);
    } else {
        for (step, outcome) in results.iter().filter(|_| cli.verbose) {
            print(&format!("{}  {}", outcome.line(step.name), step.script()));
        }
        for (step, outcome) in results {
            let reasons = BTreeSet::from_iter(&outcome.skipped);
            let shown =
                if cli.verbose { reasons.len() } else { reasons.len().min(MAX_SKIPS_SHOWN) };
            for line in reasons.iter().take(shown) {
                print(&format!("{}: {line}", step.name));
            }
            if let more @ 1.. = reasons.len() - shown {
                print(&format!(
                    "{}: SKIPPED for {more} more reasons, which --verbose shows",
                    step.name
                ));
            }
        }
        for (step, outcome) in results {
            for command in &outcome.failed {
                print(&format!("{} failed; to rerun it: {command}", step.name));
            }
        }
        print(&format!("{seconds:.1} s in total, {cpu:.1} s of CPU"));
        print(&counts);
    }
    failed == 0
}

/// Formats a step's outcome as JSON.
fn step_json(step: &Step, outcome: &Outcome) -> serde_json::Value {
    json!({
        "step": step.name, "passed": outcome.passed(), "skipped": outcome.skipped,
        "seconds": outcome.elapsed.as_secs_f64(), "cpu_seconds": outcome.cpu.as_secs_f64(),
        "command": step.script(),
    })
}

//! `cargo verify`: runs a tier of checks, and prints a summary.

#[path = "../../src/cargo.rs"]
mod cargo;
mod coverage;
mod fuzz;
mod output;
mod packages;
mod run;
mod skips;
mod step;
mod steps;
mod summary;
mod workspace;

use std::{
    collections::BTreeSet,
    env,
    process::ExitCode,
    time::{Duration, Instant},
};

use anyhow::{Result, bail, ensure};
use clap::Parser;

use self::{
    output::{NAME_WIDTH, STATUS, log, print},
    step::{Step, Tier},
    summary::Summary,
    workspace::{OVERRIDES, ROOT},
};

/// Runs the project's checks, and prints how to rerun those that fail.
///
/// The default tier has the checks of the source, and what plain `cargo test` runs: unit tests, the tests of the harness, a few
/// real nodes, and samples of the simulation, the models, loom and the fuzz corpora.
#[derive(Parser)]
#[command(name = "cargo verify", version)]
#[command(
    override_usage = "cargo verify [--all | --long | --only <STEP> | --fuzz <TARGET>] [OPTIONS]"
)]
struct Cli {
    /// Run what CI runs: also the lints, every test program, the entire mix, the small models, loom, a short run
    /// of cargo-fuzz, async services, third-party servers, test runners and tools, and the documented commands of the store.
    #[arg(long)]
    all: bool,
    /// Run --all, and also the large searches, planted bugs, benchmarks, client libraries, async libraries, the
    /// Debian package, the Kubernetes manifests, and compatibility with the releases. The first run builds the releases from
    /// the git history and installs tools, all under target/.
    #[arg(long)]
    long: bool,
    /// Run only this step, of any tier, or this group of steps.
    #[arg(long, value_name = "STEP")]
    only: Option<String>,
    /// Leave out this step, or this group of steps. The group `quick` is what plain `cargo test` runs.
    #[arg(long, value_name = "STEP", conflicts_with_all = ["coverage", "fuzz"])]
    except: Option<String>,
    /// Fail a step that skips a test, unless no installation could supply what the test needs.
    #[arg(long, conflicts_with_all = ["coverage", "fuzz"])]
    deny_skips: bool,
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

impl Cli {
    fn tier(&self) -> Tier {
        if self.long {
            Tier::Long
        } else if self.all {
            Tier::All
        } else {
            Tier::Default
        }
    }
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
        return fuzz::run(&ROOT, target, cli.seconds, cli.verbose);
    }
    if cli.mix {
        return coverage::of_mix(&ROOT);
    }
    if cli.coverage {
        return coverage::of_all(&ROOT).map(|()| true);
    }

    let all = steps::all(&packages::read()?);
    let mut selected = match &cli.only {
        Some(name) => named(&all, name)?,
        None => all.iter().filter(|step| step.tier <= cli.tier()).collect(),
    };
    if let Some(name) = &cli.except {
        let excepted = named(&all, name)?;
        selected.retain(|step| excepted.iter().all(|other| other.name != step.name));
        ensure!(!selected.is_empty(), "--except {name} leaves no step to run");
    }
    if cli.list {
        for step in selected {
            print(&format!("{:<NAME_WIDTH$} {}", step.name, step.script()));
        }
        return Ok(true);
    }

    Ok(run_and_report(cli, &selected))
}

/// Returns the step of this name, and those that are part of it.
fn named<'a>(all: &'a [Step], name: &str) -> Result<Vec<&'a Step>> {
    let steps =
        Vec::from_iter(all.iter().filter(|it| it.name == name || it.part_of.contains(&name)));
    if steps.is_empty() {
        let mut names = Vec::from_iter(all.iter().map(|step| step.name.as_str()));
        let mut groups = BTreeSet::from_iter(all.iter().flat_map(|step| step.part_of).copied());
        groups.retain(|group| !names.contains(group));
        names.extend(groups);
        bail!("unknown step {name:?}; choose from {}", names.join(", "));
    }
    Ok(steps)
}

/// Runs the steps, prints the summary, and returns whether all passed.
fn run_and_report(cli: &Cli, selected: &[&Step]) -> bool {
    let build = Step::build_for(selected);
    let steps: Vec<_> = selected.iter().copied().chain(&build).collect();

    for name in OVERRIDES.iter().filter(|name| env::var_os(name).is_some()) {
        log(&format!(
            "{name} is set; the steps run without it, because it would override their flags"
        ));
    }
    if cli.only.is_none() {
        log(&format!(
            "running {} steps; a first run spends most of its time compiling",
            steps.len()
        ));
    }

    let started = Instant::now();
    STATUS.enable_steady_tick(Duration::from_millis(200));
    let options = run::Options { verbose: cli.verbose, deny_skips: cli.deny_skips };
    let outcomes = run::all(&steps, options);
    STATUS.finish_and_clear();

    let summary = Summary { steps: &steps, outcomes, elapsed: started.elapsed() };
    if cli.json {
        summary.print_json();
    } else {
        summary.print_text(cli.verbose);
        if cli.only.is_none() && cli.tier() == Tier::Default {
            print("the lints and the remaining tests are in `cargo verify --all`, which CI runs");
        }
    }
    summary.failed() == 0
}

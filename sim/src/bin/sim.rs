//! `cargo sim`: runs seeded cluster simulations, and replays and shrinks failing ones.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    process::ExitCode,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use anyhow::{Context as _, Result, ensure};
use clap::{ArgGroup, Args, Parser, Subcommand};
use harness::{
    hunt::Hunt,
    panics, report,
    shrink::Budget,
    story,
    sweep::{self, Failed, Swept},
    text,
};
use indicatif::{ProgressBar, ProgressStyle};
use kv::core::quorum::Level;
use sim::{
    commands::{failed_seeds, hunt, shrink, summary::summary, traffic},
    generate::{self, Fixed},
    properties::catalog,
    runner::World,
    scenario::{Scenario, file},
    servers,
    system::Store,
};

/// Simulates Orrery clusters under faults, one for each seed, and checks the store's guarantees.
#[derive(Parser)]
#[command(name = "cargo sim", version, args_conflicts_with_subcommands = true)]
struct Cli {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    sweep: SweepArgs,
}

#[derive(Args)]
struct SweepArgs {
    /// Number of seeds to run.
    #[arg(long, default_value_t = 400, value_parser = clap::value_parser!(u64).range(1..))]
    seeds: u64,
    /// The first seed.
    #[arg(long, default_value_t = 0)]
    from: u64,
    /// Start from a seed derived from today's date.
    #[arg(long, conflicts_with = "from")]
    fresh: bool,
    /// Number of seeds to run in parallel [default: the number of cores].
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=1024))]
    jobs: Option<u16>,
    /// Stop at the first seed that fails.
    #[arg(long)]
    stop_at_first: bool,
    /// Write each seed's event log to this directory.
    #[arg(long)]
    logs: Option<PathBuf>,
    #[command(flatten)]
    world: WorldArgs,
    #[command(flatten)]
    fixed: FixedArgs,
    /// Also print every counter: operations, faults, messages and protocol paths.
    #[arg(long, short)]
    verbose: bool,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

impl SweepArgs {
    /// Returns the first seed. With `--fresh`, each day has its own million seeds.
    fn first(&self) -> u64 {
        match (self.fresh, SystemTime::now().duration_since(UNIX_EPOCH)) {
            (true, Ok(now)) => now.as_secs() / 86_400 * 1_000_000,
            _ => self.from,
        }
    }
}

#[derive(Args)]
struct WorldArgs {
    /// The code under test [default: node, or the scenario file's choice].
    #[arg(long)]
    world: Option<World>,
}

#[derive(Args)]
struct FixedArgs {
    /// Number of nodes [default: chosen by the seed].
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=100))]
    nodes: Option<u32>,
    /// Replication factor, capped at the number of nodes [default: chosen by the seed].
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=100))]
    replication: Option<u16>,
    /// Maximum number of operations in a run [default: chosen by the seed].
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    ops: Option<u32>,
    /// Consistency level of all operations: one, session, quorum, all or linearizable [default: a mix].
    #[arg(long)]
    level: Option<Level>,
    /// Generate small scenarios that each stress one or two mechanisms. `hunt` starts from these.
    #[arg(long, conflicts_with_all = ["nodes", "replication", "ops", "level"])]
    focused: bool,
}

impl FixedArgs {
    fn fixed(&self) -> Fixed {
        Fixed {
            nodes: self.nodes,
            replication: self.replication.map(usize::from),
            operations: self.ops.map(|ops| ops as usize),
            level: self.level,
            is_focused: self.focused,
        }
    }

    /// Returns the flags that reproduce these settings.
    fn flags(&self) -> String {
        let flag = |name: &str, value: Option<String>| {
            value.map(|value| format!(" --{name} {value}")).unwrap_or_default()
        };
        let number = |name: &str, value: Option<u32>| flag(name, value.map(|n| n.to_string()));
        let replication = number("replication", self.replication.map(u32::from));
        let level = flag("level", self.level.map(|level| level.to_string()));
        let focused = if self.focused { " --focused" } else { "" };
        number("nodes", self.nodes) + &replication + &number("ops", self.ops) + &level + focused
    }
}

// The choice of a scenario.
#[derive(Args)]
#[command(group(ArgGroup::new("scenario").required(true).args(["seed", "file"])))]
struct WhichArgs {
    /// The seed.
    #[arg(long, allow_negative_numbers = true)]
    seed: Option<u64>,
    /// A scenario file.
    #[arg(conflicts_with_all = ["nodes", "replication", "ops", "level", "focused"])]
    file: Option<PathBuf>,
    #[command(flatten)]
    world: WorldArgs,
    #[command(flatten)]
    fixed: FixedArgs,
}

impl WhichArgs {
    /// Returns the scenario and its runtime environment.
    fn scenario(&self) -> Result<(World, Scenario)> {
        let scenario = match (self.seed, &self.file) {
            (Some(seed), _) => generate::scenario(seed, &self.fixed.fixed()),
            (None, Some(path)) => file::read(path)?,
            (None, None) => anyhow::bail!("give a seed or a scenario file"),
        };
        let world = self.world.world.unwrap_or(scenario.cluster.world);
        ensure!(
            world == World::Node || scenario.script.is_empty(),
            "a script needs --world node: full servers cannot be stepped"
        );
        if world == World::Full {
            servers::check_commands(&scenario)?;
        }
        let parts = |scenario: &Scenario| {
            scenario.faults.len()
                + scenario.changes.len()
                + scenario.cut_off.len()
                + usize::from(scenario.stale.is_some())
        };
        let (all, fitted) = (parts(&scenario), world.fit(scenario));
        if self.file.is_some() && parts(&fitted) < all {
            let count = all - parts(&fitted);
            text::tell(&format!(
                "full servers do not support {count} of this file's faults and changes; skipping them"
            ));
        }
        Ok((world, fitted))
    }
}

#[derive(Subcommand)]
enum Command {
    /// Run one seed or scenario file, and print its story (a readable trace).
    Replay {
        #[command(flatten)]
        which: WhichArgs,
        /// Write the event log to this file.
        #[arg(long)]
        log: Option<PathBuf>,
        /// Write the scenario to this file, for editing and replay.
        #[arg(long)]
        save: Option<PathBuf>,
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Minimize a failing scenario, keeping the violated property.
    Shrink {
        #[command(flatten)]
        which: WhichArgs,
        /// Time limit in seconds.
        #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..=86_400))]
        budget: u64,
        /// Number of scenarios to run in parallel [default: the number of cores].
        #[arg(long, value_parser = clap::value_parser!(u16).range(1..=1024))]
        jobs: Option<u16>,
        /// Write the minimized scenario to this file [default: in target/shrunk].
        #[arg(long)]
        save: Option<PathBuf>,
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Run a coverage-guided search for failing scenarios.
    Hunt {
        /// Seed of the search.
        #[arg(long, default_value_t = 0)]
        seed: u64,
        /// Number of scenarios to run.
        #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1..))]
        runs: u64,
        /// Number of scenarios to run in parallel [default: the number of cores].
        #[arg(long, value_parser = clap::value_parser!(u16).range(1..=1024))]
        jobs: Option<u16>,
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Plant known bugs one at a time, and measure how soon each is found.
    Bugs {
        /// Only these bugs: numbers or names, separated by commas.
        #[arg(long, value_delimiter = ',')]
        only: Vec<String>,
        /// Compare guided search with plain seeds instead, with this many trials of each.
        #[arg(long, value_parser = clap::value_parser!(u32).range(1..=100))]
        hunts: Option<u32>,
        /// Only check that the tree compiles with each bug.
        #[arg(long, conflicts_with_all = ["hunts", "anew", "json"])]
        check: bool,
        /// Ignore cached results for this source tree.
        #[arg(long = "no-cache", alias = "anew")]
        anew: bool,
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Measure the traffic of an idle cluster, by cluster size.
    Cost {
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Compare the simulation's speed with that of the bare runtime.
    Bench {
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
}

fn main() -> ExitCode {
    panics::quiet_panics();
    let cli = Cli::parse();
    let result = match cli.command {
        None => sweep_seeds(&cli.sweep),
        Some(Command::Replay { which, log, save, json }) => {
            let (log, save) = (log.as_deref(), save.as_deref());
            check_distinct(&[which.file.as_deref(), log, save])
                .and_then(|()| which.scenario())
                .and_then(|(world, scenario)| replay(world, &scenario, log, save, json))
        }
        Some(Command::Shrink { which, budget, jobs, save, json }) => {
            let budget = Budget { time: Duration::from_secs(budget), jobs: jobs_or_cores(jobs) };
            which.scenario().and_then(|(world, scenario)| {
                if let Some(reason) = generate::unfair(&scenario) {
                    anyhow::bail!(
                        "this scenario exceeds the fault budget, so no guarantee applies: {reason}"
                    );
                }
                shrink::command(world, &scenario, budget, save, json)
            })
        }
        Some(Command::Hunt { seed, runs, jobs, json }) => {
            let jobs = jobs_or_cores(jobs);
            hunt::command(Hunt { seed, runs, jobs }, Budget { time: SHRINK_TIMEOUT, jobs }, json)
        }
        Some(Command::Bugs { only, check: true, .. }) => planted::check(&only),
        Some(Command::Bugs { only, hunts, anew, json, check: false }) => {
            planted::command(&only, hunts, anew, json)
        }
        Some(Command::Cost { json }) => traffic::command(json),
        #[cfg(madsim)]
        Some(Command::Bench { json }) => sim::commands::bench::command(json),
        #[cfg(not(madsim))]
        Some(Command::Bench { .. }) => Err(anyhow::anyhow!(servers::NEEDS_MADSIM)),
    };
    match result {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(1),
        Err(error) => {
            text::tell(&format!("error: {error:#}"));
            ExitCode::from(2)
        }
    }
}

/// The refresh interval of the progress bar.
const TICK: Duration = Duration::from_millis(200);

/// The time limit for shrinking the first failing scenario.
const SHRINK_TIMEOUT: Duration = Duration::from_secs(20);
/// The smallest sweep that must meet every coverage assertion.
const MIN_SEEDS_FOR_COVERAGE: u64 = 400;

fn jobs_or_cores(jobs: Option<u16>) -> usize {
    jobs.map_or_else(|| std::thread::available_parallelism().map_or(1, usize::from), usize::from)
}

fn sweep_seeds(args: &SweepArgs) -> Result<bool> {
    let last = args.first().checked_add(args.seeds - 1);
    let last = last.context("seeds end at 18446744073709551615; lower --from or --seeds")?;
    let config = sweep::Sweep {
        from: args.first(),
        seeds: args.seeds,
        jobs: jobs_or_cores(args.jobs),
        stop_at_first: args.stop_at_first,
        logs: args.logs.clone(),
    };
    let (world, fixed) = (args.world.world.unwrap_or_default(), args.fixed.fixed());
    #[cfg(not(madsim))]
    ensure!(world == World::Node, servers::NEEDS_MADSIM);
    let bar = if args.json { ProgressBar::hidden() } else { ProgressBar::new(args.seeds) };
    if !args.json {
        text::tell(&format!(
            "simulating seeds {} to {last}, {} at a time",
            config.from, config.jobs
        ));
    }
    let style = "{elapsed_precise} {wide_bar} {pos}/{len} seeds, {per_sec}, {eta} left";
    bar.set_style(ProgressStyle::with_template(style).context("the progress bar's template")?);
    // A seed may take seconds, so the bar refreshes on a timer.
    bar.enable_steady_tick(TICK);
    let run_seed = |seed, keep_text| {
        let verdict = world.run(&world.fit(generate::scenario(seed, &fixed)), keep_text);
        if let Some(violation) = &verdict.violation {
            // Report immediately, in case the user interrupts the sweep.
            bar.suspend(|| {
                text::tell(&format!("seed {seed} FAILED {}", catalog::label(violation.property)))
            });
        }
        verdict
    };
    let swept =
        sweep::sweep(&config, run_seed, |done| bar.set_position(done)).with_context(|| {
            let dir = config.logs.as_deref().unwrap_or(Path::new("."));
            format!("failed to write the logs to {}", dir.display())
        })?;
    bar.finish_and_clear();

    report_sweep(args, &swept)
}

/// Prints the result of a sweep, and returns whether it passed.
fn report_sweep(args: &SweepArgs, swept: &Swept) -> Result<bool> {
    let (world, fixed) = (args.world.world.unwrap_or_default(), args.fixed.fixed());
    let (required, checks) = (world.gates(fixed.level), catalog::checks());
    let missing = swept.tally.missing(&required);
    let requires_coverage =
        args.seeds >= MIN_SEEDS_FOR_COVERAGE && fixed.leaves_sizes() && !args.stop_at_first;
    let is_covered = missing.is_empty() || !requires_coverage;
    let passed = swept.failed.is_empty() && is_covered;
    let verdict = match (swept.failed.is_empty(), is_covered) {
        (true, true) => "all properties held".to_string(),
        (true, false) => format!("not covered, so not tested: {}", missing.join(", ")),
        (false, _) => format!("{} of {} seeds failed", swept.failed.len(), swept.seeds),
    };
    if args.json {
        let mut json = report::json(swept, &missing, &verdict);
        json["has_no_gate"] = world.never().into_iter().collect();
        json["checks"] =
            (0..).zip(checks).map(|(number, count)| (format!("P{number}"), count)).collect();
        text::print(&format!("{json:#}"))?;
        return Ok(passed);
    }
    if args.verbose {
        text::print(&report::table(swept, &missing, text::width()))?;
    }
    text::print(&summary(swept, &checks, missing.len(), required.len()))?;
    report_failures(args, &swept.failed)?;
    text::print(&format!("verdict: {verdict}"))?;
    Ok(passed)
}

/// Shrinks the first failing seed, and prints the replay commands.
fn report_failures(args: &SweepArgs, all: &[Failed]) -> Result<()> {
    let world = args.world.world.unwrap_or_default();
    let flags = args.fixed.flags() + world.flag();
    if let Some(first) = all.first() {
        let list = failed_seeds::file("failed-seeds.tsv")?;
        failed_seeds::keep(&list, all, &flags, SystemTime::now())?;
        text::tell(&format!("added the failing seeds to {}", list.display()));
        let budget = Budget { time: SHRINK_TIMEOUT, jobs: jobs_or_cores(args.jobs) };
        let scenario = world.fit(generate::scenario(first.seed, &args.fixed.fixed()));
        shrink::command(world, &scenario, budget, None, false)?;
    }
    for (index, Failed { seed, violation }) in all.iter().take(20).enumerate() {
        // The first seed's story already ends with its violation.
        if index > 0 {
            text::print(&format!(
                "FAILED {}: {}",
                catalog::label(violation.property),
                violation.what
            ))?;
        }
        text::print(&format!("  {}", failed_seeds::replay(*seed, &flags)))?;
    }
    Ok(())
}

/// Checks that the paths are distinct, so that no output overwrites the input or another output.
fn check_distinct(files: &[Option<&Path>]) -> Result<()> {
    let full = |path: &&Path| path.canonicalize().or_else(|_| std::path::absolute(path)).ok();
    let mut all = BTreeSet::new();
    for path in files.iter().flatten() {
        ensure!(
            full(path).is_none_or(|path| all.insert(path)),
            "{} is given twice: the scenario, --log and --save each need their own file",
            path.display()
        );
    }
    Ok(())
}

fn replay(
    world: World,
    scenario: &Scenario,
    log: Option<&Path>,
    save: Option<&Path>,
    json: bool,
) -> Result<bool> {
    if let Some(path) = save {
        file::write(path, &scenario.text())?;
    }
    let verdict = world.run(scenario, true);
    if let (Some(path), Some(text)) = (log, &verdict.text) {
        file::write(path, text)?;
    }
    if json {
        text::print(&format!("{:#}", story::json::<Store>(scenario, &verdict)))?;
    } else {
        text::print(&story::story::<Store>(scenario, &verdict, text::width()))?;
    }
    if let Some(reason) = generate::unfair(scenario) {
        text::tell(&format!(
            "note: this scenario exceeds the fault budget, so no guarantee applies: {reason}"
        ));
    }
    Ok(verdict.violation.is_none())
}

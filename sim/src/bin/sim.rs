//! `cargo sim`: sweeps seeded simulations of whole clusters, and replays those that failed.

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
    sweep::{self, Failed},
    text,
};
use indicatif::{ProgressBar, ProgressStyle};
use kv::core::quorum::Level;
use sim::{
    commands::{bench, failed_seeds, hunt, shrink, traffic},
    generate::{self, Fixed},
    runner::World,
    scenario::{Scenario, file},
    servers,
    system::Store,
};

/// Simulates clusters of Orrery under faults, each decided by a seed, and checks what the store promises.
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
    /// How many seeds to run.
    #[arg(long, default_value_t = 400, value_parser = clap::value_parser!(u64).range(1..))]
    seeds: u64,
    /// The first seed.
    #[arg(long, default_value_t = 0)]
    from: u64,
    /// Begin at a seed that is another one each day.
    #[arg(long, conflicts_with = "from")]
    fresh: bool,
    /// How many seeds to run at a time. By default, as many as there are cores.
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=1024))]
    jobs: Option<u16>,
    /// Stop at the first seed that fails.
    #[arg(long)]
    stop_at_first: bool,
    /// Write each seed's event log into this folder.
    #[arg(long)]
    logs: Option<PathBuf>,
    #[command(flatten)]
    world: WorldArgs,
    #[command(flatten)]
    fixed: FixedArgs,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

impl SweepArgs {
    /// The first seed: of each day, a million that no other day has.
    fn first(&self) -> u64 {
        match (self.fresh, SystemTime::now().duration_since(UNIX_EPOCH)) {
            (true, Ok(now)) => now.as_secs() / 86_400 * 1_000_000,
            _ => self.from,
        }
    }
}

#[derive(Args)]
struct WorldArgs {
    /// What runs in the simulation. By default nodes, or what a scenario file says.
    #[arg(long)]
    world: Option<World>,
}

#[derive(Args)]
struct FixedArgs {
    /// Nodes of every cluster. By default each seed chooses.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=100))]
    nodes: Option<u32>,
    /// On how many nodes each key is: on all, where there are fewer. By default each seed chooses.
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=100))]
    replication: Option<u16>,
    /// Operations of every run, as far as there is time for them. By default each seed chooses.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    ops: Option<u32>,
    /// The level of every operation of the clients: one, session, quorum, all or linearizable. By
    /// default each seed mixes some.
    #[arg(long)]
    level: Option<Level>,
    /// Small scenarios, each of which stresses one or two mechanisms of the store. Hunts begin with these.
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

    /// The flags that make the same choice again.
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

/// Which scenario.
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
    /// The scenario, and what it runs on.
    fn scenario(&self) -> Result<(World, Scenario)> {
        let scenario = match (self.seed, &self.file) {
            (Some(seed), _) => generate::scenario(seed, &self.fixed.fixed()),
            (None, Some(path)) => file::read(path)?,
            (None, None) => anyhow::bail!("give a seed or a scenario file"),
        };
        let world = self.world.world.unwrap_or(scenario.cluster.world);
        ensure!(
            world == World::Node || scenario.script.is_empty(),
            "a script needs --world node: whole servers take no steps one by one"
        );
        if world == World::Full {
            servers::check_commands(&scenario)?;
        }
        let parts = |of: &Scenario| {
            of.faults.len() + of.changes.len() + of.cut_off.len() + usize::from(of.stale.is_some())
        };
        let (all, fitted) = (parts(&scenario), world.fit(scenario));
        if self.file.is_some() && parts(&fitted) < all {
            let count = all - parts(&fitted);
            text::tell(&format!(
                "whole servers leave out {count} of the faults and changes of this file"
            ));
        }
        Ok((world, fitted))
    }
}

#[derive(Subcommand)]
enum Command {
    /// Run one seed, or one scenario file, and tell its story.
    Replay {
        #[command(flatten)]
        which: WhichArgs,
        /// Write the event log to this file.
        #[arg(long)]
        log: Option<PathBuf>,
        /// Write the scenario to this file, to edit it and to replay it.
        #[arg(long)]
        save: Option<PathBuf>,
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Make a scenario that fails as small as it can be, while it violates the same property
    Shrink {
        #[command(flatten)]
        which: WhichArgs,
        /// For how many seconds to try.
        #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..=86_400))]
        budget: u64,
        /// How many scenarios to run at a time. By default, as many as there are cores.
        #[arg(long, value_parser = clap::value_parser!(u16).range(1..=1024))]
        jobs: Option<u16>,
        /// Write the smallest scenario to this file. By default, into the folder target/shrunk.
        #[arg(long)]
        save: Option<PathBuf>,
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Search for scenarios that fail, and learn from what was seen on the way.
    Hunt {
        /// Decides the whole hunt.
        #[arg(long, default_value_t = 0)]
        seed: u64,
        /// How many scenarios to run.
        #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1..))]
        runs: u64,
        /// How many to run at a time. By default, as many as there are cores.
        #[arg(long, value_parser = clap::value_parser!(u16).range(1..=1024))]
        jobs: Option<u16>,
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Plant known bugs, one by one, and see how soon each is found.
    Bugs {
        /// Just these: their numbers or names, with commas between them.
        #[arg(long, value_delimiter = ',')]
        only: Vec<String>,
        /// Instead, compare hunts with plain seeds on these bugs, this many times each.
        #[arg(long, value_parser = clap::value_parser!(u32).range(1..=100))]
        hunts: Option<u32>,
        /// Only check that the tree compiles with each bug.
        #[arg(long, conflicts_with_all = ["hunts", "anew", "json"])]
        check: bool,
        /// Look again for what was found in this very tree before.
        #[arg(long = "no-cache", alias = "anew")]
        anew: bool,
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Count what the members of a cluster that nobody uses say to each other, as the cluster grows.
    Cost {
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Measure the simulation's speed beside that of the runtime alone.
    Bench {
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
}

fn main() -> ExitCode {
    panics::quiet_panics();
    let cli = Cli::parse();
    let done = match cli.command {
        None => sweep_seeds(&cli.sweep),
        Some(Command::Replay { which, log, save, json }) => {
            let (log, save) = (log.as_deref(), save.as_deref());
            are_others(&[which.file.as_deref(), log, save])
                .and_then(|()| which.scenario())
                .and_then(|(world, scenario)| replay(world, &scenario, log, save, json))
        }
        Some(Command::Shrink { which, budget, jobs, save, json }) => {
            let budget = Budget { time: Duration::from_secs(budget), jobs: jobs_or_cores(jobs) };
            which.scenario().and_then(|(world, scenario)| {
                if let Some(why) = generate::unfair(&scenario) {
                    anyhow::bail!("the store promises nothing in this scenario: {why}");
                }
                shrink::command(world, &scenario, budget, save, json)
            })
        }
        Some(Command::Hunt { seed, runs, jobs, json }) => {
            let jobs = jobs_or_cores(jobs);
            hunt::command(Hunt { seed, runs, jobs }, Budget { time: SHRINK_FOR, jobs }, json)
        }
        Some(Command::Bugs { only, check: true, .. }) => planted::check(&only),
        Some(Command::Bugs { only, hunts, anew, json, check: false }) => {
            planted::command(&only, hunts, anew, json)
        }
        Some(Command::Cost { json }) => traffic::command(json),
        Some(Command::Bench { json }) => bench::command(json),
    };
    match done {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(1),
        Err(error) => {
            text::tell(&format!("error: {error:#}"));
            ExitCode::from(2)
        }
    }
}

/// How often the clock beside a progress bar moves.
const TICK: Duration = Duration::from_millis(200);

/// For how long the first scenario that fails is made smaller.
const SHRINK_FOR: Duration = Duration::from_secs(20);
/// How many seeds at least a sweep needs, and of how many kinds, to be asked for every gate.
const SEEDS_FOR_GATES: u64 = 400;

fn jobs_or_cores(jobs: Option<u16>) -> usize {
    jobs.map_or_else(|| std::thread::available_parallelism().map_or(1, usize::from), usize::from)
}

fn sweep_seeds(args: &SweepArgs) -> Result<bool> {
    let last = args.first().checked_add(args.seeds - 1);
    let last =
        last.context("the last seed is 18446744073709551615: begin earlier, or run fewer")?;
    let what = sweep::Sweep {
        from: args.first(),
        seeds: args.seeds,
        jobs: jobs_or_cores(args.jobs),
        stop_at_first: args.stop_at_first,
        logs: args.logs.clone(),
    };
    let (world, fixed) = (args.world.world.unwrap_or_default(), args.fixed.fixed());
    let bar = if args.json { ProgressBar::hidden() } else { ProgressBar::new(args.seeds) };
    if !args.json {
        text::tell(&format!("simulating seeds {} to {last}, {} at a time", what.from, what.jobs));
    }
    let style = "{elapsed_precise} {wide_bar} {pos}/{len} seeds, {per_sec}, {eta} left";
    bar.set_style(ProgressStyle::with_template(style).context("the progress bar's template")?);
    // A seed may take seconds: the clock goes on meanwhile.
    bar.enable_steady_tick(TICK);
    let run_seed = |seed, keep_text| {
        let verdict = world.run(&world.fit(generate::scenario(seed, &fixed)), keep_text);
        if let Some(violation) = &verdict.violation {
            // At once: whoever stops the sweep knows of it.
            bar.suspend(|| text::tell(&format!("seed {seed} fails: {}", violation.property)));
        }
        verdict
    };
    let swept =
        sweep::sweep(&what, run_seed, |done| bar.set_position(done)).with_context(|| {
            let folder = what.logs.as_deref().unwrap_or(Path::new("."));
            format!("the logs cannot be written to {}", folder.display())
        })?;
    bar.finish_and_clear();

    let missing = swept.tally.missing(&world.gates(fixed.level));
    let asks_for_gates =
        args.seeds >= SEEDS_FOR_GATES && fixed.leaves_sizes() && !args.stop_at_first;
    let gates_hold = missing.is_empty() || !asks_for_gates;
    let green = swept.failed.is_empty() && gates_hold;
    let verdict = match (swept.failed.is_empty(), gates_hold) {
        (true, true) => "all properties held".to_string(),
        (true, false) => format!("never happened, so not tested: {}", missing.join(", ")),
        (false, _) => format!("{} of {} seeds failed", swept.failed.len(), swept.seeds),
    };
    if args.json {
        let mut json = report::json(&swept, &missing, &verdict);
        json["has_no_gate"] = world.never().into_iter().collect();
        text::print(&format!("{json:#}"))?;
        return Ok(green);
    }
    text::print(&report::table(&swept, &missing, text::width()))?;
    tell_failed(args, &swept.failed)?;
    text::print(&format!("verdict: {verdict}"))?;
    Ok(green)
}

/// Shrinks the scenario of the first seed that failed, and says how to replay them.
fn tell_failed(args: &SweepArgs, all: &[Failed]) -> Result<()> {
    let world = args.world.world.unwrap_or_default();
    let flags = args.fixed.flags() + world.flag();
    if let Some(first) = all.first() {
        let list = failed_seeds::file("failed-seeds.tsv")?;
        failed_seeds::keep(&list, all, &flags, SystemTime::now())?;
        text::tell(&format!("the seeds that failed were added to {}", list.display()));
        let budget = Budget { time: SHRINK_FOR, jobs: jobs_or_cores(args.jobs) };
        let scenario = world.fit(generate::scenario(first.seed, &args.fixed.fixed()));
        shrink::command(world, &scenario, budget, None, false)?;
    }
    for (place, Failed { seed, violation }) in all.iter().take(20).enumerate() {
        // The story of the first one says what was violated.
        if place > 0 {
            text::print(&violation.to_string())?;
        }
        text::print(&format!("  {}", failed_seeds::replay(*seed, &flags)))?;
    }
    Ok(())
}

/// Whether each file is another one: what is written would replace what is read, or was written before.
fn are_others(files: &[Option<&Path>]) -> Result<()> {
    let full = |path: &&Path| path.canonicalize().or_else(|_| std::path::absolute(path)).ok();
    let mut all = BTreeSet::new();
    for path in files.iter().flatten() {
        ensure!(
            full(path).is_none_or(|path| all.insert(path)),
            "{} is to be two things: the scenario, --log and --save each need a file of their own",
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
    if let Some(why) = generate::unfair(scenario) {
        text::tell(&format!("but the store promises nothing in this scenario: {why}"));
    }
    Ok(verdict.violation.is_none())
}

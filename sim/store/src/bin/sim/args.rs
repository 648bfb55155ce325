//! The options that several subcommands share.
//!
//! A *world* is the simulation that runs: bare nodes, or full servers. To *fit* a scenario is to adapt it to
//! what a world supports. A *plan* is a scenario with the further faults that `--aimed` adds.

use std::{
    collections::BTreeSet,
    iter::once,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Result, anyhow, ensure};
use clap::{ArgGroup, Args, Parser, ValueEnum as _};
use kv::core::quorum::Level;
use sim::{
    coverage::Sometimes,
    generate::{self, Fixed},
    runner::World,
    scenario::{Plan, Scenario, file},
    servers,
};
use sim_engine::low_level::{
    shard::{Identity, build_id},
    tally::{CoverageAssertion, Topic},
    text,
};

/// The time limit for shrinking the first failing scenario.
pub const SHRINK_TIMEOUT: Duration = Duration::from_secs(20);

pub const SECONDS_PER_DAY: u64 = 86_400;

#[derive(Args, Clone)]
struct WorldArgs {
    /// The code under test [default: node, or the scenario file's choice].
    #[arg(long)]
    world: Option<World>,
}

// The options that fix what a seed would otherwise choose, or select a kind of scenario.
#[derive(Args, Clone)]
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
    /// Generate small scenarios that each stress one or two mechanisms.
    #[arg(long, conflicts_with_all = ["nodes", "replication", "ops", "level"])]
    focused: bool,
    /// Generate short scenarios in which many clients contend for a few keys, each with a random subset of the features.
    /// They choose their own sizes and levels. A sweep of them needs the node simulation.
    #[arg(long, conflicts_with_all = ["nodes", "replication", "ops", "level", "focused"])]
    dense: bool,
    /// Add gray failures, and faults right after steps of rare kinds. Only in the node simulation.
    #[arg(long)]
    aimed: bool,
    /// Add zones: rebalances, changes of weights and limits, and outages of entire zones. Some full servers are also
    /// filled, and then grown, shrunk and replaced.
    #[arg(long)]
    zones: bool,
    /// Add edge cases: unusual keys, outages that outlast the timeouts, and the loss of one kind of message. Full servers get
    /// graceful stops and stray files instead of that loss.
    #[arg(long)]
    edge_cases: bool,
    /// Run full servers under any settings, with an operator whose commands overlap, failures and wrong clocks.
    #[arg(long, conflicts_with_all = ["nodes", "replication", "ops", "level", "focused", "dense", "aimed", "zones", "edge_cases"])]
    runbook: bool,
}

impl FixedArgs {
    /// Generates the scenario of a seed, before it is fitted.
    fn scenario(&self, seed: u64, world: World) -> Scenario {
        if self.dense {
            let scenario = generate::dense::scenario(seed);
            return if self.zones { generate::zones::add(scenario) } else { scenario };
        }

        let fixed = self.fixed();
        if !self.zones {
            return generate::scenario(seed, &fixed);
        }
        match world {
            World::Node => generate::zones::scenario(seed, &fixed),
            World::Full => generate::capacity::scenario(seed, &fixed),
        }
    }

    /// Returns the plan of a seed, fitted to a simulation.
    fn plan(&self, seed: u64, world: World) -> Plan {
        if self.runbook {
            return World::Full.fit(generate::runbook::scenario(seed)).into();
        }

        let scenario = self.scenario(seed, world);
        let scenario =
            if self.edge_cases { world.fit_with_edge_cases(scenario) } else { world.fit(scenario) };

        if self.aimed { sim_engine::low_level::aimed::plan(scenario) } else { scenario.into() }
    }

    /// Returns the parameters that the generator must not draw.
    fn fixed(&self) -> Fixed {
        Fixed {
            nodes: self.nodes,
            replication: self.replication.map(usize::from),
            operations: self.ops.map(|ops| ops as usize),
            level: self.level,
            is_focused: self.focused || self.dense,
        }
    }
}

// The options of a sweep that determine the scenario of each seed.
#[derive(Parser, Clone)]
pub struct Settings {
    #[command(flatten)]
    world: WorldArgs,
    #[command(flatten)]
    fixed: FixedArgs,
}

impl Settings {
    pub fn world(&self) -> World {
        self.world.world.unwrap_or(if self.fixed.runbook { World::Full } else { World::Node })
    }

    pub fn has_runbooks(&self) -> bool {
        self.fixed.runbook
    }

    pub fn fixed(&self) -> Fixed {
        self.fixed.fixed()
    }

    /// Returns whether the generator chooses all sizes.
    pub fn leaves_sizes(&self) -> bool {
        self.fixed().leaves_sizes() && !self.fixed.zones && !self.fixed.edge_cases
    }

    /// Returns whether the sweep has full servers with zones, and leaves their sizes and levels to the generator.
    pub fn has_capacity_drills(&self) -> bool {
        if self.world() != World::Full || !self.fixed.zones || self.fixed.edge_cases {
            return false;
        }

        // Focused scenarios always choose their own sizes and levels.
        let fixed = self.fixed();
        fixed.is_focused || (fixed.leaves_sizes() && fixed.level.is_none())
    }

    /// Returns the coverage assertions that show that each option had its effect, even in a few seeds.
    pub fn own_assertions(&self) -> Vec<CoverageAssertion> {
        if self.fixed.runbook {
            return generate::runbook::gates();
        }

        let FixedArgs { focused, dense, aimed, zones, .. } = self.fixed;
        let is_full = self.world() == World::Full;
        let event = |name: &'static str| CoverageAssertion::new(Topic::Event, name);

        let mut assertions = vec![
            CoverageAssertion::new(Topic::Operation, "get quorum ok"),
            CoverageAssertion::new(Topic::Fault, "crash"),
        ];
        if dense {
            assertions.push(CoverageAssertion::new(Topic::Operation, "conditional ok"));
        }
        if aimed {
            assertions.push(event("aimed fault"));
        }

        if focused && !is_full {
            assertions.push(CoverageAssertion::new(Topic::Note, "TombstonesCollected"));
            assertions.push(event(Sometimes::Joined.into()));
        }
        if zones && !is_full {
            let events = [Sometimes::Rebalanced, Sometimes::JoinedZone];
            assertions.extend(events.map(|it| event(it.into())));
        }

        if zones && is_full {
            assertions.extend(servers::zone_gates());
        } else if is_full {
            assertions.push(event("a member restarted"));
        }
        assertions
    }

    /// Checks that the options can be combined.
    pub fn check(&self) -> Result<()> {
        ensure!(!self.fixed.aimed || self.world() == World::Node, "--aimed needs --world node");
        ensure!(!self.fixed.dense || self.world() == World::Node, "--dense needs --world node");
        ensure!(!self.fixed.runbook || self.world() == World::Full, "--runbook needs --world full");
        Ok(())
    }

    /// Returns the scenario of a seed.
    pub fn scenario(&self, seed: u64) -> Plan {
        self.fixed.plan(seed, self.world())
    }

    /// Iterates over the name and value of each option that differs from its default.
    fn options(&self) -> impl Iterator<Item = (&'static str, String)> {
        let FixedArgs {
            nodes,
            replication,
            ops,
            level,
            focused,
            dense,
            aimed,
            zones,
            edge_cases,
            runbook,
        } = self.fixed;

        let options = [
            ("nodes", nodes.map(|nodes| nodes.to_string())),
            ("replication", replication.map(|factor| factor.to_string())),
            ("ops", ops.map(|ops| ops.to_string())),
            ("level", level.map(|level| level.to_string())),
            ("focused", switch_value(focused)),
            ("dense", switch_value(dense)),
            ("aimed", switch_value(aimed)),
            ("zones", switch_value(zones)),
            ("edge-cases", switch_value(edge_cases)),
            ("runbook", switch_value(runbook)),
            ("world", world_value(self.world())),
        ];
        options.into_iter().filter_map(|(name, value)| Some((name, value?)))
    }

    /// Returns whether any option was given, even with its default value.
    pub fn selects(&self) -> bool {
        self.world.world.is_some() || self.options().next().is_some()
    }

    /// Returns the flags that reproduce these settings, each after a space.
    pub fn flags(&self) -> String {
        self.options()
            .flat_map(|(name, value)| words(name, &value))
            .map(|word| format!(" {word}"))
            .collect()
    }

    /// Returns the identity of a shard that this executable runs with these settings.
    pub fn identity(&self) -> Identity {
        let settings = self.options().map(|(name, value)| (name.to_string(), value)).collect();
        Identity { build: build_id(), settings }
    }

    /// Reverses [`Self::identity`].
    pub fn of(identity: &Identity) -> Result<Self> {
        let words = identity.settings.iter().flat_map(|(name, value)| words(name, value));
        Self::try_parse_from(once("sim".to_string()).chain(words))
            .map_err(|_| anyhow!("the shards have invalid settings: {:?}", identity.settings))
    }
}

/// The value of an option that is a bare flag on the command line.
const SWITCH_ON: &str = "on";

/// Returns the value of a bare flag, unless it is off.
fn switch_value(is_on: bool) -> Option<String> {
    if is_on { Some(SWITCH_ON.to_string()) } else { None }
}

/// Returns the value of `--world`, unless it is the default.
fn world_value(world: World) -> Option<String> {
    if world == World::default() {
        return None;
    }
    Some(world.to_possible_value()?.get_name().to_string())
}

/// Returns the command-line words of an option.
fn words(name: &str, value: &str) -> Vec<String> {
    let flag = format!("--{name}");
    if value == SWITCH_ON { vec![flag] } else { vec![flag, value.to_string()] }
}

// The choice of a scenario.
#[derive(Args)]
#[command(group(ArgGroup::new("scenario").required(true).args(["seed", "file"])))]
pub struct WhichArgs {
    /// The seed.
    #[arg(long, allow_negative_numbers = true)]
    seed: Option<u64>,
    /// A scenario file.
    #[arg(conflicts_with_all = ["nodes", "replication", "ops", "level", "focused", "dense", "aimed", "zones", "edge_cases", "runbook"])]
    pub file: Option<PathBuf>,
    #[command(flatten)]
    world: WorldArgs,
    #[command(flatten)]
    fixed: FixedArgs,
}

impl WhichArgs {
    /// Returns the scenario and its runtime environment.
    pub fn scenario(&self) -> Result<(World, Plan)> {
        let scenario = match (self.seed, &self.file) {
            (Some(seed), _) => self.fixed.plan(seed, self.world.world.unwrap_or_default()),
            (None, Some(path)) => file::read(path)?,
            (None, None) => anyhow::bail!("give a seed or a scenario file"),
        };

        let world = self.world.world.unwrap_or(scenario.cluster.world);
        ensure!(
            world == World::Node || scenario.script.is_empty(),
            "a script needs --world node: full servers cannot be stepped"
        );
        ensure!(
            world == World::Full || !scenario.cluster.tuning.has_runbook(),
            "a runbook needs --world full"
        );
        if world == World::Full {
            ensure!(
                !scenario.is_extended(),
                "--aimed and the faults of scenario format 2 need --world node"
            );
            servers::check_commands(&scenario)?;
        }

        let fitted = world.fit((*scenario).clone());
        if self.file.is_some() {
            report_skipped_parts(&scenario, &fitted);
        }
        Ok((world, scenario.with_scenario(fitted)))
    }
}

/// Counts the faults and ring changes of all kinds.
fn fault_count(scenario: &Scenario) -> usize {
    let listed = scenario.faults.len() + scenario.changes.len() + scenario.cut_off.len();
    if scenario.stale.is_some() { listed + 1 } else { listed }
}

/// Prints a note on each part of a file that has no effect in the scenario that runs.
fn report_skipped_parts(file: &Scenario, fitted: &Scenario) {
    for (what, count) in [
        ("faults and changes", fault_count(file).saturating_sub(fault_count(fitted))),
        ("operations", file.operations.len().saturating_sub(fitted.operations.len())),
    ] {
        if count > 0 {
            text::print_stderr(&format!(
                "full servers do not support {count} of this file's {what}; skipping them"
            ));
        }
    }

    // A fault on a missing node is not an error, because shrinking may have removed the node. Each ring change may add
    // one node to the initial ones.
    let nodes = 1..=file.cluster.nodes as usize + file.changes.len();
    let is_absent = |node: &u32| !nodes.contains(&(*node as usize));
    if let Some(node) = file.cluster.tuning.faulty_nodes().find(is_absent) {
        text::print_stderr(&format!(
            "note: a fault in cluster.tuning refers to node {node}, which does not exist; skipping it"
        ));
    }
}

/// Parses a duration of at most a day. A bare number counts seconds.
pub fn time_limit(text: &str) -> Result<Duration> {
    // Lowercase it, because `1M` would be a month and not a minute.
    sim_engine::util::duration::parse_seconds_or_duration(&text.to_lowercase())
        .filter(|limit| (1..=SECONDS_PER_DAY).contains(&limit.as_secs()))
        .ok_or_else(|| anyhow!("expected a duration from 1s to 1d, such as 90 or 5m"))
}

/// Parses the time budget of a shard, which may be longer than a day.
pub fn time_budget(text: &str) -> Result<Duration> {
    sim_engine::util::duration::parse_seconds_or_duration(&text.to_lowercase())
        .filter(|budget| budget.as_secs() > 0)
        .ok_or_else(|| anyhow!("expected at least 1s, such as 90s or 8h"))
}

/// Returns the value of `--jobs`, which defaults to the number of cores.
pub fn jobs_or_cores(jobs: Option<u16>) -> usize {
    match jobs {
        Some(jobs) => usize::from(jobs),
        None => std::thread::available_parallelism().map_or(1, usize::from),
    }
}

/// Checks that the paths are distinct, so that no output overwrites the input or another output.
pub fn check_distinct(files: &[Option<&Path>]) -> Result<()> {
    let mut seen = BTreeSet::new();
    for path in files.iter().flatten() {
        // Only a file that exists has a canonical path.
        let resolved = path.canonicalize().or_else(|_| std::path::absolute(path));
        let Ok(resolved) = resolved else { continue };

        let is_new = seen.insert(resolved);
        ensure!(
            is_new,
            "{} is given twice: the scenario, --log, --save and --html each need their own file",
            path.display()
        );
    }
    Ok(())
}

//! The default sweep: a mix of all kinds of scenario, with one verdict.
//!
//! Each kind is a *part*. A *coverage assertion* names something that must happen in at least one run. Some
//! are shared among all parts, and others are a part's own.

use anyhow::Result;
use clap::Parser as _;
use kv::core::quorum::Level;
use sim::{
    checklist,
    coverage::{Sometimes, zone_events},
    scenario::{Storage, World},
};
use sim_engine::low_level::{
    sweep::{Sweep, SweepResult},
    tally::{CoverageAssertion, Tally, Topic},
};
use strum::VariantNames as _;

use crate::args::Settings;

/// The flags of each part, its number of seeds, and that number in a quick run.
const PARTS: [(&str, u64, u64); 16] = [
    ("", 240, 1),
    ("--dense", 200, 1),
    ("--focused", 1_000, 24),
    ("--dense --edge-cases", 150, 0),
    ("--focused --edge-cases", 700, 14),
    ("--aimed", 40, 0),
    ("--dense --aimed", 100, 0),
    ("--focused --aimed", 500, 14),
    ("--zones", 40, 0),
    ("--focused --zones", 200, 4),
    ("--world full --focused --zones", 16, 0),
    ("--world full --focused", 30, 2),
    ("--world full --focused --edge-cases", 52, 0),
    ("--world full", 8, 0),
    ("--runbook", 70, 0),
    ("--nodes 40 --replication 9", 3, 0),
];

/// The maximum number of rounds of further seeds, while a coverage assertion is unmet.
const MAX_EXTRA_ROUNDS: u64 = 8;

/// A sample of the mix has one in this many of its seeds.
const SAMPLE_DIVISOR: u64 = 10;

/// How much of the mix runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Size {
    /// The first seeds of the cheap parts, which take seconds even without optimization.
    Quick,
    /// The first seeds of each part, which are too few for the coverage assertions.
    Sample,
    /// This many times the seeds of each part.
    Times(u64),
}

impl Size {
    /// Returns the number of seeds of a part that normally has `seeds`, and `quick_seeds` in a quick run.
    fn scale(self, seeds: u64, quick_seeds: u64) -> u64 {
        match self {
            Self::Quick => quick_seeds,
            Self::Sample => seeds.div_ceil(SAMPLE_DIVISOR),
            Self::Times(factor) => seeds * factor,
        }
    }
}

/// The state of some coverage assertions.
pub struct Coverage {
    /// The number of assertions.
    pub required: usize,
    /// The names of those that are unmet.
    pub missing: Vec<String>,
}

impl Coverage {
    pub fn of(tally: &Tally, assertions: &[CoverageAssertion]) -> Self {
        Self { required: assertions.len(), missing: tally.missing(assertions) }
    }

    fn extend(&mut self, other: Self) {
        self.required += other.required;
        self.missing.extend(other.missing);
    }
}

/// The seeds of one kind of scenario, and their result.
pub struct Part {
    pub settings: Settings,
    pub sweep: Sweep,
    pub swept: SweepResult,
}

/// Runs the parts one after the other. `base` has the other parameters.
pub fn run(
    base: &Sweep,
    size: Size,
    run_seeds: impl Fn(&Settings, &Sweep) -> Result<SweepResult>,
) -> Result<Vec<Part>> {
    let mut parts = Vec::new();
    for (flags, seeds, quick_seeds) in PARTS {
        let settings =
            Settings::try_parse_from(["sim"].into_iter().chain(flags.split_whitespace()))?;
        let sweep = Sweep { seeds: size.scale(seeds, quick_seeds), ..base.clone() };
        let swept = run_seeds(&settings, &sweep)?;

        let must_stop = base.stop_at_first && !swept.failed.is_empty();
        parts.push(Part { settings, sweep, swept });
        if must_stop {
            break;
        }
    }

    // Neither a sample nor a search for the first failure is judged on coverage.
    if matches!(size, Size::Times(_)) && !base.stop_at_first {
        complete_coverage(&mut parts, run_seeds)?;
    }
    Ok(parts)
}

/// Runs further seeds of the parts, in turn, until every coverage assertion is met or a seed fails.
///
/// There are so many assertions that a range of seeds often misses a rare one by chance. An assertion that is still unmet
/// after the last round makes the verdict "not covered".
fn complete_coverage(
    parts: &mut [Part],
    run_seeds: impl Fn(&Settings, &Sweep) -> Result<SweepResult>,
) -> Result<()> {
    for _ in 0..MAX_EXTRA_ROUNDS {
        for (index, (_, seeds, _)) in PARTS.into_iter().enumerate() {
            if parts.iter().any(|part| !part.swept.failed.is_empty()) {
                return Ok(());
            }

            let may_help = !shared_coverage(parts).missing.is_empty()
                || !own_coverage(&parts[index]).missing.is_empty();
            if !may_help {
                continue;
            }

            let Part { settings, sweep, swept } = &mut parts[index];
            let extra = Sweep {
                from: sweep.from + sweep.seeds,
                seeds: extra_seeds(seeds),
                ..sweep.clone()
            };
            let extra_result = run_seeds(settings, &extra)?;
            add(swept, &extra_result);
            sweep.seeds += extra.seeds;
        }
    }
    Ok(())
}

/// Returns the number of seeds that one round adds to a part: a quarter of its default number.
fn extra_seeds(seeds: u64) -> u64 {
    seeds.div_ceil(4)
}

/// Returns the maximum number of seeds of a part.
pub fn max_seeds(size: Size) -> u64 {
    PARTS
        .iter()
        .map(|&(_, seeds, quick)| size.scale(seeds, quick) + MAX_EXTRA_ROUNDS * extra_seeds(seeds))
        .max()
        .unwrap_or(0)
}

/// Adds up the results. The slowest seed is that of the first part.
pub fn total(parts: &[Part]) -> SweepResult {
    let mut total = parts[0].swept.clone();
    for Part { swept, .. } in &parts[1..] {
        add(&mut total, swept);
    }
    total
}

/// Adds the result of further seeds to a total.
fn add(total: &mut SweepResult, swept: &SweepResult) {
    total.seeds += swept.seeds;
    total.failed.extend(swept.failed.iter().cloned());
    total.tally.merge(&swept.tally);
    total.novelty.merge(&swept.novelty);
    total.events += swept.events;
    // The rotation makes the hash depend on the order, and keeps equal hashes from canceling out.
    total.hash = total.hash.rotate_left(1) ^ swept.hash;
    total.simulated_us += swept.simulated_us;
    total.cpu += swept.cpu;
    total.wall += swept.wall;
}

/// Adds up the counters of the parts that run in one simulation.
fn tally_of(parts: &[Part], world: World) -> Tally {
    let mut tally = Tally::default();
    for part in parts.iter().filter(|part| part.settings.world() == world) {
        tally.merge(&part.swept.tally);
    }
    tally
}

/// Returns the state of all coverage assertions of the mix.
pub fn coverage(parts: &[Part]) -> Coverage {
    let mut coverage = shared_coverage(parts);
    for part in parts {
        coverage.extend(own_coverage(part));
    }
    coverage
}

/// Returns the state of the assertions that the parts must meet together.
fn shared_coverage(parts: &[Part]) -> Coverage {
    let total = total(parts);
    let mut coverage = Coverage::of(&tally_of(parts, World::Node), &World::Node.gates(None));
    coverage.extend(Coverage::of(&total.tally, &checklist::gates()));
    coverage.extend(pairwise_coverage(&total));
    coverage
}

/// Returns the state of the assertions that a part must meet on its own. The totals would hide a part that does nothing of what
/// its flags ask for.
fn own_coverage(Part { settings, swept, .. }: &Part) -> Coverage {
    let mut coverage = Coverage::of(&swept.tally, &settings.own_assertions());
    for name in &mut coverage.missing {
        *name = format!("{name} with{}", settings.flags());
    }
    coverage
}

/// Returns the state of the pairs of features that the mix must combine in one run.
fn pairwise_coverage(total: &SweepResult) -> Coverage {
    let commands = all_commands();
    let basics = [succeeded("put quorum"), succeeded("get quorum")];
    let mechanisms = notes(&["Expired", "BatchSent", "HintTaken", "TombstonesCollected"]);

    let changes = [Sometimes::Joined, Sometimes::Left, Sometimes::MemberDied, Sometimes::GivenUp];
    let changes = events(&changes.map(<&str>::from));

    let mut zones = events(&zone_events());
    zones.extend(notes(&["ZoneLocalRead"]));

    // The fault budget keeps corruption apart from other losses.
    let mut faults = CoverageAssertion::all();
    faults.retain(|assertion| assertion.topic == Topic::Fault && assertion.name() != "rot");

    let disruptions = [changes.as_slice(), faults.as_slice()].concat();
    let mechanisms_and_disruptions = [mechanisms.as_slice(), disruptions.as_slice()].concat();

    let mut coverage = Coverage { required: 0, missing: Vec::new() };
    // Each feature on the left must occur in some run together with each feature on the right.
    let mut require_pairs = |left: &[CoverageAssertion], right: &[CoverageAssertion]| {
        coverage.required += left.len() * right.len();
        coverage.missing.extend(total.novelty.missing_pairs(left, right));
    };

    require_pairs(&zones, &basics);
    require_pairs(&commands, &mechanisms_and_disruptions);
    require_pairs(&mechanisms, &disruptions);
    require_pairs(&changes, &faults);
    // Only the few full-server seeds vary the storage.
    require_pairs(&events(Storage::VARIANTS), &basics);
    require_pairs(&notes(&["ConditionalBatchSplit"]), &[succeeded("conditional")]);
    coverage
}

/// Returns an assertion for the success of each command, at each of its levels.
fn all_commands() -> Vec<CoverageAssertion> {
    let at_each_level = |kind| Level::EVERY.map(|level| succeeded(&format!("{kind} {level}")));
    let mut commands = ["put", "delete", "get"].map(at_each_level).concat();
    commands.extend(["list quorum", "conditional"].map(succeeded));
    commands
}

fn succeeded(operation: &str) -> CoverageAssertion {
    CoverageAssertion::new(Topic::Operation, format!("{operation} ok"))
}

/// Returns assertions for events that the simulation counts.
fn events(names: &[&'static str]) -> Vec<CoverageAssertion> {
    names.iter().map(|name| CoverageAssertion::new(Topic::Event, *name)).collect()
}

/// Returns assertions for counters of the nodes themselves.
fn notes(names: &[&'static str]) -> Vec<CoverageAssertion> {
    names.iter().map(|name| CoverageAssertion::new(Topic::Note, *name)).collect()
}

//! The report and verdict of a sweep.
//!
//! A sweep has one *part* for each kind of scenario. Only the *mix*, which is the default sweep, has several.
//! A sweep fails if a seed fails, or if it misses a required *coverage assertion*: something that must happen
//! in at least one run.

use std::time::SystemTime;

use anyhow::Result;
use clap::Args;
use serde_json::{Value, json};
use sim::{
    commands::{failed_seeds, shrink, summary::summary},
    properties::catalog,
    servers,
};
use sim_engine::{
    explore::{distinct::distinct_failures, shard::run::ShardEnd},
    low_level::{
        report,
        shard::Shard,
        shrink::Budget,
        sweep::{Failed, SweepResult},
        text,
    },
};
use strum::VariantArray as _;

use crate::{
    args::SHRINK_TIMEOUT,
    mix::{self, Coverage, Part},
    page,
};

/// The smallest sweep that must meet every coverage assertion.
const MIN_SEEDS_FOR_COVERAGE: u64 = 400;
/// The number of failing seeds whose replay commands are printed.
const MAX_LISTED: usize = 20;

#[derive(Args)]
pub struct Format {
    /// Also print every counter: operations, faults, messages and protocol paths.
    #[arg(long, short)]
    verbose: bool,
    /// Print JSON.
    #[arg(long)]
    pub json: bool,
}

/// The part of a sweep that a report covers.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// All seeds, from one process.
    Whole,
    /// All shards. Time budgets may have left some of their seeds out.
    Merged,
    /// A sample of the mix. It leaves coverage to the entire mix.
    Sample,
    /// A smaller sample, for a first run. It ends with a page to open.
    Quick,
    /// One shard. It leaves coverage and shrinking to the merge.
    Shard(Shard, ShardEnd),
}

/// The result of a sweep, with what is needed to judge it.
pub struct Report<'a> {
    /// At least one part. Those in the world of the first must together meet its coverage assertions.
    pub parts: &'a [Part],
    pub scope: Scope,
}

/// Whether a sweep passed, and the line that says why.
struct Verdict {
    passed: bool,
    text: String,
}

impl Report<'_> {
    /// Prints the report, and returns whether the sweep passed.
    pub fn print(&self, format: &Format) -> Result<bool> {
        let swept = &mix::total(self.parts);
        let Coverage { required, missing } = self.coverage();
        let verdict = self.verdict(swept, &missing);

        if format.json {
            text::print(&format!("{:#}", self.json(swept, &missing, &verdict)))?;
            return Ok(verdict.passed);
        }

        if format.verbose {
            text::print(&report::table(swept, &missing, text::width()))?;
        }
        let checks = catalog::checks(&swept.tally);
        text::print(&summary(swept, &checks, missing.len(), required))?;
        self.print_failures()?;
        if let Some(planned) = self.planned_seeds() {
            text::print(&format!("{} of {planned} seeds ran within the time budget", swept.seeds))?;
        }
        text::print(&format!("verdict: {}", verdict.text))?;
        if self.scope == Scope::Quick {
            self.print_next_steps()?;
        }
        Ok(verdict.passed)
    }

    /// Prints the page of a run, and the command for the entire mix. A failure has printed its own page instead.
    fn print_next_steps(&self) -> Result<()> {
        if self.failures().next().is_none() {
            let page = page::write(self.parts)?;
            text::print(&format!("to see one run and its faults, open {}", page.display()))?;
        }
        Ok(text::print("to run the entire mix: cargo sim")?)
    }

    /// Returns the harness's JSON report, with the exemptions from coverage, the checks of each guarantee,
    /// and the replay commands.
    fn json(&self, swept: &SweepResult, missing: &[String], verdict: &Verdict) -> Value {
        let world = self.parts[0].settings.world();
        let guarantees = catalog::Guarantee::VARIANTS.iter();

        let mut json = report::json(swept, missing, &verdict.text);
        json["has_no_gate"] = world.never().into_iter().collect();
        json["checks"] = guarantees.map(|it| (it.id(), it.checks(&swept.tally))).collect();
        for (index, (part, failed)) in self.failures().enumerate() {
            json["failed"][index]["replay"] =
                failed_seeds::replay(failed.seed, &part.settings.flags()).into();
        }

        if let Some(planned) = self.planned_seeds() {
            json["planned_seeds"] = planned.into();
        }
        if let Scope::Shard(_, ShardEnd::Interrupted(signal)) = self.scope {
            json["signal"] = signal.to_string().into();
        }
        if self.scope == Scope::Merged && !swept.failed.is_empty() {
            let describe = |(first, seeds): (&Failed, u64)| json!({ "seed": first.seed, "property": first.violation.property, "failed_seeds": seeds });
            json["distinct_failures"] =
                distinct_failures(&swept.failed).into_iter().map(describe).collect();
        }
        json
    }

    /// Returns the number of seeds that were to run, if time budgets have left some out.
    fn planned_seeds(&self) -> Option<u64> {
        let Part { sweep, swept, .. } = &self.parts[0];
        let has_budget = match self.scope {
            Scope::Merged => !sweep.stop_at_first || swept.failed.is_empty(),
            Scope::Shard(_, end) => end == ShardEnd::OutOfTime,
            Scope::Whole | Scope::Sample | Scope::Quick => false,
        };
        (has_budget && swept.seeds < sweep.seeds).then_some(sweep.seeds)
    }

    /// Returns the state of the coverage assertions that apply to this kind of sweep.
    fn coverage(&self) -> Coverage {
        // Only the mix has several parts.
        let [Part { settings, swept, .. }] = self.parts else { return mix::coverage(self.parts) };

        let assertions = if settings.has_capacity_drills() {
            servers::capacity_gates()
        } else if settings.has_runbooks() {
            settings.own_assertions()
        } else {
            settings.world().gates(settings.fixed().level)
        };
        Coverage::of(&swept.tally, &assertions)
    }

    /// Returns the verdict. `missing` lists the coverage assertions that were not met.
    fn verdict(&self, swept: &SweepResult, missing: &[String]) -> Verdict {
        let pass = |text| Verdict { passed: true, text };
        let fail = |text| Verdict { passed: false, text };
        if let Scope::Shard(shard, ShardEnd::Interrupted(signal)) = self.scope {
            return fail(format!(
                "none: {signal} interrupted shard {shard} after {} of {} seeds; continue it with the same command and --resume",
                swept.seeds, self.parts[0].sweep.seeds
            ));
        }
        if !swept.failed.is_empty() {
            return fail(format!("{} of {} seeds failed", swept.failed.len(), swept.seeds));
        }

        match self.scope {
            Scope::Sample | Scope::Quick => {
                pass("no seed of the sample failed; only the entire mix checks coverage".into())
            }
            Scope::Shard(shard, _) => pass(format!(
                "no seed of shard {shard} failed; merge all shards to judge the sweep"
            )),
            Scope::Whole | Scope::Merged if self.requires_coverage() && !missing.is_empty() => {
                fail(format!("not covered, so not tested: {}", missing.join(", ")))
            }
            Scope::Whole | Scope::Merged => pass("all properties held".into()),
        }
    }

    /// Returns whether the sweep is large and varied enough that an unmet coverage assertion fails it.
    fn requires_coverage(&self) -> bool {
        let Part { settings, sweep, swept } = &self.parts[0];
        let is_mix = self.parts.len() > 1;
        let has_enough_seeds = is_mix || swept.seeds >= MIN_SEEDS_FOR_COVERAGE;
        let varies_sizes = settings.leaves_sizes() || settings.has_capacity_drills();
        has_enough_seeds && varies_sizes && !sweep.stop_at_first
    }

    /// Iterates over the failed seeds, each with its part.
    fn failures(&self) -> impl Iterator<Item = (&Part, &Failed)> {
        self.parts
            .iter()
            .flat_map(|part| part.swept.failed.iter().map(move |failed| (part, failed)))
    }

    /// Prints the replay commands. Except for a shard, first records the failing seeds and shrinks some.
    fn print_failures(&self) -> Result<()> {
        let Some((first_part, first)) = self.failures().next() else { return Ok(()) };
        if self.scope == Scope::Merged {
            self.record_failures()?;
            return print_distinct_failures(first_part);
        }

        let shrinks_first = !matches!(self.scope, Scope::Shard(..));
        if shrinks_first {
            self.record_failures()?;
            shrink_seed(first_part, first.seed)?;
        }

        for (index, (part, failed)) in self.failures().take(MAX_LISTED).enumerate() {
            let Failed { seed, violation } = failed;
            // The story of the shrunk seed already ends with its violation.
            let was_shrunk = shrinks_first && index == 0;
            if !was_shrunk {
                let label = catalog::label(violation.property);
                text::print(&format!("FAILED {label}: {}", violation.what))?;
            }

            let command = failed_seeds::replay(*seed, &part.settings.flags());
            text::print(&format!("  {command}"))?;
        }
        Ok(())
    }

    fn record_failures(&self) -> Result<()> {
        let list = failed_seeds::file("failed-seeds.tsv")?;
        for Part { settings, swept, .. } in self.parts {
            failed_seeds::keep(&list, &swept.failed, &settings.flags(), SystemTime::now())?;
        }
        text::print_stderr(&format!("added the failing seeds to {}", list.display()));
        Ok(())
    }
}

/// Shrinks the lowest seed of each distinct failure. Then lists those failures with their counts, and the seeds that remain.
fn print_distinct_failures(part: &Part) -> Result<()> {
    let Part { settings, swept, .. } = part;
    let print_replay =
        |seed| text::print(&format!("  {}", failed_seeds::replay(seed, &settings.flags())));

    let distinct = distinct_failures(&swept.failed);
    for (first, _) in &distinct {
        shrink_seed(part, first.seed)?;
    }
    for (Failed { seed, violation }, seeds) in &distinct {
        let label = catalog::label(violation.property);
        text::print(&format!(
            "FAILED {label} in {seeds} of {} seeds: {}",
            swept.seeds, violation.what
        ))?;
        print_replay(*seed)?;
    }

    let is_listed = |seed| distinct.iter().any(|(first, _)| first.seed == seed);
    let others = swept.failed.iter().filter(|failed| !is_listed(failed.seed));
    for (index, failed) in others.take(MAX_LISTED - distinct.len()).enumerate() {
        if index == 0 {
            text::print("further failing seeds:")?;
        }
        print_replay(failed.seed)?;
    }
    Ok(())
}

/// Shrinks a failing seed, saves the result under its default name, and prints its story.
fn shrink_seed(part: &Part, seed: u64) -> Result<()> {
    let budget = Budget { time: SHRINK_TIMEOUT, jobs: part.sweep.jobs };
    let plan = part.settings.scenario(seed);
    let save_to = None;
    let as_json = false;
    shrink::command(part.settings.world(), &plan, budget, save_to, as_json)?;
    Ok(())
}

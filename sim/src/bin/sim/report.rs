//! The report and verdict of a sweep.

use std::time::SystemTime;

use anyhow::Result;
use clap::Args;
use harness::low_level::{
    report,
    shard::Shard,
    shrink::Budget,
    sweep::{Failed, SweepResult},
    tally::{CoverageAssertion, Topic},
    text,
};
use sim::{
    commands::{failed_seeds, shrink, summary::summary},
    coverage::CapacityEvent,
    properties::catalog,
};
use strum::VariantArray as _;

use crate::{
    args::SHRINK_TIMEOUT,
    mix::{self, Coverage, Part},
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
    /// All seeds, from one process or from merged shards.
    Whole,
    /// A sample of the mix. It leaves coverage to the entire mix.
    Sample,
    /// One shard. It leaves coverage and shrinking to the merge.
    Shard(Shard),
}

/// The result of a sweep, with what is needed to judge it.
pub struct Report<'a> {
    /// At least one part. Those in the world of the first must together meet its coverage assertions.
    pub parts: &'a [Part],
    pub scope: Scope,
}

impl Report<'_> {
    /// Prints the report, and returns whether the sweep passed.
    pub fn print(&self, format: &Format) -> Result<bool> {
        let first = &self.parts[0];
        let swept = &mix::total(self.parts);
        let world = first.settings.world();
        let Coverage { required, missing } = self.coverage();
        let checks = catalog::checks(&swept.tally);

        let (passed, verdict) = self.verdict(swept, &missing);
        if format.json {
            let mut json = report::json(swept, &missing, &verdict);
            json["has_no_gate"] = world.never().into_iter().collect();
            json["checks"] = catalog::Guarantee::VARIANTS
                .iter()
                .map(|it| (it.id(), it.checks(&swept.tally)))
                .collect();
            for (index, (part, failed)) in self.failures().enumerate() {
                json["failed"][index]["replay"] =
                    failed_seeds::replay(failed.seed, &part.settings.flags()).into();
            }
            text::print(&format!("{json:#}"))?;
            return Ok(passed);
        }
        if format.verbose {
            text::print(&report::table(swept, &missing, text::width()))?;
        }
        text::print(&summary(swept, &checks, missing.len(), required))?;
        self.print_failures()?;
        text::print(&format!("verdict: {verdict}"))?;
        Ok(passed)
    }

    fn coverage(&self) -> Coverage {
        let [Part { settings, swept, .. }] = self.parts else { return mix::coverage(self.parts) };
        let gates = if settings.has_capacity_drills() {
            let gate = |event| CoverageAssertion::new(Topic::Event, <&str>::from(event));
            CapacityEvent::VARIANTS.iter().map(gate).collect()
        } else if settings.has_runbooks() {
            settings.own_gates()
        } else {
            settings.world().gates(settings.fixed().level)
        };
        Coverage::of(&swept.tally, &gates)
    }

    /// Returns whether the sweep passed, and the verdict. `missing` lists the coverage assertions that were not met.
    fn verdict(
        &self,
        SweepResult { failed, seeds, .. }: &SweepResult,
        missing: &[String],
    ) -> (bool, String) {
        if !failed.is_empty() {
            return (false, format!("{} of {seeds} seeds failed", failed.len()));
        }
        if self.scope == Scope::Sample {
            return (
                true,
                "no seed of the sample failed; only the entire mix checks coverage".into(),
            );
        }
        if let Scope::Shard(shard) = self.scope {
            return (
                true,
                format!("no seed of shard {shard} failed; merge all shards to judge the sweep"),
            );
        }
        let Part { settings, sweep, .. } = &self.parts[0];
        let is_mix = self.parts.len() > 1;
        let requires_coverage = (is_mix || sweep.seeds >= MIN_SEEDS_FOR_COVERAGE)
            && (settings.leaves_sizes() || settings.has_capacity_drills())
            && !sweep.stop_at_first;
        if requires_coverage && !missing.is_empty() {
            (false, format!("not covered, so not tested: {}", missing.join(", ")))
        } else {
            (true, "all properties held".into())
        }
    }

    /// Iterates over the failed seeds, each with its part.
    fn failures(&self) -> impl Iterator<Item = (&Part, &Failed)> {
        self.parts
            .iter()
            .flat_map(|part| part.swept.failed.iter().map(move |failed| (part, failed)))
    }

    /// Prints the replay commands. Except for a shard, first records the failing seeds and shrinks the first.
    fn print_failures(&self) -> Result<()> {
        let shrunk = self.failures().next().filter(|_| !matches!(self.scope, Scope::Shard(_)));
        if let Some((Part { settings, sweep, .. }, first)) = shrunk {
            let list = failed_seeds::file("failed-seeds.tsv")?;
            for Part { settings, swept, .. } in self.parts {
                failed_seeds::keep(&list, &swept.failed, &settings.flags(), SystemTime::now())?;
            }
            text::print_stderr(&format!("added the failing seeds to {}", list.display()));
            let budget = Budget { time: SHRINK_TIMEOUT, jobs: sweep.jobs };
            shrink::plan_command(
                settings.world(),
                &settings.scenario(first.seed),
                budget,
                None,
                false,
            )?;
        }
        for (index, (part, Failed { seed, violation })) in
            self.failures().take(MAX_LISTED).enumerate()
        {
            // The story of the shrunk seed already ends with its violation.
            if index > 0 || shrunk.is_none() {
                let label = catalog::label(violation.property);
                text::print(&format!("FAILED {label}: {}", violation.what))?;
            }
            text::print(&format!("  {}", failed_seeds::replay(*seed, &part.settings.flags())))?;
        }
        Ok(())
    }
}

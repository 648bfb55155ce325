//! The commands of a sweep that is split into shards: the run of one, and the merge of all.

use std::path::PathBuf;

use sim_engine::{
    explore::{
        shard::{
            self, DATE_SETTING, Identity,
            run::{ShardEnd, ShardRun},
        },
        sweep::SweepResult,
    },
    util::interrupt,
};

use super::{
    arguments::{Invocation, SweepArgs},
    outcome::{Interruption, Outcome, with_flags},
    regressions::Regressions,
    simulation::Simulation,
};
use crate::{
    runner::Runner,
    verdict::failure::{Failure, invalid},
};

/// The settings of a shard's identity that hold what the rehearsal has measured, and what it has read.
const REHEARSAL: &str = "rehearsal";
const PROJECT_FILES: &str = "files of the project";

impl Simulation {
    /// Returns what the shards of a sweep must have in common.
    fn identity(&self) -> Identity {
        let node_types: Vec<_> = self.checks.roles.iter().map(|role| role.node_type.name).collect();
        let options = [
            ("node", node_types.join(", ")),
            ("flags", format!("{:?}", self.checks.flags)),
            ("workload", format!("{:?}", self.given_settings.as_ref().unwrap_or(&self.settings))),
            ("aimed runs", format!("{:?}", self.aimed_runs)),
            ("checks", self.checks.identity()),
        ];
        let options = options.map(|(name, value)| (name.to_string(), value));

        let date = self.settings.date.map(|date| (DATE_SETTING.into(), date.to_string()));
        let rehearsal = self
            .given_settings
            .as_ref()
            .map(|_| (REHEARSAL.into(), format!("{:?}", self.settings)));
        let project = self.project_hash.map(|hash| (PROJECT_FILES.into(), format!("{hash:016x}")));
        let fingerprints = self.checks.fingerprints().into_iter();
        let programs = fingerprints.map(|(role, hash)| (format!("program of {role}"), hash));

        Identity {
            build: shard::build_id(),
            settings: options
                .into_iter()
                .chain(date)
                .chain(rehearsal)
                .chain(project)
                .chain(programs)
                .collect(),
        }
    }

    /// Prepares the shard that a sweep is, if any. An error in its file is thus reported before the seeds have spent their time.
    pub(super) fn open_shard(&self, args: &SweepArgs) -> Result<Option<ShardRun>, Box<Failure>> {
        let Some((shard, out)) = args.shard.zip(args.out.as_ref()) else { return Ok(None) };
        let run = ShardRun::new(out, shard, &self.entire_sweep(args), &self.identity(), args.time)
            .map_err(invalid)?;
        if !args.resume {
            return Ok(Some(run));
        }

        let unknown: &[_] =
            if self.given_settings.is_none() { &[REHEARSAL, PROJECT_FILES] } else { &[] };
        run.resume_ignoring(unknown).map(Some).map_err(invalid)
    }

    pub(super) fn shard_command(
        &self,
        runner: &Runner,
        shard: &ShardRun,
        invocation: &Invocation,
    ) -> Result<Outcome, Box<Failure>> {
        let ended = match shard.finished() {
            Some(ended) => ended,
            None => {
                let state = self.sweep_with_progress(runner, shard.part(), Some(shard))?;
                shard.end(state).map_err(invalid)?
            }
        };
        Ok(self.shard_outcome(shard, ended, invocation))
    }

    /// `merge` replays the regressions, shrinks the failures, and checks the coverage, so a shard does none of that.
    fn shard_outcome(
        &self,
        shard: &ShardRun,
        (swept, end): (SweepResult, ShardEnd),
        invocation: &Invocation,
    ) -> Outcome {
        let summary = self.summary(&Regressions::default(), swept);

        // Even after a failure, the exit code must make a scheduler run the shard again.
        if let ShardEnd::Interrupted(signal) = end {
            let next_command = with_flags(&invocation.words, &[("--resume", None)]);
            return Outcome::Interrupted(Box::new(Interruption { signal, summary, next_command }));
        }

        let outcome = match summary.swept.failed.first() {
            Some(failed) => Outcome::Failed(Failure::new(
                failed.violation.property,
                format!("seed {}: {}", failed.seed, failed.violation.what),
            )),
            None => Outcome::Printed(self.printed_pass(&summary, invocation)),
        };
        with_seeds_run(outcome, summary.swept.seeds, shard.part().seeds)
    }

    pub(super) fn merge_command(
        &self,
        runner: &Runner,
        files: &[PathBuf],
        invocation: &Invocation,
    ) -> Result<Outcome, Box<Failure>> {
        let merged = shard::merge(files).map_err(invalid)?;

        // This program reruns the seeds that have failed in the shards, so it must be the same test as theirs.
        let theirs = &merged.identity;
        let ours = self.identity();
        if let Some(difference) = theirs.date_difference(&ours) {
            return Err(invalid(format!("cannot merge {}: {difference}", files[0].display())));
        }
        if *theirs != ours {
            let setting = ours
                .settings
                .keys()
                .find(|name| theirs.settings.get(*name) != ours.settings.get(*name));
            let difference = setting.map_or("build", String::as_str);
            return Err(invalid(format!(
                "{} and this program differ in their {difference}; merge with the test and the build that wrote the shards, or run them again",
                files[0].display()
            )));
        }

        let regressions = self.regressions_with_page(runner)?;
        let has_failure = !regressions.failures.is_empty() || !merged.swept.failed.is_empty();
        if let Some(signal) = interrupt::received().filter(|_| !has_failure) {
            return Ok(
                self.report_interruption(runner, Interruption::at_start(signal, &invocation.words))
            );
        }

        let ran = merged.swept.seeds;
        let summary = self.conclude(runner, merged.swept, &regressions, invocation);
        let outcome = summary.map(|summary| self.printed_pass(&summary, invocation)).into();
        Ok(with_seeds_run(outcome, ran, merged.sweep.seeds))
    }
}

/// Adds the number of seeds that have run to an outcome, if that is not all.
pub(super) fn with_seeds_run(outcome: Outcome, ran: u64, planned: u64) -> Outcome {
    if ran < planned {
        Outcome::OutOfTime { outcome: Box::new(outcome), ran, planned }
    } else {
        outcome
    }
}

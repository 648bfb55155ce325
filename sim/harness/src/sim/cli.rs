//! The command line of a simulation: `sweep`, `replay`, `shrink`, `merge` and `doctor`.

use std::{fs, path::Path, process::ExitCode, time::Instant};

use serde_json::json;
use sim_engine::{
    explore::{
        report,
        shard::run::ShardRun,
        sweep::{Sweep, SweepResult, SweepState},
    },
    platform::prefix_cache::CacheScope,
    record::live_status::LiveStatus,
    util::{
        conclusion::Conclusion,
        interrupt::{self, Signal},
        status_line::StatusLine,
        text,
    },
};

use super::{
    arguments::{Command, Invocation, ReplayArgs, Source, SweepArgs},
    costs,
    doctor::diagnosis,
    outcome::{Interruption, Outcome, Printed, with_flags},
    progress::Progress,
    regressions::Regressions,
    shards::with_seeds_run,
    simulation::Simulation,
    summary::Summary,
};
use crate::{
    node::scenario::Plan,
    runner::Runner,
    verdict::{
        failure::{self, Failure, invalid},
        role_faults,
    },
};

impl Simulation {
    /// Runs a command, and prints its result.
    pub(super) fn main(mut self, mut invocation: Invocation) -> ExitCode {
        self.output.is_command_line = true;
        self.output.prints_progress = !invocation.json;
        self.checks.has_full_story = invocation.verbose && invocation.replay().is_some();
        self.keeps_going |=
            invocation.keep_going || matches!(invocation.command, Command::Merge { .. });
        if let Some(SweepArgs { time, shard, .. }) = invocation.sweep() {
            self.time_limit = time.or(self.time_limit).filter(|_| shard.is_none());
        }

        if invocation.reads_scenario() {
            self.checks.known_failures.clear();
        }

        // A test that calls the command line has a thread of its own, and must leave the signals to its runner.
        let is_program = std::thread::current().name() == Some("main");
        let _signals = (is_program && invocation.catches_signals()).then(interrupt::catch_signals);

        let is_json = invocation.json;
        let junit = invocation.sweep().and_then(|args| args.junit.clone());
        let began = Instant::now();
        let result = junit
            .as_deref()
            .map_or(Ok(()), clear_report)
            .and_then(|()| self.choose_date(&mut invocation))
            .and_then(|()| self.prepare_page(&invocation))
            .and_then(|()| self.prepare_and_execute(invocation));
        let mut outcome = result.unwrap_or_else(Outcome::Failed);

        if let Some(path) = junit {
            let name = path.file_stem().unwrap_or_default().to_string_lossy();
            if let Err(error) = failure::write(&path, &outcome.junit(&name, began.elapsed())) {
                outcome = Outcome::Failed(error);
            }
        }

        let Outcome::Debugged { outcome, session } = outcome else {
            return self.print(outcome, is_json);
        };
        let exit_code = self.print(*outcome, is_json);
        match self.debug(*session) {
            Ok(()) => exit_code,
            Err(error) => self.print(Outcome::Failed(error), is_json),
        }
    }

    fn prepare_and_execute(&self, invocation: Invocation) -> Result<Outcome, Box<Failure>> {
        self.validate()?;
        invocation.replay().map_or(Ok(()), |args| self.validate_replay(args, invocation.json))?;

        // Most reasons to refuse a shard's file need no rehearsal. A change to the project's files does, even if the shard is finished.
        if let Some(args) = invocation.sweep() {
            self.open_shard(args)?;
        }

        let is_displayed = self.output.prints_progress && self.checks.run_settings().is_costly;
        let mut sim = self.clone();
        sim.checks.live_status = is_displayed.then(LiveStatus::default);
        let mut status_line = sim.checks.live_status.clone().map(StatusLine::show);

        let rehearsed = if invocation.reads_scenario() { Ok(sim) } else { sim.rehearsed() };
        if let Some(signal) = interrupt::received() {
            let interruption = Interruption::at_start(signal, &invocation.words);
            return self.guard(move |sim, runner| {
                Ok(sim.report_interruption(runner, interruption.clone()))
            });
        }

        let mut prepared = match rehearsed {
            // The calls, the log or the core of a program that does not start show why.
            Err(_) if invocation.replay().is_some_and(ReplayArgs::inspects_programs) => {
                self.clone()
            }
            rehearsed => rehearsed?,
        };

        // The other commands have a display of their own, or print while they run.
        if !matches!(invocation.command, Command::Doctor) {
            prepared.checks.live_status = None;
            drop(status_line.take());
        }
        prepared.guard(move |sim, runner| sim.execute(runner, &invocation))
    }

    fn execute(&self, runner: &Runner, invocation: &Invocation) -> Result<Outcome, Box<Failure>> {
        match &invocation.command {
            Command::Sweep(args) => match self.open_shard(args)? {
                Some(shard) => self.shard_command(runner, &shard, invocation),
                None => self.sweep_command(runner, args, invocation),
            },
            Command::Replay(args) => {
                self.replay_command(runner, &self.load(runner, &args.source)?, args)
            }
            Command::Doctor => {
                let summary = self.examine(runner)?;
                let conclusion = Conclusion::Passed;
                let mut json = report::json(&summary.swept, &[], conclusion.name_for_properties());
                json["not_checked"] = json!(summary.not_checked);

                let usage = self.checks.cpu_time.usage();
                json["costs"] = costs::json(&usage);
                let text = diagnosis(&summary, &self.settings.steering, &usage);
                Ok(Outcome::Printed(Printed { text, json, conclusion }))
            }
            Command::Shrink(source) => self.shrink_command(runner, source, invocation),
            Command::Merge { files } => self.merge_command(runner, files, invocation),
        }
    }

    fn shrink_command(
        &self,
        runner: &Runner,
        source: &Source,
        invocation: &Invocation,
    ) -> Result<Outcome, Box<Failure>> {
        let first_run = runner.cancellable(|| -> Result<_, Box<Failure>> {
            let scenario = self.load(runner, source)?;
            // The first run fills the cache, so it is a cold start. The replay of the result checks that runs repeat.
            let violation = match runner.run_cached(&scenario, None, CacheScope::EntireRun) {
                Some(verdict) => verdict.violation,
                None => runner.run_repeatably(&scenario)?.violation,
            };
            Ok((scenario, violation))
        });
        if let Some(signal) = interrupt::received() {
            return Ok(
                self.report_interruption(runner, Interruption::at_start(signal, &invocation.words))
            );
        }

        let (scenario, violation) = first_run?;
        let violation = violation
            .ok_or_else(|| invalid("the scenario passes, so there is nothing to shrink"))?;
        Err(self.minimize(runner, &scenario, &violation, &self.output.scratch()))
    }

    /// Returns all seeds of a sweep, of which a shard runs a part.
    pub(super) fn entire_sweep(&self, args: &SweepArgs) -> Sweep {
        Sweep {
            from: args.from,
            seeds: args.seeds.unwrap_or(self.seeds),
            jobs: args.jobs.map_or_else(Self::cores, usize::from),
            // A shard goes on after a failure, so that the merged counts are complete.
            stop_at_first: args.shard.is_none() && !self.keeps_going,
            logs: None,
        }
    }

    fn sweep_command(
        &self,
        runner: &Runner,
        args: &SweepArgs,
        invocation: &Invocation,
    ) -> Result<Outcome, Box<Failure>> {
        let regressions = self.regressions_with_page(runner)?;

        // The retries of the regressions have had at most half of the time.
        let mut sim = self.clone();
        sim.time_limit = self.time_limit.map(|limit| limit - regressions.retry_time.min(limit / 2));
        let state = sim.sweep_with_progress(runner, &self.entire_sweep(args), None)?;

        let has_failure = !regressions.failures.is_empty() || !state.swept.failed.is_empty();
        if let Some(signal) = state.interrupted_by.filter(|_| !has_failure) {
            let interruption = sim.interrupted_sweep(signal, state, &regressions, args, invocation);
            return Ok(self.report_interruption(runner, interruption));
        }

        let summary = self.conclude(runner, state.swept, &regressions, invocation)?;
        let pass = Outcome::Printed(self.printed_pass(&summary, invocation));
        Ok(with_seeds_run(pass, summary.swept.seeds, args.seeds.unwrap_or(0)))
    }

    pub(super) fn sweep_with_progress(
        &self,
        runner: &Runner,
        sweep: &Sweep,
        shard: Option<&ShardRun>,
    ) -> Result<SweepState, Box<Failure>> {
        let passes = if shard.is_some() { 1 } else { self.policy().passes() };
        let steps = self.time_limit.is_none().then(|| passes * sweep.seeds);
        let done = shard.map_or(0, |shard| shard.earlier.swept.seeds);

        let progress = if self.output.prints_progress {
            Progress::new(steps, self.describe_progress(sweep, done, false), true)
        } else {
            Progress::hidden()
        };
        self.policy().sweep(runner, sweep, shard, &progress)
    }

    /// The command that continues a sweep starts at its first unfinished seed, with the seeds and the time that are left.
    fn interrupted_sweep(
        &self,
        signal: Signal,
        state: SweepState,
        regressions: &Regressions,
        args: &SweepArgs,
        invocation: &Invocation,
    ) -> Interruption {
        // A sweep needs a seed, even if only the last check of determinism is missing.
        let sweep = self.entire_sweep(args);
        let skipped = state.finished.first_missing().min(sweep.seeds.saturating_sub(1));
        let from = sweep.from + skipped;

        let mut flags = vec![("--from", Some(from.to_string()))];
        if args.seeds.is_some() || self.time_limit.is_none() {
            flags.push(("--seeds", Some((sweep.seeds - skipped).to_string())));
        }
        if let Some(limit) = self.time_limit {
            let seconds = limit.saturating_sub(state.swept.wall).as_secs().max(1);
            flags.push(("--time", Some(format!("{seconds}s"))));
        }

        let mut summary = self.summary(regressions, state.swept);
        summary.prepend_gap(format!("coverage, and some or all runs of the seeds from {from} on"));
        Interruption { signal, summary, next_command: with_flags(&invocation.words, &flags) }
    }

    /// Writes the page of an interrupted command, if it gets one.
    pub(super) fn report_interruption(
        &self,
        runner: &Runner,
        interruption: Interruption,
    ) -> Outcome {
        self.write_interrupted_page(runner, &interruption);
        Outcome::Interrupted(Box::new(interruption))
    }

    /// Shrinks the failures of a sweep or else checks its coverage, and writes its page.
    pub(super) fn conclude(
        &self,
        runner: &Runner,
        swept: SweepResult,
        regressions: &Regressions,
        invocation: &Invocation,
    ) -> Result<Summary, Box<Failure>> {
        let seeds = self.check_seeds(runner, &swept, &regressions.failures, &self.output.scratch());

        // A checkpoint may be the only record of a failure until a later sweep has passed, or has saved its own.
        let is_saved = seeds.as_ref().err().is_none_or(|failure| failure.scenario.is_some());
        if is_saved && interrupt::received().is_none() {
            self.output.remove_stale_checkpoints(invocation.began);
        }

        let checked = seeds.and_then(|()| self.check_completeness(&swept, regressions));
        let summary = self.summary(regressions, swept);
        self.write_page(runner, &summary, checked.as_ref().err().map(AsRef::as_ref));
        checked.map(|()| summary)
    }

    /// Formats a pass. If the command is verbose, the table of all counters comes first, and nothing is left out.
    pub(super) fn printed_pass(&self, summary: &Summary, invocation: &Invocation) -> Printed {
        let conclusion = Conclusion::Passed;
        let mut json = report::json(&summary.swept, &[], conclusion.name_for_properties());
        json["not_checked"] = json!(summary.not_checked);
        let faults = role_faults::by_role(&summary.swept.tally);
        if !faults.is_empty() {
            json["faults_by_role"] = json!(faults);
        }

        let text = if invocation.verbose {
            let table =
                report::table_in_style(&summary.swept, &[], text::width(), self.story_style());
            format!("{table}\n{summary}")
        } else {
            summary.abridged()
        };
        Printed { text, json, conclusion }
    }

    /// Replays the regressions. If one fails, the page of the sweep has only that.
    pub(super) fn regressions_with_page(
        &self,
        runner: &Runner,
    ) -> Result<Regressions, Box<Failure>> {
        self.replay_regressions().inspect_err(|failure| {
            let not_checked = vec!["any seed, because a saved failure comes first".into()];
            self.write_page(
                runner,
                &Summary::new(1, SweepResult::default(), not_checked),
                Some(failure),
            );
        })
    }

    fn load(&self, runner: &Runner, source: &Source) -> Result<Plan, Box<Failure>> {
        match &source.scenario {
            Some(path) => failure::read(path, &self.checks),
            None => {
                // A known failure does not select the run, but its story must not claim a pass.
                let mut plan = self.plan_of(runner, source.seed.unwrap_or_default());
                plan.cluster.checks.known_failures.clear();
                Ok(plan)
            }
        }
    }
}

/// Checks that a report can be written, and removes that of an earlier sweep, which a killed one would leave standing.
fn clear_report(path: &Path) -> Result<(), Box<Failure>> {
    // A link, a pipe or a device is written only once.
    if path.symlink_metadata().is_ok_and(|metadata| !metadata.is_file()) {
        return Ok(());
    }
    failure::write(path, "")?;
    fs::remove_file(path).map_err(invalid)
}

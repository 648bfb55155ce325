//! The command line of a simulation: `sweep`, `replay`, `shrink`, `merge` and `doctor`.

use std::{path::PathBuf, process::ExitCode, time::Instant};

use serde_json::{Value, json};

use super::{
    arguments::{Command, Invocation, Source, SweepArgs},
    costs, junit,
    progress::Progress,
    regressions::Regressions,
    rehearsal::diagnosis,
    replay::Printed,
    simulation::Simulation,
    status_line::StatusLine,
    summary::Summary,
};
use crate::{
    explore::{
        report,
        shard::{self, Identity},
        sweep::{Sweep, SweepResult},
    },
    node::{checks::CONFIGURATION, scenario::Plan},
    platform::prefix_cache::CacheScope,
    record::live_status::LiveStatus,
    runner::Runner,
    util::text,
    verdict::failure::{self, Failure, invalid},
};

impl Simulation {
    /// Runs a command, and prints its result.
    #[cfg_attr(feature = "lazy-engine", inline)]
    pub(super) fn main(mut self, invocation: Invocation) -> ExitCode {
        self.output.is_command_line = true;
        self.output.prints_progress = !invocation.json;
        self.checks.has_full_story = invocation.verbose && invocation.replay().is_some();
        self.keeps_going |= invocation.keep_going;
        if let Some(SweepArgs { time, shard, .. }) = invocation.sweep() {
            self.time_limit = time.or(self.time_limit).filter(|_| shard.is_none());
        }

        if invocation.reads_scenario() {
            self.checks.known_failures.clear();
        }

        let is_json = invocation.json;
        let junit = invocation.sweep().and_then(|args| args.junit.clone());
        let began = Instant::now();
        let mut result =
            self.prepare_page(&invocation).and_then(|()| self.prepare_and_execute(invocation));

        if let Some(path) = junit {
            let name = path.file_stem().unwrap_or_default().to_string_lossy();
            let verdict =
                result.as_ref().map(|printed| printed.text.as_str()).map_err(|failure| &**failure);
            result =
                failure::write(&path, &junit::report(&name, verdict, began.elapsed())).and(result);
        }

        let mut printed = match result {
            Ok(printed) => printed,
            Err(failure) if failure.violation.property == CONFIGURATION => {
                text::print_stderr(&format!("error: {}", failure.violation.what));
                return ExitCode::from(2);
            }
            Err(failure) => {
                Printed { text: failure.to_string(), json: failure_json(&failure), passed: false }
            }
        };

        if let Some(page) = self.sweep_page.as_ref().filter(|page| page.exists()) {
            // The command that replays a failure stays the last line.
            let end = printed.text.rfind("\nreplay    ").unwrap_or(printed.text.len());
            printed.text.insert_str(end, &format!("\nsweep     {}", page.display()));
            printed.json["sweep_report"] = json!(page.to_string_lossy());
        }

        let output = if is_json { format!("{:#}", printed.json) } else { printed.text };
        match text::print(&output) {
            Ok(()) => ExitCode::from(u8::from(!printed.passed)),
            Err(_) => ExitCode::from(2),
        }
    }

    #[cfg_attr(feature = "lazy-engine", inline)]
    fn prepare_and_execute(&self, invocation: Invocation) -> Result<Printed, Box<Failure>> {
        self.validate()?;
        invocation.replay().map_or(Ok(()), |args| self.validate_replay(args))?;

        let is_displayed = self.output.prints_progress && self.checks.run_settings().is_costly;
        let mut sim = self.clone();
        sim.checks.live_status = is_displayed.then(LiveStatus::default);
        let mut status_line = sim.checks.live_status.clone().map(StatusLine::show);

        let rehearsed =
            if invocation.reads_scenario() { Ok(sim) } else { sim.policy().rehearsed() };
        let mut prepared = match rehearsed {
            // The calls, the log or the core of a program that does not start show why.
            Err(_)
                if invocation.replay().is_some_and(|it| it.calls.is_some() || it.has_exports()) =>
            {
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

    #[cfg_attr(feature = "lazy-engine", inline)]
    fn execute(&self, runner: &Runner, invocation: &Invocation) -> Result<Printed, Box<Failure>> {
        let summary = match &invocation.command {
            Command::Sweep(args) => self.sweep_command(runner, args, invocation.json)?,
            Command::Replay(args) => {
                return self.replay_command(runner, &self.load(runner, &args.source)?, args);
            }
            Command::Doctor => {
                let summary = self.examine(runner)?;
                let mut json = report::json(&summary.swept, &[], "the cluster serves and repeats");
                json["not_checked"] = json!(summary.not_checked);

                let usage = self.checks.cpu_time.usage();
                json["costs"] = costs::json(&usage);
                return Ok(Printed {
                    text: diagnosis(&summary, self.settings.steering.recovery_ms, &usage),
                    json,
                    passed: true,
                });
            }
            Command::Shrink(source) => {
                let scenario = self.load(runner, source)?;
                // The first run fills the cache, so it is a cold start. The replay of the result checks that runs repeat.
                let violation = match runner.run_cached(&scenario, None, CacheScope::EntireRun) {
                    Some(verdict) => verdict.violation,
                    None => runner.run_repeatably(&scenario)?.violation,
                };
                let violation = violation
                    .ok_or_else(|| invalid("the scenario passes, so there is nothing to shrink"))?;
                return Err(self.minimize(runner, &scenario, &violation, &self.output.scratch()));
            }
            Command::Merge { files } => self.merge_command(runner, files)?,
        };

        let mut json = report::json(&summary.swept, &[], "all properties held");
        json["not_checked"] = json!(summary.not_checked);

        let table = if invocation.verbose {
            report::table_in_style(&summary.swept, &[], text::width(), self.story_style()) + "\n"
        } else {
            String::new()
        };
        Ok(Printed { text: format!("{table}{summary}"), json, passed: true })
    }

    #[cfg_attr(feature = "lazy-engine", inline)]
    fn merge_command(&self, runner: &Runner, files: &[PathBuf]) -> Result<Summary, Box<Failure>> {
        let merged = shard::merge(files).map_err(invalid)?;

        // This program reruns the seeds that have failed in the shards, so it must be the same test as theirs.
        let theirs = &merged.identity;
        let ours = self.identity();
        if *theirs != ours {
            let setting = ours
                .settings
                .keys()
                .find(|name| theirs.settings.get(*name) != ours.settings.get(*name));
            let difference = setting.map_or("build", String::as_str);
            return Err(invalid(format!(
                "{} and this program differ in their {difference}",
                files[0].display()
            )));
        }

        self.conclude(runner, merged.swept, &self.regressions_with_page(runner)?)
    }

    /// Returns what the shards of a sweep must have in common.
    fn identity(&self) -> Identity {
        let node_types: Vec<_> = self.checks.roles.iter().map(|role| role.node_type.name).collect();
        let options = [
            ("node", node_types.join(", ")),
            ("flags", format!("{:?}", self.checks.flags)),
            ("workload", format!("{:?}", self.settings)),
            ("aimed runs", format!("{:?}", self.aimed_runs)),
            ("checks", self.checks.identity()),
        ];
        let options = options.map(|(name, value)| (name.to_string(), value));

        let fingerprints = self.checks.fingerprints().into_iter();
        let programs = fingerprints.map(|(role, hash)| (format!("program of {role}"), hash));

        Identity {
            build: shard::build_id(),
            settings: options.into_iter().chain(programs).collect(),
        }
    }

    #[cfg_attr(feature = "lazy-engine", inline)]
    fn sweep_command(
        &self,
        runner: &Runner,
        args: &SweepArgs,
        is_quiet: bool,
    ) -> Result<Summary, Box<Failure>> {
        let seeds = args.seeds.unwrap_or(self.seeds);
        let jobs = args.jobs.map_or_else(Self::cores, usize::from);
        // A shard runs all of its seeds, so that the merged counts are complete.
        let all = Sweep {
            from: args.from,
            seeds,
            jobs,
            stop_at_first: args.shard.is_none() && !self.keeps_going,
            logs: None,
        };
        let sweep = args.shard.map_or_else(|| all.clone(), |shard| shard.of(&all));

        // A file that cannot be written is reported before the sweep has spent its time.
        if let Some(out) = &args.out {
            shard::prepare(out).map_err(invalid)?;
        }
        let regressions = if args.shard.is_none() {
            self.regressions_with_page(runner)?
        } else {
            Regressions::default()
        };

        let steps = self.time_limit.is_none().then(|| self.policy().passes() * sweep.seeds);
        let progress = if is_quiet {
            Progress::hidden()
        } else {
            Progress::new(steps, self.describe_progress(&sweep, 0, false), true)
        };
        let swept = self.policy().sweep(runner, &sweep, &progress)?;
        drop(progress);

        if let Some((shard, out)) = args.shard.zip(args.out.as_ref()) {
            shard::write(out, shard, &all, &self.identity(), &swept).map_err(invalid)?;
            // `merge` replays the regressions, shrinks the failure, and checks the coverage.
            return match swept.failed.first() {
                Some(failed) => Err(Failure::new(
                    failed.violation.property,
                    format!("seed {}: {}", failed.seed, failed.violation.what),
                )),
                None => Ok(self.summary(&regressions, swept)),
            };
        }
        self.conclude(runner, swept, &regressions)
    }

    #[cfg_attr(feature = "lazy-engine", inline)]
    fn conclude(
        &self,
        runner: &Runner,
        swept: SweepResult,
        regressions: &Regressions,
    ) -> Result<Summary, Box<Failure>> {
        let checked = self
            .check_seeds(runner, &swept, &regressions.failures, &self.output.scratch())
            .and_then(|()| self.check_coverage(&swept));
        let summary = self.summary(regressions, swept);
        self.write_page(runner, &summary, checked.as_ref().err().map(AsRef::as_ref));
        checked.map(|()| summary)
    }

    /// Replays the regressions. If one fails, the page of the sweep has only that.
    #[cfg_attr(feature = "lazy-engine", inline)]
    fn regressions_with_page(&self, runner: &Runner) -> Result<Regressions, Box<Failure>> {
        self.replay_regressions().inspect_err(|failure| {
            let not_checked = vec!["any seed, because a saved failure comes first".into()];
            self.write_page(
                runner,
                &Summary { regressions: 1, swept: SweepResult::default(), not_checked },
                Some(failure),
            );
        })
    }

    #[cfg_attr(feature = "lazy-engine", inline)]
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

fn failure_json(failure: &Failure) -> Value {
    let Failure { violation, seed, scenario, report, replay, others, .. } = failure;
    let path =
        |path: &Option<PathBuf>| path.as_ref().map(|path| path.to_string_lossy().into_owned());
    json!({
        "verdict": "failed",
        "seed": seed,
        "violation": { "property": violation.property, "also": violation.also, "what": violation.what, "key": violation.key },
        "scenario": path(scenario),
        "report": path(report),
        "replay": replay,
        "failed_seeds": failure.failed_seeds,
        "swept_seeds": failure.swept_seeds,
        "others": others.iter().map(failure_json).collect::<Vec<_>>(),
    })
}

//! The command line of a simulation: `sweep`, `replay`, `shrink`, `merge` and `doctor`.

use std::{
    ops::RangeInclusive,
    path::{Path, PathBuf},
    process::ExitCode,
    time::Instant,
};

use indicatif::{ProgressBar, ProgressStyle};
use serde_json::{Value, json};

use super::{
    arguments::{Command, Invocation, ReplayArgs, Source, SweepArgs},
    costs, junit,
    regressions::Regressions,
    rehearsal::diagnosis,
    simulation::Simulation,
    summary::Summary,
};
use crate::{
    explore::{
        report,
        shard::{self, Identity},
        sweep::{Sweep, SweepResult},
    },
    node::{adapter::Adapter, checks::CONFIGURATION, prefix_cache::CacheScope, scenario::Plan},
    runner::Runner,
    story::{self, timeline},
    util::text,
    verdict::{
        drift,
        failure::{self, Failure, invalid},
    },
};

/// What a command prints: text for people, and JSON for programs.
struct Printed {
    text: String,
    json: Value,
    passed: bool,
}

impl Simulation {
    /// Runs a command, and prints its result.
    #[cfg_attr(feature = "lazy-engine", inline)]
    pub(super) fn main(mut self, invocation: Invocation) -> ExitCode {
        self.output.is_command_line = true;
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
        let mut result = self.prepare_and_execute(invocation);

        if let Some(path) = junit {
            let name = path.file_stem().unwrap_or_default().to_string_lossy();
            let verdict =
                result.as_ref().map(|printed| printed.text.as_str()).map_err(|failure| &**failure);
            result =
                failure::write(&path, &junit::report(&name, verdict, began.elapsed())).and(result);
        }

        let printed = match result {
            Ok(printed) => printed,
            Err(failure) if failure.violation.property == CONFIGURATION => {
                text::print_stderr(&format!("error: {}", failure.violation.what));
                return ExitCode::from(2);
            }
            Err(failure) => {
                Printed { text: failure.to_string(), json: failure_json(&failure), passed: false }
            }
        };

        let output = if is_json { format!("{:#}", printed.json) } else { printed.text };
        match text::print(&output) {
            Ok(()) => ExitCode::from(u8::from(!printed.passed)),
            Err(_) => ExitCode::from(2),
        }
    }

    #[cfg_attr(feature = "lazy-engine", inline)]
    fn prepare_and_execute(&self, invocation: Invocation) -> Result<Printed, Box<Failure>> {
        self.validate()?;

        let rehearsed =
            if invocation.reads_scenario() { Ok(self.clone()) } else { self.rehearsed() };
        let prepared = match rehearsed {
            // The calls of a program that does not start show why.
            Err(_) if invocation.shows_calls() => self.clone(),
            rehearsed => rehearsed?,
        };
        prepared.guard(move |sim, runner| sim.execute(runner, &invocation))
    }

    #[cfg_attr(feature = "lazy-engine", inline)]
    fn execute(&self, runner: &Runner, invocation: &Invocation) -> Result<Printed, Box<Failure>> {
        let summary = match &invocation.command {
            Command::Sweep(args) => self.sweep_command(runner, args, invocation.json)?,
            Command::Replay(args) => return self.replay_command(runner, args),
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
            report::table(&summary.swept, &[], text::width()) + "\n"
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

        self.conclude(runner, merged.swept, &self.replay_regressions()?)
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
        let regressions =
            if args.shard.is_none() { self.replay_regressions()? } else { Regressions::default() };

        let bar = if is_quiet { ProgressBar::hidden() } else { self.progress_bar(&sweep) };
        let swept = self.sweep(runner, &sweep, |done| bar.set_position(done))?;
        bar.finish_and_clear();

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
        self.check_seeds(runner, &swept, &regressions.failures, &self.output.scratch())?;
        self.check_coverage(&swept)?;
        Ok(self.summary(regressions, swept))
    }

    fn progress_bar(&self, sweep: &Sweep) -> ProgressBar {
        let bar = ProgressBar::new(self.passes() * sweep.seeds);
        let Some(limit) = self.time_limit else { return bar };

        let template = format!("{{pos}} seeds in {{elapsed}}, of at most {} s", limit.as_secs());
        bar.with_style(ProgressStyle::with_template(&template).expect("the template is valid"))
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

    #[cfg_attr(feature = "lazy-engine", inline)]
    fn replay_command(
        &self,
        runner: &Runner,
        ReplayArgs { source, html, log, files, calls }: &ReplayArgs,
    ) -> Result<Printed, Box<Failure>> {
        let resolve =
            |path: &PathBuf| path.canonicalize().or_else(|_| std::path::absolute(path)).ok();
        let paths: Vec<PathBuf> =
            [&source.scenario, html, log].into_iter().flatten().filter_map(resolve).collect();
        if (1..paths.len()).any(|index| paths[..index].contains(&paths[index])) {
            return Err(invalid("the scenario, --html and --log each need their own file"));
        }

        let scenario = self.load(runner, source)?;
        let topology = scenario.cluster.layout().topology;
        let traced =
            calls.as_ref().map(|name| topology.resolve(name)).transpose().map_err(invalid)?;
        if let Some(directory) = files {
            export_files(runner, scenario.clone(), directory)?;
        }

        let verdict = runner.run_repeatably(&scenario)?;
        let mut text = traced.map_or_else(String::new, |nodes| {
            calls_of(&nodes, verdict.text.as_deref().unwrap_or_default())
        });
        if let Some(violation) =
            verdict.violation.as_ref().filter(|it| it.property == CONFIGURATION)
        {
            if !text.is_empty() {
                text::print(text.trim_end()).map_err(invalid)?;
            }
            return Err(invalid(&violation.what));
        }
        text += failure::story_of(&scenario, &verdict, source.scenario.as_deref()).trim_end();

        if let Some(path) = html {
            failure::write(path, &timeline::html::<Adapter>(&scenario, &verdict))?;
        }
        if let Some(path) = log {
            failure::write(path, verdict.text.as_deref().unwrap_or_default())?;
        }

        let mut json = story::json::<Adapter>(&scenario, &verdict);
        if self.checks.has_programs() && source.scenario.is_some() {
            let mut differences = drift::differences(&scenario, &verdict);
            differences.extend(drift::changed_programs(&scenario));
            json["differences"] = json!(differences);
        }
        Ok(Printed { text, json, passed: verdict.violation.is_none() })
    }
}

#[cfg_attr(feature = "lazy-engine", inline)]
fn export_files(runner: &Runner, mut plan: Plan, directory: &Path) -> Result<(), Box<Failure>> {
    std::fs::create_dir(directory).map_err(|error| {
        invalid(format!("--files needs a new directory: {}: {error}", directory.display()))
    })?;

    plan.cluster.checks.files_to = Some(directory.into());
    runner.run(plan, None, false);
    Ok(())
}

/// Returns the lines of an event log that are system calls of these nodes.
fn calls_of(nodes: &RangeInclusive<u32>, log: &str) -> String {
    let is_call = |line: &&str| {
        let mut words = line.split_whitespace().skip(1);
        let node = words.next().and_then(|name| name.strip_prefix('n')?.parse().ok());
        node.is_some_and(|node| nodes.contains(&node)) && words.next() == Some("thread")
    };
    log.split_inclusive('\n').filter(is_call).collect()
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

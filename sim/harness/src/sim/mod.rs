//! The simulation builder.

mod cli;

use std::{
    env, fmt, fs,
    ops::RangeInclusive,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use crate::{
    check::violation::Violation,
    explore::{
        shrink::{Budget, shrink},
        sweep::{self, DETERMINISM, Sweep, Swept, caught, is_nondeterministic},
    },
    input::{
        fault::FaultName,
        scenario::sense::{Sense, within},
    },
    node::{
        adapter::{Adapter, FLAG, SOMETIMES},
        checks::Checks,
        failure::{self, CONFIGURATION, Failure, Output, SCENARIO_VARIABLE},
        interface::Node,
        workload::{Scenario, Workload},
    },
    record::tally::Topic,
    run::run,
    util::{panics::quiet_this_thread, text},
};

/// The environment variable that selects one seed.
const SEED_VARIABLE: &str = "HARNESS_SEED";
/// The environment variable that overrides the number of seeds.
const SEEDS_VARIABLE: &str = "HARNESS_SEEDS";

/// A seeded simulation of a cluster of `N` under faults.
///
/// Each seed generates a cluster, client requests and faults: crashes, pauses, partitions, slow nodes, and lost,
/// duplicated, delayed and reordered messages. The faults then heal, and the cluster must serve final requests. By default
/// a run is checked for linearizability, liveness and determinism.
///
/// ```no_run
/// # fn test<MyNode: harness::Node>() {
/// harness::Sim::<MyNode>::new().nodes(3..=5).seeds(1000).check();
/// # }
/// ```
///
/// Three environment variables steer [`check`](Self::check) and [`run`](Self::run):
///
/// | Variable | Effect |
/// | --- | --- |
/// | `HARNESS_SEED` | Runs only this seed |
/// | `HARNESS_SEEDS` | Overrides the number of seeds |
/// | `HARNESS_SCENARIO` | Replays only this scenario file |
#[must_use = "a simulation does nothing until `check`, `run` or `main` is called"]
pub struct Sim<N: Node> {
    workload: Workload,
    checks: Checks<N>,
    output: Output,
    seeds: u64,
    shrink_for: Duration,
}

/// The result of a sweep that passed.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Summary {
    /// The number of regression scenarios replayed.
    pub regressions: usize,
    /// The counters of the seeds.
    pub swept: Swept,
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Swept { seeds, tally, simulated_us, wall, .. } = &self.swept;
        write!(f, "{} passed in {:.1} s", text::count(*seeds, "seed"), wall.as_secs_f64())?;
        if self.regressions > 0 {
            write!(f, ", and {}", text::count(self.regressions, "regression"))?;
        }
        let (requests, answered) =
            (tally.total(Topic::Operation), tally.count(Topic::Operation, "request ok"));
        let (seconds, faults) = (simulated_us / 1_000_000, tally.total(Topic::Fault));
        write!(
            f,
            "\n{seconds} s simulated, {faults} faults, {requests} requests, of which {answered} succeeded"
        )?;
        tally.checks().filter(|(name, _)| !name.starts_with(FLAG)).try_for_each(|(name, count)| {
            match name.strip_prefix(SOMETIMES) {
                Some(event) => {
                    write!(f, "\n  {name}: true {} times", tally.count(Topic::Event, event))
                }
                None => write!(f, "\n  {name}: {count} checks"),
            }
        })
    }
}

impl<N: Node> Default for Sim<N> {
    fn default() -> Self {
        Self::new()
    }
}

/// Converts a duration to microseconds, saturating.
fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

/// The options.
impl<N: Node> Sim<N> {
    /// Creates a simulation with the defaults.
    pub fn new() -> Self {
        Self {
            workload: Workload::default(),
            checks: Checks::default(),
            output: Output::of_current_test(),
            seeds: 200,
            shrink_for: Duration::from_secs(20),
        }
    }

    /// Sets the number of seeds, which start at 0. Default: 200.
    pub fn seeds(mut self, count: u64) -> Self {
        self.seeds = count;
        self
    }

    /// Sets the cluster sizes that seeds choose from, within 1 to 100. Default: `3..=3`.
    pub fn nodes(mut self, sizes: RangeInclusive<u32>) -> Self {
        self.checks.min_nodes = *sizes.start();
        self.workload.nodes = sizes;
        self
    }

    /// Sets the number of concurrent clients, at most 100. Each sends its requests to random nodes. Default: 4.
    pub fn clients(mut self, count: u32) -> Self {
        self.workload.clients = count;
        self
    }

    /// Sets the number of requests in a run, at most 10,000. Those that have not started when the faults heal are skipped.
    /// Default: 120.
    pub fn requests(mut self, count: u32) -> Self {
        self.workload.operations = count;
        self
    }

    /// Sets the simulated time during which clients run and faults occur, from 100 ms to 10 minutes. Default: 4 s.
    pub fn duration(mut self, duration: Duration) -> Self {
        self.workload.load_ms = micros(duration) / 1_000;
        self
    }

    /// Sets the simulated time after which a client gives up on a request, from 1 ms to a minute. Default: 500 ms.
    pub fn client_timeout(mut self, timeout: Duration) -> Self {
        self.workload.client_timeout_us = micros(timeout);
        self
    }

    /// Caps the one-way latency of a link without faults, which also applies after healing. Seeds choose latencies of up to
    /// 100 ms. Default: 50 ms.
    pub fn max_latency(mut self, latency: Duration) -> Self {
        self.workload.max_latency_us = micros(latency).max(1);
        self
    }

    /// Turns off one kind of fault. By default all are on, except clock jumps and disk faults other than the loss of
    /// unsynced records.
    pub fn without(mut self, fault: FaultName) -> Self {
        self.workload.disabled_faults.push(fault);
        self
    }

    /// Turns off every fault that restarts a node, for a system that persists nothing. By default nodes crash.
    pub fn without_crashes(self) -> Self {
        self.without(FaultName::Crash).without(FaultName::CrashAll).without(FaultName::CrashPoint)
    }

    /// Sets whether one node's wall clock may jump, by up to 100 s in either direction. Default: `false`.
    pub fn clock_jumps(mut self, enabled: bool) -> Self {
        self.workload.clock_jumps = enabled;
        self
    }

    /// Sets whether the network loses messages at random. Partitions drop them regardless. Default: `true`.
    pub fn message_loss(mut self, enabled: bool) -> Self {
        self.workload.message_loss = enabled;
        self
    }

    /// Sets whether the network duplicates messages. Default: `true`.
    pub fn message_duplication(mut self, enabled: bool) -> Self {
        self.workload.message_duplication = enabled;
        self
    }

    /// Sets a flag, which nodes read with [`Io::has_flag`](crate::Io::has_flag). A sweep fails if no node reads it, which catches a
    /// misspelling. Scenario files do not record flags. By default there is none.
    pub fn flag(mut self, name: &'static str) -> Self {
        self.checks.flags.push(name);
        self
    }

    /// Adds an invariant, which must hold of the running nodes after every step. By default there is none.
    pub fn always(
        mut self,
        name: &'static str,
        holds: impl Fn(&[&N]) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.checks.always.push((name, Arc::new(holds)));
        self
    }

    /// Adds a condition that must hold of the running nodes after at least one step of the sweep. By default there is none.
    pub fn sometimes(
        mut self,
        name: &'static str,
        holds: impl Fn(&[&N]) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.checks.sometimes.push((name, Arc::new(holds)));
        self
    }

    /// Sets the search steps that the linearizability checker may take for each key; beyond them the run fails as
    /// undecided. `None` turns the check off. Default: [`DEFAULT_BUDGET`](crate::linearizability::DEFAULT_BUDGET).
    pub fn linearizability_budget(mut self, steps: Option<u64>) -> Self {
        self.checks.linearizability = steps;
        self
    }

    /// Sets the simulated time, at most an hour, within which each final request must succeed after healing. `None` turns
    /// the check off. Default: 30 s.
    pub fn liveness(mut self, limit: Option<Duration>) -> Self {
        self.checks.liveness_us = limit.map(micros);
        self
    }

    /// Sets whether every node must serve the final requests. Otherwise the client tries the nodes in turn, as it would to
    /// find a leader. Default: `false`.
    pub fn every_node_serves(mut self, required: bool) -> Self {
        self.checks.every_node_serves = required;
        self
    }

    /// Sets the number of node steps beyond which a run fails, which stops message storms. Default: 500,000.
    pub fn max_steps(mut self, steps: u64) -> Self {
        self.checks.max_steps = steps;
        self
    }

    /// Sets the real time that shrinking a failure may take, capped at a day. Default: 20 s.
    pub fn shrink_for(mut self, limit: Duration) -> Self {
        self.shrink_for = limit.min(Duration::from_secs(86_400));
        self
    }

    /// Sets the directory for regression scenarios and reports. By default scenarios go to `tests/regressions/TEST/` in
    /// the package, and reports to `target/harness/TEST/`.
    pub fn directory(mut self, path: impl Into<PathBuf>) -> Self {
        self.output.directory = Some(path.into());
        self
    }
}

/// Running.
impl<N: Node> Sim<N> {
    /// Runs the simulation as a test. See [`run`](Self::run).
    ///
    /// # Panics
    ///
    /// Panics on a failure, with its story and the command that replays it.
    #[track_caller]
    #[allow(clippy::print_stdout, reason = "the test runner captures only this macro")]
    pub fn check(&self) {
        match self.run() {
            Ok(summary) => println!("{summary}"),
            Err(failure) => panic!("\n{failure}\n"),
        }
    }

    /// Replays the saved regressions, and then runs the seeds on all cores.
    ///
    /// # Errors
    ///
    /// Returns the first failure. A failing seed is shrunk, and saved as a regression with an HTML report.
    pub fn run(&self) -> Result<Summary, Box<Failure>> {
        self.validate()?;
        if let Some(path) = env::var_os(SCENARIO_VARIABLE) {
            self.replay(path)?;
            return Ok(Summary { regressions: 1, swept: Swept::default() });
        }
        let (seed, seeds) = (number_from(SEED_VARIABLE)?, number_from(SEEDS_VARIABLE)?);
        let regressions = if seed.is_none() { self.replay_regressions()? } else { 0 };
        let seeds = if seed.is_some() { 1 } else { seeds.unwrap_or(self.seeds) };
        let sweep = Sweep {
            from: seed.unwrap_or(0),
            seeds,
            jobs: cores(),
            stop_at_first: true,
            logs: None,
        };
        let swept = self.sweep(&sweep, |_| {})?;
        self.judge(&swept, &self.output.regressions())?;
        if seed.is_none() {
            self.check_coverage(&swept)?;
        }
        Ok(Summary { regressions, swept })
    }

    /// Runs a scenario file, such as a regression or a model's counterexample, and returns its story.
    ///
    /// # Errors
    ///
    /// Fails if the file is invalid or the run violates a property.
    pub fn replay(&self, path: impl AsRef<Path>) -> Result<String, Box<Failure>> {
        self.output.replay(&failure::read(path.as_ref(), &self.checks)?, path.as_ref())
    }

    /// Checks that the options are within their limits.
    fn validate(&self) -> Result<(), Box<Failure>> {
        let Workload { nodes, clients, operations, load_ms, client_timeout_us, .. } =
            &self.workload;
        let check = || -> Sense {
            within("the smallest cluster size", *nodes.start(), 1..=100)?;
            within("the largest cluster size", *nodes.end(), *nodes.start()..=100)?;
            within("clients", *clients, 1..=100)?;
            within("requests", *operations, 1..=10_000)?;
            within("duration, in ms,", *load_ms, 100..=600_000)?;
            within("client_timeout, in ms,", client_timeout_us / 1_000, 1..=60_000)?;
            within("liveness, in ms,", self.checks.liveness_us.unwrap_or(0) / 1_000, 0..=3_600_000)
        };
        check().map_err(|error| Failure::new(CONFIGURATION, error.to_string()))
    }

    fn replay_regressions(&self) -> Result<usize, Box<Failure>> {
        let directory = self.output.regressions();
        let entries = match fs::read_dir(&directory) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(0),
            entries => entries.and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect()),
        };
        let mut paths: Vec<PathBuf> = entries.map_err(|error| {
            Failure::new(CONFIGURATION, format!("{}: {error}", directory.display()))
        })?;
        paths.retain(|path| {
            path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("ron"))
        });
        paths.sort();
        paths.iter().try_for_each(|path| self.replay(path).map(drop))?;
        Ok(paths.len())
    }

    fn scenario(&self, seed: u64) -> Scenario<N> {
        self.workload.scenario(seed, &self.checks)
    }

    fn sweep(&self, sweep: &Sweep, progress: impl Fn(u64) + Sync) -> Result<Swept, Box<Failure>> {
        let run_seed = |seed, keep_text| {
            quiet_this_thread();
            run::<Adapter<N>>(&self.scenario(seed), keep_text)
        };
        sweep::sweep(sweep, run_seed, progress)
            .map_err(|error| Failure::new(CONFIGURATION, error.to_string()))
    }

    /// Fails if a "sometimes" assertion was evaluated and never true, or a flag was never read.
    fn check_coverage(&self, swept: &Swept) -> Result<(), Box<Failure>> {
        let is_read = |flag: &&&str| {
            swept.tally.checks().any(|(name, _)| name.strip_prefix(FLAG) == Some(flag))
        };
        if let Some(flag) = self.checks.flags.iter().find(|flag| !is_read(flag)) {
            return Err(Failure::new(
                CONFIGURATION,
                format!("the flag {flag:?} is set, but no node has read it"),
            ));
        }
        let evaluated = swept.tally.checks().filter_map(|(name, _)| name.strip_prefix(SOMETIMES));
        let never: Vec<&str> =
            evaluated.filter(|name| swept.tally.count(Topic::Event, name) == 0).collect();
        match never.is_empty() {
            true => Ok(()),
            false => Err(Failure::new(
                "coverage",
                format!("never true in {} seeds: {never:?}", swept.seeds),
            )),
        }
    }

    /// Fails if a seed has failed. It shrinks the first one, and saves the result in `directory`.
    fn judge(&self, swept: &Swept, directory: &Path) -> Result<(), Box<Failure>> {
        let Some(failed) = swept.failed.first() else {
            return if swept.seeds == 0 {
                Err(Failure::new(
                    CONFIGURATION,
                    format!("no seed was run; `seeds` and {SEEDS_VARIABLE} must be at least 1"),
                ))
            } else {
                Ok(())
            };
        };
        let mut failure = match is_nondeterministic(&failed.violation) {
            true => failed.violation.clone().into(),
            false => self.minimize(&self.scenario(failed.seed), &failed.violation, directory),
        };
        let by_seed =
            || self.output.command(SEED_VARIABLE, &failed.seed.to_string(), "replay --seed");
        failure.replay.get_or_insert_with(by_seed);
        failure.seed = Some(failed.seed);
        Err(failure)
    }

    /// Shrinks a scenario that has shown `violation`, saves the result in `directory`, and reports it.
    fn minimize(
        &self,
        scenario: &Scenario<N>,
        violation: &Violation,
        directory: &Path,
    ) -> Box<Failure> {
        let budget = Budget { time: self.shrink_for, jobs: cores() };
        let caller = std::thread::current().id();
        let run_candidate = |scenario: &Scenario<N>, keep_text| {
            if std::thread::current().id() != caller {
                quiet_this_thread();
            }
            caught(|| run(scenario, keep_text))
        };
        let shrunk = shrink::<Adapter<N>>(scenario, budget, run_candidate, |_| {});
        let replayed = shrunk.map(|shrunk| {
            let path = self.output.save(&shrunk.scenario, &shrunk.violation, directory)?;
            self.output.replay(&shrunk.scenario, &path)
        });
        match replayed {
            Some(Err(failure)) => failure,
            // The violation stands, even if a rerun passes.
            Some(Ok(_)) | None => {
                let what = format!(
                    "{}\nA rerun passed, so the system is nondeterministic.",
                    violation.what
                );
                Violation { what, also: vec![DETERMINISM], ..violation.clone() }.into()
            }
        }
    }
}

fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// Reads a number from an environment variable. An empty variable counts as unset.
fn number_from(variable: &str) -> Result<Option<u64>, Box<Failure>> {
    let value = env::var_os(variable).unwrap_or_default();
    let text = value.to_string_lossy();
    let invalid =
        |_| Failure::new(CONFIGURATION, format!("{variable} must be a number, but is {text:?}"));
    (!text.is_empty()).then(|| text.trim().parse().map_err(invalid)).transpose()
}

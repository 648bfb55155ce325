//! Sweeps: run many seeds in parallel, each on a fresh thread.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    fmt::Arguments,
    io::Write as _,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    path::PathBuf,
    sync::{
        Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    thread::ScopedJoinHandle,
    time::{Duration, Instant},
};

use rustix::time::{ClockId, clock_gettime};
use xxhash_rust::xxh3::xxh3_64_with_seed;

pub use super::determinism::{DETERMINISM, is_nondeterministic};
use super::{determinism::recheck, novelty::Novelty, offsets::Offsets};
use crate::{
    check::violation::Violation,
    events::log::is_detailed,
    record::tally::Tally,
    run::{Verdict, property::HasProperties},
    util::{
        conclusion::Conclusion,
        fresh_thread,
        interrupt::{self, Signal},
        panics::describe_panic,
        sort,
    },
    world::INVARIANT,
};

/// The parameters of a sweep.
#[derive(Clone, Debug)]
pub struct Sweep {
    /// The first seed.
    pub from: u64,
    /// The number of seeds.
    pub seeds: u64,
    /// The number of seeds to run in parallel.
    pub jobs: usize,
    /// Whether to stop at the first failing seed.
    pub stop_at_first: bool,
    /// The directory for each seed's event log, if any.
    pub logs: Option<PathBuf>,
}

/// A seed that failed.
#[derive(Clone, Debug)]
pub struct Failed {
    /// The seed.
    pub seed: u64,
    /// The violation.
    pub violation: Violation,
}

/// The result of a sweep.
#[derive(Clone, Debug, Default)]
pub struct SweepResult {
    /// The number of seeds run.
    pub seeds: u64,
    /// The failures, sorted by seed.
    pub failed: Vec<Failed>,
    /// The counters, summed over all runs.
    pub tally: Tally,
    /// The pairwise coverage.
    pub novelty: Novelty,
    /// The total number of events.
    pub events: u64,
    /// A combined hash of all event logs. It is equal whenever the same seeds produce the same logs.
    pub hash: u64,
    /// Simulated time, in microseconds.
    pub simulated_us: u64,
    /// The seed that took longest to converge after healing, and its time in microseconds.
    pub slowest: Option<(u64, u64)>,
    /// CPU time of the runs.
    pub cpu: Duration,
    /// Elapsed wall-clock time.
    pub wall: Duration,
}

/// Calls `run` on the current thread, and turns a panic into an invariant violation.
pub fn caught<S: HasProperties>(run: impl FnOnce() -> Verdict<S>) -> Verdict<S> {
    catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|panic| panicked(&*panic))
}

fn panicked<S: HasProperties>(panic: &(dyn std::any::Any + Send)) -> Verdict<S> {
    let message = format!("the run panicked: {}", describe_panic(panic));
    Verdict { violation: Some(Violation::new(INVARIANT, message)), ..Verdict::default() }
}

/// Returns this thread's CPU time. Uses a direct system call, because a simulation runtime may override libc's clocks.
pub fn thread_cpu() -> Duration {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
    Duration::new(seconds, u32::try_from(time.tv_nsec).unwrap_or(0))
}

/// Runs a sweep. `run` generates and runs the scenario of a seed; its second argument is `keep_text`. After each seed,
/// `progress` receives the number of seeds completed.
///
/// Each failing seed and a few passing ones run twice. If the two logs differ, the seed fails with [`DETERMINISM`], in
/// addition to any violation that it found.
///
/// # Errors
///
/// Fails if a log cannot be written.
pub fn sweep<S: HasProperties>(
    config: &Sweep,
    run: impl Fn(u64, bool) -> Verdict<S> + Sync,
    progress: impl Fn(u64) + Sync,
) -> std::io::Result<SweepResult> {
    let control = Control {
        is_abandoned: &AtomicBool::new(false),
        time_limit: None,
        reruns: Reruns::BySweep,
        on_signal: OnSignal::Continue,
        earlier: &SweepState::default(),
        on_seed: &|state, _| {
            progress(state.swept.seeds);
            Ok(())
        },
    };
    Ok(controlled_sweep(config, &[&run], &control)?.swept)
}

/// The party that checks whether seeds repeat.
#[derive(Clone, Copy, PartialEq)]
pub enum Reruns {
    BySweep,
    ByCaller,
}

/// The response of a sweep to SIGINT or SIGTERM, if the process catches them.
#[derive(Clone, Copy, PartialEq)]
pub enum OnSignal {
    Continue,
    /// It starts no seed, and counts those that are running.
    FinishSeeds,
    /// It also drops those that are running, because the signal cancels or disturbs their runs.
    DropSeeds,
}

/// A sweep that may be unfinished.
#[derive(Clone, Default)]
pub struct SweepState {
    pub swept: SweepResult,
    /// The seeds that have had all their runs.
    pub finished: Offsets,
    /// The signal that has kept it from its end.
    pub interrupted_by: Option<Signal>,
}

/// Runs a seed. The second argument is `keep_text`.
pub type SeedRun<'a, S> = &'a (dyn Fn(u64, bool) -> Verdict<S> + Sync);
/// Receives the state after a seed, and that seed's failure. An error ends the sweep.
pub(crate) type SeedObserver<'a> =
    &'a (dyn Fn(&SweepState, Option<&Failed>) -> std::io::Result<()> + Sync);

/// The means to continue, observe and end a sweep.
pub struct Control<'a> {
    /// Once the caller has reported a hung seed and set this, no seed starts, and the process goes on.
    pub is_abandoned: &'a AtomicBool,
    /// No seed but the first starts after this time, of which `earlier` has spent a part.
    pub time_limit: Option<Duration>,
    pub reruns: Reruns,
    pub on_signal: OnSignal,
    /// The state from which the sweep continues.
    pub earlier: &'a SweepState,
    pub on_seed: SeedObserver<'a>,
}

/// Like [`sweep`]. Each seed has all of `runs` in turn. Those after the first count as in [`add_later_pass`].
pub fn controlled_sweep<S: HasProperties>(
    config: &Sweep,
    runs: &[SeedRun<'_, S>],
    control: &Control<'_>,
) -> std::io::Result<SweepState> {
    if let Some(dir) = &config.logs {
        std::fs::create_dir_all(dir)?;
    }

    let earlier = control.earlier;
    let sweeper = Sweeper {
        config,
        runs,
        control,
        started: Instant::now(),
        next: AtomicU64::new(earlier.finished.first_missing()),
        stop: AtomicBool::new(config.stop_at_first && !earlier.swept.failed.is_empty()),
        state: Mutex::new(earlier.clone()),
        watchdog: Watchdog::default(),
    };

    std::thread::scope(|scope| {
        let watcher = scope.spawn(|| sweeper.watchdog.watch(control.is_abandoned));
        let work = || sweeper.work().inspect_err(|_| sweeper.stop.store(true, Ordering::Relaxed));
        let workers: Vec<_> = (0..config.jobs.max(1)).map(|_| scope.spawn(work)).collect();

        // Stop the watchdog before passing on a worker's panic, or the scope would wait for it forever.
        let ended: Vec<_> = workers.into_iter().map(ScopedJoinHandle::join).collect();
        sweeper.watchdog.is_finished.store(true, Ordering::Relaxed);
        watcher.thread().unpark();
        ended.into_iter().try_for_each(|end| end.unwrap_or_else(|panic| resume_unwind(panic)))
    })?;

    let wall = sweeper.elapsed();
    let mut state = sweeper.state.into_inner().expect("lock is not poisoned");
    sort::by_key(&mut state.swept.failed, |failed| failed.seed);
    state.swept.wall = wall;
    Ok(state)
}

/// All that the workers of a sweep share.
struct Sweeper<'a, S: HasProperties> {
    config: &'a Sweep,
    runs: &'a [SeedRun<'a, S>],
    control: &'a Control<'a>,
    started: Instant,
    /// The offset of the next seed.
    next: AtomicU64,
    stop: AtomicBool,
    state: Mutex<SweepState>,
    watchdog: Watchdog,
}

impl<S: HasProperties> Sweeper<'_, S> {
    fn elapsed(&self) -> Duration {
        self.control.earlier.swept.wall + self.started.elapsed()
    }

    /// Takes the next seed, until there is none or something stops the sweep.
    fn work(&self) -> std::io::Result<()> {
        let Control { is_abandoned, time_limit, on_signal, earlier, .. } = *self.control;

        while !self.stop.load(Ordering::Relaxed) && !is_abandoned.load(Ordering::Relaxed) {
            let offset = self.next.fetch_add(1, Ordering::Relaxed);
            let is_late = offset > 0 && time_limit.is_some_and(|limit| self.elapsed() >= limit);
            if offset >= self.config.seeds || is_late {
                break;
            }
            if earlier.finished.contains(offset) {
                continue;
            }
            if on_signal != OnSignal::Continue && self.record_signal() {
                break;
            }

            let seed = self.config.from.wrapping_add(offset);
            self.watchdog.begin(seed);
            let results: std::io::Result<Vec<_>> =
                self.runs.iter().map(|run| self.run_on_fresh_thread(seed, run)).collect();
            self.watchdog.end(seed);

            if on_signal == OnSignal::DropSeeds && self.record_signal() {
                break;
            }
            self.add(offset, seed, results?)?;
        }
        Ok(())
    }

    /// Marks the sweep as interrupted if a signal has arrived, and returns whether one has.
    fn record_signal(&self) -> bool {
        let Some(signal) = interrupt::received() else { return false };
        self.state.lock().expect("lock is not poisoned").interrupted_by = Some(signal);
        true
    }

    /// On a fresh thread, a run cannot depend on the runs before it.
    fn run_on_fresh_thread(
        &self,
        seed: u64,
        run: SeedRun<'_, S>,
    ) -> std::io::Result<(RunSummary, Duration)> {
        let job = || run_seed(self.config, seed, run, self.control.reruns);
        let joined = fresh_thread::run(job);

        // Such a panic has happened outside the run, for example while dropping its verdict.
        joined.unwrap_or_else(|panic| Ok((RunSummary::of(panicked::<S>(&*panic)), Duration::ZERO)))
    }

    /// Adds the results of a seed's runs, with their CPU times, to the state.
    fn add(
        &self,
        offset: u64,
        seed: u64,
        mut results: Vec<(RunSummary, Duration)>,
    ) -> std::io::Result<()> {
        let violation = results.iter_mut().find_map(|(summary, _)| summary.violation.take());
        let failed = violation.map(|violation| Failed { seed, violation });
        if failed.is_some() && self.config.stop_at_first {
            self.stop.store(true, Ordering::Relaxed);
        }

        let mut state = self.state.lock().expect("lock is not poisoned");
        add_seed(&mut state.swept, seed, &results[0].0);
        for (summary, cpu) in &results {
            add_totals(&mut state.swept, seed, summary, *cpu);
        }
        state.swept.failed.extend(failed.clone());
        state.swept.wall = self.elapsed();
        state.finished.insert(offset);

        (self.control.on_seed)(&state, failed.as_ref())
    }
}

/// A seed normally takes a few seconds. One that runs this long is reported as slow.
const SLOW_THRESHOLD: Duration = Duration::from_secs(60);
/// A seed that runs this long is in an infinite loop, or its machine is overloaded.
const HANG_TIMEOUT: Duration = Duration::from_secs(900);

/// The running seeds and their start times.
#[derive(Default)]
struct Watchdog {
    seeds: Mutex<BTreeMap<u64, Instant>>,
    is_finished: AtomicBool,
}

impl Watchdog {
    fn begin(&self, seed: u64) {
        self.seeds.lock().expect("lock is not poisoned").insert(seed, Instant::now());
    }

    fn end(&self, seed: u64) {
        self.seeds.lock().expect("lock is not poisoned").remove(&seed);
    }

    /// Reports slow seeds. An infinite loop cannot be interrupted, so a hung seed makes the process exit.
    fn watch(&self, is_abandoned: &AtomicBool) {
        let mut reported = BTreeSet::new();
        while !self.is_finished.load(Ordering::Relaxed) && !is_abandoned.load(Ordering::Relaxed) {
            std::thread::park_timeout(Duration::from_secs(5));
            for (seed, since) in self.seeds.lock().expect("lock is not poisoned").iter() {
                let took = since.elapsed();
                if took >= SLOW_THRESHOLD && reported.insert(*seed) {
                    print_status(format_args!(
                        "seed {seed} has been running for {} s",
                        took.as_secs()
                    ));
                }
                if took >= HANG_TIMEOUT {
                    print_status(format_args!(
                        "no verdict: seed {seed} has not ended after {} s; run it alone with --seed {seed}",
                        took.as_secs()
                    ));
                    std::process::exit(Conclusion::NoVerdict.exit_code().into());
                }
            }
        }
    }
}

/// Prints a line to stderr, ignoring errors.
fn print_status(line: Arguments<'_>) {
    let _ = writeln!(std::io::stderr(), "{line}");
}

/// The parts of a verdict that a sweep needs.
struct RunSummary {
    violation: Option<Violation>,
    events: u64,
    hash: u64,
    tally: Tally,
    simulated_us: u64,
    converged_us: Option<u64>,
}

impl RunSummary {
    fn of<S: HasProperties>(verdict: Verdict<S>) -> Self {
        let Verdict { violation, events, hash, tally, simulated_us, converged_us, .. } = verdict;
        Self { violation, events, hash, tally, simulated_us, converged_us }
    }
}

/// A sweep reruns its first seeds, and then one in every interval, to check that they are deterministic.
pub const FIRST_RERUNS: u64 = 3;
pub const RERUN_INTERVAL: u64 = 100;

/// Runs a seed, saves its log if the sweep keeps logs, and may check its determinism. Also returns the CPU time of the
/// first run.
fn run_seed<S: HasProperties>(
    config: &Sweep,
    seed: u64,
    run: impl Fn(u64, bool) -> Verdict<S> + Sync,
    reruns: Reruns,
) -> std::io::Result<(RunSummary, Duration)> {
    let before = thread_cpu();
    let mut verdict = caught(|| run(seed, config.logs.is_some()));
    let cpu = thread_cpu().saturating_sub(before) + verdict.cpu_beside;

    if let (Some(dir), Some(text)) = (&config.logs, &verdict.text) {
        std::fs::write(dir.join(format!("seed-{seed}.log")), text)?;
    }

    // Only a detailed log can be compared with that of a rerun.
    let text = verdict.text.take().filter(|_| is_detailed());
    let mut summary = RunSummary::of(verdict);

    let offset = seed.wrapping_sub(config.from);
    let is_sampled = offset < FIRST_RERUNS || offset.is_multiple_of(RERUN_INTERVAL);
    if reruns == Reruns::BySweep && (summary.violation.is_some() || is_sampled) {
        let rerun = |keep_text| caught(|| run(seed, keep_text));
        summary.violation = recheck(summary.hash, summary.violation.take(), text, rerun);
    }
    Ok((summary, cpu))
}

/// Adds any run of a seed to the sums of its sweep.
fn add_totals(total: &mut SweepResult, seed: u64, summary: &RunSummary, cpu: Duration) {
    total.events += summary.events;
    // Addition makes the hash independent of the order in which seeds finish.
    total.hash = total.hash.wrapping_add(xxh3_64_with_seed(&summary.hash.to_le_bytes(), seed));
    total.simulated_us += summary.simulated_us;
    total.cpu += cpu;
    total.tally.merge(&summary.tally);
}

/// Counts a seed, and adds what a sweep takes only from its first run.
fn add_seed(total: &mut SweepResult, seed: u64, summary: &RunSummary) {
    total.seeds += 1;
    total.novelty.add(seed, &summary.tally);

    if let Some(took) = summary.converged_us {
        // Break ties by the lower seed, regardless of which finished first.
        let is_slower =
            |(other_seed, other_took)| (took, Reverse(seed)) > (other_took, Reverse(other_seed));
        if total.slowest.is_none_or(is_slower) {
            total.slowest = Some((seed, took));
        }
    }
}

/// Adds the result of another pass over the same seeds.
pub fn add_later_pass(swept: &mut SweepResult, later: SweepResult) {
    // The sort is stable, so a seed that fails in both passes keeps the failure of its first.
    swept.failed.extend(later.failed);
    sort::by_key(&mut swept.failed, |failed| failed.seed);
    swept.failed.dedup_by_key(|failed| failed.seed);

    swept.tally.merge(&later.tally);
    swept.hash = swept.hash.wrapping_add(later.hash);
    swept.events += later.events;
    swept.simulated_us += later.simulated_us;
    swept.cpu += later.cpu;
    swept.wall += later.wall;
}

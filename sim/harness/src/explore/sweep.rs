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
use super::{determinism::recheck, novelty::Novelty};
use crate::{
    check::violation::Violation,
    events::log::is_detailed,
    record::tally::Tally,
    run::{Verdict, property::HasProperties},
    util::panics::describe_panic,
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
    abandonable_sweep(config, run, progress, &AtomicBool::new(false), None, Reruns::BySweep)
}

/// The party that checks whether seeds repeat.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Reruns {
    BySweep,
    ByCaller,
}

/// Like [`sweep`]. Once the caller has reported a hung seed and set `is_abandoned`, no seed starts, and the process goes on.
/// Nor does any but the first start after `time_limit`.
pub(crate) fn abandonable_sweep<S: HasProperties>(
    config: &Sweep,
    run: impl Fn(u64, bool) -> Verdict<S> + Sync,
    progress: impl Fn(u64) + Sync,
    is_abandoned: &AtomicBool,
    time_limit: Option<Duration>,
    reruns: Reruns,
) -> std::io::Result<SweepResult> {
    if let Some(dir) = &config.logs {
        std::fs::create_dir_all(dir)?;
    }

    let started = Instant::now();
    let next = AtomicU64::new(0);
    let stop = AtomicBool::new(false);
    let total = Mutex::new(SweepResult::default());
    let failure: Mutex<Option<std::io::Error>> = Mutex::new(None);
    let watchdog = Watchdog::default();

    std::thread::scope(|scope| {
        let watcher = scope.spawn(|| watchdog.watch(is_abandoned));

        // Each worker takes the next seed, until there is none or something stops the sweep.
        let mut workers = Vec::new();
        for _ in 0..config.jobs.max(1) {
            workers.push(scope.spawn(|| {
                while !stop.load(Ordering::Relaxed) && !is_abandoned.load(Ordering::Relaxed) {
                    let offset = next.fetch_add(1, Ordering::Relaxed);
                    let is_late =
                        offset > 0 && time_limit.is_some_and(|limit| started.elapsed() >= limit);
                    if offset >= config.seeds || is_late {
                        return;
                    }

                    let seed = config.from.wrapping_add(offset);
                    // Use a fresh thread, so that a run cannot depend on the runs before it.
                    watchdog.begin(seed);
                    let fresh = std::thread::scope(|s| {
                        s.spawn(|| run_seed(config, seed, &run, reruns)).join()
                    });
                    watchdog.end(seed);

                    let (summary, cpu) = match fresh {
                        Ok(Ok(finished)) => finished,
                        Ok(Err(error)) => {
                            *failure.lock().expect("lock is not poisoned") = Some(error);
                            stop.store(true, Ordering::Relaxed);
                            return;
                        }
                        // The panic happened outside the run, for example while dropping its verdict.
                        Err(panic) => (RunSummary::of(panicked::<S>(&*panic)), Duration::ZERO),
                    };

                    if summary.violation.is_some() && config.stop_at_first {
                        stop.store(true, Ordering::Relaxed);
                    }

                    let mut total = total.lock().expect("lock is not poisoned");
                    add(&mut total, seed, summary, cpu);
                    progress(total.seeds);
                }
            }));
        }

        // Stop the watchdog before passing on a worker's panic, or the scope would wait for it forever.
        let ended: Vec<_> = workers.into_iter().map(ScopedJoinHandle::join).collect();
        watchdog.is_finished.store(true, Ordering::Relaxed);
        watcher.thread().unpark();
        if let Some(panic) = ended.into_iter().find_map(Result::err) {
            resume_unwind(panic);
        }
    });

    if let Some(error) = failure.into_inner().expect("lock is not poisoned") {
        return Err(error);
    }
    let mut result = total.into_inner().expect("lock is not poisoned");
    result.failed.sort_by_key(|failed| failed.seed);
    result.wall = started.elapsed();
    Ok(result)
}

/// A seed normally takes a few seconds. One that runs this long is reported as slow.
const SLOW_THRESHOLD: Duration = Duration::from_secs(60);
/// A seed that runs this long is assumed to be in an infinite loop.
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
                        "seed {seed} FAILED: it does not terminate; run it alone with --seed {seed}"
                    ));
                    std::process::exit(1);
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
pub(crate) const FIRST_RERUNS: u64 = 3;
pub(crate) const RERUN_INTERVAL: u64 = 100;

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

/// Adds a run to the result of its sweep.
fn add(total: &mut SweepResult, seed: u64, summary: RunSummary, cpu: Duration) {
    total.seeds += 1;
    total.events += summary.events;
    // Addition makes the hash independent of the order in which seeds finish.
    total.hash = total.hash.wrapping_add(xxh3_64_with_seed(&summary.hash.to_le_bytes(), seed));
    total.simulated_us += summary.simulated_us;
    total.cpu += cpu;
    total.tally.merge(&summary.tally);
    total.novelty.add(seed, &summary.tally);

    if let Some(took) = summary.converged_us {
        // Break ties by the lower seed, regardless of which finished first.
        let is_slower =
            |(other_seed, other_took)| (took, Reverse(seed)) > (other_took, Reverse(other_seed));
        if total.slowest.is_none_or(is_slower) {
            total.slowest = Some((seed, took));
        }
    }

    if let Some(violation) = summary.violation {
        total.failed.push(Failed { seed, violation });
    }
}

released_names!(sweep);

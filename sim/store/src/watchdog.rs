//! The watchdog, which ends the process with a verdict when a run hangs, loops or leaks.
//!
//! A thread cannot be stopped, so the watchdog can neither shrink the run nor continue with other seeds. It counts its own
//! polls instead of reading a clock, so a process that a debugger has stopped does not time out. CPU time and memory are read
//! from `/proc`. Without that, elapsed time stands for CPU time, and memory is not limited.

use std::{
    fs::File,
    os::unix::fs::FileExt as _,
    sync::{Mutex, MutexGuard, Once, PoisonError},
    time::Duration,
};

use sim_engine::{
    low_level::text,
    util::watchdog::{POLL_INTERVAL, StallTimer, Watchlist},
};

/// The property that a run violates if it exceeds a limit.
pub const RUNAWAY: &str = "runaway";

/// The unit of the times in `/proc`.
const CLOCK_TICK: Duration = Duration::from_millis(10);
const MIB: u64 = 1 << 20;
/// The scale beyond which a run gets no more memory.
const MAX_MEMORY_SCALE: u32 = 8;

/// The limits of a run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    /// The CPU time of its thread.
    pub(crate) cpu: Duration,
    /// The time for which its thread may use no CPU at all.
    pub(crate) blocked: Duration,
    /// The growth of the process's resident memory, in bytes.
    pub(crate) memory: u64,
}

impl Limits {
    /// Returns the limits of a run that is `scale` times as large as an ordinary one.
    pub(crate) fn of_scale(scale: u32) -> Self {
        Self {
            cpu: Duration::from_secs(40).saturating_mul(scale),
            blocked: Duration::from_secs(30),
            memory: 1_024 * MIB * u64::from(scale.min(MAX_MEMORY_SCALE)),
        }
    }
}

/// The function that reports a seed, and the limit that it has exceeded.
type Reporter = Box<dyn Fn(u64, &str) + Send>;

/// A run in progress, on a thread of its own.
struct Run {
    seed: u64,
    limits: Limits,
    /// The thread's `stat` in `/proc`.
    stat: Option<File>,
    /// The CPU time of the thread and the memory of the process at the first poll.
    baseline: Option<Usage>,
    /// Measures how long the thread's CPU time has stood still. Its progress is the CPU time at the last poll.
    stall: StallTimer<Duration>,
}

/// A thread's CPU time, and the process's resident memory in bytes.
#[derive(Clone, Copy)]
struct Usage {
    cpu: Duration,
    memory: u64,
}

static RUNS: Watchlist<Run> = Watchlist::new();

fn current_reporter() -> MutexGuard<'static, Option<Reporter>> {
    static REPORTER: Mutex<Option<Reporter>> = Mutex::new(None);
    REPORTER.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Replaces the report that precedes the exit, which by default is one line on the standard error.
pub fn report_with(reporter: impl Fn(u64, &str) + Send + 'static) {
    *current_reporter() = Some(Box::new(reporter));
}

/// Calls `run` on this thread, which must be outside a simulation runtime. If it exceeds a limit, the process exits with 1.
pub(crate) fn guard<T>(seed: u64, limits: Limits, run: impl FnOnce() -> T) -> T {
    static START: Once = Once::new();
    START.call_once(|| drop(std::thread::spawn(poll_forever)));

    let stat = File::open("/proc/thread-self/stat").ok();
    let _registration =
        RUNS.watch(Run { seed, limits, stat, baseline: None, stall: StallTimer::default() });
    run()
}

fn poll_forever() {
    loop {
        std::thread::sleep(POLL_INTERVAL);
        RUNS.poll(exit_on_runaway);
    }
}

/// Reports the first run that has exceeded a limit, if any, and then ends the process.
fn exit_on_runaway(runs: Vec<&mut Run>) {
    // The runs share the process's memory, so together they may use the sum of their limits. The oldest is blamed.
    let memory = resident_bytes().unwrap_or(0);
    let max_growth = runs.iter().map(|run| run.limits.memory).sum();

    for run in runs {
        let Some(what) = run.poll(memory, max_growth) else { continue };
        match &*current_reporter() {
            Some(report) => report(run.seed, &what),
            None => text::print_stderr(&format!("seed {} FAILED {RUNAWAY}: {what}", run.seed)),
        }
        std::process::exit(1);
    }
}

impl Run {
    /// Describes the limit that the run has exceeded, if any.
    fn poll(&mut self, memory: u64, max_growth: u64) -> Option<String> {
        // Without `/proc`, the entire interval since the last poll counts as CPU time.
        let measured = self.stat.as_ref().and_then(cpu_time);
        let cpu = measured.unwrap_or(self.stall.progress() + POLL_INTERVAL);
        let baseline = *self.baseline.get_or_insert(Usage { cpu, memory });
        let blocked = self.stall.poll(cpu, POLL_INTERVAL);

        let growth = memory.saturating_sub(baseline.memory);
        if growth > max_growth {
            Some(format!(
                "the process has grown by {} MiB during the run; look for a leak",
                growth / MIB
            ))
        } else if cpu - baseline.cpu >= self.limits.cpu {
            Some(format!(
                "the run has taken {:?} of CPU time; look for an endless loop",
                self.limits.cpu
            ))
        } else if blocked >= self.limits.blocked {
            Some(format!(
                "the run has been blocked for {:?}; look for a deadlock",
                self.limits.blocked
            ))
        } else {
            None
        }
    }
}

/// Reads a thread's CPU time from its `stat` file.
fn cpu_time(stat: &File) -> Option<Duration> {
    let mut buffer = [0; 1_024];
    let length = stat.read_at(&mut buffer, 0).ok()?;
    let text = String::from_utf8_lossy(&buffer[..length]);

    // The user and the system time are the 12th and 13th fields after the thread's name.
    let (_, after_name) = text.rsplit_once(')')?;
    let mut fields = after_name.split_whitespace().skip(11);
    let user_ticks: u32 = fields.next()?.parse().ok()?;
    let system_ticks: u32 = fields.next()?.parse().ok()?;
    Some(CLOCK_TICK * (user_ticks + system_ticks))
}

/// Returns the resident memory of this process, where the platform shows it.
pub fn resident_bytes() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kib: u64 = line.split_whitespace().next()?.parse().ok()?;
    Some(kib * 1_024)
}

#[cfg(test)]
mod tests {
    use std::{hint::black_box, io::Write as _, process::Command};

    use super::*;

    const CHILD: &str = "WATCHDOG_CHILD";

    /// Returns whether the watchdog can read the state of its process, and otherwise reports the test as skipped.
    fn can_observe_process() -> bool {
        let has_proc = resident_bytes().is_some();
        if !has_proc {
            writeln!(std::io::stderr(), "SKIPPED: the watchdog needs /proc").expect("an output");
        }
        has_proc
    }

    /// Runs `body` under the watchdog in a copy of the calling test, and returns the copy's standard error.
    fn failure_of(limits: Limits, body: fn()) -> String {
        if std::env::var_os(CHILD).is_some() {
            guard(7, limits, body);
        }

        let test = std::thread::current().name().unwrap().to_owned();
        let mut child = Command::new(std::env::current_exe().unwrap());
        let output =
            child.args(["--exact", "--nocapture", &test]).env(CHILD, "1").output().unwrap();
        assert_eq!(output.status.code(), Some(1));
        String::from_utf8(output.stderr).unwrap().replace('\n', " ")
    }

    #[test]
    fn endless_loop_fails_with_its_seed() {
        let limits = Limits { cpu: Duration::from_millis(300), ..Limits::of_scale(1) };
        let failure = failure_of(limits, || while black_box(true) {});
        assert!(failure.contains("seed 7 FAILED runaway: the run has taken 300ms"), "{failure}");
    }

    #[test]
    fn deadlock_fails() {
        if !can_observe_process() {
            return;
        }
        let limits = Limits { blocked: Duration::from_millis(300), ..Limits::of_scale(1) };
        let failure = failure_of(limits, || {
            loop {
                std::thread::park();
            }
        });
        assert!(failure.contains("has been blocked"), "{failure}");
    }

    #[test]
    fn leak_fails() {
        if !can_observe_process() {
            return;
        }
        let limits = Limits { memory: 16 * MIB, ..Limits::of_scale(1) };
        let failure = failure_of(limits, || {
            loop {
                black_box(vec![1_u8; MIB as usize].leak());
                std::thread::sleep(Duration::from_millis(10));
            }
        });
        assert!(failure.contains("has grown by"), "{failure}");
    }
}

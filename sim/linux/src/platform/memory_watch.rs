//! The limit on the memory that a node's processes touch.
//!
//! Linux's resource limits count reserved addresses, and a first touch causes no trap. So a thread samples the real usage,
//! more often as it nears the limit, and kills the processes beyond that. The instant depends on the host, so no program may see
//! it: the session's present or next request ends the run, without a verdict.

use std::{
    fs,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError,
        mpsc::{
            RecvTimeoutError, Sender, {self},
        },
    },
    time::Duration,
};

use harness::{Violation, guest::CONFIGURATION, low_level::text::excerpt};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};

use super::{
    memory_usage::{TouchedMemory, available_bytes},
    processes::Processes,
    ptrace::{RealThread, lost_control},
    shared_memory::{MemoryGauge, SharedMemory},
};
use crate::supervision::resources::format_size;

/// A rate, in bytes per millisecond, that exceeds the one at which a thread can touch new pages.
const MAX_GROWTH: u64 = 8 << 20;
/// The bounds on the time between two samples.
const MIN_INTERVAL: Duration = Duration::from_millis(5);
const MAX_INTERVAL: Duration = Duration::from_millis(200);
/// A node that has more memory than this must leave as much to the host, whatever its limit is.
const HOST_RESERVE_BYTES: u64 = 512 << 20;

/// A limit, with the words for its message.
pub(crate) struct MemoryLimit {
    pub(crate) bytes: u64,
    /// The subject of a sentence, such as "the command".
    pub(crate) subject: String,
    pub(crate) remedy: String,
}

/// All that holds a node's memory.
#[derive(Default)]
struct MemoryHolders {
    /// The leaders of the processes that have an address space of their own, and of those that borrow one.
    owners: Vec<RealThread>,
    borrowers: Vec<RealThread>,
    /// The memories of mapped files and of segments, which keep their pages when no process maps those.
    files: Vec<MemoryGauge>,
    segments: Vec<MemoryGauge>,
}

impl MemoryHolders {
    fn total_bytes(&self, measure: fn(RealThread) -> TouchedMemory) -> u64 {
        let usages: Vec<TouchedMemory> = self.owners.iter().copied().map(measure).collect();
        let private: u64 = usages.iter().map(|usage| usage.private).sum();
        let mapped: u64 = usages.iter().map(|usage| usage.shared).sum();
        let held: u64 = self.files.iter().chain(&self.segments).map(MemoryGauge::bytes).sum();

        // Most shared pages are in both sums.
        private + mapped.max(held)
    }

    /// Returns the command line of the process that has the most memory.
    fn largest_process(&self) -> String {
        let bytes_of = |process: &&RealThread| {
            let usage = TouchedMemory::upper_bound(**process);
            usage.private + usage.shared
        };
        let largest = self.owners.iter().max_by_key(bytes_of);
        let words = largest.and_then(|process| process.proc_file("cmdline").ok());
        excerpt(words.unwrap_or_default().replace('\0', " ").as_bytes())
    }

    fn kill(&self) {
        for leader in self.owners.iter().chain(&self.borrowers) {
            let _ = kill(leader.0, Signal::SIGKILL);

            // The supervisor may be waiting for the leader, whose end the kernel reports only after those of the others.
            let tasks = fs::read_dir(format!("/proc/{}/task", leader.0)).into_iter().flatten();
            let ids = tasks.filter_map(|task| task.ok()?.file_name().to_str()?.parse().ok());
            let threads: Vec<RealThread> = ids.map(|id| RealThread(Pid::from_raw(id))).collect();
            for thread in threads.into_iter().filter(|thread| thread != leader) {
                thread.reap();
            }
        }
    }
}

/// The state that the supervisor shares with the sampling thread.
struct Sampler {
    limit: MemoryLimit,
    holders: Mutex<MemoryHolders>,
    /// The error without its subject, once the processes have been killed.
    excess: OnceLock<String>,
}

fn interval_for(spare_bytes: u64) -> Duration {
    Duration::from_millis(spare_bytes / MAX_GROWTH).clamp(MIN_INTERVAL, MAX_INTERVAL)
}

impl Sampler {
    fn holders(&self) -> MutexGuard<'_, MemoryHolders> {
        self.holders.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the time until the next sample, unless it has killed the processes.
    fn sample(&self) -> Option<Duration> {
        let MemoryLimit { bytes: max_bytes, remedy, .. } = &self.limit;
        let holders = self.holders();
        let mut used = holders.total_bytes(TouchedMemory::upper_bound);
        if used > *max_bytes && holders.owners.len() > 1 {
            used = holders.total_bytes(TouchedMemory::proportional);
        }

        let available = available_bytes().filter(|_| used > HOST_RESERVE_BYTES).unwrap_or(u64::MAX);
        let (what, advice) = if used > *max_bytes {
            (format!("more than {} of memory", format_size(*max_bytes)), remedy.as_str())
        } else if available < HOST_RESERVE_BYTES {
            let what = format!("{} of memory, and the host has little left", format_size(used));
            (what, "Run fewer seeds at once with --jobs, or use a larger host")
        } else {
            return Some(interval_for((max_bytes - used).min(available - HOST_RESERVE_BYTES)));
        };

        // The error comes first, so that the supervisor finds it when it notices the kill.
        let process = holders.largest_process();
        self.excess
            .get_or_init(|| format!("uses {what}; its largest process is `{process}`. {advice}"));
        holders.kill();
        None
    }
}

/// The watch on the memory of one start of a node.
pub(super) struct MemoryWatch {
    sampler: Arc<Sampler>,
    /// The numbers of threads, borrowers and memories that the sampler knows. No request replaces one by another.
    counts: [usize; 3],
    /// The thread starts with the first real process, and ends when this is dropped.
    thread: Option<Sender<()>>,
}

impl MemoryWatch {
    pub(super) fn new(limit: MemoryLimit) -> Self {
        let sampler = Sampler { limit, holders: Mutex::default(), excess: OnceLock::new() };
        Self { sampler: Arc::new(sampler), counts: [0; 3], thread: None }
    }

    pub(super) fn add_segment(&self, memory: &SharedMemory) {
        let added = memory.gauge();
        let segments = &mut self.sampler.holders().segments;
        segments.retain(|segment| segment.is_alive() && *segment != added);
        segments.push(added);
    }

    /// Runs an operation on the real processes. If it fails because they have been killed, the error names the limit.
    pub(super) fn guard<T>(
        &mut self,
        real: &mut Processes,
        operation: impl FnOnce(&mut Processes) -> T,
    ) -> T {
        self.update(real);
        let result = catch_unwind(AssertUnwindSafe(|| operation(real)));
        self.update(real);

        result.unwrap_or_else(|panic| {
            self.check();
            resume_unwind(panic)
        })
    }

    /// Ends the run if the processes have been killed.
    pub(super) fn check(&self) {
        if let Some(excess) = self.excess() {
            let message = format!("{} {excess}", self.sampler.limit.subject);
            resume_unwind(Box::new(Violation::new(CONFIGURATION, message)));
        }
    }

    /// Returns why the processes have been killed, if they have.
    pub(super) fn excess(&self) -> Option<&String> {
        self.sampler.excess.get()
    }

    /// Withdraws all processes from the sampler, before their ids become free.
    pub(super) fn clear(&self) {
        *self.sampler.holders() = MemoryHolders::default();
    }

    fn update(&mut self, real: &Processes) {
        let counts = [real.threads.len(), real.borrowers.len(), real.memories.len()];
        if std::mem::replace(&mut self.counts, counts) == counts {
            return;
        }

        let mut holders = self.sampler.holders();
        holders.owners = real.leaders().difference(&real.borrowers).copied().collect();
        holders.borrowers = real.borrowers.iter().copied().collect();
        holders.files = real.memories.values().map(SharedMemory::gauge).collect();
        drop(holders);

        self.thread.get_or_insert_with(|| start_thread(self.sampler.clone()));
    }
}

fn start_thread(sampler: Arc<Sampler>) -> Sender<()> {
    // Nothing is sent on the channel. It closes when the watch is dropped, and so ends the wait at once.
    let (sender, receiver) = mpsc::channel();
    let sample_until_dropped = move || {
        let mut next = Some(interval_for(sampler.limit.bytes));
        while let Some(interval) = next
            && receiver.recv_timeout(interval) == Err(RecvTimeoutError::Timeout)
        {
            next = sampler.sample();
        }
    };

    if let Err(error) = std::thread::Builder::new().spawn(sample_until_dropped) {
        lost_control(format_args!("the thread that limits its memory cannot start ({error})"));
    }
    sender
}

//! The subsystems of one node's kernel.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use harness::guest::{Network, ROOT, Volume};
use libc::{CLOCK_MONOTONIC, RLIMIT_FSIZE};
use sim_image::container::Container;

use super::{
    clock::Clock,
    entropy::Entropy,
    file::{fifo::Fifos, interface::Context, terminal::pair::Terminals},
    fs::{
        claims::Claim,
        dentries::Dentries,
        locks::Locks,
        namespace::{Namespace, TemporaryFiles},
        watches::Watches,
    },
    ipc::{IpcTable, Segment, SemaphoreSet},
    memory::{limit::memory_limit, page_cache::PageCache},
    net::stack::NetworkStack,
    recorder::Recorder,
    threads::{process::INIT_ID, table::Threads},
};
use crate::{
    abi::{Id, SECOND_NS},
    platform::Session,
    races::watch::Watch,
    runtimes::jvm::{thread_dump::DumpedThread, traced::TracedJvm},
    supervision::Launch,
};

/// The monotonic clock after a boot. Some programs take zero for "never".
const BOOT_NS: u64 = 1_000 * SECOND_NS;
const FIRST_ID: Id = 1_000;
/// The id of a container's program if an init starts it, as under Docker.
const ID_AFTER_INIT: Id = 7;

/// The state of the machine that belongs to no process.
#[derive(Default)]
pub(crate) struct MachineState {
    pub(crate) segments: IpcTable<Segment>,
    pub(crate) semaphores: IpcTable<SemaphoreSet>,
    pub(crate) boot_id: u64,
}

/// All that one start of a program leaves to the next, unless the power fails between them.
struct Remains {
    machine: MachineState,
    temporary: TemporaryFiles,
    first_id: Id,
    /// The monotonic clock at the time `stopped_at` of the run.
    monotonic: u64,
    stopped_at: Duration,
}

impl Remains {
    fn after_boot(seed: u64, volume: &Volume) -> Self {
        Self {
            machine: MachineState { boot_id: seed, ..MachineState::default() },
            temporary: TemporaryFiles::new(volume),
            first_id: FIRST_ID,
            monotonic: BOOT_NS,
            stopped_at: volume.elapsed(),
        }
    }

    /// Keeps only what belongs to the machine. Each start of a container has new namespaces.
    fn for_container(self, container: &Container, volume: &Volume) -> Self {
        Self {
            machine: MachineState { boot_id: self.machine.boot_id, ..MachineState::default() },
            temporary: TemporaryFiles::of_container(volume, container),
            first_id: if container.has_init { ID_AFTER_INIT } else { INIT_ID },
            monotonic: self.monotonic,
            stopped_at: self.stopped_at,
        }
    }
}

pub(crate) struct Kernel {
    pub(crate) threads: Threads,
    pub(crate) session: Session,
    pub(crate) clock: Clock,
    /// The least length of a relative sleep, and the tick at which timeouts end, in nanoseconds.
    pub(crate) min_sleep: u64,
    /// The memory that the machine claims to have.
    pub(crate) memory_bytes: u64,
    pub(crate) namespace: Namespace,
    pub(crate) dentries: Dentries,
    pub(crate) watches: Watches,
    pub(crate) page_cache: PageCache,
    pub(crate) fifos: Fifos,
    pub(crate) terminals: Terminals,
    pub(crate) machine: MachineState,
    pub(crate) locks: Locks,
    /// The claims on shared files that last until it stops.
    pub(crate) claims: Vec<Claim>,
    pub(crate) network: NetworkStack,
    pub(crate) entropy: Entropy,
    pub(crate) recorder: Recorder,
    /// Only a command whose single tests are followed has this.
    pub(crate) watch: Option<Watch>,
    /// Whether it has passed the point from which its processes may be copies of a snapshot, which no cold run confirms.
    pub(crate) has_branched: bool,
    /// By process.
    pub(crate) jvms: BTreeMap<Id, TracedJvm>,
    /// The threads of Java that run the user's code, after a hang has ended the run.
    pub(crate) dumped_threads: BTreeMap<Id, DumpedThread>,
    last_number: u64,
    remains: Arc<Mutex<Option<Remains>>>,
}

impl Kernel {
    /// Makes all further random bytes, and the order of threads, follow other seeds.
    pub(crate) fn reseed(&mut self, seed: u64, scheduler_seed: u64) {
        self.entropy.reseed(seed);
        self.threads.reseed(scheduler_seed);
    }

    /// Creates a kernel without a process.
    pub(crate) fn new(launch: &Launch, volume: Volume, network: Network) -> Self {
        let point = if launch.container.is_some() { "" } else { ROOT };
        volume.set_quota(launch.resources.max_disk_bytes(), point);

        let remains = volume.kernel_memory::<Mutex<Option<Remains>>>();
        let earlier = remains.lock().unwrap_or_else(PoisonError::into_inner).take();
        let mut earlier = earlier.unwrap_or_else(|| Remains::after_boot(launch.seed, &volume));
        if let Some(container) = &launch.container {
            earlier = earlier.for_container(container, &volume);
        }
        let Remains { machine, temporary, first_id, monotonic, stopped_at } = earlier;
        let downtime = volume.elapsed().saturating_sub(stopped_at).as_nanos() as u64;

        // A core needs real processes.
        let cache = launch.prefix_cache.as_ref().filter(|_| launch.core_prefix.is_none());
        let session = Session::new(cache, memory_limit(launch));
        if launch.is_recorded {
            session.begin_recording();
        }

        let mut threads = Threads::new(launch, first_id);
        let network = NetworkStack::new(launch, network, volume.kernel_memory());
        let watches = Watches::default();
        Self {
            clock: Clock::new(threads.draw_start_delay(), monotonic + downtime),
            min_sleep: launch.min_sleep.as_nanos() as u64,
            memory_bytes: launch.resources.visible_memory_bytes(),
            threads,
            namespace: Namespace::new(volume, temporary, launch),
            dentries: Dentries::new(watches.clone()),
            watches,
            page_cache: PageCache::new(launch.seed, session.clone()),
            session,
            fifos: Fifos::default(),
            terminals: Terminals::default(),
            machine,
            locks: Locks::default(),
            claims: Vec::new(),
            network,
            entropy: Entropy::new(launch.seed),
            recorder: Recorder::default(),
            watch: None,
            has_branched: false,
            jvms: BTreeMap::new(),
            dumped_threads: BTreeMap::new(),
            last_number: 0,
            remains,
        }
    }

    /// Returns a new number, for a description, a segment or a mapping.
    pub(crate) fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    /// Runs an operation of a file, on behalf of the current thread.
    pub(crate) fn with_context<T>(&mut self, operation: impl FnOnce(&mut Context<'_>) -> T) -> T {
        let mut context = Context {
            process: self.threads.process_id(),
            sender: self.threads.sender(),
            max_file_bytes: self.threads.process().limits.soft(RLIMIT_FSIZE),
            signals: self.threads.pending(),
            page_cache: &self.page_cache,
            network: &mut self.network,
            entropy: &mut self.entropy,
            recorder: &mut self.recorder,
            wakes_waiters: false,
        };

        let result = operation(&mut context);
        if context.wakes_waiters {
            self.threads.notify();
        }
        result
    }
}

impl Drop for Kernel {
    fn drop(&mut self) {
        self.machine.semaphores.undo(None);

        // One id stays free for the group of the next start.
        let remains = Remains {
            machine: std::mem::take(&mut self.machine),
            temporary: self.namespace.temporary().clone(),
            first_id: self.threads.last_id() + 2,
            monotonic: self.clock.read(CLOCK_MONOTONIC),
            stopped_at: self.namespace.data().elapsed(),
        };
        *self.remains.lock().unwrap_or_else(PoisonError::into_inner) = Some(remains);
    }
}

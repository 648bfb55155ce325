//! The subsystems of one node's kernel.

use std::{
    cell::RefCell,
    rc::Rc,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use harness::guest::{Network, ROOT, Volume};
use libc::{CLOCK_MONOTONIC, RLIMIT_FSIZE};
use nix::errno::Errno;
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
    notice::Notice,
    recorder::Recorder,
    threads::{process::INIT_ID, table::Threads},
};
use crate::{
    abi::{Address, Fd, Id, PathPtr, SECOND_NS, UserPtr},
    platform::Session,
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

/// The layers above the kernel, as far as a call or a signal involves them.
///
/// They may use the kernel meanwhile, but for nothing that calls its observer again, such as the delivery of a signal.
pub(crate) trait Observer {
    fn notice(&mut self, kernel: &mut Kernel, notice: &Notice<'_>);

    /// Returns the arguments with which the current process executes a program, in place of its own.
    fn amend_arguments(
        &mut self,
        kernel: &mut Kernel,
        path: &str,
        arguments: UserPtr<PathPtr>,
        environment: UserPtr<PathPtr>,
    ) -> Result<UserPtr<PathPtr>, Errno>;

    /// Connects a socket of the current process, if the address is the observer's own. Returns whether it has.
    fn accept(&mut self, kernel: &mut Kernel, fd: Fd, address: &Address) -> Result<bool, Errno>;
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
    /// Whether it has passed the point from which its processes may be copies of a snapshot, which no cold run confirms.
    pub(crate) has_branched: bool,
    observer: Rc<RefCell<dyn Observer>>,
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
    pub(crate) fn new(
        launch: &Launch,
        volume: Volume,
        network: Network,
        observer: Rc<RefCell<dyn Observer>>,
    ) -> Self {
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
            has_branched: false,
            observer,
            last_number: 0,
            remains,
        }
    }

    pub(crate) fn with_observer<T>(
        &mut self,
        operation: impl FnOnce(&mut dyn Observer, &mut Self) -> T,
    ) -> T {
        let observer = self.observer.clone();
        operation(&mut *observer.borrow_mut(), self)
    }

    pub(crate) fn announce(&mut self, notice: &Notice<'_>) {
        self.with_observer(|observer, kernel| observer.notice(kernel, notice));
    }

    /// Returns a new number, for a description, a segment or a mapping.
    pub(crate) fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    /// Fires the timers that are due, and wakes the threads whose deadlines have passed. That makes the clock's next
    /// deadline exact.
    pub(crate) fn expire(&mut self) {
        self.clock.clear_deadlines();

        self.page_cache.write_back_if_due(&mut self.clock);
        self.threads.fire_timers(&mut self.clock);
        if self.clock.fire_timers() {
            self.threads.notify();
        }
        self.threads.wake_expired(&mut self.clock);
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

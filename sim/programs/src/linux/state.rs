//! The state of a node's processes and threads.

use std::{
    collections::{BTreeMap, BTreeSet},
    rc::{Rc, Weak},
};

use harness::{
    Random, Violation,
    guest::{Network, ROOT, RUNAWAY, Volume},
};
use libc::c_long;
use nix::{errno::Errno, sys::signal::Signal};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{
    address::Hosts,
    affinity::Binding,
    namespace::{FileKey, Namespace},
    object::{Description, Descriptor, Interval, Lock, MappedFile},
    pipe::Endpoint,
    socket::Ports,
    tracee::{Registers, Tracee},
};
use crate::supervision::{Launch, Step};

/// The id of a thread or a process, as the program sees it.
pub(super) type Id = u32;

pub(super) const FIRST_ID: Id = 1_000;
/// The user and the group of every program. Some servers refuse to run as root.
pub(super) const USER_ID: u64 = 1_000;
pub(super) const CORES: u64 = 2;
pub(super) const SECOND_NS: u64 = 1_000_000_000;

/// The maximum numbers of a node's processes and threads, and of a process's descriptors.
pub(super) const MAX_PROCESSES: usize = 64;
pub(super) const MAX_THREADS: usize = 512;
pub(super) const MAX_DESCRIPTORS: i32 = 16_384;
/// The longest time that a start takes before the program's first instruction.
const MAX_START_DELAY_NS: u64 = 900_000;
/// The maximum number of distinct refusals that one start reports.
const MAX_GAPS: usize = 64;

/// What a thread does in its next turn.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum State {
    /// Its own code is next.
    Resuming,
    /// Its call is yet to be tried, or tried again.
    Calling,
    /// It gets no turn until something wakes it.
    Parked(Wait),
}

/// The identity of a futex: a process with an address, or a shared mapping with an offset.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum FutexKey {
    Private(Id, u64),
    Shared(Backing, u64),
}

/// What a parked thread waits for.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Wait {
    /// For a wake-up of a futex, with a mask that shares one of `bits`.
    Futex { key: FutexKey, bits: u32 },
    /// For its deadline, or a signal.
    Sleep,
    /// For any change of a descriptor, a lock, a child or the pending signals.
    Change,
    /// For an fsync, which no signal interrupts.
    Disk,
    /// For the child of its vfork to execute a program or to end.
    Vfork(Id),
    /// It has spun, and is not in a call.
    Preempted,
}

/// The way in which an attempt at a call ends, unless it fails.
pub(super) enum Reply {
    /// The call returns this result.
    Value(i64),
    /// The thread waits, and its call is not finished.
    Park(Wait),
    /// The real kernel makes the call.
    Pass,
    /// The call does not return.
    Never,
}

/// The result of one attempt at a call.
pub(super) type Outcome = Result<Reply, Errno>;
pub(super) const OK: Outcome = Ok(Reply::Value(0));

/// Returns the outcome of a call that succeeds with a number.
pub(super) fn value(number: impl TryInto<i64>) -> Outcome {
    number.try_into().map(Reply::Value).map_err(|_| Errno::EOVERFLOW)
}

/// What a call keeps between its attempts.
#[derive(Default)]
pub(super) struct Progress {
    /// The wait in which it was last parked. A first attempt has none.
    pub(super) parked: Option<Wait>,
    /// The uptime at which it times out, in nanoseconds.
    pub(super) deadline: Option<u64>,
    /// The bytes that a blocking transfer has moved.
    pub(super) transferred: usize,
    /// Whether an fsync has taken effect, and only waits.
    pub(super) is_synced: bool,
    /// The signals that are blocked during the wait, if they are not the thread's own.
    pub(super) wait_mask: Option<u64>,
}

/// A signal that has been sent.
#[derive(Clone, Copy)]
pub(super) struct SignalInfo {
    pub(super) number: i32,
    pub(super) code: i32,
    pub(super) sender: Id,
    /// The exit code or the signal of a child.
    pub(super) status: i32,
}

/// A signal whose handler runs when its thread resumes.
pub(super) struct Delivery {
    pub(super) signal: Signal,
    pub(super) info: SignalInfo,
    pub(super) wait_mask: Option<u64>,
}

pub(super) struct Thread {
    pub(super) tracee: Tracee,
    pub(super) process: Id,
    pub(super) state: State,
    /// The registers at its call, or those with which it resumes. They are dirty if the real ones differ.
    pub(super) registers: Registers,
    pub(super) is_dirty: bool,
    /// The runnable thread with the highest priority runs.
    pub(super) priority: u32,
    pub(super) progress: Progress,
    /// The signals that were sent to this thread, rather than to its process.
    pub(super) pending: Vec<SignalInfo>,
    pub(super) delivery: Option<Delivery>,
    /// The signals that it blocks. This caches the real kernel's mask, and is cleared whenever that may change.
    pub(super) blocked: Option<u64>,
    /// The futex that is cleared when it ends.
    pub(super) exit_futex: u64,
    /// How often it has been preempted since its last call.
    pub(super) spins: u32,
    /// The number of calls in a row that have only polled, or read a clock.
    pub(super) idle_calls: u32,
}

impl Thread {
    pub(super) fn new(tracee: Tracee, process: Id, registers: Registers, priority: u32) -> Self {
        Self {
            tracee,
            process,
            state: State::Resuming,
            registers,
            is_dirty: true,
            priority,
            progress: Progress::default(),
            pending: Vec::new(),
            delivery: None,
            blocked: None,
            exit_futex: 0,
            spins: 0,
            idle_calls: 0,
        }
    }
}

/// What a process has asked for a signal. Without one, the default applies.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Disposition {
    Ignored,
    /// A handler, with the flags of its `sigaction`.
    Handled(i32),
}

/// The memory behind a shared mapping.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Backing {
    Anonymous(u64),
    File(FileKey),
}

/// A shared mapping in a process, by which an address leads to a futex or a file.
#[derive(Clone)]
pub(super) struct SharedRange {
    pub(super) addresses: std::ops::Range<u64>,
    pub(super) backing: Backing,
    pub(super) offset: u64,
}

/// The time that a process's vDSO shows, in nanoseconds.
#[derive(Clone, Copy)]
pub(super) struct PublishedTime {
    pub(super) uptime: u64,
    pub(super) epoch: u64,
}

#[derive(Clone)]
pub(super) struct Process {
    /// Its first real thread, which stays until the process ends.
    pub(super) leader: Tracee,
    pub(super) parent: Id,
    pub(super) group: Id,
    /// Its wait status, once it has ended.
    pub(super) status: Option<i32>,
    pub(super) executable: String,
    pub(super) initial_stack: u64,
    pub(super) directory: String,
    pub(super) umask: u32,
    pub(super) descriptors: BTreeMap<i32, Descriptor>,
    pub(super) dispositions: BTreeMap<i32, Disposition>,
    pub(super) pending: Vec<SignalInfo>,
    pub(super) alarm: Option<Interval>,
    /// The signal that it gets when its parent ends, or zero.
    pub(super) death_signal: i32,
    pub(super) shared: Vec<SharedRange>,
    /// The real file that is open in it for `mmap`.
    pub(super) real_file: Option<String>,
    /// The time in its vDSO, or `None` if that must be written before it runs again.
    pub(super) published: Option<PublishedTime>,
}

/// The running program of a node. Only the thread that has started it may use it. Dropping it ends all its processes.
pub(crate) struct Supervisor {
    /// The random streams of the scheduler, and of the program.
    pub(super) choices: Random,
    entropy: Random,
    /// A thread gets a new priority at one in this many of its calls.
    pub(super) calls_per_priority: u32,
    /// The uptime in nanoseconds, and the wall clock at uptime zero.
    pub(super) now: u64,
    pub(super) epoch: u64,
    /// No deadline is earlier than this.
    pub(super) next_deadline: u64,
    /// The number of calls since all threads last waited.
    pub(super) busy_calls: u64,

    pub(super) threads: BTreeMap<Id, Thread>,
    pub(super) processes: BTreeMap<Id, Process>,
    /// The thread whose turn it is. Handlers act on it and on its process.
    pub(super) current: Id,
    pub(super) last_id: Id,
    /// The last number that was given to a description or a mapping.
    pub(super) last_number: u64,

    pub(super) namespace: Namespace,
    /// The paths of the host that have been resolved, with the target of each that is a link.
    pub(super) host_links: BTreeMap<String, Option<String>>,
    pub(super) mapped: BTreeMap<FileKey, MappedFile>,
    /// The length of each System V segment.
    pub(super) segments: BTreeMap<u64, u64>,
    pub(super) locks: Vec<Lock>,
    pub(super) timers: Vec<Weak<Description>>,
    pub(super) hosts: Hosts,
    pub(super) ports: Ports,
    /// Our ends of the standard input and output of a client program.
    pub(super) input: Option<Endpoint>,
    pub(super) output: Option<Endpoint>,

    /// The hash of every call: its thread, place, arguments, data and result.
    pub(super) digest: u64,
    /// Whether calls are described, and the path of the current one.
    pub(super) traces: bool,
    pub(super) traced_path: Option<String>,
    pub(super) log_bytes: usize,
    gaps: BTreeSet<String>,
    /// What `run` returns next.
    pub(super) step: Step,
    _binding: Option<Rc<Binding>>,
}

impl Supervisor {
    pub(super) fn new(launch: &Launch, volume: Volume, network: Network) -> Self {
        let mut choices = Random::new(launch.seed, "scheduler");
        Self {
            // Starts differ in how often their threads switch: from one call in 2 to one in 128.
            calls_per_priority: 2 << choices.random_range(0..7_u32),
            // Programs seed their generators from the clock. Nodes that start at one instant would draw the same timeouts.
            now: choices.random_range(0..MAX_START_DELAY_NS),
            choices,
            entropy: Random::new(launch.seed, "entropy"),
            epoch: 0,
            next_deadline: 0,
            busy_calls: 0,
            threads: BTreeMap::new(),
            processes: BTreeMap::new(),
            current: FIRST_ID,
            last_id: FIRST_ID,
            last_number: 0,
            namespace: Namespace::new(volume, &launch.host_paths),
            host_links: BTreeMap::new(),
            mapped: BTreeMap::new(),
            segments: BTreeMap::new(),
            locks: Vec::new(),
            timers: Vec::new(),
            hosts: Hosts {
                own: launch.node,
                names: launch.hosts.clone(),
                roles: launch.roles.clone(),
            },
            ports: Ports::new(network),
            input: None,
            output: None,
            digest: 0,
            traces: false,
            traced_path: None,
            log_bytes: 0,
            gaps: BTreeSet::new(),
            step: Step::default(),
            _binding: Binding::acquire(),
        }
    }

    pub(super) fn add_first_process(&mut self, leader: Tracee) {
        let process = Process {
            leader,
            parent: 1,
            group: FIRST_ID,
            status: None,
            executable: String::new(),
            initial_stack: 0,
            directory: ROOT.into(),
            umask: 0o022,
            descriptors: BTreeMap::new(),
            dispositions: BTreeMap::new(),
            pending: Vec::new(),
            alarm: None,
            death_signal: 0,
            shared: Vec::new(),
            real_file: None,
            published: None,
        };
        self.processes.insert(FIRST_ID, process);

        let priority = self.draw_priority();
        self.threads.insert(FIRST_ID, Thread::new(leader, FIRST_ID, leader.registers(), priority));
    }

    /// Draws a priority. Zero is left for threads that yield.
    pub(super) fn draw_priority(&mut self) -> u32 {
        self.choices.random_range(1..=u32::MAX)
    }

    pub(super) fn thread(&mut self) -> &mut Thread {
        self.threads.get_mut(&self.current).expect("there is a current thread")
    }

    pub(super) fn tracee(&self) -> Tracee {
        self.threads[&self.current].tracee
    }

    pub(super) fn process_id(&self) -> Id {
        self.threads[&self.current].process
    }

    pub(super) fn process(&mut self) -> &mut Process {
        self.processes.get_mut(&self.process_id()).expect("a thread has a process")
    }

    pub(super) fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    pub(super) fn random_bytes(&mut self, count: usize) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(count + 8);
        while bytes.len() < count {
            bytes.extend(self.entropy.random_range(0..=u64::MAX).to_le_bytes());
        }
        bytes.truncate(count);
        bytes
    }

    /// Adds bytes to the digest.
    pub(super) fn hash(&mut self, bytes: &[u8]) {
        self.digest = xxh3_64_with_seed(bytes, self.digest);
    }

    /// Makes a call of the real kernel in the current thread. That overwrites its real registers, until it resumes.
    pub(super) fn real_call(&mut self, number: c_long, values: &[u64]) -> Result<i64, Errno> {
        let thread = self.thread();
        thread.is_dirty = true;
        thread.tracee.call(&thread.registers, number, values)
    }

    /// Lists something under `not checked`.
    pub(super) fn report(&mut self, gap: impl Into<String>) {
        let gap = gap.into();
        if self.gaps.len() < MAX_GAPS && self.gaps.insert(gap.clone()) {
            self.step.gaps.push(gap);
        }
    }

    /// Fails a call that the supervisor does not support, and reports it.
    pub(super) fn refuse<T>(
        &mut self,
        what: impl std::fmt::Display,
        error: Errno,
    ) -> Result<T, Errno> {
        self.report(format!("was refused {what}"));
        Err(error)
    }

    /// Fails the run, because the program has exceeded a limit.
    pub(super) fn exceed<T>(&mut self, what: impl Into<String>) -> Result<T, Errno> {
        self.step.failure.get_or_insert_with(|| Violation::new(RUNAWAY, what.into()));
        Err(Errno::ENOMEM)
    }

    /// Ends the real threads of a process, and waits until they are gone.
    pub(super) fn kill_threads(&mut self, id: Id) {
        let leader = self.processes[&id].leader;
        let _ = nix::sys::signal::kill(leader.0, Signal::SIGKILL);

        // The kernel reports the leader's end only after those of the others.
        for (_, thread) in self.threads.extract_if(.., |_, thread| thread.process == id) {
            if thread.tracee != leader {
                thread.tracee.reap();
            }
        }
        leader.reap();
    }
}

impl Drop for Supervisor {
    fn drop(&mut self) {
        let running = self.processes.iter().filter(|(_, process)| process.status.is_none());
        for id in Vec::from_iter(running.map(|(id, _)| *id)) {
            self.kill_threads(id);
        }
    }
}

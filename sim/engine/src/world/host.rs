//! Hosts: the simulated machines. Each has clocks and a journal, and may run a node.

use std::cell::Ref;

use crate::{
    input::{clock::NodeClock, disks::Disks},
    interface::system::{Io, System},
    world::{own_disk::Storage, queue::QueuedEvent},
};

/// The point within a future step at which a node loses power. The node need not have started yet.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CrashPoint {
    pub(crate) node: u32,
    /// The number of steps with effects to complete first. `None` once the point is reached.
    pub(crate) steps: Option<u32>,
    /// The number of replies and messages that the crashing step still sends.
    pub(crate) outputs: u32,
}

impl CrashPoint {
    /// Counts a step with effects. If the node crashes in this step, returns how many of its outputs are sent.
    pub(crate) fn pass(&mut self) -> Option<usize> {
        self.steps = self.steps.and_then(|steps| steps.checked_sub(1));
        // After a pause, a node takes several steps before the run can stop it. The later steps send nothing.
        self.steps.is_none().then(|| std::mem::take(&mut self.outputs) as usize)
    }
}

/// A machine on which a node may run.
pub struct Host<S: System> {
    pub clock: NodeClock,
    /// The time of the wall clock's last jump.
    pub(crate) jumped: Option<u64>,
    pub(crate) io: Io<S>,
    /// The disk, if the system has its own journal.
    pub(crate) storage: Option<Storage<S::Entry>>,
    pub node: Option<S::Node>,
    /// The start arguments of the process. `None` if it must not start.
    pub(crate) start_args: Option<S::Birth>,
    /// The number of starts (the incarnation). Timers and fsyncs of earlier incarnations are ignored.
    pub starts: u32,
    /// Whether the machine has outlived its last process.
    pub(crate) is_kernel_alive: bool,
    /// The numbers of active faults that keep the node down, and paused.
    pub(crate) down: u32,
    pub(crate) paused: u32,
    /// The events that arrived while the node was paused.
    pub(crate) backlog: Vec<QueuedEvent<S>>,
    /// The fsync latency that faults add to an ideal journal, in microseconds.
    pub(crate) extra_sync_us: u64,
    /// The time of the last tick.
    pub(crate) last_tick_at: u64,
}

impl<S: System> Host<S> {
    /// Creates a host whose node has not started.
    pub(crate) fn new(clock: NodeClock, disks: Option<Disks>) -> Self {
        Self {
            clock,
            jumped: None,
            io: Io::default(),
            storage: disks.as_ref().map(Storage::new),
            node: None,
            start_args: None,
            starts: 0,
            is_kernel_alive: false,
            down: 0,
            paused: 0,
            backlog: Vec::new(),
            extra_sync_us: 0,
            last_tick_at: 0,
        }
    }
}

/// All hosts of the simulation, with their nodes and journals.
pub struct Hosts<S: System>(pub(crate) Vec<Host<S>>);

impl<S: System> Hosts<S> {
    pub fn get(&self, node: u32) -> Option<&Host<S>> {
        self.0.get((node as usize).checked_sub(1)?)
    }

    pub fn get_mut(&mut self, node: u32) -> Option<&mut Host<S>> {
        self.0.get_mut((node as usize).checked_sub(1)?)
    }

    /// Returns the numbers of all hosts, whether or not their nodes are running.
    pub fn nodes(&self) -> impl Iterator<Item = u32> + use<S> {
        1..=u32::try_from(self.0.len()).expect("the host count fits in u32")
    }

    /// Returns the numbers of the nodes that are running or will restart.
    pub fn that_go_on(&self) -> impl Iterator<Item = u32> {
        self.nodes().filter(|node| self.get(*node).is_some_and(|host| host.start_args.is_some()))
    }

    /// Returns a node's state, if it is running.
    pub fn node(&self, node: u32) -> Option<&S::Node> {
        self.get(node)?.node.as_ref()
    }

    /// Returns a node's wall clock reading at the time `at`, in microseconds since the Unix epoch. Returns `None` if
    /// the clock has jumped since.
    pub fn wall_us(&self, node: u32, at: u64) -> Option<u64> {
        let host = self.get(node).filter(|host| host.jumped.is_none_or(|jumped| jumped < at))?;
        Some(host.clock.wall_us(at))
    }

    /// Returns a node's journal entries from index `from` on, durable or not. Returns `None` if there is no such host.
    pub fn entries(&self, node: u32, from: usize) -> Option<Ref<'_, [S::Entry]>> {
        let shared = self.get(node)?.io.0.borrow();
        Some(Ref::map(shared, |shared| shared.journal.since(from)))
    }

    /// Returns whether a node's disk was corrupted, so that it may have lost durable entries.
    pub fn is_rotten(&self, node: u32) -> bool {
        self.get(node).is_some_and(|host| host.storage.as_ref().is_some_and(|own| own.is_corrupt))
    }

    /// Returns whether a node's current step sends any message or reply.
    pub fn says_something(&self, node: u32) -> bool {
        self.get(node).is_some_and(|host| {
            let effects = &host.io.0.borrow().effects;
            !effects.messages.is_empty() || !effects.replies.is_empty()
        })
    }

    /// Returns whether a node's current step sends a message that matches the predicate.
    pub fn sends(&self, node: u32, predicate: impl Fn(&S::Message) -> bool) -> bool {
        self.get(node).is_some_and(|host| {
            host.io.0.borrow().effects.messages.iter().any(|(_, message)| predicate(message))
        })
    }

    /// Returns a node's durable journal entries.
    pub fn durable_entries(&self, node: u32) -> Option<Ref<'_, [S::Entry]>> {
        let shared = self.get(node)?.io.0.borrow();
        Some(Ref::map(shared, |shared| {
            let durable = usize::try_from(shared.journal.durable()).expect("fits in usize");
            &shared.journal.since(0)[..durable]
        }))
    }
}

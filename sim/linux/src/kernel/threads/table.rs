//! The threads and the processes of a node.

use std::collections::{BTreeMap, BTreeSet};

use nix::errno::Errno;

use super::{
    choices::Choices,
    pace::Repetition,
    process::{INIT_ID, Process},
    thread::{Thread, ThreadAttributes},
    wait_loops::KnownLoops,
};
use crate::{
    abi::{Id, Selection, Ucred},
    kernel::{credentials::Credentials, fs::location::FileKey, memory::address_space::Backing},
    platform::Tracee,
    supervision::Launch,
};

/// The totals of some threads.
#[derive(Clone, Copy, Default)]
pub(crate) struct Activity {
    /// In nanoseconds.
    pub(crate) cpu_time: u64,
    pub(crate) waits: u64,
}

impl Activity {
    pub(super) fn with(self, thread: &Thread) -> Self {
        Self { cpu_time: self.cpu_time + thread.cpu_time(), waits: self.waits + thread.waits() }
    }
}

/// Dropping it ends them all.
pub(crate) struct Threads {
    pub(super) threads: BTreeMap<Id, Thread>,
    pub(super) processes: BTreeMap<Id, Process>,
    /// Process 1, as a program sees it, unless that is one of its own.
    init: Process,
    /// The totals of the threads that have ended.
    pub(super) ended: Activity,
    /// The thread whose turn it is. Handlers act on it and on its process.
    pub(super) current: Id,
    pub(super) first_id: Id,
    pub(super) last_id: Id,

    /// The choices that belong to no thread.
    pub(super) choices: Choices,
    /// A thread gets a new priority at one in this many of its calls.
    pub(super) calls_per_priority: u64,
    /// The number of calls since all threads last waited.
    pub(super) busy_calls: u64,
    /// The number of all calls.
    pub(super) calls: u64,
    pub(super) repetition: Repetition,
    /// The uptime since which a thread has waited to create another, because the node is full.
    pub(super) full_since: Option<u64>,
    /// The end of the latest stall, and the number of those calls that have come during stalls.
    pub(super) stalled_until: u64,
    pub(super) calls_in_stall: u32,
    pub(crate) known_loops: KnownLoops,
    /// The number of cores that the program sees.
    cores: u64,
    /// The credentials of each first process.
    pub(super) credentials: Credentials,
    /// The parent of each first process. In a container it is outside, and has no id.
    pub(super) launcher: Id,
}

impl Threads {
    /// Creates a table whose first process will have this id.
    pub(crate) fn new(launch: &Launch, first_id: Id) -> Self {
        let mut choices = Choices::new(launch.scheduler_seed);
        let calls_per_priority = draw_calls_per_priority(&mut choices);
        let container = launch.container.as_ref();

        let mut attributes = ThreadAttributes::new((1 << launch.cores) - 1, Credentials::of_init());
        attributes.name_after("init");
        let mut init = Process::first(INIT_ID, 0);
        init.last_attributes = Some(attributes);

        Self {
            threads: BTreeMap::new(),
            processes: BTreeMap::new(),
            init,
            ended: Activity::default(),
            current: first_id,
            first_id,
            last_id: first_id,
            choices,
            calls_per_priority,
            busy_calls: 0,
            calls: 0,
            repetition: Repetition::default(),
            full_since: None,
            stalled_until: 0,
            calls_in_stall: 0,
            known_loops: KnownLoops::default(),
            cores: launch.cores,
            credentials: container
                .map_or_else(Credentials::of_host, |it| Credentials::of_container(&it.user)),
            launcher: if container.is_some() { 0 } else { INIT_ID },
        }
    }

    pub(crate) fn thread_mut(&mut self, id: Id) -> &mut Thread {
        self.threads.get_mut(&id).expect("the thread exists")
    }

    pub(crate) fn existing_thread(&self, id: Id) -> &Thread {
        self.threads.get(&id).expect("the thread exists")
    }

    pub(crate) fn process_of(&self, thread: Id) -> &Process {
        self.processes.get(&self.existing_thread(thread).process).expect("a thread has a process")
    }

    /// Returns the seed that the order of threads follows.
    pub(crate) fn seed(&self) -> u64 {
        self.choices.seed()
    }

    pub(crate) fn reseed(&mut self, seed: u64) {
        self.choices = Choices::new(seed);
        self.calls_per_priority = draw_calls_per_priority(&mut self.choices);

        for (id, thread) in &mut self.threads {
            thread.choices = self.choices.of_thread(id - self.first_id);
            thread.draw_priority();
        }
    }

    /// Makes all further choices, and the counts that identify a stall, independent of the calls so far.
    pub(crate) fn restart_counts(&mut self, seed: u64) {
        self.reseed(seed);
        for thread in self.threads.values_mut() {
            thread.calls = 0;
        }
    }

    /// Makes each process get the exact time at its next turn.
    pub(crate) fn expire_times(&mut self) {
        for process in self.processes.values_mut() {
            process.memory.expire_time();
        }
    }

    pub(crate) fn calls(&self) -> u64 {
        self.calls
    }

    pub(crate) fn cores(&self) -> u64 {
        self.cores
    }

    /// Returns the mask of all cores.
    pub(crate) fn all_cores(&self) -> u64 {
        (1 << self.cores) - 1
    }

    pub(crate) fn first_id(&self) -> Id {
        self.first_id
    }

    pub(crate) fn last_id(&self) -> Id {
        self.last_id
    }

    pub(crate) fn thread_id(&self) -> Id {
        self.current
    }

    pub(crate) fn process_id(&self) -> Id {
        self.threads[&self.current].process
    }

    /// Returns the current process as the peer of a socket sees it.
    pub(crate) fn sender(&self) -> Ucred {
        let thread = &self.threads[&self.current];
        let Credentials { user, group, .. } = &thread.attributes.credentials;
        Ucred { process: thread.process, user: user.effective, group: group.effective }
    }

    /// Returns the current thread.
    pub(crate) fn thread(&mut self) -> &mut Thread {
        self.threads.get_mut(&self.current).expect("there is a current thread")
    }

    /// Returns the current process.
    pub(crate) fn process(&mut self) -> &mut Process {
        self.thread_and_process().1
    }

    pub(crate) fn thread_and_process(&mut self) -> (&mut Thread, &mut Process) {
        let thread = self.threads.get_mut(&self.current).expect("there is a current thread");
        let process = self.processes.get_mut(&thread.process).expect("a thread has a process");
        (thread, process)
    }

    /// Returns whether the node has only one thread.
    pub(crate) fn is_alone(&self) -> bool {
        self.threads.len() == 1
    }

    pub(crate) fn count(&self) -> usize {
        self.threads.len()
    }

    /// Returns whether another thread may reach the memory of the current one.
    pub(crate) fn shares_memory(&self) -> bool {
        let process = self.process_id();
        let has_mappings = self.processes[&process].memory.backings().next().is_some();
        self.threads
            .iter()
            .any(|(id, other)| *id != self.current && (has_mappings || other.process == process))
    }

    /// Returns whether the current thread has ended in its turn.
    pub(crate) fn has_current_ended(&self) -> bool {
        !self.threads.contains_key(&self.current)
    }

    pub(crate) fn find_thread(&self, id: Id) -> Option<&Thread> {
        self.threads.get(&id)
    }

    pub(crate) fn find_process(&self, id: Id) -> Option<&Process> {
        self.processes.get(&id)
    }

    /// Like [`find_process`](Self::find_process), but also finds an init that is not part of the program.
    pub(crate) fn visible_process(&self, id: Id) -> Option<&Process> {
        self.processes.get(&id).or((id == INIT_ID).then_some(&self.init))
    }

    /// Returns the ids in `/proc`.
    pub(crate) fn visible_ids(&self) -> BTreeSet<Id> {
        self.processes.keys().copied().chain([INIT_ID]).collect()
    }

    /// Returns the thread with an id, or else the first of the process with that id. A process outlives its main thread.
    pub(crate) fn representative_of(&self, id: Id) -> Option<&Thread> {
        self.threads.get(&id).or_else(|| self.threads.values().find(|thread| thread.process == id))
    }

    /// Returns the attributes of a thread or a process, even of a zombie and of init.
    pub(crate) fn attributes_of(&self, id: Id) -> Option<&ThreadAttributes> {
        match self.representative_of(id) {
            Some(thread) => Some(&thread.attributes),
            None => self.visible_process(id)?.last_attributes.as_ref(),
        }
    }

    /// Returns the totals of all threads since the start.
    pub(crate) fn activity(&self) -> Activity {
        self.threads.values().fold(self.ended, Activity::with)
    }

    /// Returns the process that an argument names, where zero stands for the current one.
    pub(crate) fn named_process(&mut self, id: Id) -> Result<(Id, &mut Process), Errno> {
        let id = if id == 0 { self.process_id() } else { id };
        Ok((id, self.processes.get_mut(&id).ok_or(Errno::ESRCH)?))
    }

    /// Returns the thread that an argument names, where zero stands for the current one.
    pub(crate) fn named_thread(&mut self, id: Id) -> Result<&mut Thread, Errno> {
        self.threads.get_mut(&if id == 0 { self.current } else { id }).ok_or(Errno::ESRCH)
    }

    pub(crate) fn process_ids(&self) -> Vec<Id> {
        self.processes.keys().copied().collect()
    }

    pub(crate) fn threads_of(&self, process: Id) -> Vec<Id> {
        self.threads_where(|thread| thread.process == process)
    }

    pub(crate) fn threads_where(&self, holds: impl Fn(&Thread) -> bool) -> Vec<Id> {
        self.threads.iter().filter(|(_, thread)| holds(thread)).map(|(id, _)| *id).collect()
    }

    /// Returns the processes that the current one has selected.
    pub(crate) fn select(&self, selection: Selection) -> Vec<Id> {
        let own = self.process_id();
        let is_selected = |id: &Id| match selection {
            Selection::Others => *id != own,
            Selection::OwnGroup => self.processes[id].group == self.processes[&own].group,
            Selection::Group(group) => self.processes[id].group == group,
            Selection::Process(process) => *id == process,
        };
        self.processes.keys().copied().filter(is_selected).collect()
    }

    pub(crate) fn processes(&self) -> impl Iterator<Item = &Process> {
        self.processes.values()
    }

    /// Returns the node's own files that have a descriptor in any process.
    pub(crate) fn open_files(&self) -> Vec<FileKey> {
        let descriptors = self.processes().flat_map(|process| process.descriptors.iter());
        descriptors.filter_map(|(_, it)| Some(it.description.own_file()?.key)).collect()
    }

    /// Returns the memory behind the mappings of all processes, once for each mapping.
    pub(crate) fn backings(&self) -> Vec<Backing> {
        self.processes().flat_map(|process| process.memory.backings()).collect()
    }

    /// Ends the real threads of a process, and waits until they are gone.
    pub(super) fn kill_threads(&mut self, process: Id) {
        let threads = self.threads.extract_if(.., |_, thread| thread.process == process);
        let mut tracees = Vec::new();
        for (_, thread) in threads {
            self.ended = self.ended.with(&thread);
            tracees.push(thread.tracee);
        }
        Tracee::kill_process(&tracees);
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        for process in self.process_ids() {
            self.kill_threads(process);
        }
    }
}

/// Starts differ in how often their threads switch: from one call in 2 to one in 128.
fn draw_calls_per_priority(choices: &mut Choices) -> u64 {
    2 << choices.draw_below(7)
}

//! The starts and the ends of threads and processes, and the relation of parent and child.

use libc::{SI_USER, c_int};
use nix::errno::Errno;

use super::{
    process::{INIT_ID, Process},
    table::Threads,
    thread::{State, Thread, ThreadAttributes, Wait},
};
use crate::linux::{
    abi::{CloneFlags, Id, MAX_PROCESSES, MAX_THREADS, Selection, SignalInfo},
    platform::Tracee,
};

/// The number of calls as which a new process counts towards the limit on a program that never waits.
const CALLS_PER_PROCESS: u64 = 500;

impl Threads {
    pub(crate) fn add_first_process(&mut self, tracee: Tracee) {
        let id = self.first_id;
        let thread = Thread::new(
            tracee,
            id,
            ThreadAttributes::new(self.all_cores()),
            self.choices.of_thread(0),
        );
        self.processes.insert(id, Process::first(id - 1));
        self.threads.insert(id, thread);
    }

    /// Adds the first process of a command, in a group of its own, and makes it the current one.
    pub(crate) fn add_command(&mut self, tracee: Tracee) -> Id {
        self.last_id += 2;
        let id = self.last_id;
        let choices = self.choices.of_thread(id - self.first_id);

        self.processes.insert(id, Process { command: Some(id), ..Process::first(id - 1) });
        let attributes = ThreadAttributes::new(self.all_cores());
        self.threads.insert(id, Thread::new(tracee, id, attributes, choices));
        self.current = id;
        id
    }

    /// Returns the running processes of a command, or else those of the node's program.
    pub(crate) fn processes_of(&self, command: Option<Id>) -> Vec<Id> {
        let own = self.processes.iter().filter(|(_, it)| it.command == command && it.is_running());
        own.map(|(id, _)| *id).collect()
    }

    pub(crate) fn has_capacity(&self, flags: CloneFlags) -> bool {
        self.threads.len() < MAX_THREADS
            && (flags.contains(CloneFlags::THREAD) || self.processes.len() < MAX_PROCESSES)
    }

    /// Adds a thread or a child to the current process.
    pub(crate) fn add(&mut self, tracee: Tracee, flags: CloneFlags) -> (Id, &mut Thread) {
        self.last_id += 1;
        let id = self.last_id;

        let mut process = self.process_id();
        if !flags.contains(CloneFlags::THREAD) {
            self.busy_calls += CALLS_PER_PROCESS;
            self.processes.insert(id, self.processes[&process].fork(process, flags));
            process = id;
        }

        self.stalls.odds.count_thread();
        self.thread().position.passes.share.parent_epoch = self.stalls.odds.epoch;

        let attributes = self.thread().attributes.clone();
        let thread =
            Thread::new(tracee, process, attributes, self.choices.of_thread(id - self.first_id));
        (id, self.threads.entry(id).or_insert(thread))
    }

    /// Ends a thread that is not its process's last.
    pub(crate) fn end_thread(&mut self, id: Id) {
        if let Some(thread) = self.threads.remove(&id) {
            thread.tracee.exit();
        }
    }

    /// Ends a process with a wait status. Returns the signals that other processes must get for that.
    pub(crate) fn end_process(&mut self, id: Id, status: c_int) -> Vec<(Id, SignalInfo)> {
        self.kill_threads(id);
        let process = self.processes.get_mut(&id).expect("the process exists");
        process.end(status);
        let parent = process.parent;

        // Init adopts its children.
        let mut signals = vec![(parent, SignalInfo::of_child(id, status))];
        for (child_id, child) in self.processes.iter_mut().filter(|(_, child)| child.parent == id) {
            child.parent = INIT_ID;
            if let Some(number) = child.death_signal {
                signals.push((*child_id, SignalInfo::new(number, SI_USER, id)));
            }
        }

        // A process stays as a zombie until its parent waits for it, unless that ignores SIGCHLD or is init.
        if self.processes.get(&parent).is_some_and(|parent| !parent.waits_for_children()) {
            self.processes.remove(&id);
        }
        self.processes.retain(|_, process| process.parent != INIT_ID || process.is_running());
        signals
    }

    /// Returns a selected child of the current process that has ended, with its wait status.
    pub(crate) fn ended_child(&self, selection: Selection) -> Result<Option<(Id, c_int)>, Errno> {
        let mut children = self.select(selection);
        children.retain(|id| self.processes[id].parent == self.process_id());

        // Without such a child the call fails, rather than waiting forever.
        if children.is_empty() {
            return Err(Errno::ECHILD);
        }
        Ok(children.into_iter().find_map(|id| Some((id, self.processes[&id].status?))))
    }

    /// Removes a child of the current process that has ended, and returns its CPU time.
    pub(crate) fn reap(&mut self, id: Id) -> u64 {
        let child = self.processes.remove(&id).expect("the child exists");
        let cpu_time = child.cpu_time + child.children_cpu_time;
        self.process().children_cpu_time += cpu_time;
        cpu_time
    }

    /// Ends the other threads of the current process, and gives the current one the id of the process.
    pub(crate) fn become_only_thread(&mut self) {
        let thread = self.threads.remove(&self.current).expect("there is a current thread");
        for other in self.threads_of(thread.process) {
            self.end_thread(other);
        }

        self.current = thread.process;
        self.threads.insert(self.current, thread);
        self.notify();
    }

    /// Returns the thread that waits in the vfork that has created a process.
    pub(crate) fn vfork_parent(&self, child: Id) -> Option<Id> {
        self.threads_where(|thread| thread.state == State::Parked(Wait::Vfork(child))).pop()
    }
}

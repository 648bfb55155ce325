//! The starts and the ends of threads and processes, and the relation of parent and child.

use libc::{SCHED_RESET_ON_FORK, SI_USER, SIGCHLD, c_int};
use nix::errno::Errno;

use super::{
    process::{INIT_ID, Process},
    table::Threads,
    thread::{State, Thread, ThreadAttributes, Wait},
};
use crate::{
    abi::{
        CONTINUED_STATUS, CloneFlags, Id, MAX_PROCESSES, MAX_THREADS, Selection, SignalInfo,
        WaitPidFlag,
    },
    platform::Tracee,
};

/// The number of calls as which a new process counts towards the limit on a program that never waits.
const CALLS_PER_PROCESS: u64 = 500;

/// The number of zombies of process 1 that do not count as processes.
const MAX_ENDED_ORPHANS: usize = 4_096;

/// A child that has ended, stopped or continued, as a wait describes it.
pub(crate) struct ChangedChild {
    pub(crate) id: Id,
    pub(crate) status: c_int,
    /// Its CPU time with that of the children for which it has waited, in nanoseconds.
    pub(crate) cpu_time: u64,
}

impl Threads {
    pub(crate) fn add_first_process(&mut self, tracee: Tracee) {
        let id = self.first_id;
        let thread = Thread::new(
            tracee,
            id,
            ThreadAttributes::new(self.all_cores(), self.credentials.clone()),
            self.choices.of_thread(0),
        );

        // Any but process 1 leads no group, as one that a script has started.
        let process =
            if id == INIT_ID { Process::first(id, 0) } else { Process::first(id - 1, INIT_ID) };
        self.processes.insert(id, process);
        self.threads.insert(id, thread);
    }

    /// Adds the first process of a command, in a group of its own, and makes it the current one.
    pub(crate) fn add_command(&mut self, tracee: Tracee) -> Id {
        self.last_id += 2;
        let id = self.last_id;
        let choices = self.choices.of_thread(id - self.first_id);

        let mut process = Process::first(id - 1, self.launcher);
        process.command = Some(id);
        self.processes.insert(id, process);
        let attributes = ThreadAttributes::new(self.all_cores(), self.credentials.clone());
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
        // A container's process 1 need not wait for the orphans that it adopts.
        let is_orphan = |it: &&Process| it.parent == INIT_ID && !it.is_running();
        let orphans = self.processes().filter(is_orphan).count().min(MAX_ENDED_ORPHANS);
        self.threads.len() < MAX_THREADS
            && (flags.contains(CloneFlags::THREAD)
                || self.processes.len() - orphans < MAX_PROCESSES)
    }

    /// Adds a thread or a child to the current process. `now` is the time since boot.
    pub(crate) fn add(&mut self, tracee: Tracee, flags: CloneFlags, now: u64) -> (Id, &mut Thread) {
        self.full_since = None;
        self.last_id += 1;
        let id = self.last_id;

        let mut process = self.process_id();
        if !flags.contains(CloneFlags::THREAD) {
            self.busy_calls += CALLS_PER_PROCESS;
            let mut child = self.processes[&process].fork(process, flags);
            child.started = Some(now);
            child.creator = Some(self.thread_id());
            self.processes.insert(id, child);
            process = id;
        }

        let mut attributes = self.thread().attributes.clone();
        if attributes.policy & SCHED_RESET_ON_FORK != 0 {
            attributes.policy &= !SCHED_RESET_ON_FORK;
            attributes.niceness = attributes.niceness.max(0);
        }

        let mut thread =
            Thread::new(tracee, process, attributes, self.choices.of_thread(id - self.first_id));
        thread.started = now;
        (id, self.threads.entry(id).or_insert(thread))
    }

    /// Ends a thread that is not its process's last.
    pub(crate) fn end_thread(&mut self, id: Id) {
        if let Some(thread) = self.threads.remove(&id) {
            self.ended = self.ended.with(&thread);
            thread.tracee.exit();
        }
    }

    /// Ends a process with a wait status. Returns the signals that other processes must get for that.
    pub(crate) fn end_process(&mut self, id: Id, status: c_int) -> Vec<(Id, SignalInfo)> {
        let attributes = self.attributes_of(id).cloned();
        self.kill_threads(id);
        // The process may also hold the master, whose closing must not keep the foreground from its signal.
        self.release_terminal(id);
        let stopped_jobs = self.stopped_jobs();

        let process = self.processes.get_mut(&id).expect("the process exists");
        process.last_attributes = attributes;
        process.end(status);

        let adopter = self.adopter_of_children(id);
        let mut orphans = self.process_ids();
        orphans.retain(|child| self.processes[child].parent == id);

        let mut signals = Vec::from_iter(self.report_to_parent(id));
        for orphan in orphans {
            let process = self.processes.get_mut(&orphan).expect("the child exists");
            process.parent = adopter;
            process.exit_signal = Some(SIGCHLD);
            if let Some(number) = process.death_signal {
                signals.push((orphan, SignalInfo::new(number, SI_USER, id)));
            }
            signals.extend(self.report_to_parent(orphan));
        }

        // Nobody is left who would continue these.
        for group in stopped_jobs {
            if self.is_orphaned(group) {
                self.hang_up_group(group);
            }
        }
        signals
    }

    /// Returns the children of one thread of a process. Its first thread has those whose creator has ended, and the orphans.
    pub(crate) fn children_of(&self, parent: Id, thread: Id) -> Vec<Id> {
        let threads = self.threads_of(parent);
        let heir = threads.first().copied().unwrap_or(parent);
        let owner_of =
            |child: &Process| child.creator.filter(|id| threads.contains(id)).unwrap_or(heir);

        let children = self.processes.iter().filter(|(_, child)| child.parent == parent);
        children.filter(|(_, child)| owner_of(child) == thread).map(|(id, _)| *id).collect()
    }

    /// Returns the nearest ancestor of a process that is a subreaper, or else init.
    fn adopter_of_children(&self, id: Id) -> Id {
        let mut ancestor = self.processes[&id].parent;
        while let Some(process) = self.processes.get(&ancestor)
            && !process.is_subreaper
        {
            ancestor = process.parent;
        }
        ancestor.max(INIT_ID)
    }

    /// If a process has ended, returns the signal for its parent. It stays as a zombie until that waits for it, unless
    /// that ignores SIGCHLD or is init.
    fn report_to_parent(&mut self, id: Id) -> Option<(Id, SignalInfo)> {
        let Process { parent, status, exit_signal, .. } = self.processes[&id];
        let status = status?;

        let is_awaited = self
            .processes
            .get(&parent)
            .is_some_and(|parent| parent.waits_for_children() || exit_signal != Some(SIGCHLD));
        if !is_awaited {
            self.processes.remove(&id);
        }
        Some((parent, SignalInfo { number: exit_signal?, ..SignalInfo::of_child(id, status) }))
    }

    /// Returns a selected child of the current process with a change that the flags ask for.
    pub(crate) fn changed_child(
        &self,
        selection: Selection,
        flags: WaitPidFlag,
    ) -> Result<Option<ChangedChild>, Errno> {
        let mut children = self.select(selection);
        children.retain(|id| {
            let process = &self.processes[id];
            let may_change = process.is_running() || flags.contains(WaitPidFlag::WEXITED);
            process.parent == self.process_id() && process.is_seen_by(flags) && may_change
        });

        // Without such a child the call fails, rather than waiting forever.
        if children.is_empty() {
            return Err(Errno::ECHILD);
        }
        Ok(children.into_iter().find_map(|id| {
            let child = &self.processes[&id];
            let cpu_time = child.cpu_time + child.children_cpu_time;
            let job_change = child.job_change.filter(|status| match *status {
                CONTINUED_STATUS => flags.contains(WaitPidFlag::WCONTINUED),
                _ => flags.contains(WaitPidFlag::WUNTRACED),
            });
            Some(ChangedChild { id, status: child.status.or(job_change)?, cpu_time })
        }))
    }

    /// Takes the change of a child of the current process, so that no further wait sees it. That removes a zombie.
    pub(crate) fn reap(&mut self, child: &ChangedChild) {
        let process = self.processes.get_mut(&child.id).expect("the child exists");
        if process.job_change.take().is_some() {
            return;
        }

        self.processes.remove(&child.id);
        self.process().children_cpu_time += child.cpu_time;
    }

    /// Gives the current thread, which must be the only one of its process, the id of that.
    pub(crate) fn take_process_id(&mut self) {
        let thread = self.threads.remove(&self.current).expect("there is a current thread");
        self.current = thread.process;
        self.threads.insert(self.current, thread);
        self.notify();
    }

    /// Returns the thread that waits in the vfork that has created a process.
    pub(crate) fn vfork_parent(&self, child: Id) -> Option<Id> {
        self.threads_where(|thread| thread.state == State::Parked(Wait::Vfork(child))).pop()
    }
}

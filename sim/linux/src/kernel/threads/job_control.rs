//! Job control: processes that stop and continue, orphaned groups, and the controlling terminals of sessions.
//!
//! A stopped thread keeps its state, and only gets no turn. So its call goes on where it was, with the same deadline.

use harness::low_level::sort;
use libc::{
    SI_KERNEL, SIG_IGN, SIGCHLD, SIGCONT, SIGHUP, SIGSTOP, SIGTSTP, SIGTTIN, SIGTTOU, W_STOPCODE,
    c_int,
};

use super::{process::Process, table::Threads};
use crate::{
    abi::{CONTINUED_STATUS, Id, SaFlags, Selection, SignalInfo},
    kernel::file::terminal::pair::{Control, TerminalEvent},
};

/// The signals whose default action stops a process.
pub(super) const STOPS: [c_int; 4] = [SIGSTOP, SIGTSTP, SIGTTIN, SIGTTOU];

impl Threads {
    /// Applies the effects that a signal has when it is sent, even if it is blocked or ignored.
    pub(super) fn prepare_signal(&mut self, process: Id, number: c_int) {
        if STOPS.contains(&number) {
            self.discard_pending(process, SIGCONT);
        } else if number == SIGCONT {
            for stop in STOPS {
                self.discard_pending(process, stop);
            }
            if self.is_stopped(process) {
                self.set_stopped(process, false);
                self.report_job_change(process, CONTINUED_STATUS);
            }
        }
    }

    /// Stops the current process. Nobody would continue an orphaned group, so that stops only for SIGSTOP. Returns whether it has
    /// stopped.
    pub(super) fn stop_by(&mut self, number: c_int) -> bool {
        let id = self.process_id();
        if number != SIGSTOP && self.is_orphaned(self.processes[&id].group) {
            return false;
        }

        self.set_stopped(id, true);
        self.report_job_change(id, W_STOPCODE(number));
        true
    }

    fn is_stopped(&self, process: Id) -> bool {
        self.threads.values().any(|thread| thread.process == process && thread.is_stopped())
    }

    fn set_stopped(&mut self, process: Id, is_stopped: bool) {
        for thread in self.threads.values_mut().filter(|thread| thread.process == process) {
            thread.set_stopped(is_stopped);
        }
    }

    /// Lets the parent of a process learn that it has stopped or continued, as this wait status says.
    fn report_job_change(&mut self, id: Id, status: c_int) {
        let process = self.processes.get_mut(&id).expect("the process exists");
        process.job_change = Some(status);

        let parent = process.parent;
        let is_wanted = |parent: &Process| {
            let action = parent.action(SIGCHLD);
            action.handler != SIG_IGN && !action.has_flag(SaFlags::SA_NOCLDSTOP)
        };
        if self.processes.get(&parent).is_some_and(is_wanted) {
            self.queue_for_process(parent, SignalInfo::of_child(id, status));
        }
        self.notify();
    }

    /// Returns whether no member of a group has a parent in another group of its session, such as a shell.
    pub(crate) fn is_orphaned(&self, group: Id) -> bool {
        !self.processes().any(|member| {
            let is_guardian =
                |parent: &Process| parent.group != group && parent.session == member.session;
            member.group == group
                && member.is_running()
                && self.processes.get(&member.parent).is_some_and(is_guardian)
        })
    }

    /// Returns the groups with a stopped member that are not orphaned.
    pub(super) fn stopped_jobs(&self) -> Vec<Id> {
        let stopped = self.threads.values().filter(|thread| thread.is_stopped());
        let mut groups =
            Vec::from_iter(stopped.map(|thread| self.processes[&thread.process].group));
        sort::ascending(&mut groups);
        groups.dedup();
        groups.retain(|group| !self.is_orphaned(*group));
        groups
    }

    /// Sends a signal of the kernel to the running members of a group.
    pub(crate) fn signal_group(&mut self, group: Id, number: c_int) {
        let mut members = self.process_ids();
        members.retain(|id| self.processes[id].group == group && self.processes[id].is_running());
        for id in members {
            self.queue_for_process(id, SignalInfo::new(number, SI_KERNEL, 0));
        }
    }

    /// Sends SIGHUP to a group, and continues it so that it can react.
    pub(super) fn hang_up_group(&mut self, group: Id) {
        self.signal_group(group, SIGHUP);
        self.signal_group(group, SIGCONT);
    }

    pub(crate) fn apply_terminal_event(&mut self, event: &TerminalEvent) {
        match *event {
            TerminalEvent::Signal { group, number } => self.signal_group(group, number),
            TerminalEvent::HangUp(Control { session, foreground }) => {
                self.clear_terminal_of(session);

                // Only the leader learns of it. The foreground group does when that ends.
                let Some(leader) = self.processes.get_mut(&session) else { return };
                leader.hung_up_group = Some(foreground);
                for number in [SIGHUP, SIGCONT] {
                    self.queue_for_process(session, SignalInfo::new(number, SI_KERNEL, 0));
                }
            }
        }
    }

    fn clear_terminal_of(&mut self, session: Id) {
        for process in self.processes.values_mut().filter(|process| process.session == session) {
            process.terminal = None;
        }
    }

    /// Takes the controlling terminal from a process. If that leads its session, all members lose it, and the foreground group
    /// gets SIGHUP. Returns that group.
    fn detach(&mut self, id: Id) -> Option<Id> {
        let process = self.processes.get_mut(&id)?;
        let terminal = process.terminal.take().filter(|_| process.session == id)?;
        let foreground = terminal.borrow_mut().control.take()?.foreground;

        self.clear_terminal_of(id);
        self.signal_group(foreground, SIGHUP);
        Some(foreground)
    }

    /// Makes the current process give up its controlling terminal.
    pub(crate) fn leave_terminal(&mut self) {
        if let Some(foreground) = self.detach(self.process_id()) {
            self.signal_group(foreground, SIGCONT);
        }
    }

    /// Releases the controlling terminal of a process that is ending.
    pub(super) fn release_terminal(&mut self, id: Id) {
        self.detach(id);
        if let Some(group) = self.processes[&id].hung_up_group {
            self.hang_up_group(group);
        }
    }

    /// Returns the session of a group, if that exists.
    pub(crate) fn session_of(&self, group: Id) -> Option<Id> {
        self.select(Selection::Group(group)).first().map(|id| self.processes[id].session)
    }
}

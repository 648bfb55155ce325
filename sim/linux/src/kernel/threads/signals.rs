//! The sending and the delivery of signals.
//!
//! 1. *Sending* adds the signal to those that are pending, and wakes a thread that does not block it.
//! 2. A thread *accepts* it in its next turn, by its action: it is ignored, ends or stops the process, or has a handler. If
//!    the thread is in a call, `interrupt_call` ends that or arranges its restart.
//! 3. *Delivery* saves the thread's state in a frame, and points the thread at the handler.
//!
//! So a handler starts only where a thread has stopped anyway: at a trap, or at a preemption.

use libc::{SI_KERNEL, SIG_DFL, SIGALRM, c_int};
use zerocopy::IntoBytes as _;

use super::{job_control::STOPS, process::INIT_ID, table::Threads};
use crate::{
    abi::{Id, MAX_SIGNAL, SaFlags, SignalAction, SignalInfo, SignalSet},
    kernel::{clock::Clock, pending::PendingSignals, recorder::Recorder},
    platform::Delivery,
};

impl Threads {
    /// Adds a signal that any thread of a process may accept.
    pub(crate) fn queue_for_process(&mut self, id: Id, info: SignalInfo) {
        let Some(process) = self.processes.get_mut(&id) else { return };
        process.pending.push(info);
        self.prepare_signal(id, info.number);
        self.wake_one_for(id, info.number);

        // A thread may wait for it in `sigtimedwait`, or on a signalfd.
        self.notify();
    }

    /// Adds a signal that only this thread may accept.
    pub(crate) fn queue_for_thread(&mut self, id: Id, info: SignalInfo) {
        let Some(thread) = self.threads.get_mut(&id) else { return };
        thread.pending.push(info);
        thread.wake_for(info.number);

        let process = thread.process;
        self.prepare_signal(process, info.number);
        self.notify();
    }

    /// Sends the signals of the alarms and the POSIX timers that are due.
    pub(crate) fn fire_timers(&mut self, clock: &mut Clock) {
        let mut due = Vec::new();
        for (id, process) in &mut self.processes {
            if process.alarm.fire(clock) {
                due.push((*id, None, SignalInfo::new(SIGALRM, SI_KERNEL, 0)));
            }

            for (timer_id, timer) in &mut process.timers {
                let thread = timer.thread().and_then(|thread| self.threads.get_mut(&thread));
                let queue = thread.map_or(&mut process.pending, |thread| &mut thread.pending);
                due.extend(
                    timer.fire(*timer_id, clock, queue).map(|info| (*id, timer.thread(), info)),
                );
            }
        }

        for (process, thread, info) in due {
            match thread {
                Some(thread) => self.queue_for_thread(thread, info),
                None => self.queue_for_process(process, info),
            }
        }
    }

    /// Returns whether no further real-time signal can wait for the thread or the process with this id.
    pub(crate) fn is_queue_full(&self, id: Id) -> bool {
        self.threads.get(&id).is_some_and(|thread| thread.pending.is_full())
            || self.processes.get(&id).is_some_and(|process| process.pending.is_full())
    }

    /// Changes an action of the current process. Ignoring a signal discards it, even where it is blocked.
    pub(crate) fn set_action(&mut self, number: c_int, action: SignalAction) {
        let id = self.process_id();
        let process = self.process();
        process.actions.insert(number, SignalAction { mask: action.mask.blockable(), ..action });
        if process.ignores(number) {
            self.discard_pending(id, number);
        }
    }

    /// Removes a signal from a process and all its threads.
    pub(super) fn discard_pending(&mut self, id: Id, number: c_int) {
        if let Some(process) = self.processes.get_mut(&id) {
            process.pending.discard(number);
        }
        for thread in self.threads.values_mut().filter(|thread| thread.process == id) {
            thread.pending.discard(number);
        }
    }

    /// Changes the current thread's mask.
    pub(crate) fn set_blocked(&mut self, blocked: SignalSet) {
        self.thread().attributes.blocked = blocked.blockable();

        // The thread may have been the one that was woken for a signal of its process.
        let pending = self.process().pending.set();
        if pending.intersects(blocked) {
            for number in (1..=MAX_SIGNAL).filter(|number| pending.contains(*number)) {
                self.wake_one_for(self.process_id(), number);
            }
        }
    }

    /// Wakes the first thread of a process that does not block a signal.
    fn wake_one_for(&mut self, process: Id, number: c_int) {
        for thread in self.threads.values_mut().filter(|thread| thread.process == process) {
            if thread.wake_for(number) {
                break;
            }
        }
    }

    /// Returns the signals that are pending for the current thread.
    pub(crate) fn pending(&mut self) -> PendingSignals<'_> {
        let (thread, process) = self.thread_and_process();
        PendingSignals { of_thread: &mut thread.pending, of_process: &mut process.pending }
    }

    /// Takes the current thread's unblocked signals, up to the first that has a handler or ends the process.
    /// Returns none if one stops the process, after which the thread must not go on.
    pub(crate) fn accept_signal(&mut self, recorder: &mut Recorder) -> Option<Delivery> {
        if self.pending().set().is_empty() {
            return None;
        }

        // As on Linux, the main thread gets the signals of the process, unless it blocks them.
        let unblocked = self.thread().mask().complement();
        let main = self.threads.get(&self.process_id()).filter(|main| main.process != self.current);
        let shared = main.map_or(unblocked, |main| main.mask().without(unblocked.complement()));

        loop {
            let (thread, process) = self.thread_and_process();
            let info = thread.pending.take(unblocked).or_else(|| process.pending.take(shared))?;
            // Process 1 gets only the signals for which it has a handler.
            let is_ignored = process.ignores(info.number)
                || thread.process == INIT_ID && !process.action(info.number).has_handler();
            let stops =
                STOPS.contains(&info.number) && process.action(info.number).handler == SIG_DFL;

            recorder.hash([self.current.into(), info.number as u64].as_bytes());
            if is_ignored {
                continue;
            }

            recorder.trace_signal(self.current, info.number);
            if !stops {
                return Some(self.begin_delivery(info));
            }
            if self.stop_by(info.number) {
                return None;
            }
        }
    }

    /// Takes the signal of a fault. If that is blocked, it ends the process even if it has a handler.
    pub(crate) fn accept_fault(&mut self, number: c_int) -> Delivery {
        if self.thread().mask().contains(number) {
            self.process().actions.remove(&number);
        }
        self.begin_delivery(SignalInfo::new(number, SI_KERNEL, 0))
    }

    /// Gives the current thread the mask with which a handler runs.
    fn begin_delivery(&mut self, info: SignalInfo) -> Delivery {
        let (thread, process) = self.thread_and_process();
        let action = process.action(info.number);
        if action.has_flag(SaFlags::SA_RESETHAND) {
            process.actions.remove(&info.number);
        }

        let saved_mask = thread.attributes.blocked;
        let mask = thread.mask().union(action.mask);
        thread.progress.wait_mask = None;
        self.set_blocked(if action.has_flag(SaFlags::SA_NODEFER) {
            mask
        } else {
            mask.with(info.number)
        });
        Delivery { info, action, saved_mask }
    }
}

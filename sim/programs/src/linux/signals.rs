//! The sending and the delivery of signals.
//!
//! Pending signals and dispositions are the supervisor's. Only the masks and the handlers' frames are the real kernel's: it is
//! sent a signal at the moment at which a stopped thread is to run the handler.
//!
//! 1. *Sending* adds the signal to those that are pending, and wakes a thread that does not block it.
//! 2. A thread *accepts* it in its next turn, by its disposition: it is ignored, ends the process, or becomes the
//!    thread's `delivery`. If the thread is in a call, `interrupt_call` ends that or arranges its restart.
//! 3. When the thread resumes, the real signal is *raised*, and the kernel builds the handler's frame.
//!
//! So a handler starts only where a thread has stopped anyway: at a trap, or at a preemption.

use libc::*;
use nix::sys::signal::Signal;

use super::{
    bytes::words,
    memory::{Unit, time_bytes},
    state::{
        Delivery, Disposition, FIRST_ID, Id, Progress, SignalInfo, State, Supervisor, USER_ID, Wait,
    },
    tracee::{NO_CALL, Registers, SYSCALL, arguments},
};

const IGNORED_BY_DEFAULT: [c_int; 4] = [SIGCHLD, SIGURG, SIGWINCH, SIGCONT];
const STOPS: [c_int; 4] = [SIGSTOP, SIGTSTP, SIGTTIN, SIGTTOU];
/// The calls that a handler ends with `EINTR` even under `SA_RESTART`, as it does all with a timeout.
const NEVER_RESTARTED: [c_long; 9] = [
    SYS_poll,
    SYS_ppoll,
    SYS_select,
    SYS_pselect6,
    SYS_epoll_wait,
    SYS_epoll_pwait,
    SYS_pause,
    SYS_rt_sigsuspend,
    SYS_rt_sigtimedwait,
];

/// Returns the bit of a signal in a set.
pub(super) fn bit_of(number: c_int) -> u64 {
    1 << (number - 1)
}

impl SignalInfo {
    /// Formats it as a `siginfo_t`.
    pub(super) fn bytes(self) -> Vec<u8> {
        let fields =
            [self.number, 0, self.code, 0, self.sender as i32, USER_ID as i32, self.status];
        let mut bytes = fields.map(i32::to_le_bytes).concat();
        bytes.resize(size_of::<siginfo_t>(), 0);
        bytes
    }
}

/// Adds a signal to those that are pending, unless one with its number is.
fn add_pending(pending: &mut Vec<SignalInfo>, info: SignalInfo) {
    if pending.iter().all(|other| other.number != info.number) {
        pending.push(info);
    }
}

impl Supervisor {
    /// Sends SIGTERM to the first process, or to all if that has detached them.
    pub(crate) fn terminate(&mut self) {
        let is_first_alive = self.processes.contains_key(&FIRST_ID);
        let targets =
            self.processes.keys().copied().filter(|id| *id == FIRST_ID || !is_first_alive);
        for id in Vec::from_iter(targets) {
            self.signal_process(
                id,
                SignalInfo { number: SIGTERM, code: SI_USER, sender: 1, status: 0 },
            );
        }
    }

    /// Returns the signals that a thread blocks at present.
    fn mask_of(&mut self, id: Id) -> u64 {
        let thread = self.threads.get_mut(&id).expect("the thread exists");
        let tracee = thread.tracee;
        thread
            .progress
            .wait_mask
            .unwrap_or_else(|| *thread.blocked.get_or_insert_with(|| tracee.signal_set("SigBlk")))
    }

    /// Wakes a thread that waits, so that it accepts a signal. Returns false, and does nothing, if the thread blocks
    /// it.
    fn wake_for(&mut self, id: Id, number: c_int) -> bool {
        if self.mask_of(id) & bit_of(number) != 0 {
            return false;
        }

        let thread = self.threads.get_mut(&id).expect("the thread exists");
        if matches!(thread.state, State::Parked(Wait::Futex { .. } | Wait::Sleep | Wait::Change)) {
            thread.state = State::Calling;
        }
        true
    }

    /// Sends a signal that any thread of a process may accept.
    pub(super) fn signal_process(&mut self, id: Id, info: SignalInfo) {
        let Some(process) = self.processes.get_mut(&id).filter(|process| process.status.is_none())
        else {
            return;
        };
        if info.number == SIGKILL {
            return self.end_process(id, SIGKILL);
        }
        add_pending(&mut process.pending, info);

        // One thread that does not block it is enough.
        let threads = self.threads.iter().filter(|(_, thread)| thread.process == id);
        for thread in Vec::from_iter(threads.map(|(id, _)| *id)) {
            if self.wake_for(thread, info.number) {
                break;
            }
        }

        // A thread may wait for it in `sigtimedwait`, or on a signalfd.
        self.notify();
    }

    /// Sends a signal that only this thread may accept.
    pub(super) fn signal_thread(&mut self, id: Id, info: SignalInfo) {
        let Some(thread) = self.threads.get_mut(&id) else { return };
        if info.number == SIGKILL {
            let process = thread.process;
            return self.end_process(process, SIGKILL);
        }

        add_pending(&mut thread.pending, info);
        self.wake_for(id, info.number);
        self.notify();
    }

    /// Returns the set of the signals that are pending for the current thread.
    pub(super) fn pending_set(&self) -> u64 {
        let thread = &self.threads[&self.current];
        let pending = thread.pending.iter().chain(&self.processes[&thread.process].pending);
        pending.fold(0, |set, info| set | bit_of(info.number))
    }

    /// Removes the oldest pending signal of the current thread that is in a set.
    pub(super) fn take_pending(&mut self, set: u64) -> Option<SignalInfo> {
        let is_wanted = |info: &mut SignalInfo| set & bit_of(info.number) != 0;
        let own = self.thread().pending.extract_if(.., is_wanted).next();
        own.or_else(|| self.process().pending.extract_if(.., is_wanted).next())
    }

    /// Applies the current thread's pending signals, up to the first that has a handler. Returns the flags of that handler,
    /// which runs when the thread resumes. A signal may also end the process.
    pub(super) fn accept_signal(&mut self, wait_mask: Option<u64>) -> Option<c_int> {
        if self.pending_set() == 0 {
            return None;
        }
        let unblocked = !self.mask_of(self.current);

        while let Some(info) = self.take_pending(unblocked) {
            self.hash(&words(&[self.current.into(), info.number as u64]));
            match self.process().dispositions.get(&info.number).copied() {
                Some(Disposition::Ignored) => {}
                Some(Disposition::Handled(flags)) => {
                    self.prepare_handler(info, flags, wait_mask);
                    return Some(flags);
                }
                None if IGNORED_BY_DEFAULT.contains(&info.number) => {}
                None if STOPS.contains(&info.number) => {
                    self.report("a signal that stops a process was ignored")
                }
                None => {
                    self.end_process(self.process_id(), info.number);
                    return None;
                }
            }
        }
        None
    }

    /// Makes a signal the current thread's delivery.
    fn prepare_handler(&mut self, info: SignalInfo, flags: c_int, wait_mask: Option<u64>) {
        let Ok(signal) = Signal::try_from(info.number) else {
            return self
                .report("a real-time signal interrupts a call, but its handler does not run");
        };

        if flags & SA_RESETHAND != 0 {
            self.process().dispositions.remove(&info.number);
        }
        if self.traces {
            self.step.calls.push(format!("thread {}: takes {signal}", self.current));
        }
        self.thread().delivery = Some(Delivery { signal, info, wait_mask });
    }

    /// Lets a signal come before the current thread's call, or end its wait. Returns whether one did.
    pub(super) fn interrupt_call(&mut self) -> bool {
        let id = self.current;
        let Progress { parked, wait_mask, .. } = self.thread().progress;
        if parked == Some(Wait::Disk) {
            return false;
        }

        // Without a handler to run, the call goes ahead, unless a signal has ended the process.
        let Some(flags) = self.accept_signal(wait_mask) else {
            return !self.threads.contains_key(&id);
        };

        let now = self.now;
        let thread = self.thread();
        let call = thread.registers;
        let number = call.orig_rax as c_long;
        let restarts = flags & SA_RESTART != 0
            && thread.progress.deadline.is_none()
            && !NEVER_RESTARTED.contains(&number);

        if thread.progress.transferred > 0 {
            // A transfer that has moved some bytes returns their number, as on Linux.
            let count = thread.progress.transferred;
            self.finish(id, count as i64);
        } else if parked.is_some() && !restarts {
            // Only a call that has waited can be interrupted. One that has not yet done so comes after the handler.
            let remaining = thread.progress.deadline.unwrap_or(0).saturating_sub(now);
            self.store_remaining_sleep(&call, remaining);
            self.finish(id, -i64::from(EINTR));
        } else {
            // The thread goes back to its `syscall` instruction, and so makes its call again after the handler.
            let rip = call.rip - SYSCALL.len() as u64;
            thread.registers = Registers { rip, rax: call.orig_rax, orig_rax: NO_CALL, ..call };
            thread.is_dirty = true;
            thread.progress = Progress::default();
            thread.state = State::Resuming;
        }
        true
    }

    /// Writes the rest of an interrupted relative sleep to the address that its call has passed for that.
    fn store_remaining_sleep(&mut self, call: &Registers, remaining: u64) {
        let [_, second, _, fourth, ..] = arguments(call);
        let address = match call.orig_rax as c_long {
            SYS_nanosleep => second,
            SYS_clock_nanosleep if second as c_int != TIMER_ABSTIME => fourth,
            _ => 0,
        };
        let _ = self.store(address, &time_bytes(remaining, Unit::Nanoseconds));
    }

    /// Stops the current thread for the real signal of the handler that it is to run, if there is one, and returns that signal.
    pub(super) fn raise_accepted_signal(&mut self) -> Option<Signal> {
        let Delivery { signal, info, wait_mask } = self.thread().delivery.take()?;
        let leader = self.process().leader;

        let thread = self.thread();
        thread.tracee.raise(
            &thread.registers,
            leader,
            signal,
            &info.bytes(),
            wait_mask.unwrap_or(0),
        );

        // `raise` has overwritten the real registers, from which the kernel builds the frame. The handler changes the
        // mask.
        thread.is_dirty = true;
        thread.blocked = None;
        Some(signal)
    }
}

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

use libc::{
    SI_KERNEL, SIGALRM, SIGCHLD, SIGCONT, SIGSTOP, SIGTSTP, SIGTTIN, SIGTTOU, SIGURG, SIGWINCH,
    c_int,
};
use zerocopy::IntoBytes as _;

use super::{process::Disposition, table::Tasks, thread::Delivery};
use crate::linux::{
    abi::{Id, SaFlags, SignalInfo},
    kernel::{clock::Clock, pending::PendingSignals, recorder::Recorder},
    platform::Tracee,
};

const IGNORED_BY_DEFAULT: [c_int; 4] = [SIGCHLD, SIGURG, SIGWINCH, SIGCONT];
const STOPS: [c_int; 4] = [SIGSTOP, SIGTSTP, SIGTTIN, SIGTTOU];

/// The effect of a signal that is not ignored.
pub(crate) enum Accepted {
    /// A handler with these flags runs when the thread resumes.
    Handled(SaFlags),
    /// This signal ends the process.
    Fatal(c_int),
}

impl Tasks {
    /// Adds a signal that any thread of a process may accept.
    pub(crate) fn queue_for_process(&mut self, id: Id, info: SignalInfo) {
        let Some(process) = self.processes.get_mut(&id) else { return };
        process.pending.push(info);

        // One thread that does not block it is enough.
        for thread in self.threads.values_mut().filter(|thread| thread.process == id) {
            if thread.wake_for(info.number) {
                break;
            }
        }

        // A thread may wait for it in `sigtimedwait`, or on a signalfd.
        self.notify();
    }

    /// Adds a signal that only this thread may accept.
    pub(crate) fn queue_for_thread(&mut self, id: Id, info: SignalInfo) {
        let Some(thread) = self.threads.get_mut(&id) else { return };
        thread.pending.push(info);
        thread.wake_for(info.number);
        self.notify();
    }

    /// Sends SIGALRM to the processes whose alarms are due.
    pub(crate) fn fire_alarms(&mut self, clock: &mut Clock) {
        let alarmed = self
            .processes
            .iter_mut()
            .filter_map(|(id, process)| process.alarm.fire(clock).then_some(*id));
        for id in Vec::from_iter(alarmed) {
            self.queue_for_process(id, SignalInfo::new(SIGALRM, SI_KERNEL, 0));
        }
    }

    /// Returns the signals that are pending for the current thread.
    pub(crate) fn pending(&mut self) -> PendingSignals<'_> {
        let (thread, process) = self.thread_and_process();
        PendingSignals { of_thread: &mut thread.pending, of_process: &mut process.pending }
    }

    /// Takes the current thread's unblocked signals, up to the first that has an effect.
    pub(crate) fn accept_signal(&mut self, recorder: &mut Recorder) -> Option<Accepted> {
        if self.pending().set().is_empty() {
            return None;
        }
        let unblocked = self.thread().mask().complement();

        while let Some(info) = self.pending().take(unblocked) {
            recorder.hash([self.current.into(), info.number as u64].as_bytes());
            match self.process().dispositions.get(&info.number).copied() {
                Some(Disposition::Ignored) => {}
                Some(Disposition::Handled(flags)) => {
                    self.prepare_handler(info, flags, recorder);
                    return Some(Accepted::Handled(flags));
                }
                None if IGNORED_BY_DEFAULT.contains(&info.number) => {}
                None if STOPS.contains(&info.number) => {
                    recorder.report("a signal that stops a process was ignored")
                }
                None => return Some(Accepted::Fatal(info.number)),
            }
        }
        None
    }

    /// Makes a signal the current thread's delivery.
    fn prepare_handler(&mut self, info: SignalInfo, flags: SaFlags, recorder: &mut Recorder) {
        if !Tracee::can_raise(info.number) {
            return recorder
                .report("a real-time signal interrupts a call, but its handler does not run");
        }
        recorder.trace_signal(self.current, info.number);

        let (thread, process) = self.thread_and_process();
        if flags.contains(SaFlags::SA_RESETHAND) {
            process.dispositions.remove(&info.number);
        }
        thread.delivery =
            Some(Delivery { info, wait_mask: thread.progress.wait_mask.unwrap_or_default() });
    }
}

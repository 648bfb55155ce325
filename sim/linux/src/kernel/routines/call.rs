//! The ways in which a call waits and ends.

use libc::EINTR;
use nix::errno::Errno;
use syscalls::Sysno;

use crate::{
    abi::{Argument as _, Fd, Id, MsgFlags, OFlag, SaFlags, SignalSet, Timespec, UserPtr},
    kernel::{
        clock::latency_of,
        file::{description::Description, interface::Direction},
        state::Kernel,
        threads::thread::{FutexKey, Precedence, Progress, Wait},
    },
    platform::Cause,
};

/// The calls whose wait ends with `EINTR` once a stopped process continues, by signal(7).
const ENDED_BY_STOP: [Sysno; 5] = [
    Sysno::epoll_wait,
    Sysno::epoll_pwait,
    Sysno::semop,
    Sysno::semtimedop,
    Sysno::rt_sigtimedwait,
];

/// The way in which an attempt at a call ends, unless it fails.
pub(crate) enum Reply {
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
pub(crate) type Outcome = Result<Reply, Errno>;
pub(crate) const OK: Outcome = Ok(Reply::Value(0));

/// Returns the outcome of a call that succeeds with a number.
pub(crate) fn value(number: impl TryInto<i64>) -> Outcome {
    number.try_into().map(Reply::Value).map_err(|_| Errno::EOVERFLOW)
}

impl Kernel {
    pub(crate) fn progress(&mut self) -> &mut Progress {
        &mut self.threads.thread().progress
    }

    /// Parks the current thread, for at most `timeout` nanoseconds from its first attempt. After that the call ends
    /// with `on_timeout`.
    pub(crate) fn wait(
        &mut self,
        wait: Wait,
        timeout: Option<u64>,
        on_timeout: Outcome,
    ) -> Outcome {
        let now = self.clock.now();
        let progress = &mut self.threads.thread().progress;
        if timeout == Some(0) || progress.deadline.is_some_and(|at| at <= now) {
            return on_timeout;
        }

        // With coarse timers, timeouts end together at a tick. That saves the wake-ups of a runtime that rounds them down.
        let tick = if matches!(wait, Wait::Sleep | Wait::Disk) { 1 } else { self.min_sleep.max(1) };

        // Only the first attempt sets the deadline, so a wake-up that changes nothing does not extend the timeout.
        if let (None, Some(timeout)) = (progress.deadline, timeout) {
            let due = now.saturating_add(timeout);
            let late = due.saturating_add(latency_of(timeout));
            let deadline = late.checked_next_multiple_of(tick).unwrap_or(late);
            progress.deadline = Some(deadline);
            progress.latency = deadline - due;
        }

        if let Some(deadline) = progress.deadline {
            self.clock.wake_at(deadline);
        }
        Ok(Reply::Park(wait))
    }

    /// Waits for a description that is not ready, unless the call must not.
    pub(crate) fn block(
        &mut self,
        description: &Description,
        direction: Direction,
        flags: MsgFlags,
    ) -> Outcome {
        // A call that cannot wait, or times out, still reports the bytes that it has moved.
        let transferred = self.progress().transferred;
        let unfinished = if transferred > 0 { value(transferred) } else { Err(Errno::EAGAIN) };
        if description.flags().contains(OFlag::O_NONBLOCK) || flags.contains(MsgFlags::MSG_DONTWAIT)
        {
            return unfinished;
        }

        // The part that has been written to a terminal may hold a key that sends a signal.
        self.apply_terminal_events();
        self.hold_first_argument();
        self.wait(Wait::Change, description.file().timeout(direction), unfinished)
    }

    /// Keeps the description of the call's first argument open until the call ends.
    pub(crate) fn hold_first_argument(&mut self) {
        let fd = Fd::from_register(self.threads.thread().tracee.call().arguments[0]);
        self.threads.thread().held = self.description(fd).ok().map(|description| (fd, description));
    }

    /// Replaces the thread's mask for as long as its call waits, unless the address is null.
    pub(crate) fn set_wait_mask(&mut self, mask: UserPtr<SignalSet>) -> Result<(), Errno> {
        self.progress().wait_mask = self.load_optional(mask)?;
        Ok(())
    }

    /// Fails the current call as one that is not supported, and reports it.
    pub(crate) fn refuse_call(&mut self) -> Outcome {
        let name = self.threads.thread().tracee.call().name();
        self.recorder.refuse(format_args!("the system call {name}"), Errno::ENOSYS)
    }

    /// Records the current call, whose result the supervisor will not see.
    pub(crate) fn record_call(&mut self) {
        let call = self.threads.thread().tracee.call();
        self.recorder.record_call(self.threads.thread_id(), self.clock.now(), &call, 0);
        self.trace_result(self.threads.thread_id(), None);
    }

    /// Ends a thread's call, unless that has ended the thread. `is_poll` is whether it has only polled.
    pub(crate) fn end_call(&mut self, id: Id, result: i64, is_poll: bool) {
        if let Some(thread) = self.threads.find_thread(id) {
            self.recorder.record_call(id, self.clock.now(), &thread.tracee.call(), result);
            self.trace_result(id, Some(result));
            self.threads.end_call(id, result, is_poll);
        }
        self.apply_terminal_events();
    }

    /// Ends the call in which a thread has waited.
    pub(crate) fn end_wait(&mut self, id: Id, result: i64) {
        self.end_call(id, result, false);
    }

    /// Wakes up to `limit` waiters, which the seed chooses, and returns their number.
    pub(crate) fn wake_futex(&mut self, futex: FutexKey, mask: u32, limit: usize) -> usize {
        let mut waiters = self.threads.futex_waiters(futex, mask);

        // A waiter's call ends here. Another attempt would park it again if the word has not changed.
        let count = waiters.len().min(limit);
        for _ in 0..count {
            let id = waiters.swap_remove(self.threads.draw_index(waiters.len()));
            self.end_wait(id, 0);

            // A report wakes only the agent. The end of a thread wakes others too.
            let wakes_agent = self.threads.existing_thread(id).precedence == Precedence::Agent;
            if !wakes_agent && !self.threads.has_current_ended() {
                self.threads.thread().end_report();
            }
        }
        count
    }

    /// Lets a signal come before the current thread's call, or end its wait. Returns whether one did.
    pub(crate) fn interrupt_call(&mut self, is_restartable: bool) -> bool {
        let Progress { parked, deadline, transferred, remaining, .. } = *self.progress();
        if parked == Some(Wait::Disk) {
            return false;
        }

        let Some(delivery) = self.threads.accept_signal(&mut self.recorder) else {
            return self.interrupt_by_stop();
        };
        let restarts =
            is_restartable && delivery.action.has_flag(SaFlags::SA_RESTART) && deadline.is_none();

        if transferred > 0 {
            // A transfer that has moved some bytes returns their number, as on Linux.
            self.end_wait(self.threads.thread_id(), transferred as i64);
        } else if parked.is_some() && !restarts {
            // Only a call that has waited can be interrupted. One that has not yet done so comes after the handler.
            let now = self.clock.now();
            let rest = self.progress().time_left(now).unwrap_or(0);
            let _ = self.store_optional(remaining, &Timespec::from_nanos(rest));
            self.end_wait(self.threads.thread_id(), -i64::from(EINTR));
        } else {
            self.threads.restart_call();
        }

        self.deliver(&delivery, Cause::Sent);
        self.apply_terminal_events();
        true
    }

    /// Returns whether the current thread has stopped, or an earlier stop ends its call.
    fn interrupt_by_stop(&mut self) -> bool {
        let thread = self.threads.thread();
        if thread.is_stopped() {
            return true;
        }

        let number = thread.tracee.call().number;
        let ends =
            thread.progress.was_stopped && ENDED_BY_STOP.iter().any(|call| *call as u64 == number);
        if ends {
            self.end_wait(self.threads.thread_id(), -i64::from(EINTR));
        }
        ends
    }
}

//! A timerfd. It only counts its expiries, which a reader or a poll then finds.

use std::{cell::RefCell, rc::Rc};

use libc::clockid_t;
use nix::errno::Errno;
use zerocopy::IntoBytes as _;

use super::interface::{Context, File};
use crate::{
    abi::{EpollFlags, SignalSet},
    kernel::{
        clock::{Clock, Schedule, Timer},
        fs::status::Status,
        readiness::FileReadiness,
    },
};

pub(crate) struct TimerFd {
    clock_id: clockid_t,
    timer: Rc<RefCell<Timer>>,
    /// The number of the timer's expiries that have been read or discarded.
    taken: u64,
}

impl TimerFd {
    pub(crate) fn new(clock: &mut Clock, clock_id: clockid_t) -> Self {
        Self { clock_id, timer: clock.create_timer(), taken: 0 }
    }

    pub(crate) fn clock_id(&self) -> clockid_t {
        self.clock_id
    }

    pub(crate) fn timer(&self) -> Timer {
        *self.timer.borrow()
    }

    /// Discards its expiries, sets its timer, and returns the previous one.
    pub(crate) fn arm(&mut self, clock: &mut Clock, schedule: Schedule) -> Timer {
        self.taken = self.timer().expiries();
        self.timer.borrow_mut().arm(clock, schedule)
    }
}

impl File for TimerFd {
    fn is_seekable(&self) -> bool {
        false
    }

    fn status(&self, number: u64) -> Result<Status, Errno> {
        Ok(Status::anonymous(number))
    }

    fn anonymous_name(&self) -> Option<&'static str> {
        Some("[timerfd]")
    }

    fn readiness(&self, _: SignalSet) -> FileReadiness {
        let expiries = self.timer().expiries();
        FileReadiness::new(expiries).with(EpollFlags::EPOLLIN, expiries > self.taken)
    }

    fn read(&mut self, _: &mut Context<'_>, _: u64, limit: usize) -> Result<Vec<u8>, Errno> {
        if limit < size_of::<u64>() {
            return Err(Errno::EINVAL);
        }

        let count = self.timer().expiries() - self.taken;
        self.taken += count;
        if count == 0 { Err(Errno::EAGAIN) } else { Ok(count.as_bytes().to_vec()) }
    }
}

//! Futexes, within a process and on shared mappings.

use libc::*;
use nix::errno::Errno;

use super::{
    memory::Unit,
    state::{FutexKey, Id, Outcome, State, Supervisor, Wait, value},
};

impl Supervisor {
    /// Identifies the futex at an address. Processes may map a shared one at different addresses, so its backing names
    /// it.
    fn futex_key(&mut self, address: u64, operation: c_int) -> FutexKey {
        let id = self.process_id();
        let may_be_shared = operation & FUTEX_PRIVATE_FLAG == 0;

        // A later mapping hides an earlier one.
        let ranges = &self.process().shared;
        match ranges.iter().rfind(|range| may_be_shared && range.addresses.contains(&address)) {
            Some(range) => {
                FutexKey::Shared(range.backing, address - range.addresses.start + range.offset)
            }
            None => FutexKey::Private(id, address),
        }
    }

    /// Handles `futex`. The operation decides what the arguments mean: `expected` is also the number of waiters to
    /// wake, `timeout` the number to requeue, and `last` a mask or the value that a requeue compares.
    pub(super) fn futex(
        &mut self,
        [address, operation, expected, timeout, _, last]: [u64; 6],
    ) -> Outcome {
        let operation = operation as c_int;
        let key = self.futex_key(address, operation);
        let count = expected as u32 as usize;

        match operation & FUTEX_CMD_MASK {
            FUTEX_WAIT => {
                let timeout = self.load_time(timeout, Unit::Nanoseconds)?;
                let wait = Wait::Futex { key, bits: u32::MAX };
                self.wait_on_futex(address, expected as i32, wait, timeout)
            }
            FUTEX_WAIT_BITSET => {
                // This operation's timeout is a time on a clock, rather than a duration.
                let is_monotonic = operation & FUTEX_CLOCK_REALTIME == 0;
                let now = self.clock(if is_monotonic { CLOCK_MONOTONIC } else { CLOCK_REALTIME });
                let deadline = self.load_time(timeout, Unit::Nanoseconds)?;
                let timeout = deadline.map(|at| at.saturating_sub(now));

                let wait = Wait::Futex { key, bits: last as u32 };
                self.wait_on_futex(address, expected as i32, wait, timeout)
            }
            FUTEX_WAKE => value(self.wake_futex(key, u32::MAX, count)),
            FUTEX_WAKE_BITSET => value(self.wake_futex(key, last as u32, count)),
            FUTEX_CMP_REQUEUE if self.load_int(address)? != last as i32 => Err(Errno::EAGAIN),
            // A waiter must expect a spurious wake-up, so those that would move to the second futex are woken too.
            FUTEX_REQUEUE | FUTEX_CMP_REQUEUE => {
                value(self.wake_futex(key, u32::MAX, count + timeout as u32 as usize))
            }
            command => self.refuse(format_args!("the futex operation {command}"), Errno::ENOSYS),
        }
    }

    fn wait_on_futex(
        &mut self,
        address: u64,
        expected: i32,
        wait: Wait,
        timeout: Option<u64>,
    ) -> Outcome {
        // No other thread runs between the comparison and the parking, so no wake-up is lost.
        if self.load_int(address)? != expected {
            return Err(Errno::EAGAIN);
        }
        self.wait(wait, timeout, Err(Errno::ETIMEDOUT))
    }

    /// Wakes up to `limit` waiters, which the seed chooses, and returns their number.
    pub(super) fn wake_futex(&mut self, futex: FutexKey, mask: u32, limit: usize) -> usize {
        let waits = |state| matches!(state, State::Parked(Wait::Futex { key, bits }) if key == futex && bits & mask != 0);
        let mut waiters: Vec<Id> = self
            .threads
            .iter()
            .filter(|(_, thread)| waits(thread.state))
            .map(|(id, _)| *id)
            .collect();

        // A waiter's call is finished here. Another attempt would park it again if the word has not changed.
        let count = waiters.len().min(limit);
        for _ in 0..count {
            let id = waiters.swap_remove(self.choices.random_range(0..waiters.len()));
            self.finish(id, 0);
        }
        count
    }
}

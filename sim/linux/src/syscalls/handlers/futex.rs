//! Futexes, within a process and on shared mappings.

use libc::{
    CLOCK_MONOTONIC, CLOCK_REALTIME, FUTEX_CLOCK_REALTIME, FUTEX_CMD_MASK, FUTEX_CMP_REQUEUE,
    FUTEX_PRIVATE_FLAG, FUTEX_REQUEUE, FUTEX_WAIT, FUTEX_WAIT_BITSET, FUTEX_WAKE,
    FUTEX_WAKE_BITSET, c_int,
};
use nix::errno::Errno;

use crate::{
    abi::{RobustList, Timespec, UserPtr, Variadic},
    kernel::{
        routines::call::{OK, Outcome, value},
        state::Kernel,
        threads::thread::{FutexKey, Wait},
    },
};

/// The operation decides what the arguments mean: `expected` is also the number of waiters to wake, `timeout` the
/// number to requeue, and `last` a mask or the value that a requeue compares.
pub(crate) fn futex(
    kernel: &mut Kernel,
    word: UserPtr<u32>,
    operation: c_int,
    expected: u32,
    timeout: Variadic,
    _second_word: UserPtr<u32>,
    last: u32,
) -> Outcome {
    let key = key_of(kernel, word.address(), operation);
    let count = expected as usize;

    match operation & FUTEX_CMD_MASK {
        _ if !word.address().is_multiple_of(4) => Err(Errno::EINVAL),
        FUTEX_WAIT_BITSET | FUTEX_WAKE_BITSET if last == 0 => Err(Errno::EINVAL),
        FUTEX_WAIT => {
            let timeout = kernel.load_time(timeout.get::<UserPtr<Timespec>>())?;
            wait_if_equal(kernel, word, expected, Wait::Futex { key, bits: u32::MAX }, timeout)
        }
        FUTEX_WAIT_BITSET => {
            // This operation's timeout is a time on a clock, rather than a duration.
            let is_monotonic = operation & FUTEX_CLOCK_REALTIME == 0;
            let clock = if is_monotonic { CLOCK_MONOTONIC } else { CLOCK_REALTIME };
            let deadline = kernel.load_time(timeout.get::<UserPtr<Timespec>>())?;
            let timeout = deadline.map(|time| kernel.clock.timeout_until(clock, time));

            wait_if_equal(kernel, word, expected, Wait::Futex { key, bits: last }, timeout)
        }
        FUTEX_WAKE => value(kernel.wake_futex(key, u32::MAX, count)),
        FUTEX_WAKE_BITSET => value(kernel.wake_futex(key, last, count)),
        FUTEX_CMP_REQUEUE if kernel.load(word)? != last => Err(Errno::EAGAIN),
        // A waiter must expect a spurious wake-up, so those that would move to the second futex are woken too.
        FUTEX_REQUEUE | FUTEX_CMP_REQUEUE => {
            value(kernel.wake_futex(key, u32::MAX, count + timeout.get::<u32>() as usize))
        }
        command => {
            kernel.recorder.refuse(format_args!("the futex operation {command}"), Errno::ENOSYS)
        }
    }
}

fn key_of(kernel: &Kernel, address: u64, operation: c_int) -> FutexKey {
    let process = kernel.threads.process_id();
    if operation & FUTEX_PRIVATE_FLAG == 0 {
        kernel.shared_futex(process, address)
    } else {
        FutexKey::Private { process, address }
    }
}

pub(crate) fn set_robust_list(
    kernel: &mut Kernel,
    list: UserPtr<RobustList>,
    length: usize,
) -> Outcome {
    if length != size_of::<RobustList>() {
        return Err(Errno::EINVAL);
    }
    kernel.threads.thread().robust_list = list;
    OK
}

fn wait_if_equal(
    kernel: &mut Kernel,
    word: UserPtr<u32>,
    expected: u32,
    wait: Wait,
    timeout: Option<u64>,
) -> Outcome {
    // No other thread runs between the comparison and the parking, so no wake-up is lost.
    if kernel.load(word)? != expected {
        return Err(Errno::EAGAIN);
    }
    kernel.wait(wait, timeout, Err(Errno::ETIMEDOUT))
}

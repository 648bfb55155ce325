//! The goroutines of a stopped process, from its memory alone.
//!
//! The first fields of `g` in Go's package `runtime` are the same in each version. The later ones are found by their values.

use std::ops::Range;

use super::{live_thread::LiveThread, ptrace::RealThread};
use crate::code::FrameRegisters;

/// The words of a `g`: the bounds of its stack, its thread, and its saved registers, of which the third points to itself.
const STACK_START: usize = 0;
const STACK_END: usize = 1;
const THREAD: usize = 6;
const SAVED_STACK: usize = 7;
const SAVED_INSTRUCTION: usize = 8;
const ITSELF: usize = 9;
/// The words among which Go 1.11 to 1.26 have `stktopsp`, which is this far below the end of the stack.
const OUTERMOST_FRAME: Range<usize> = 15..19;
const OUTERMOST_FRAME_BYTES: u64 = 32;
/// The distances from that word to the status and to the id.
const TO_STATUS: usize = 2;
const TO_ID: usize = 3;
const WORDS: usize = OUTERMOST_FRAME.end + TO_ID;

/// The statuses of a goroutine that has no thread.
const RUNNABLE: u32 = 1;
const WAITING: u32 = 4;
/// The number of the first words of a thread's `m`, among which each version has its current goroutine.
const THREAD_WORDS: usize = 32;
/// The number of goroutines that a listing reads. Each costs the unwinding of a stack.
const MAX_LISTED: u64 = 1_000;

#[derive(Clone)]
pub(super) struct Goroutine {
    /// The part of its `g` that each of its functions reads.
    pub(super) header: Range<u64>,
    pub(super) stack: Range<u64>,
    pub(super) id: u64,
    status: u32,
    thread: u64,
    /// The registers with which it has left its stack, unless it is on that.
    pub(super) saved: Option<FrameRegisters>,
}

impl Goroutine {
    fn at(memory: RealThread, address: u64) -> Option<Self> {
        let words: [u64; WORDS] = memory.read_value(address).ok()?;
        let outermost = words[STACK_END].checked_sub(OUTERMOST_FRAME_BYTES)?;
        let index = OUTERMOST_FRAME.clone().rfind(|index| words[*index] == outermost)?;

        let saved = FrameRegisters {
            instruction: words[SAVED_INSTRUCTION],
            stack: words[SAVED_STACK],
            frame: 0,
        };
        (words[ITSELF] == address).then(|| Self {
            header: address..address + size_of_val(&words) as u64,
            stack: words[STACK_START]..words[STACK_END],
            id: words[index + TO_ID],
            status: words[index + TO_STATUS] as u32,
            thread: words[THREAD],
            saved: (saved.stack != 0).then_some(saved),
        })
    }

    /// Returns the goroutine that a thread runs, or for which it runs the scheduler or the handler of a signal.
    pub(super) fn of(thread: &LiveThread) -> Option<Self> {
        let memory = thread.thread;
        let current: u64 = memory.read_value(thread.registers.fs_base.checked_sub(8)?).ok()?;
        let owner = memory.read_value::<[u64; THREAD + 1]>(current).ok()?[THREAD];

        // Those of the scheduler and of signals have no id.
        let candidates: [u64; THREAD_WORDS] = memory.read_value(owner).ok()?;
        let goroutines = candidates.into_iter().filter_map(|address| Self::at(memory, address));
        goroutines.into_iter().find(|goroutine| goroutine.thread == owner && goroutine.id != 0)
    }

    /// Returns the goroutines that have no thread, if the variable at this address is the slice of all.
    pub(super) fn parked(memory: RealThread, variable: u64) -> Option<Vec<Self>> {
        let [start, length, capacity]: [u64; 3] = memory.read_value(variable).ok()?;
        let element = |index: u64| {
            Self::at(memory, memory.read_value(start.checked_add(index.checked_mul(8)?)?).ok()?)
        };
        element(0).filter(|_| (1..=capacity).contains(&length))?;

        let all = (length.saturating_sub(MAX_LISTED)..length).filter_map(element);
        Some(all.filter(|goroutine| [RUNNABLE, WAITING].contains(&goroutine.status)).collect())
    }
}

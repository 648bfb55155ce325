//! The heads of loops that make no system call, and whose state does not repeat.
//!
//! A tick finds such a loop in a round that depends on real time. Its *head* does not: that is its PAUSE, or else the least instruction of its
//! outermost frame. A breakpoint there counts the rounds in the next attempt at the run.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use super::{
    breakpoints::{INT3, Patch, apply_all},
    ptrace::{RealThread, Stop},
    spin::{next_stores, step},
};
use crate::supervision::wait_loop::LoopHead;

/// The number of visits that shows an instruction to be part of a loop, and not of a rare path.
const MIN_VISITS: u32 = 4;
/// The steps of a search, and its most if the outermost instruction has not had those visits.
const MIN_STEPS: usize = 20_000;
const MAX_STEPS: usize = 200_000;
/// The steps within which a wait writes all the addresses that it ever does.
const PROGRESS_STEPS: usize = 3_000;
const MAX_FRAME_BYTES: u64 = 16 << 10;

/// A question about the loop of a thread that has made no call for long.
#[derive(Clone, Copy, Hash)]
pub(crate) enum Inquiry {
    Progress,
    Head,
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Finding {
    /// It keeps writing new addresses, which a wait rarely does.
    Progress,
    Head(LoopHead),
}

impl Inquiry {
    /// Steps the thread to answer it. The error is a stop that has ended that, such as a call.
    pub(super) fn answer(self, thread: RealThread) -> Result<Option<Finding>, Stop> {
        Ok(match self {
            Self::Progress => has_progress(thread)?.then_some(Finding::Progress),
            Self::Head => find_head(thread)?.map(Finding::Head),
        })
    }
}

/// The number of visits of each instruction, by its stack pointer and its address. The outermost frame comes first.
#[derive(Default)]
struct Visits(BTreeMap<(Reverse<u64>, u64), u32>);

impl Visits {
    fn add(&mut self, thread: RealThread, steps: usize) -> Result<(), Stop> {
        let mut registers = thread.registers();
        for _ in 0..steps {
            registers = step(thread, &registers)?;
            *self.0.entry((Reverse(registers.rsp), registers.rip)).or_default() += 1;
        }
        Ok(())
    }

    fn heads(&self, thread: RealThread) -> impl Iterator<Item = LoopHead> {
        let recurring = self.0.iter().filter(|(_, visits)| **visits >= MIN_VISITS);
        recurring.filter_map(move |(&(_, address), _)| {
            Some(LoopHead { address, code: thread.read_value(address).ok()? })
        })
    }
}

fn has_progress(thread: RealThread) -> Result<bool, Stop> {
    let mut written = BTreeSet::new();
    let mut registers = thread.registers();
    for number in 0..2 * PROGRESS_STEPS {
        for store in next_stores(thread, registers).unwrap_or_default() {
            // Each path through a loop has stack frames of its own.
            let is_on_stack = store.start.abs_diff(registers.rsp) < MAX_FRAME_BYTES;
            if !is_on_stack && written.insert(store.start) && number >= PROGRESS_STEPS {
                return Ok(true);
            }
        }
        registers = step(thread, &registers)?;
    }
    Ok(false)
}

/// Returns the head of the thread's loop, if it is in one.
fn find_head(thread: RealThread) -> Result<Option<LoopHead>, Stop> {
    let mut visits = Visits::default();
    for _ in 0..MAX_STEPS / MIN_STEPS {
        visits.add(thread, MIN_STEPS)?;
        if visits.0.first_key_value().is_some_and(|(_, visits)| *visits >= MIN_VISITS) {
            break;
        }
    }

    let pause = visits.heads(thread).find(|head| head.is_pause());
    Ok(pause.or_else(|| visits.heads(thread).next()))
}

/// Puts a breakpoint on each head whose code the process has, unless one is there. Returns the patches that remove them.
pub(super) fn arm(thread: RealThread, heads: &[LoopHead]) -> Vec<Patch> {
    let mut removals = Vec::new();
    for &LoopHead { address, code } in heads {
        let Ok(actual) = thread.read_value::<[u8; 8]>(address) else { continue };
        let expected = code.to_le_bytes();

        // The following instructions may have the breakpoints of stalls, now or when the head was found.
        let is_equal = |(one, other): (u8, u8)| one == other || one == INT3 || other == INT3;
        if actual[0] != INT3 && actual.into_iter().zip(expected).all(is_equal) {
            apply_all(thread, &[Patch { address, from: actual[0], to: INT3 }]);
            removals.push(Patch { address, from: INT3, to: actual[0] });
        }
    }
    removals
}

//! The places that one thread has passed. The counts identify its stalls, so that a list can repeat them.

use std::collections::BTreeMap;

use super::odds::EpochCounts;
use crate::{platform::DebugRegisters, supervision::stall::Stall};

/// A call with a site, which is the context of its thread's next one.
#[derive(Clone, Copy, Default)]
pub(crate) struct SiteCall {
    pub(crate) number: u64,
    pub(crate) stack: u64,
    /// The number of the thread's calls up to this one.
    pub(crate) calls: u64,
}

/// The part that lasts as long as its thread.
#[derive(Default)]
pub(crate) struct ThreadPlaces {
    /// The site of its latest call, if it has one and has not been reported.
    pub(crate) ended_site: Option<u32>,
    /// Its latest call with a site.
    pub(crate) last_site: Option<SiteCall>,
    /// Whether its own code has run since its latest call.
    pub(crate) has_run: bool,
    pub(crate) debug_registers: DebugRegisters,
    /// The stall at its latest line, until the thread has released its interpreter's lock for that.
    pub(crate) due_stall: Option<Stall>,
    pub(crate) passes: Passes,
}

impl ThreadPlaces {
    /// Drops the counts of an earlier period. `calls` is the number of the thread's calls.
    pub(crate) fn enter_period(&mut self, period: u64, calls: u64) {
        if self.passes.period != period {
            self.passes = Passes { period, first_call: calls, ..Passes::default() };
            self.debug_registers = DebugRegisters::default();
        }
    }

    /// Drops all that refers to the code of the previous program.
    pub(crate) fn enter_program(&mut self) {
        self.debug_registers = DebugRegisters::default();
        self.passes.batches.clear();
        self.passes.of_breakpoints.clear();
    }
}

/// The counts of one period of drawn stalls.
#[derive(Default)]
pub(crate) struct Passes {
    pub(crate) period: u64,
    /// The number of its calls at the start of the period, and the counts since then by their names.
    pub(crate) first_call: u64,
    pub(crate) of_calls: BTreeMap<String, u64>,
    /// By the hash of a source line.
    pub(crate) of_lines: BTreeMap<u64, u64>,

    /// For each batch of breakpoints that it has met, the number of its calls from which it has missed no pass of them.
    batches: Vec<(u64, u64)>,
    /// By the address of a breakpoint: its batch, and the count.
    of_breakpoints: BTreeMap<u64, (u64, u64)>,

    /// The number of its calls when its debug registers were set, and the count for each.
    pub(crate) generated_since: u64,
    pub(crate) of_generated: [u64; 4],
    /// The cost of the passes that they have left, and the highest stack pointer among those so far.
    pub(crate) generated_budget: u64,
    pub(crate) outermost_frame: u64,
    /// Whether it has stalled in an interpreter, and has yet to wait for the lock that it then hands over.
    pub(crate) awaits_handover: bool,
    pub(crate) in_epoch: EpochCounts,
}

impl Passes {
    /// Notes that the thread leaves a call, with all breakpoints up to this batch in place. Returns whether the batch is new to it.
    pub(crate) fn meet(&mut self, batch: u64, calls: u64) -> bool {
        let is_new = self.batches.last().is_none_or(|(last, _)| *last < batch);
        if is_new {
            let is_in_order = self.batches.last().is_none_or(|(_, earlier)| *earlier <= calls);
            assert!(is_in_order, "a stall is identified by a count of calls, which must not fall");
            self.batches.push((batch, calls));
        }
        is_new
    }

    /// Counts the pass of a breakpoint. Returns the call from which the count is complete, and that count, unless there is no such call yet.
    pub(crate) fn count(&mut self, address: u64, batch: u64) -> Option<(u64, u64)> {
        let (_, after_calls) =
            self.batches.get(self.batches.partition_point(|(met, _)| *met < batch))?;
        let (counted_batch, passes) = self.of_breakpoints.entry(address).or_insert((batch, 0));
        if *counted_batch != batch {
            *counted_batch = batch;
            *passes = 0;
        }

        *passes += 1;
        Some((*after_calls, *passes))
    }
}

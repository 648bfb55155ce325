//! The stalls in generated code, which may change at any time. So its places get debug registers, and not breakpoints.

use crate::{
    kernel::state::Kernel,
    platform::DebugRegisters,
    races::{
        stalling::thread_count,
        stalls::{
            listed::ThreadCount,
            odds::{Draw, Pass, PlaceKind},
        },
        state::{Races, StallMode},
    },
    stacks::threads::Stacks,
    supervision::stall::{Occurrence, Place, Stall},
};

/// One call in this many has its stack searched for returns to generated code. A search reads three pages, which costs as much as a call.
const CALLS_PER_SEARCH: usize = 4;
/// A thread with fewer calls than this is young. A test's worker does its work then, and a runtime's threads have long been started.
const YOUNG_CALLS: u64 = 100;
/// The cost after which the debug registers of a young thread are cleared until the next epoch. It covers the linking of a lambda.
const YOUNG_BUDGET: u64 = 2_048;
/// That of an older thread, which a server has by the hundred.
const LATER_BUDGET: u64 = 96;
/// A pass within this many bytes of the outermost frame is shallow. That is about ten frames of a JVM's interpreter.
const SHALLOW_BYTES: u64 = 1_024;
/// A shallow pass costs this much of the budget, and a deep one costs one. So deep ones do not use it up before the user's code runs.
const SHALLOW_COST: u64 = 4;
/// A deep pass counts as this fraction of a new place, because the runtime makes hundreds for each of the user's.
const DEEP_WEIGHT: f64 = 1.0 / 256.0;
/// The number of draws with which a thread tries to fill its four debug registers. Most returns are to the same few addresses.
const REGISTER_DRAWS: usize = 16;
/// The key under which a thread counts the generated code that it passes.
const GENERATED_CODE: u64 = 0;

/// Returns the first distinct addresses that fit.
fn debug_registers(addresses: impl Iterator<Item = u64>) -> DebugRegisters {
    let mut registers = DebugRegisters::default();
    for address in addresses {
        if let Some(register) =
            registers.iter_mut().find(|register| [0, address].contains(register))
        {
            *register = address;
        }
    }
    registers
}

impl Races {
    /// Gives the current thread the debug registers of the stalls that the list has for it.
    pub(super) fn arm_listed_returns(&mut self, kernel: &Kernel) {
        let awaited = self.listed.awaited(thread_count(&kernel.threads));
        let addresses = awaited.filter_map(|place| match place {
            Place::Generated { address, .. } => Some(*address),
            Place::Call(_) | Place::Instruction { .. } | Place::Line { .. } => None,
        });
        self.tasks.places(kernel.threads.thread_id()).debug_registers = debug_registers(addresses);
    }

    /// Draws the debug registers of the current thread, once for each batch of breakpoints.
    pub(super) fn arm_drawn_returns(&mut self, kernel: &mut Kernel) {
        let (places, mut breakpoints) = self.tasks.current(&kernel.threads);
        let thread = kernel.threads.thread();
        let odds = &mut self.odds;
        if !breakpoints.generated.is_empty() && odds.draw_index(CALLS_PER_SEARCH) == 0 {
            breakpoints.learn_returns(&thread.tracee, odds);
        }

        let is_new_batch = places.passes.meet(breakpoints.batch, thread.calls);
        if !is_new_batch || breakpoints.returns.is_empty() || odds.spares(&places.passes.in_epoch) {
            return;
        }

        if !std::mem::replace(&mut self.has_tried_debug_registers, true)
            && !thread.tracee.has_debug_registers()
        {
            kernel.recorder.report(
                "this host has no hardware breakpoints, so no thread stalls in generated code",
            );
        }
        let drawn = (0..REGISTER_DRAWS)
            .map(|_| breakpoints.returns[odds.draw_index(breakpoints.returns.len())]);
        places.debug_registers = debug_registers(drawn);
        places.passes.generated_budget = if thread.calls < YOUNG_CALLS
            || odds.strategy.is_dense() && places.passes.in_epoch.parent_epoch == odds.epoch
        {
            YOUNG_BUDGET
        } else {
            LATER_BUDGET
        };
        places.passes.outermost_frame = 0;
        places.passes.generated_since = thread.calls;
        places.passes.of_generated = Default::default();
    }

    /// Handles the stop of the current thread at the address in one of its debug registers. Returns whether it stalls.
    pub(crate) fn pass_generated(
        &mut self,
        kernel: &mut Kernel,
        stacks: &Stacks,
        address: u64,
    ) -> bool {
        let counts = thread_count(&kernel.threads);
        let is_here = |place: &Place| matches!(place, Place::Generated { address: own, .. } if *own == address);
        let stall = match self.mode {
            StallMode::Drawn => self.draw_in_generated(kernel, counts, address),
            StallMode::Listed | StallMode::Choosing(_) => self.listed.pass(counts, is_here),
        };
        let Some(stall) = stall else { return false };

        if let Place::Generated { steps: steps @ 1.., .. } = stall.place {
            kernel.threads.thread().tracee.step_in_generated_code(steps);
        }
        self.stall(kernel, stacks, stall);
        true
    }

    fn draw_in_generated(
        &mut self,
        kernel: &mut Kernel,
        counts: ThreadCount,
        address: u64,
    ) -> Option<Stall> {
        let odds = &mut self.odds;
        let places = self.tasks.places(kernel.threads.thread_id());
        let register = places.debug_registers.iter().position(|own| *own == address)?;

        let passes = &mut places.passes;
        passes.of_generated[register] += 1;
        odds.count_passes(1);

        // An interpreter returns to the same address from every method, so each pass is a new place. Those deep in the stack are
        // mostly the runtime's, as it loads and links classes.
        let stack = kernel.threads.thread().tracee.call().stack;
        passes.outermost_frame = passes.outermost_frame.max(stack);
        let is_shallow = passes.outermost_frame - stack < SHALLOW_BYTES;
        let weight = if is_shallow { 1.0 } else { DEEP_WEIGHT };

        passes.generated_budget =
            passes.generated_budget.saturating_sub(if is_shallow { SHALLOW_COST } else { 1 });
        if passes.generated_budget == 0 {
            places.debug_registers = DebugRegisters::default();
        }

        let passed = Pass {
            address,
            number: passes.of_generated[register],
            weight,
            code: GENERATED_CODE,
            kind: PlaceKind::Generated,
            goroutine: None,
        };
        let Draw { length_us, steps } = odds.draw_at_place(&mut passes.in_epoch, &passed)?;
        odds.count_passes(steps);

        Some(Stall {
            thread: Some(counts.number),
            place: Place::Generated { address, steps },
            after_calls: passes.generated_since,
            pass: Occurrence::Nth(passes.of_generated[register]),
            length_us,
        })
    }
}

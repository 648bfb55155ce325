//! The breakpoints of the thread whose turn it is, and its stalls.

use zerocopy::IntoBytes as _;

use crate::{
    linux::{
        abi::Call,
        kernel::{
            state::Kernel,
            threads::stalls::{
                listed::Runner,
                passes::{EndedCall, Passes},
            },
        },
        platform::DebugRegisters,
    },
    supervision::stall::{Place, START, Stall},
};

/// One call in this many has its stack searched for returns to generated code.
const CALLS_PER_SEARCH: usize = 4;
/// The number of passes after which a thread's debug registers are cleared until the next epoch.
const MAX_GENERATED_PASSES: u64 = 96;
/// The number of steps after a return to generated code is below a power of two, up to this one.
const MAX_STEP_DOUBLINGS: usize = 8;
/// The key under which a thread counts the generated code that it passes.
const GENERATED_CODE: u64 = 0;

/// What a thread does at an `int3`.
#[derive(PartialEq)]
pub(super) enum Passage {
    GoesOn,
    Stalls,
    /// The instruction is the program's own.
    Faults,
}

impl Kernel {
    fn runner(&mut self) -> Runner {
        let number = (self.threads.thread_id() - self.threads.first_id()).into();
        Runner { number, calls: self.threads.thread().position.calls }
    }

    /// Drops the breakpoints and the counts of an earlier period.
    fn enter_period(&mut self) {
        let (thread, process, stalls) = self.threads.with_stalls();
        process.breakpoints.borrow_mut().enter_period(&thread.tracee, stalls.period);

        let position = &mut thread.position;
        if position.passes.period != stalls.period {
            position.passes = Passes::new(stalls.period, position.calls);
            position.debug_registers = DebugRegisters::default();
        }
    }

    /// Stalls the current thread, if it has just ended a call after which it should. Returns whether it has.
    pub(super) fn stall_after_call(&mut self) -> bool {
        let Some(ended) = self.threads.thread().position.ended_call.take() else { return false };
        if !self.threads.stalls.are_drawn && self.threads.stalls.listed.is_empty() {
            return false;
        }

        let name = match ended {
            EndedCall::Start => START.into(),
            EndedCall::Number(number) => Call { number, ..Call::default() }.name(),
        };
        let stall = if self.threads.stalls.are_drawn {
            self.draw_after_call(name)
        } else {
            let runner = self.runner();
            self.threads.stalls.listed.pass(runner, |place| matches!(place, Place::Call(call) if *call == name))
        };
        stall.map(|stall| self.stall(stall)).is_some()
    }

    fn draw_after_call(&mut self, name: String) -> Option<Stall> {
        self.enter_period();
        let runner = self.runner();
        let is_alone = self.threads.is_alone();
        let (thread, _, stalls) = self.threads.with_stalls();
        stalls.odds.count_call();

        let passes = &mut thread.position.passes;
        let pass = passes.of_calls.entry(name.clone()).or_default();
        *pass += 1;

        let is_wanted = stalls.odds.has_call_stalls || !stalls.has_breakpoints || !self.recorder.is_command();
        if is_alone || !is_wanted {
            return None;
        }
        Some(Stall {
            length_us: stalls.odds.draw_after_call(&thread.tracee.call())?,
            thread: Some(runner.number),
            place: Place::Call(name),
            after_calls: passes.first_call,
            pass: *pass,
        })
    }

    /// Arms the breakpoints with which the current thread runs.
    pub(super) fn prepare_breakpoints(&mut self) {
        self.enter_period();
        if !self.threads.stalls.has_breakpoints {
            return;
        }
        if !self.threads.stalls.are_drawn {
            return self.arm_listed();
        }

        // The real kernel has yet to make a call that passes, and that may change the mappings.
        let thread = self.threads.thread();
        let has_run = std::mem::replace(&mut thread.position.has_run, true);
        if !has_run && !thread.is_calling() && self.threads.shares_memory() {
            self.arm_drawn();
        }
    }

    fn arm_listed(&mut self) {
        let runner = self.runner();
        let (thread, process, stalls) = self.threads.with_stalls();
        let mut breakpoints = process.breakpoints.borrow_mut();
        thread.position.has_run = true;

        let awaited = || stalls.listed.awaited(runner);
        if !thread.is_calling() && awaited().any(|place| matches!(place, Place::Instruction { .. })) {
            breakpoints.refresh(&thread.tracee, &process.memory.program().executable);
        }
        breakpoints.arm_only(&thread.tracee, awaited());

        let mut addresses = Vec::new();
        for place in awaited() {
            if let Place::Generated { address, .. } = place
                && !addresses.contains(address)
            {
                addresses.push(*address);
            }
        }
        thread.position.debug_registers = std::array::from_fn(|index| addresses.get(index).copied().unwrap_or(0));
    }

    fn arm_drawn(&mut self) {
        let (thread, process, stalls) = self.threads.with_stalls();
        let odds = &mut stalls.odds;
        let mut breakpoints = process.breakpoints.borrow_mut();
        breakpoints.renew(&thread.tracee, &process.memory.program().executable, odds);

        if !breakpoints.generated.is_empty() && odds.draw_index(CALLS_PER_SEARCH) == 0 {
            breakpoints.learn_returns(&thread.tracee, odds);
        }

        let position = &mut thread.position;
        if !position.passes.meet(breakpoints.batch, position.calls) || breakpoints.returns.is_empty() {
            return;
        }

        if !std::mem::replace(&mut stalls.has_tried_debug_registers, true) && !thread.tracee.has_debug_registers() {
            self.recorder.report("this host has no hardware breakpoints, so no thread stalls in generated code");
        }
        position.debug_registers = DebugRegisters::default();
        for register in 0..position.debug_registers.len() {
            let address = breakpoints.returns[odds.draw_index(breakpoints.returns.len())];
            if !position.debug_registers.contains(&address) {
                position.debug_registers[register] = address;
            }
        }
        position.passes.generated_since = position.calls;
        position.passes.of_generated = Default::default();
    }

    /// Handles an `int3` that the current thread has executed.
    pub(super) fn pass_breakpoint(&mut self, address: u64) -> Passage {
        let runner = self.runner();
        let (thread, process, stalls) = self.threads.with_stalls();
        if process.breakpoints.borrow().original(address).is_none() {
            return Passage::Faults;
        }
        thread.tracee.rewind_breakpoint();
        thread.position.at_breakpoint = Some(address);

        let stall = if stalls.are_drawn {
            self.draw_at_breakpoint(runner, address)
        } else {
            let breakpoints = process.breakpoints.borrow();
            stalls.listed.pass(runner, |place| breakpoints.is_at(place, address))
        };
        stall.map(|stall| self.stall(stall)).map_or(Passage::GoesOn, |()| Passage::Stalls)
    }

    fn draw_at_breakpoint(&mut self, runner: Runner, address: u64) -> Option<Stall> {
        let is_alone = self.threads.is_alone();
        let (thread, process, stalls) = self.threads.with_stalls();
        let odds = &mut stalls.odds;
        let mut breakpoints = process.breakpoints.borrow_mut();
        let breakpoint = breakpoints.drawn_at(address)?;
        breakpoint.passes += 1;
        odds.count_passes(1);

        let passes = &mut thread.position.passes;
        let counted = passes.count(address, breakpoint.batch).filter(|_| !is_alone);
        let stall = counted.and_then(|(after_calls, pass)| {
            let length_us = match breakpoint.first_stall_us.filter(|_| odds.has_queues) {
                Some(length_us) => passes.share.take(length_us),
                None => odds.draw_at_instruction(&mut passes.share, breakpoint.code(), 1.0 / breakpoint.passes as f64)?,
            };
            breakpoint.first_stall_us.get_or_insert(length_us);
            Some(Stall { thread: Some(runner.number), place: breakpoint.place(), after_calls, pass, length_us })
        });

        breakpoints.retire_if_spent(&thread.tracee, address);
        stall
    }

    /// Handles the stop of the current thread at the address in one of its debug registers. Returns whether it stalls.
    pub(super) fn pass_generated(&mut self, address: u64) -> bool {
        let runner = self.runner();
        let stall = if self.threads.stalls.are_drawn {
            self.draw_in_generated(runner, address)
        } else {
            let is_here = |place: &Place| matches!(place, Place::Generated { address: own, .. } if *own == address);
            self.threads.stalls.listed.pass(runner, is_here)
        };
        let Some(stall) = stall else { return false };

        if let Place::Generated { steps: steps @ 1.., .. } = stall.place {
            self.threads.thread().tracee.step_in_generated_code(steps);
        }
        self.stall(stall);
        true
    }

    fn draw_in_generated(&mut self, runner: Runner, address: u64) -> Option<Stall> {
        let (thread, _, stalls) = self.threads.with_stalls();
        let odds = &mut stalls.odds;
        let position = &mut thread.position;
        let register = position.debug_registers.iter().position(|own| *own == address)?;

        let passes = &mut position.passes;
        passes.of_generated[register] += 1;
        odds.count_passes(1);
        if passes.of_generated.iter().sum::<u64>() == MAX_GENERATED_PASSES {
            position.debug_registers = DebugRegisters::default();
        }

        // An interpreter returns to the same address from every method, so each pass is a new place.
        let length_us = odds.draw_at_instruction(&mut passes.share, GENERATED_CODE, 1.0)?;
        let doublings = odds.draw_index(MAX_STEP_DOUBLINGS + 1);
        let steps = odds.draw_index(1 << doublings) as u64;
        odds.count_passes(steps);

        Some(Stall {
            thread: Some(runner.number),
            place: Place::Generated { address, steps },
            after_calls: passes.generated_since,
            pass: passes.of_generated[register],
            length_us,
        })
    }

    fn stall(&mut self, stall: Stall) {
        let length = stall.length_us * 1_000;
        let instruction = self.threads.thread().tracee.call().instruction;
        self.recorder.hash([instruction, length].as_bytes());

        self.trace_stall(&stall);
        self.recorder.record_stall(stall);
        self.threads.stall(&mut self.clock, length);
    }
}

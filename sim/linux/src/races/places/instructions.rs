//! The breakpoints of the thread whose turn it is, and its stalls.

use std::time::Duration;

use zerocopy::IntoBytes as _;

use crate::{
    abi::Call,
    code::PointKind,
    kernel::{state::Kernel, threads::thread::Precedence},
    platform::DebugRegisters,
    races::{
        stalls::{
            breakpoints::Breakpoint,
            delays::{Delays, Moment},
            listed::ThreadCount,
            odds::{Draw, Pass, PlaceKind, max_stall_ns},
            passes::EndedCall,
        },
        watch::Watch,
    },
    supervision::stall::{Occurrence, Place, START, Stall},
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

/// What a thread does at an `int3`, or at the call of a tracer.
#[derive(PartialEq)]
pub(crate) enum Passage {
    GoesOn,
    Stalls,
    /// It is the program's own.
    IsOther,
}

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

impl Kernel {
    fn thread_count(&mut self) -> ThreadCount {
        let number = (self.threads.thread_id() - self.threads.first_id()).into();
        ThreadCount { number, calls: self.threads.thread().position.calls }
    }

    /// Drops the breakpoints and the counts of an earlier period.
    fn enter_period(&mut self) {
        let (thread, process, stalls) = self.threads.with_stalls();
        process.breakpoints.borrow_mut().enter_period(&thread.tracee, stalls.period);
        thread.position.enter_period(stalls.period);
    }

    /// Stalls the current thread, if it has just ended a call after which it should. Returns whether it has.
    pub(crate) fn stall_after_call(&mut self) -> bool {
        let Some(ended) = self.threads.thread().position.ended_call.take() else { return false };
        if self.threads.thread().precedence == Precedence::Agent {
            return false;
        }
        if self.stall_at_call_site() {
            return true;
        }
        if self.threads.stalls.has_sample() && !self.threads.stalls.are_drawn {
            // The calls begin new epochs, whose breakpoints move toward the code that runs.
            self.threads.stalls.odds.count_call();
        }
        let stalls = &self.threads.stalls;
        if !stalls.are_drawn && stalls.listed.is_empty() && stalls.delays.is_none() {
            return false;
        }

        let (name, has_waited) = match ended {
            EndedCall::Start => (START.into(), false),
            EndedCall::Call { number, has_waited } => {
                (Call { number, ..Call::default() }.name(), has_waited)
            }
        };
        let moment = match ended {
            EndedCall::Start => Moment::Start,
            EndedCall::Call { has_waited: true, .. } => Moment::WakeUp,
            EndedCall::Call { .. } => Moment::Call,
        };
        if let Some(length_us) = self.pass_moment(moment) {
            let ThreadCount { number, calls } = self.thread_count();
            let place = Place::Call(name);
            self.delay_thread(Stall {
                thread: Some(number),
                place,
                after_calls: calls,
                pass: Occurrence::Nth(1),
                length_us,
            });
            return true;
        }

        let stall = if self.threads.stalls.are_drawn {
            self.draw_after_call(name, has_waited)
        } else {
            let counts = self.thread_count();
            self.threads
                .stalls
                .listed
                .pass(counts, |place| matches!(place, Place::Call(call) if *call == name))
        };
        stall.map(|stall| self.stall(stall)).is_some()
    }

    /// Reports the site of the call that the current thread has ended. Returns whether it stalls there.
    fn stall_at_call_site(&mut self) -> bool {
        let Some(site) = self.threads.thread().position.ended_site.take() else { return false };
        self.recorder.pass_call_site(site);

        let Some(length) = self.threads.stalls.sites.pass_call(site) else { return false };
        let number = self.threads.thread().position.last_site.unwrap_or_default().number;
        let name = Call { number, ..Call::default() }.name();
        self.stall_at_site(Place::Call(name), length);
        true
    }

    fn draw_after_call(&mut self, name: String, has_waited: bool) -> Option<Stall> {
        self.enter_period();
        let counts = self.thread_count();
        let is_alone = self.threads.is_alone();
        let (thread, process, stalls) = self.threads.with_stalls();
        stalls.odds.count_call();

        let passes = &mut thread.position.passes;
        let pass = passes.of_calls.entry(name.clone()).or_default();
        *pass += 1;

        let breakpoints = process.breakpoints.borrow();
        let is_focused = breakpoints.has_line_tracer
            || stalls.odds.strategy.prefers_managed_code && breakpoints.is_managed();
        let is_wanted = stalls.odds.strategy.has_call_stalls
            && !is_focused
            && !stalls.odds.has_exclusive_stall(self.clock.now())
            || !stalls.has_breakpoints
            || !self.recorder.is_command();
        let length_us = if has_waited && std::mem::take(&mut passes.awaits_handover) {
            stalls.odds.draw_after_handover(self.clock.now())
        } else if is_wanted && !is_alone {
            stalls.odds.draw_after_call(&thread.tracee.call())?
        } else {
            return None;
        };

        Some(Stall {
            length_us,
            thread: Some(counts.number),
            place: Place::Call(name),
            after_calls: passes.first_call,
            pass: Occurrence::Nth(*pass),
        })
    }

    /// Arms the breakpoints with which the current thread runs.
    pub(crate) fn prepare_breakpoints(&mut self) {
        self.enter_period();
        if !self.threads.stalls.has_breakpoints {
            return;
        }
        if !self.threads.stalls.has_sample() {
            return self.arm_listed();
        }

        // The lines of a traced process are its places. Its machine code is a runtime's.
        if self.threads.stalls.are_drawn
            && self.threads.process().breakpoints.borrow().has_line_tracer
        {
            return;
        }

        // The real kernel has yet to make a call that passes, and that may change the mappings.
        let thread = self.threads.thread();
        let has_run = std::mem::replace(&mut thread.position.has_run, true);
        if !has_run && !thread.is_calling() && self.threads.shares_memory() {
            self.arm_drawn();
        }
    }

    fn arm_listed(&mut self) {
        let counts = self.thread_count();
        let (thread, process, stalls) = self.threads.with_stalls();
        let mut breakpoints = process.breakpoints.borrow_mut();
        thread.position.has_run = true;

        let awaited = || stalls.listed.awaited(counts);
        if !thread.is_calling() && awaited().any(|place| matches!(place, Place::Instruction { .. }))
        {
            breakpoints.refresh(&thread.tracee, &process.memory.program().executable);
        }
        breakpoints.arm_only(&thread.tracee, awaited());

        thread.position.debug_registers =
            debug_registers(awaited().filter_map(|place| match place {
                Place::Generated { address, .. } => Some(*address),
                Place::Call(_) | Place::Instruction { .. } | Place::Line { .. } => None,
            }));
    }

    fn arm_drawn(&mut self) {
        let (thread, process, stalls) = self.threads.with_stalls();
        let odds = &mut stalls.odds;
        let mut breakpoints = process.breakpoints.borrow_mut();
        breakpoints.renew(&thread.tracee, &process.memory.program().executable, odds);

        if !stalls.are_drawn {
            return;
        }

        for gap in breakpoints.gaps.drain(..) {
            self.recorder.report_for_run(gap);
        }
        if !breakpoints.generated.is_empty() && odds.draw_index(CALLS_PER_SEARCH) == 0 {
            breakpoints.learn_returns(&thread.tracee, odds);
        }

        let position = &mut thread.position;
        let is_new_batch = position.passes.meet(breakpoints.batch, position.calls);
        if !is_new_batch || breakpoints.returns.is_empty() || odds.spares(&position.passes.in_epoch)
        {
            return;
        }

        if !std::mem::replace(&mut stalls.has_tried_debug_registers, true)
            && !thread.tracee.has_debug_registers()
        {
            self.recorder.report(
                "this host has no hardware breakpoints, so no thread stalls in generated code",
            );
        }
        let drawn = (0..REGISTER_DRAWS)
            .map(|_| breakpoints.returns[odds.draw_index(breakpoints.returns.len())]);
        position.debug_registers = debug_registers(drawn);
        position.passes.generated_budget = if position.calls < YOUNG_CALLS
            || odds.strategy.is_dense() && position.passes.in_epoch.parent_epoch == odds.epoch
        {
            YOUNG_BUDGET
        } else {
            LATER_BUDGET
        };
        position.passes.outermost_frame = 0;
        position.passes.generated_since = position.calls;
        position.passes.of_generated = Default::default();
    }

    /// Handles an `int3` that the current thread has executed.
    pub(crate) fn pass_breakpoint(&mut self, address: u64, r14: u64) -> Passage {
        let counts = self.thread_count();
        let (thread, process, stalls) = self.threads.with_stalls();
        if process.breakpoints.borrow().original(address).is_none() {
            return Passage::IsOther;
        }
        thread.tracee.rewind_breakpoint();
        thread.position.at_breakpoint = Some(address);

        if stalls.has_sample() && self.stall_at_instruction_site(address) {
            return Passage::Stalls;
        }

        let (thread, process, stalls) = self.threads.with_stalls();
        let stall = if stalls.are_drawn {
            self.draw_at_breakpoint(counts, address, r14)
        } else if stalls.has_sample() {
            let mut breakpoints = process.breakpoints.borrow_mut();
            if let Some(breakpoint) = breakpoints.drawn_at(address) {
                breakpoint.passes += 1;
                stalls.odds.count_passes(1);
            }
            breakpoints.retire_if_spent(&thread.tracee, address);
            None
        } else {
            let breakpoints = process.breakpoints.borrow();
            stalls.listed.pass(counts, |place| breakpoints.is_at(place, address))
        };
        stall.map(|stall| self.stall(stall)).map_or(Passage::GoesOn, |()| Passage::Stalls)
    }

    /// Offers a breakpoint to the choice of an instruction. Returns whether the current thread stalls there.
    fn stall_at_instruction_site(&mut self, address: u64) -> bool {
        let (_, process, stalls) = self.threads.with_stalls();
        let mut breakpoints = process.breakpoints.borrow_mut();
        // A thread that stalls in an interpreter's loop holds its lock, and so stalls all.
        let is_compiled = |it: &&mut Breakpoint| it.kind() != PointKind::Dispatch;
        let Some(breakpoint) = breakpoints.drawn_at(address).filter(is_compiled) else {
            return false;
        };

        let due = stalls.sites.pass_instruction(address, breakpoint.passes == 0, self.clock.now());
        if stalls.sites.has_chosen(address) {
            breakpoint.keep();
        }
        let Some((seed, length)) = due else { return false };
        let place = breakpoint.place();
        drop(breakpoints);

        self.recorder.pass_instruction_site(seed);
        self.stall_at_site(place, length);
        true
    }

    fn draw_at_breakpoint(&mut self, counts: ThreadCount, address: u64, r14: u64) -> Option<Stall> {
        // The requests to a server wake its threads at any time.
        let kind = self.threads.process().breakpoints.borrow_mut().drawn_at(address)?.kind();
        let now = self.clock.now();
        let is_server = !self.recorder.is_command() && kind != PointKind::Dispatch;
        let has_effect = is_server
            || self.threads.has_rival_of(self.threads.thread_id(), now + max_stall_ns(kind));

        // Each test renews the dispatches, and its runner would otherwise use up all their passes, at ten times the cost of the test.
        let is_idle = |watch: &Watch| !watch.is_in_test || self.threads.is_alone();
        let is_wasted = kind == PointKind::Dispatch && self.watch.as_ref().is_some_and(is_idle);

        let (thread, process, stalls) = self.threads.with_stalls();
        let odds = &mut stalls.odds;
        let mut breakpoints = process.breakpoints.borrow_mut();
        let breakpoint = breakpoints.drawn_at(address)?;
        breakpoint.passes += 1;
        odds.count_passes(1);
        if is_wasted {
            breakpoint.spend();
        }

        let passes = &mut thread.position.passes;
        let counted = passes
            .count(address, breakpoint.batch)
            .filter(|_| has_effect && !odds.has_exclusive_stall(now));
        let stall = counted.and_then(|(after_calls, pass)| {
            let passed = Pass {
                address,
                number: pass,
                weight: breakpoint.weight(),
                code: breakpoint.code(),
                kind: PlaceKind::Point(kind),
                goroutine: breakpoint.is_in_goroutine().then_some(r14),
            };
            let Draw { length_us, .. } = odds.draw_at_place(&mut passes.in_epoch, &passed)?;

            passes.awaits_handover |= kind == PointKind::Dispatch;
            breakpoint.prolong();
            if odds.repeats_at(address) {
                breakpoint.keep();
            }
            odds.note_stall(length_us, now);
            Some(Stall {
                thread: Some(counts.number),
                place: breakpoint.place(),
                after_calls,
                pass: Occurrence::Nth(pass),
                length_us,
            })
        });

        breakpoints.retire_if_spent(&thread.tracee, address);
        stall
    }

    /// Handles the stop of the current thread at the address in one of its debug registers. Returns whether it stalls.
    pub(crate) fn pass_generated(&mut self, address: u64) -> bool {
        let counts = self.thread_count();
        let stall = if self.threads.stalls.are_drawn {
            self.draw_in_generated(counts, address)
        } else {
            let is_here = |place: &Place| matches!(place, Place::Generated { address: own, .. } if *own == address);
            self.threads.stalls.listed.pass(counts, is_here)
        };
        let Some(stall) = stall else { return false };

        if let Place::Generated { steps: steps @ 1.., .. } = stall.place {
            self.threads.thread().tracee.step_in_generated_code(steps);
        }
        self.stall(stall);
        true
    }

    fn draw_in_generated(&mut self, counts: ThreadCount, address: u64) -> Option<Stall> {
        let (thread, _, stalls) = self.threads.with_stalls();
        let odds = &mut stalls.odds;
        let position = &mut thread.position;
        let register = position.debug_registers.iter().position(|own| *own == address)?;

        let passes = &mut position.passes;
        passes.of_generated[register] += 1;
        odds.count_passes(1);

        // An interpreter returns to the same address from every method, so each pass is a new place. Those deep in the stack are
        // mostly the runtime's, as it loads and links classes.
        let stack = thread.tracee.call().stack;
        passes.outermost_frame = passes.outermost_frame.max(stack);
        let is_shallow = passes.outermost_frame - stack < SHALLOW_BYTES;
        let weight = if is_shallow { 1.0 } else { DEEP_WEIGHT };

        passes.generated_budget =
            passes.generated_budget.saturating_sub(if is_shallow { SHALLOW_COST } else { 1 });
        if passes.generated_budget == 0 {
            position.debug_registers = DebugRegisters::default();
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

    pub(crate) fn stall(&mut self, mut stall: Stall) {
        if let Some(length_us) = self.pass_moment(Moment::Instruction) {
            return self.delay_thread(Stall { length_us, ..stall });
        }
        if let Some(delays) = &mut self.threads.stalls.delays {
            stall.length_us = delays.admit(stall.length_us, self.clock.now());
        }
        self.stall_and_record(stall);
    }

    /// Begins a stall of a delay. That of a late thread is recorded once it has its length.
    fn delay_thread(&mut self, stall: Stall) {
        if self.threads.stalls.delays.as_ref().is_some_and(Delays::is_late) {
            self.delay_at(&stall.place, stall.length_us, false);
            self.begin_hold(stall);
        } else {
            self.stall_and_record(stall);
        }
    }

    fn stall_and_record(&mut self, stall: Stall) {
        // A list repeats the run only if it reaches this very pass, in this thread, with its counts.
        let counts = self.thread_count();
        assert!(matches!(stall.pass, Occurrence::Nth(1..)), "a run records single passes");
        assert!(
            stall.thread.is_none_or(|thread| thread == counts.number),
            "it is of another thread"
        );
        assert!(stall.after_calls <= counts.calls, "its count of passes has not begun");

        let is_explained = self.threads.stalls.explanation.is_some();
        self.delay_at(&stall.place, stall.length_us, is_explained);
        self.recorder.record_stall(stall);
    }

    /// The plan already has such a stall, so it is not recorded for a list.
    fn stall_at_site(&mut self, place: Place, length: Duration) {
        self.delay_at(&place, length.as_micros() as u64, true);
    }

    fn delay_at(&mut self, place: &Place, length_us: u64, is_explained: bool) {
        let length = length_us * 1_000;
        let instruction = self.threads.thread().tracee.call().instruction;
        self.recorder.hash([instruction, length].as_bytes());

        self.record_listed_stall();
        self.trace_stall(self.threads.thread_id(), place, length_us, is_explained);
        self.note_span(self.threads.thread_id(), self.clock.now()..self.clock.now() + length, true);
        self.threads.stall(&mut self.clock, length);
    }
}

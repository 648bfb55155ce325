//! The stalls after system calls, and at the start of a thread.

use crate::{
    abi::Call,
    kernel::{
        state::Kernel,
        threads::thread::{EndedCall, Precedence},
    },
    races::{
        stalling::thread_count,
        stalls::{delays::MomentKind, listed::ThreadCount},
        state::{Races, StallMode},
    },
    stacks::threads::Stacks,
    supervision::stall::{Occurrence, Place, START, Stall},
};

impl Races {
    /// Stalls the current thread, if it has just ended a call after which it should. Returns whether it has.
    pub(crate) fn stall_after_call(&mut self, kernel: &mut Kernel, stacks: &Stacks) -> bool {
        let thread = kernel.threads.thread();
        let Some(ended) = thread.ended_call.take() else { return false };
        if thread.precedence == Precedence::Agent {
            return false;
        }
        if self.stall_at_call_site(kernel, stacks) {
            return true;
        }
        if let StallMode::Choosing(_) = self.mode {
            // The calls begin new epochs, whose breakpoints move toward the code that runs.
            self.odds.count_call();
        }
        if self.mode != StallMode::Drawn && self.listed.is_empty() && self.delays.is_none() {
            return false;
        }

        let (name, moment) = match ended {
            EndedCall::Start => (START.into(), MomentKind::Start),
            EndedCall::Call { number, has_waited } => {
                let moment = if has_waited { MomentKind::WakeUp } else { MomentKind::Call };
                (Call { number, ..Call::default() }.name(), moment)
            }
        };
        let counts = thread_count(&kernel.threads);
        if let Some(length_us) = self.pass_moment(kernel, moment) {
            let stall = Stall {
                thread: Some(counts.number),
                place: Place::Call(name),
                after_calls: counts.calls,
                pass: Occurrence::Nth(1),
                length_us,
            };
            self.delay_thread(kernel, stacks, stall);
            return true;
        }

        let stall = match self.mode {
            StallMode::Drawn => self.draw_after_call(kernel, counts, name, moment),
            StallMode::Listed | StallMode::Choosing(_) => self
                .listed
                .pass(counts, |place| matches!(place, Place::Call(call) if *call == name)),
        };
        let Some(stall) = stall else { return false };
        self.stall(kernel, stacks, stall);
        true
    }

    fn draw_after_call(
        &mut self,
        kernel: &mut Kernel,
        counts: ThreadCount,
        name: String,
        moment: MomentKind,
    ) -> Option<Stall> {
        self.enter_period(kernel);
        let now = kernel.clock.now();
        let odds = &mut self.odds;
        odds.count_call();

        let (places, breakpoints) = self.tasks.current(&kernel.threads);
        let passes = &mut places.passes;
        let pass = passes.of_calls.entry(name.clone()).or_default();
        *pass += 1;

        let is_focused = breakpoints.has_line_tracer
            || odds.strategy.prefers_managed_code && breakpoints.is_managed();
        let is_wanted =
            odds.strategy.has_call_stalls && !is_focused && !odds.has_exclusive_stall(now)
                || !self.has_breakpoints
                || !kernel.recorder.is_command();
        let length_us =
            if moment == MomentKind::WakeUp && std::mem::take(&mut passes.awaits_handover) {
                odds.draw_after_handover(now)
            } else if is_wanted && !kernel.threads.is_alone() {
                odds.draw_after_call(&kernel.threads.thread().tracee.call())?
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
}

//! The breakpoints of the thread whose turn it is, and its stalls at those.

use crate::{
    code::PointKind,
    kernel::state::Kernel,
    races::{
        stalling::thread_count,
        stalls::{
            breakpoints::Breakpoint,
            odds::{Draw, Pass, PlaceKind, max_stall_ns},
        },
        state::{Races, StallMode},
    },
    stacks::threads::Stacks,
    supervision::stall::{Occurrence, Place, Stall},
};

/// What a thread does at an `int3`, or at the call of a tracer.
pub(crate) enum Passage {
    GoesOn,
    Stalls,
    /// It is the program's own.
    IsOther,
}

impl Races {
    /// Arms the breakpoints with which the current thread runs.
    pub(crate) fn arm(&mut self, kernel: &mut Kernel) {
        self.enter_period(kernel);
        if !self.has_breakpoints {
            return;
        }

        match self.mode {
            StallMode::Listed => {
                self.arm_listed(kernel);
                self.arm_listed_returns(kernel);
            }
            StallMode::Choosing(_) => _ = self.renew_sample(kernel),
            StallMode::Drawn => self.arm_drawn(kernel),
        }
    }

    fn arm_listed(&mut self, kernel: &mut Kernel) {
        let counts = thread_count(&kernel.threads);
        let (places, mut breakpoints) = self.tasks.current(&kernel.threads);
        let (thread, process) = kernel.threads.thread_and_process();
        places.has_run = true;

        let awaited = || self.listed.awaited(counts);
        if !thread.is_calling() && awaited().any(|place| matches!(place, Place::Instruction { .. }))
        {
            breakpoints.refresh(&thread.tracee, &process.memory.program().executable);
        }
        breakpoints.arm_only(&thread.tracee, awaited());
    }

    fn arm_drawn(&mut self, kernel: &mut Kernel) {
        // The lines of a traced process are its places. Its machine code is a runtime's.
        let process = kernel.threads.process_id();
        let has_line_tracer = self.tasks.breakpoints(process).has_line_tracer;
        if has_line_tracer || !self.renew_sample(kernel) {
            return;
        }

        for gap in self.tasks.breakpoints(process).gaps.drain(..) {
            kernel.recorder.report_for_run(gap);
        }
        self.arm_drawn_returns(kernel);
    }

    /// Renews the sample of breakpoints, if the current thread leaves a call and can race with another. Returns whether it has.
    fn renew_sample(&mut self, kernel: &mut Kernel) -> bool {
        let (places, mut breakpoints) = self.tasks.current(&kernel.threads);
        let has_run = std::mem::replace(&mut places.has_run, true);

        // The real kernel has yet to make a call that passes, and that may change the mappings.
        if has_run || kernel.threads.thread().is_calling() || !kernel.threads.shares_memory() {
            return false;
        }

        let (thread, process) = kernel.threads.thread_and_process();
        breakpoints.renew(&thread.tracee, &process.memory.program().executable, &mut self.odds);
        true
    }

    /// Handles an `int3` that the current thread has executed.
    pub(crate) fn pass_breakpoint(
        &mut self,
        kernel: &mut Kernel,
        stacks: &Stacks,
        address: u64,
        r14: u64,
    ) -> Passage {
        let process = kernel.threads.process_id();
        if self.tasks.breakpoints(process).original(address).is_none() {
            return Passage::IsOther;
        }
        kernel.threads.thread().return_to_breakpoint(address);
        if self.mode != StallMode::Listed && self.stall_at_instruction_site(kernel, stacks, address)
        {
            return Passage::Stalls;
        }

        let stall = match self.mode {
            StallMode::Listed => {
                let breakpoints = self.tasks.breakpoints(process);
                self.listed
                    .pass(thread_count(&kernel.threads), |place| breakpoints.is_at(place, address))
            }
            StallMode::Choosing(_) => {
                self.count_pass_of_sample(kernel, address);
                None
            }
            StallMode::Drawn => self.draw_at_breakpoint(kernel, address, r14),
        };
        let Some(stall) = stall else { return Passage::GoesOn };
        self.stall(kernel, stacks, stall);
        Passage::Stalls
    }

    fn count_pass_of_sample(&mut self, kernel: &mut Kernel, address: u64) {
        let mut breakpoints = self.tasks.breakpoints(kernel.threads.process_id());
        if let Some(breakpoint) = breakpoints.drawn_at(address) {
            breakpoint.passes += 1;
            self.odds.count_passes(1);
        }
        breakpoints.retire_if_spent(&kernel.threads.thread().tracee, address);
    }

    /// Offers a breakpoint to the choice of an instruction. Returns whether the current thread stalls there.
    fn stall_at_instruction_site(
        &mut self,
        kernel: &mut Kernel,
        stacks: &Stacks,
        address: u64,
    ) -> bool {
        let mut breakpoints = self.tasks.breakpoints(kernel.threads.process_id());

        // A thread that stalls in an interpreter's loop holds its lock, and so stalls all.
        let is_compiled = |breakpoint: &&mut Breakpoint| breakpoint.kind() != PointKind::Dispatch;
        let Some(breakpoint) = breakpoints.drawn_at(address).filter(is_compiled) else {
            return false;
        };

        let due = self.sites.pass_instruction(address, breakpoint.passes == 0, kernel.clock.now());
        if self.sites.has_chosen(address) {
            breakpoint.keep();
        }
        let Some((seed, length)) = due else { return false };
        let place = breakpoint.place();
        drop(breakpoints);

        kernel.recorder.pass_instruction_site(seed);
        self.stall_at_site(kernel, stacks, place, length);
        true
    }

    fn draw_at_breakpoint(&mut self, kernel: &mut Kernel, address: u64, r14: u64) -> Option<Stall> {
        let is_idle = self.is_between_tests() || self.watch.is_some() && kernel.threads.is_alone();
        let (places, mut breakpoints) = self.tasks.current(&kernel.threads);
        let breakpoint = breakpoints.drawn_at(address)?;
        let kind = breakpoint.kind();
        let odds = &mut self.odds;
        breakpoint.passes += 1;
        odds.count_passes(1);

        // Each test renews the dispatches, and its runner would otherwise use up all their passes, at ten times the cost of the test.
        if kind == PointKind::Dispatch && is_idle {
            breakpoint.spend();
        }

        // The requests to a server wake its threads at any time.
        let now = kernel.clock.now();
        let is_server = !kernel.recorder.is_command() && kind != PointKind::Dispatch;
        let has_effect = is_server
            || kernel.threads.has_rival_of(kernel.threads.thread_id(), now + max_stall_ns(kind));

        let passes = &mut places.passes;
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
                thread: Some(thread_count(&kernel.threads).number),
                place: breakpoint.place(),
                after_calls,
                pass: Occurrence::Nth(pass),
                length_us,
            })
        });

        breakpoints.retire_if_spent(&kernel.threads.thread().tracee, address);
        stall
    }
}

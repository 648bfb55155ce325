//! The start and the end of the stall of a [late thread](super::stalls::delays).

use super::{
    stalls::delays::{Delays, Hold, MomentKind},
    state::{Races, StallMode},
};
use crate::{
    kernel::{clock::TIMER_SLACK_NS, state::Kernel},
    supervision::stall::{Delay, Stall},
};

/// The time in which a thread reacts to its timer: some hundred calls.
const REACTION_NS: u64 = 200_000;

impl Races {
    /// Replaces the delay. A thread that the previous one holds goes on.
    pub(crate) fn delay_threads(&mut self, kernel: &mut Kernel, delay: Option<Delay>) {
        self.end_hold(kernel, kernel.clock.now());

        let calls = kernel.threads.calls();
        self.delayed_from =
            delay.map_or(0, |delay| calls.saturating_add(delay.moments.after_calls));
        let previous = self.delays.as_ref();
        self.delays =
            delay.map(|delay| Delays::new(delay, self.mode == StallMode::Drawn).after(previous));
    }

    /// Returns the length of the stall that the delay gives the current thread at this moment, if any.
    pub(super) fn pass_moment(&mut self, kernel: &Kernel, moment: MomentKind) -> Option<u64> {
        if kernel.threads.calls() < self.delayed_from {
            return None;
        }

        let is_alone = kernel.threads.is_alone();
        let thread = kernel.threads.thread_id();
        let delays = self.delays.as_mut()?;
        if is_alone && delays.is_late() {
            None
        } else {
            delays.pass(thread, moment, kernel.clock.now())
        }
    }

    pub(super) fn begin_hold(&mut self, kernel: &Kernel, stall: Stall) {
        let thread = kernel.threads.thread_id();
        let delays = self.delays.as_mut().expect("a delay has drawn the stall");
        delays.hold = Some(Hold { thread, start: kernel.clock.now(), stall, has_effect: false });
    }

    /// Ends the hold, unless a timer fires before its latest end. All threads must be waiting, with the next deadline exact.
    pub(crate) fn review_hold(&mut self, kernel: &mut Kernel) {
        let Some(delays) = &mut self.delays else { return };
        let Some(hold) = &delays.hold else { return };
        let start = hold.start;

        match kernel.clock.next_deadline().filter(|deadline| *deadline < hold.latest_end()) {
            Some(timer) if !hold.has_effect && delays.takes_short_hold(timer - start) => {
                self.end_hold(kernel, timer + REACTION_NS);
            }
            Some(_) => self.hold().expect("there is a hold").has_effect = true,
            // A listed stall that ended at once would precede the last call of the others.
            None => self.end_hold(kernel, kernel.clock.now() + TIMER_SLACK_NS),
        }
    }

    /// Records a hold that has run to its latest end, or that the end of the program has cut off.
    pub(crate) fn settle_hold(&mut self, kernel: &mut Kernel) {
        let now = kernel.clock.now();
        let has_ended = kernel.recorder.has_ended();
        if let Some(hold) = self.hold()
            && (has_ended || hold.latest_end() <= now)
        {
            hold.has_effect = true;
            let end = hold.latest_end();
            self.end_hold(kernel, end);
        }
    }

    fn hold(&mut self) -> Option<&mut Hold> {
        self.delays.as_mut()?.hold.as_mut()
    }

    /// Gives the stall of the held thread, if there is one, the length that ends at an uptime.
    fn end_hold(&mut self, kernel: &mut Kernel, end: u64) {
        let Some(hold) = self.delays.as_mut().and_then(|delays| delays.end_hold(end)) else {
            return;
        };

        let length_us = (end - hold.start).div_ceil(1_000).clamp(1, hold.stall.length_us);
        if length_us < hold.stall.length_us {
            kernel.threads.shorten_stall(
                &mut kernel.clock,
                hold.thread,
                hold.start + length_us * 1_000,
            );
        }
        kernel.recorder.record_stall(Stall { length_us, ..hold.stall });
    }
}

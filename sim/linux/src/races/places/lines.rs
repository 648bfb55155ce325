//! The passes of [source lines](crate::races::stalls::lines), and the stalls there. They are the same in each language.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::{
    abi::Id,
    code::{Frame, Origin, PointKind},
    kernel::state::Kernel,
    races::{
        stalls::{
            lines::{LineCount, Reporting},
            odds::{Draw, Odds, Pass, PlaceKind, max_stall_ns},
        },
        state::{Races, StallMode},
    },
    stacks::threads::Stacks,
    supervision::stall::{Occurrence, Place, Stall},
};

/// A tracer's report that a thread is about to run a line.
pub(crate) struct LinePass {
    pub(crate) thread: Id,
    /// The name of the file within its package.
    pub(crate) name: String,
    /// It has the line, with the path at which the source may be.
    pub(crate) frame: Frame,
}

pub(crate) struct LineReply {
    /// Whether the thread has got a due stall. The caller must take that, and begin it by [`Races::stall`].
    pub(crate) stalls: bool,
    pub(crate) reporting: Reporting,
}

/// Returns the scheduler's seed, if its strategy stalls in dependencies. Unlike the present odds, that does not depend on the mode.
pub(crate) fn seed_of_dependencies(kernel: &Kernel) -> Option<u64> {
    let seed = kernel.threads.seed();
    Odds::new(seed).strategy.has_dependencies.then_some(seed)
}

impl Races {
    /// Counts a pass, and decides on its stall. `can_switch` is whether the real runtime could let another thread run there.
    pub(crate) fn pass_line(
        &mut self,
        kernel: &Kernel,
        stacks: &mut Stacks,
        pass: LinePass,
        can_switch: impl FnOnce(&mut Stacks, &LinePass) -> bool,
    ) -> LineReply {
        let number = pass.frame.line().expect("a tracer reports lines").number;
        let place = Place::Line { file: pass.name.clone(), number };
        let Some(count) = self.lines.count(&place) else {
            return LineReply { stalls: false, reporting: Reporting::Never };
        };

        let stall = match self.mode {
            StallMode::Listed | StallMode::Choosing(_) => self.listed.at_line(&place, count.pass),
            StallMode::Drawn if can_switch(stacks, &pass) => {
                self.draw_at_line(kernel, &pass, place, &count)
            }
            StallMode::Drawn => None,
        };

        if let Some(explanation) = &mut self.explanation {
            explanation.note_line(kernel, stacks, pass.thread, &pass.frame);
        }
        stacks.reported.of(pass.thread).pass_line(pass.frame);
        if stall.is_none() {
            return LineReply { stalls: false, reporting: count.reporting };
        }

        // The next pass may stall too, and the lines of the other threads explain this one.
        self.lines.revision += 1;
        if let Some(explanation) = &mut self.explanation {
            explanation.open_window(kernel, stacks, pass.thread);
        }
        self.tasks.places(pass.thread).due_stall = stall;
        LineReply { stalls: true, reporting: Reporting::After(0) }
    }

    fn draw_at_line(
        &mut self,
        kernel: &Kernel,
        pass: &LinePass,
        place: Place,
        count: &LineCount,
    ) -> Option<Stall> {
        // The requests to a server wake its threads at any time.
        let now = kernel.clock.now();
        let has_effect = !kernel.recorder.is_command()
            || kernel.threads.has_rival_of(pass.thread, now + max_stall_ns(PointKind::Plain));
        let is_between_tests = self.is_between_tests();

        let odds = &mut self.odds;
        let is_spared = pass.frame.origin != Origin::Project && !odds.strategy.has_dependencies;
        if !has_effect || is_between_tests || is_spared || odds.has_exclusive_stall(now) {
            return None;
        }

        let places = self.tasks.places(pass.thread);
        places.enter_period(self.period, kernel.threads.existing_thread(pass.thread).calls);
        let passes = &mut places.passes;
        let address = xxh3_64_with_seed(pass.name.as_bytes(), pass.frame.line()?.number.into());
        let number = passes.of_lines.entry(address).or_default();
        *number += 1;

        let passed = Pass {
            address,
            number: *number,
            weight: 1.0 / count.pass_in_test as f64,
            code: pass.frame.origin as u64,
            kind: PlaceKind::Line,
            goroutine: None,
        };
        let Draw { length_us, .. } = odds.draw_at_place(&mut passes.in_epoch, &passed)?;
        odds.note_stall(length_us, now);
        Some(Stall {
            thread: None,
            place,
            after_calls: 0,
            pass: Occurrence::Nth(count.pass),
            length_us,
        })
    }
}

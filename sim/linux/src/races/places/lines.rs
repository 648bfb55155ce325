//! The passes of [source lines](crate::races::stalls::lines), and the stalls there. They are the same in each language.

use std::rc::Rc;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::{
    abi::Id,
    code::{Frame, Origin, PointKind},
    kernel::state::Kernel,
    races::{
        explanation::{
            state::{Conflict, quoted},
            variables::Window,
        },
        stalls::{
            lines::{LineCount, Reporting},
            odds::{Draw, Pass, PlaceKind, max_stall_ns},
        },
    },
    supervision::stall::{Occurrence, Place, Stall},
};

/// The weights of the lines around a stall, for the search of the other half: its own line, each that its thread has just passed, and
/// the next in the source.
const OWN_WEIGHT: u32 = 3;
const RECENT_WEIGHT: u32 = 2;
const NEXT_WEIGHT: u32 = 1;

/// A tracer's report that a thread is about to run a line.
pub(crate) struct LinePass {
    pub(crate) thread: Id,
    /// The name of the file within its package.
    pub(crate) name: String,
    /// It has the line, with the path at which the source may be.
    pub(crate) frame: Frame,
}

pub(crate) struct LineReply {
    /// The caller must begin it, by [`Kernel::stall`] in the thread's turn.
    pub(crate) stall: Option<Stall>,
    pub(crate) reporting: Reporting,
}

impl Kernel {
    /// Counts a pass, and decides on its stall. `can_switch` is whether the real runtime could let another thread run there.
    pub(crate) fn pass_line(
        &mut self,
        pass: LinePass,
        can_switch: impl FnOnce(&mut Self, &LinePass) -> bool,
    ) -> LineReply {
        let number = pass.frame.line().expect("a tracer reports lines").number;
        let place = Place::Line { file: pass.name.clone(), number };
        let Some(count) = self.threads.stalls.lines.count(&place) else {
            return LineReply { stall: None, reporting: Reporting::Never };
        };

        let stall = if !self.threads.stalls.are_drawn {
            self.threads.stalls.listed.at_line(&place, count.pass)
        } else if can_switch(self, &pass) {
            self.draw_at_line(&pass, place, &count)
        } else {
            None
        };

        self.explain_line(&pass);
        let position = &mut self.threads.thread_mut(pass.thread).position;
        position.recent_lines.push(pass.frame);
        if stall.is_none() {
            return LineReply { stall, reporting: count.reporting };
        }

        // The next pass may stall too, and the lines of the other threads explain this one.
        self.threads.stalls.lines.revision += 1;
        self.open_window(pass.thread);
        LineReply { stall, reporting: Reporting::After(0) }
    }

    fn draw_at_line(&mut self, pass: &LinePass, place: Place, count: &LineCount) -> Option<Stall> {
        // The requests to a server wake its threads at any time.
        let now = self.clock.now();
        let has_effect = !self.recorder.is_command()
            || self.threads.has_rival_of(pass.thread, now + max_stall_ns(PointKind::Plain));
        let is_between_tests = self.watch.as_ref().is_some_and(|watch| !watch.is_in_test);

        let (thread, stalls) = self.threads.thread_with_stalls(pass.thread);
        let odds = &mut stalls.odds;
        let is_spared = pass.frame.origin != Origin::Project && !odds.strategy.has_dependencies;
        if !has_effect || is_between_tests || is_spared || odds.has_exclusive_stall(now) {
            return None;
        }

        thread.position.enter_period(stalls.period);
        let passes = &mut thread.position.passes;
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

    /// Returns the text of a frame's line, or of a later one, if the source is at hand.
    pub(crate) fn line_text(&mut self, frame: &Frame, distance: usize) -> Option<String> {
        let line = frame.line()?;
        if !self.threads.stalls.lines.sources.contains_key(&line.file) {
            let source = self.read_source(&line.file).unwrap_or_default();
            let texts = Rc::from_iter(source.lines().map(String::from));
            self.threads.stalls.lines.sources.insert(line.file.clone(), texts);
        }

        let index = (line.number as usize + distance).checked_sub(1)?;
        self.threads.stalls.lines.sources[&line.file].get(index).cloned()
    }

    /// Makes the line that a thread has reported the innermost of its frames, in place of the tracer's own.
    pub(crate) fn start_at_latest_line(&self, id: Id, frames: &mut Vec<Frame>) {
        let Some(latest) = self.existing_thread(id).position.recent_lines.iter().next_back() else {
            return;
        };
        let is_same = |frame: &Frame| frame.short_position() == latest.short_position();
        let end = frames.iter().position(is_same).map_or(frames.len(), |index| index + 1);
        frames.splice(..end, [latest.clone()]);
    }

    /// Notes the names that a thread uses around the line before which it stalls.
    fn open_window(&mut self, id: Id) {
        if self.threads.stalls.explanation.is_none() {
            return;
        }

        let recent = Vec::from_iter(self.existing_thread(id).position.recent_lines.iter().cloned());
        let (own, earlier) = recent.split_last().expect("the thread has passed a line");
        let around = earlier.iter().map(|frame| (frame, 0, RECENT_WEIGHT));
        let mut window = Window::default();
        for (frame, distance, weight) in around.chain([(own, 0, OWN_WEIGHT), (own, 1, NEXT_WEIGHT)])
        {
            window.add(&self.line_text(frame, distance).unwrap_or_default(), weight);
        }

        let explanation = self.threads.stalls.explanation.as_mut().expect("the run is explained");
        explanation.intervals.entry(id).or_default().window = Some((window, 0));
    }

    /// Offers a line to each stalled thread, as the other half of its race.
    fn explain_line(&mut self, pass: &LinePass) {
        let explanation = self.threads.stalls.explanation.as_ref();
        if explanation.is_none_or(|explanation| explanation.intervals.is_empty()) {
            return;
        }

        let text = self.line_text(&pass.frame, 0).unwrap_or_default();
        let label = self.thread_label(pass.thread);
        let quote = quoted(&text);
        let explanation = self.threads.stalls.explanation.as_mut().expect("it has intervals");
        for (_, interval) in explanation.intervals.iter_mut().filter(|(id, _)| **id != pass.thread)
        {
            let Some((window, best)) = &mut interval.window else { continue };
            let Some((score, name)) = window.compare(&text).filter(|(score, _)| score > best)
            else {
                continue;
            };

            *best = score;
            let first = format!("meanwhile {label} uses `{name}` {}", pass.frame);
            let lines = [first].into_iter().chain(quote.clone()).collect();
            interval.conflict = Some(Conflict { thread: pass.thread, lines });
        }
    }
}

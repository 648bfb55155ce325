//! The other half of a race in Python or Java: a line that uses a [variable](super::variables) of the stalled one.

use super::{
    state::{Conflict, Explanation},
    variables::Window,
};
use crate::{
    abi::Id,
    code::Frame,
    kernel::state::Kernel,
    stacks::{sources::quoted, threads::Stacks},
};

/// The weights of the lines around a stall, for the search of the other half: its own line, each that its thread has just passed, and
/// the next in the source.
const OWN_WEIGHT: u32 = 3;
const RECENT_WEIGHT: u32 = 2;
const NEXT_WEIGHT: u32 = 1;

impl Explanation {
    /// Notes the names that a thread uses around the line before which it stalls.
    pub(crate) fn open_window(&mut self, kernel: &Kernel, stacks: &mut Stacks, id: Id) {
        let recent: Vec<_> = stacks.recent_lines(id).cloned().collect();
        let (own, earlier) = recent.split_last().expect("the thread has passed a line");
        let around = earlier.iter().map(|frame| (frame, 0, RECENT_WEIGHT));
        let mut window = Window::default();
        for (frame, distance, weight) in around.chain([(own, 0, OWN_WEIGHT), (own, 1, NEXT_WEIGHT)])
        {
            let text = stacks.sources.line_text(&kernel.namespace, frame, distance);
            window.add(&text.unwrap_or_default(), weight);
        }

        self.intervals.entry(id).or_default().window = Some((window, 0));
    }

    /// Offers a thread's line to each stalled one, as the other half of its race.
    pub(crate) fn note_line(
        &mut self,
        kernel: &Kernel,
        stacks: &mut Stacks,
        thread: Id,
        frame: &Frame,
    ) {
        if self.intervals.is_empty() {
            return;
        }

        let text = stacks.sources.line_text(&kernel.namespace, frame, 0).unwrap_or_default();
        let label = stacks.thread_label(kernel, thread);
        let quote = quoted(&text);
        for (_, interval) in self.intervals.iter_mut().filter(|(id, _)| **id != thread) {
            let Some((window, best)) = &mut interval.window else { continue };
            let Some((score, name)) = window.compare(&text).filter(|(score, _)| score > best)
            else {
                continue;
            };

            *best = score;
            let first = format!("meanwhile {label} uses `{name}` {frame}");
            let lines = [first].into_iter().chain(quote.clone()).collect();
            interval.conflict = Some(Conflict { thread, lines });
        }
    }
}

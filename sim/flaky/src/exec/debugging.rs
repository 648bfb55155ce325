//! A run of a command that is recorded for a debugger, and its story.

use std::{collections::VecDeque, time::Duration};

use console::strip_ansi_codes;
use harness::{interrupt, low_level::text::one_line};
use sim_image::text::with_relative_paths;
use sim_linux::{
    launch::target::{Recording, debug},
    supervision::{
        Event, Step,
        debugging::{DebugRequest, StoryLine},
        stall::NoteKind,
    },
};

/// The number of its latest lines that a story keeps, and the length of the start of each.
const MAX_LINES: usize = 10_000;
const MAX_LINE_BYTES: usize = 500;

pub(crate) struct RecordedRun {
    recording: Recording,
    story: Story,
    hash: u64,
}

impl RecordedRun {
    pub(super) fn new(recording: Recording) -> Self {
        Self { recording, story: Story::default(), hash: 0 }
    }

    pub(super) fn add_step(&mut self, step: &Step) {
        self.hash = step.digest.unwrap_or(self.hash);
        self.story.add_step(step);
    }

    /// Runs a session with the user's choices in `request`, until the debugger has gone. The files of the command must still exist.
    pub(crate) fn debug(self, request: DebugRequest) -> Result<(), String> {
        let request = DebugRequest { story: self.story.finish(), hash: self.hash, ..request };
        let _interrupts = interrupt::yield_to_debugger();
        debug(vec![(String::new(), vec![self.recording])], &request)
    }
}

/// The lines of a command's outputs, and the notes of its stalls.
#[derive(Default)]
struct Story {
    lines: VecDeque<StoryLine>,
    /// The incomplete last lines of the two outputs.
    unfinished: [Vec<u8>; 2],
    /// The uptime of the latest event.
    now: Duration,
}

impl Story {
    fn add_step(&mut self, step: &Step) {
        let mut events = step.events.iter();
        let mut notes = step.order_notes.iter();
        for stamp in &step.stamps {
            self.now = stamp.uptime;
            for event in events.by_ref().take(stamp.events) {
                match event {
                    Event::Stdout(bytes) => self.add_output(0, bytes),
                    Event::Stderr(bytes) => self.add_output(1, bytes),
                    _ => {}
                }
            }

            // The other notes of a stall come at its end, where they would mislead.
            for note in notes.by_ref().take(stamp.notes) {
                if matches!(note.kind, NoteKind::Stall(_)) {
                    self.add_line(&with_relative_paths(&note.text));
                }
            }
        }
    }

    fn add_output(&mut self, stream: usize, bytes: &[u8]) {
        for piece in bytes.split_inclusive(|byte| *byte == b'\n') {
            let line = &mut self.unfinished[stream];
            line.extend(piece.iter().take(MAX_LINE_BYTES - line.len()));
            if piece.ends_with(b"\n") {
                self.end_line(stream);
            }
        }
    }

    fn end_line(&mut self, stream: usize) {
        let line = std::mem::take(&mut self.unfinished[stream]);
        self.add_line(strip_ansi_codes(&String::from_utf8_lossy(&line)).trim_end());
    }

    fn add_line(&mut self, text: &str) {
        if text.is_empty() {
            return;
        }

        let mut text = one_line(text);
        text.truncate(text.floor_char_boundary(MAX_LINE_BYTES));
        if self.lines.len() == MAX_LINES {
            self.lines.pop_front();
        }
        self.lines.push_back(StoryLine { time: self.now, text });
    }

    fn finish(mut self) -> Vec<StoryLine> {
        self.end_line(0);
        self.end_line(1);
        self.lines.into()
    }
}

#[cfg(test)]
mod tests {
    use sim_linux::supervision::debugging::Stamp;

    use super::*;

    fn story_of(outputs: &[&str]) -> Vec<StoryLine> {
        let mut story = Story::default();
        for (second, output) in (0..).zip(outputs) {
            let events = vec![Event::Stdout((*output).into())];
            let stamps = vec![Stamp { uptime: Duration::from_secs(second), events: 1, notes: 0 }];
            story.add_step(&Step { events, stamps, ..Step::default() });
        }
        story.finish()
    }

    #[test]
    fn line_has_the_time_of_its_end_and_no_control_characters() {
        let story = story_of(&["one\n\x1b[31mt", "wo\x1b[0m\r\n\n", "bell\x07"]);
        let lines = Vec::from_iter(story.iter().map(|line| (line.time.as_secs(), &*line.text)));
        assert_eq!(lines, [(0, "one"), (1, "two"), (2, r"bell\u{7}")]);
    }

    #[test]
    fn story_keeps_the_starts_of_its_last_lines() {
        let story = story_of(&["first\n", &"x\n".repeat(MAX_LINES), &"\x07é".repeat(1_000)]);
        assert_eq!(story.len(), MAX_LINES);
        assert_eq!(story[0].text, "x");
        assert!(story[MAX_LINES - 1].text.len() <= MAX_LINE_BYTES);
    }
}

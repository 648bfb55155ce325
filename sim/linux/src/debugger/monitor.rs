//! The commands after `monitor`, and the descriptions of a moment in the terms of the story.

use std::time::Duration;

use harness::low_level::{
    sort,
    text::{excerpt, ms, one_line},
};

use super::cursor::Cursor;
use crate::{
    platform::recording::{Ending, RecordedProgram},
    supervision::debugging::DebugRequest,
};

/// The lines of the story on each side of the present, which together fit a screen.
const STORY_LINES: usize = 8;
/// The number of programs that a list shows. A build starts thousands.
const MAX_PROGRAMS: usize = 40;

const HELP: &str = "\
monitor when        the time of the story, the node and the process
monitor story       the lines of the story around this time
monitor story all   the whole story
monitor processes   the processes of this node, for --process
";

pub(super) fn time_text(time: Duration) -> String {
    ms(time.as_micros() as u64)
}

fn label(program: &RecordedProgram) -> String {
    format!("process {} ({})", program.process, excerpt(program.name.as_bytes()))
}

pub(super) struct Monitor<'a> {
    pub(super) cursor: &'a Cursor,
    /// Empty for a lone command.
    pub(super) node: &'a str,
    pub(super) request: &'a DebugRequest,
}

impl Monitor<'_> {
    pub(super) fn run(&self, command: &str) -> String {
        match Vec::from_iter(command.split_whitespace())[..] {
            ["when"] => self.when() + "\n",
            ["story"] => self.story(STORY_LINES),
            ["story", "all"] => self.story(usize::MAX),
            ["processes"] => self.processes(),
            [] | ["help"] => HELP.into(),
            _ => format!("there is no command `{}`\n{HELP}", excerpt(command.as_bytes())),
        }
    }

    pub(super) fn when(&self) -> String {
        let start = self.cursor.start();
        let place = match self.node {
            "" => String::new(),
            node => format!(" of {node}, start {}", start.number),
        };
        format!("{} ms, {}{place}", time_text(self.cursor.turn().time), label(start.program()))
    }

    fn story(&self, lines: usize) -> String {
        let story = &self.request.story;
        let now = self.cursor.turn().time;

        // The lines of this very time have passed once the program has nothing left to do then.
        let moment = &self.cursor.moment;
        let is_done = moment.is_end()
            && (self.cursor.is_in_last_turn_of_start()
                || self.cursor.turn_at(moment.turn + 1).time > now);
        let passed = story.partition_point(|line| line.time < now || is_done && line.time == now);

        let mut text = String::new();
        let shown = passed.saturating_sub(lines)..passed.saturating_add(lines).min(story.len());
        for index in shown.start..=shown.end {
            if index == passed {
                text += &format!("{:>12} => the debugger is here\n", time_text(now));
            }
            if let Some(line) = story.get(index).filter(|_| index < shown.end) {
                text += &format!("{:>12}    {}\n", time_text(line.time), one_line(&line.text));
            }
        }
        text
    }

    fn processes(&self) -> String {
        let record = &self.cursor.player().record;
        let mut busiest = Vec::from_iter(0..record.programs.len());
        sort::by_key(&mut busiest, |index| record.programs[*index].turns.len());
        let shown = sort::set(busiest.into_iter().rev().take(MAX_PROGRAMS));

        let mut text = String::new();
        for program in shown.iter().map(|index| &record.programs[*index]) {
            let Some(first) = program.turns.first() else { continue };
            let ending = program.ending.map(|(ending, time)| {
                format!(", and {} at {} ms", ending_text(ending), time_text(time))
            });
            let start = time_text(record.turns[*first].time);
            text += &format!(
                "{} has begun at {start} ms{}\n",
                label(program),
                ending.unwrap_or_default()
            );
        }
        if record.programs.len() > MAX_PROGRAMS {
            text += &format!("and {} shorter ones\n", record.programs.len() - MAX_PROGRAMS);
        }
        text
    }

    /// Describes the end of the program in the present start.
    pub(super) fn ending(&self) -> String {
        let start = self.cursor.start();
        let is_last = self.cursor.is_in_last_start();
        let what = match (start.program().ending, start.player.record.truncation) {
            (Some((ending, _)), _) => ending_text(ending),
            (None, Some(reason)) => format!("has no further recording, because {reason}"),
            (None, None) if is_last => "runs no further instruction".into(),
            (None, None) => "runs no further instruction before its node stops".into(),
        };

        let next = if is_last {
            format!("The hash of the run is {:016x}", self.request.hash)
        } else {
            "`continue` goes on to its next start".into()
        };
        format!("{} {what}. {next}", self.when())
    }
}

fn ending_text(ending: Ending) -> String {
    match ending {
        Ending::Exit(exit) => exit.to_string(),
        Ending::Executed => "has executed another program".into(),
    }
}

//! The command's outputs, and our own lines among them.

use std::{
    collections::BTreeSet,
    io::{self, ErrorKind, Write as _},
    time::Instant,
};

use harness::low_level::text::{one_line, print_stderr};
use sim_image::text::with_relative_paths;
use sim_linux::supervision::{Event, MAX_GAPS};

use crate::{
    cli::remark::{PROGRESS_INTERVAL, remark},
    exec::{Ending, job::Facts},
};

/// The end of a command whose reader has gone: by SIGPIPE, of which a shell prints nothing.
pub(super) const BROKEN_PIPE: Ending = Ending::Signaled(13);

pub(super) struct Printer {
    is_verbose: bool,
    /// Whether the trace of calls is wanted. An explained run has one anyway.
    prints_calls: bool,
    reported_gaps: BTreeSet<String>,
    last_progress: Instant,
}

impl Printer {
    pub(super) fn new(is_verbose: bool, prints_calls: bool) -> Self {
        Self {
            is_verbose,
            prints_calls,
            reported_gaps: BTreeSet::new(),
            last_progress: Instant::now(),
        }
    }

    pub(super) fn pass_on(&self, event: Event) -> Result<(), Ending> {
        let line =
            |text: String| io::stderr().write_all(format!("orrery-sim: {text}\n").as_bytes());
        let written = match event {
            Event::Stdout(bytes) => {
                io::stdout().write_all(&bytes).and_then(|()| io::stdout().flush())
            }
            Event::Stderr(bytes) => io::stderr().write_all(&bytes),
            Event::Call(_) if !self.prints_calls => Ok(()),
            Event::Call(call) if self.is_verbose => line(call.to_string()),
            Event::Call(call) => line(call.text),
            Event::Core(Ok(core)) => line(format!("open the core with: {core}")),
            Event::Core(Err(error)) => line(error),
            Event::Gap(gap) if self.is_verbose => {
                line(format!("not checked here: {}", one_line(&gap)))
            }
            Event::Gap(_)
            | Event::Refusal(_)
            | Event::Retraction(_)
            | Event::Limit(_)
            | Event::Report(_) => Ok(()),
        };

        written.map_err(|error| match error.kind() {
            ErrorKind::BrokenPipe => BROKEN_PIPE,
            _ => Ending::Exceeded(format!("cannot write its output: {error}")),
        })
    }

    /// Prints the gaps of a run that are new, and perhaps its hash.
    pub(super) fn end_run(&mut self, seed: u64, facts: &Facts) {
        for gap in &facts.not_checked {
            if self.reported_gaps.len() < MAX_GAPS && self.reported_gaps.insert(gap.clone()) {
                remark(&format!("not checked: {}", one_line(gap)));
            }
        }
        if self.is_verbose {
            remark(&format!("seed {seed} has the hash {:016x}", facts.hash));
        }
    }

    /// Prints a line of progress, if one is due.
    pub(super) fn progress(&mut self, text: impl FnOnce() -> String) {
        if self.last_progress.elapsed() >= PROGRESS_INTERVAL {
            self.last_progress = Instant::now();
            remark(&text());
        }
    }
}

/// Prints the lines that belong to a remark.
pub(super) fn details(lines: &[String]) {
    for line in lines {
        print_stderr(&with_relative_paths(line));
    }
}

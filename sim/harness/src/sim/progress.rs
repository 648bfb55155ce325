//! The progress of long work: a bar on a terminal, and otherwise a line now and then.

use std::{
    sync::mpsc::{self, RecvTimeoutError, Sender},
    time::Duration,
};

use indicatif::ProgressBar;
use sim_engine::{
    record::live_status::LiveStatus,
    util::{status_line::style, text::print_stderr},
};

/// The time before the first line. Each further pause is twice as long, up to the maximum.
const FIRST_PAUSE: Duration = Duration::from_secs(10);
const MAX_PAUSE: Duration = Duration::from_secs(60);

/// The display of a command's progress on the standard error.
pub struct Progress {
    bar: ProgressBar,
    /// Dropping it ends the thread that prints the lines.
    printer: Option<Sender<()>>,
    /// The status whose display takes the place of its own.
    status: Option<LiveStatus>,
}

impl Progress {
    pub(super) fn hidden() -> Self {
        Self { bar: ProgressBar::hidden(), printer: None, status: None }
    }

    /// Reports to a status that is already displayed.
    pub(super) fn within(status: LiveStatus) -> Self {
        Self { bar: ProgressBar::hidden(), printer: None, status: Some(status) }
    }

    /// Starts a display. It has a bar if the work has a known number of steps.
    pub(super) fn new(steps: Option<u64>, message: String, prints_lines: bool) -> Self {
        let style = style(steps.is_some());
        let bar = ProgressBar::new(steps.unwrap_or(0)).with_style(style).with_message(message);

        let printer = (prints_lines && bar.is_hidden()).then(|| print_lines(bar.clone()));
        Self { bar, printer, status: None }
    }

    /// Shows the number of steps that are done, and a message.
    pub fn update(&self, steps: u64, message: String) {
        if let Some(status) = &self.status {
            status.begin_stage(&message);
        }
        self.bar.set_position(steps);
        self.bar.set_message(message);
    }

    /// Prints a line that stays.
    pub fn announce(&self, line: &str) {
        match &self.status {
            Some(status) => status.announce(line),
            None if self.printer.is_some() => print_stderr(line),
            None => self.bar.println(line),
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}

fn print_lines(bar: ProgressBar) -> Sender<()> {
    let (sender, receiver) = mpsc::channel();
    std::thread::spawn(move || {
        let mut pause = FIRST_PAUSE;
        while receiver.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
            print_stderr(&format!("{} s: {}", bar.elapsed().as_secs(), bar.message()));
            pause = MAX_PAUSE.min(2 * pause);
        }
    });
    sender
}

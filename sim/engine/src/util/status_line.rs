//! The state of long work on the standard error: a line that updates on a terminal, and otherwise one every few seconds.

use std::{
    sync::mpsc::{self, Receiver, RecvTimeoutError, Sender},
    thread::JoinHandle,
    time::Duration,
};

use indicatif::{ProgressBar, ProgressStyle};

use super::text::print_stderr;

const REFRESH_INTERVAL: Duration = Duration::from_millis(100);

/// Work whose state another thread displays.
pub trait Status: Send + 'static {
    /// What precedes each line where there is no terminal.
    const PREFIX: &str;
    /// The time before the first of those lines.
    const FIRST_PAUSE: Duration;
    /// The time between two of them.
    const PAUSE: Duration;

    /// Describes the state in one line, unless the work prints its own progress at this moment.
    fn describe(&self) -> Option<String>;

    /// Removes and returns the lines that must stay on the display.
    fn take_announcements(&self) -> Vec<String> {
        Vec::new()
    }
}

/// A display, until it is dropped. It has its own thread, so it goes on during a step that takes long.
pub struct StatusLine {
    bar: ProgressBar,
    stop: Sender<()>,
    thread: Option<JoinHandle<()>>,
}

impl StatusLine {
    /// Starts to display a status.
    pub fn show(status: impl Status) -> Self {
        let bar = ProgressBar::no_length().with_style(style(false));
        let (stop, stopped) = mpsc::channel();
        let shared = bar.clone();
        let thread = std::thread::spawn(move || display(&status, &shared, &stopped));
        Self { bar, stop, thread: Some(thread) }
    }

    /// Hides the line while something else is printed.
    pub fn suspend(&self, print: impl FnOnce()) {
        // A bar is drawn afterward even if it has never been shown.
        if self.bar.message().is_empty() { print() } else { self.bar.suspend(print) }
    }
}

impl Drop for StatusLine {
    fn drop(&mut self) {
        // The line must be gone before the result is printed.
        let _ = self.stop.send(());
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

pub fn style(has_bar: bool) -> ProgressStyle {
    let template =
        if has_bar { "{elapsed:>3} {bar:20} {wide_msg}" } else { "{elapsed:>3} {wide_msg}" };
    ProgressStyle::with_template(template).expect("the template is valid")
}

fn display<S: Status>(status: &S, bar: &ProgressBar, stopped: &Receiver<()>) {
    let mut next_line_at = S::FIRST_PAUSE;

    loop {
        let has_stopped = stopped.recv_timeout(REFRESH_INTERVAL) != Err(RecvTimeoutError::Timeout);
        for line in status.take_announcements() {
            bar.suspend(|| print_stderr(&line));
        }
        if has_stopped {
            return bar.finish_and_clear();
        }

        let Some(state) = status.describe() else { continue };
        let elapsed = bar.elapsed();
        if !bar.is_hidden() {
            bar.set_message(state);
        } else if elapsed >= next_line_at {
            print_stderr(&format!("{}{} s: {state}", S::PREFIX, elapsed.as_secs()));
            next_line_at = elapsed + S::PAUSE;
        }
    }
}

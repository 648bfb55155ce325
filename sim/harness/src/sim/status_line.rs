//! The display of a [`LiveStatus`] on the standard error: a line that updates on a terminal, and otherwise one every few seconds.

use std::{
    sync::mpsc::{self, Receiver, RecvTimeoutError, Sender},
    thread::JoinHandle,
    time::Duration,
};

use indicatif::ProgressBar;

use super::progress::style;
use crate::{record::live_status::LiveStatus, util::text::print_stderr};

const REFRESH_INTERVAL: Duration = Duration::from_millis(100);

/// Without a terminal, the time before the first line, and that between two.
const FIRST_PAUSE: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_secs(5);

/// A display, until it is dropped. It has its own thread, so it goes on during a step that takes long.
pub(super) struct StatusLine {
    stop: Sender<()>,
    thread: Option<JoinHandle<()>>,
}

impl StatusLine {
    pub(super) fn show(status: LiveStatus) -> Self {
        let (stop, stopped) = mpsc::channel();
        Self { stop, thread: Some(std::thread::spawn(move || display(&status, &stopped))) }
    }
}

impl Drop for StatusLine {
    fn drop(&mut self) {
        // The line must be gone before the result is printed.
        let _ = self.stop.send(());
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

fn display(status: &LiveStatus, stopped: &Receiver<()>) {
    let bar = ProgressBar::no_length().with_style(style(false));
    let mut next_line_at = FIRST_PAUSE;

    loop {
        let has_stopped = stopped.recv_timeout(REFRESH_INTERVAL) != Err(RecvTimeoutError::Timeout);
        for line in status.take_announcements() {
            bar.suspend(|| print_stderr(&line));
        }
        if has_stopped {
            return bar.finish_and_clear();
        }

        let elapsed = bar.elapsed();
        if !bar.is_hidden() {
            bar.set_message(status.describe());
        } else if elapsed >= next_line_at {
            print_stderr(&format!("{} s: {}", elapsed.as_secs(), status.describe()));
            next_line_at = elapsed + PAUSE;
        }
    }
}

//! The progress of a search on the standard error: a line that updates on a terminal, and otherwise one every few seconds.

use std::{
    sync::mpsc::{
        Receiver, RecvTimeoutError, {self},
    },
    thread,
    time::{Duration, Instant},
};

use console::{Term, truncate_str};
use harness::low_level::text::count;

use crate::{
    cli::exec::printer::{
        PROGRESS_INTERVAL, {self},
    },
    exec::runner::Remarks,
    options::{Meter, Phase, Progress},
};

const REFRESH_INTERVAL: Duration = Duration::from_millis(200);

/// Displays a meter while `work` runs, unless the output is JSON. The line is gone when this returns.
pub(super) fn show<T>(is_json: bool, work: impl FnOnce(Remarks<'_>, &Meter) -> T) -> T {
    let meter = &Meter::default();
    if is_json {
        return work(&printer::remark, meter);
    }

    thread::scope(|scope| {
        let (_stop, stopped) = mpsc::channel();
        scope.spawn(move || display(meter, &stopped));
        work(&remark, meter)
    })
}

/// Prints a line that stays.
fn remark(text: &str) {
    clear(&Term::stderr());
    printer::remark(text);
}

fn clear(terminal: &Term) {
    if terminal.is_term() {
        let _ = terminal.clear_line();
    }
}

fn display(meter: &Meter, stopped: &Receiver<()>) {
    let terminal = Term::stderr();
    let interval = if terminal.is_term() { REFRESH_INTERVAL } else { PROGRESS_INTERVAL };
    let started = Instant::now();

    while stopped.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
        let Some(state) = describe(meter.read()) else { continue };
        let line = format!("{} s: {state}", started.elapsed().as_secs());
        if terminal.is_term() {
            // A line that wraps could not be cleared.
            let (_, columns) = terminal.size();
            clear(&terminal);
            let _ = terminal.write_str(&truncate_str(
                &line,
                usize::from(columns).saturating_sub(1),
                "",
            ));
        } else {
            printer::remark(&line);
        }
    }
    clear(&terminal);
}

fn describe(Progress { phase, runs, results, suspects, explained }: Progress) -> Option<String> {
    match phase {
        // The build prints its own progress.
        Phase::Build => None,
        Phase::Survey => Some(format!("running each test once: {}", count(results, "test result"))),
        Phase::Search => Some(format!(
            "{}, {}, {suspects} flaky so far",
            count(runs, "run"),
            count(results, "test result")
        )),
        Phase::Experiments => {
            Some(format!("finding the causes: {explained} of {} done", count(suspects, "test")))
        }
    }
}

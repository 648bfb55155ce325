//! The progress of a search on the standard error: a line that updates on a terminal, and otherwise one every few seconds.

use std::{sync::Arc, time::Duration};

use harness::{
    low_level::text::count,
    reporting::{Status, StatusLine},
};

use crate::{
    cli::remark::{PROGRESS_INTERVAL, remark},
    exec::runner::Remarks,
    options::{Meter, Phase, Progress},
};

struct SearchStatus(Arc<Meter>);

impl Status for SearchStatus {
    const PREFIX: &str = "orrery-sim: ";
    const FIRST_PAUSE: Duration = PROGRESS_INTERVAL;
    const PAUSE: Duration = PROGRESS_INTERVAL;

    fn describe(&self) -> Option<String> {
        describe(self.0.read())
    }
}

/// Displays a meter while `work` runs, unless the output is JSON. The line is gone when this returns.
pub(super) fn show<T>(is_json: bool, work: impl FnOnce(Remarks<'_>, &Meter) -> T) -> T {
    let meter = Arc::<Meter>::default();
    if is_json {
        return work(&remark, &meter);
    }

    let line = StatusLine::show(SearchStatus(meter.clone()));
    work(&|text| line.suspend(|| remark(text)), &meter)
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

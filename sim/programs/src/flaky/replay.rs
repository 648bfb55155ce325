//! The run of one saved failure.

use std::path::Path;

use super::{
    options::Meter,
    record::Outcome,
    report::Finding,
    saved::Saved,
    subject::prepare,
    watcher::{Abandoned, Watcher},
};
use crate::{
    exec::{debugging::RecordedRun, runner::Remarks, suite::Suite},
    text::excerpt,
};

pub(crate) struct Replay {
    /// The test's name in a report.
    pub(crate) name: String,
    pub(crate) result: Replayed,
    pub(crate) recorded: Option<RecordedRun>,
    /// It may hold the executables, which a debugger needs.
    _suite: Suite,
}

pub(crate) enum Replayed {
    /// The test has failed as it was saved.
    Repeats(Finding),
    /// It has failed at another assertion, or with another crash. The cause is that of the saved failure.
    FailsOtherwise(Finding),
    Passes,
    Interrupted,
}

pub(crate) fn replay(
    path: &Path,
    is_recorded: bool,
    remarks: Remarks<'_>,
) -> Result<Replay, String> {
    let saved = Saved::read(path)?;
    let (suite, subjects) = prepare(&saved.target, path.parent(), remarks)
        .map_err(|error| format!("{error}; a replay must start in the directory of its search"))?;
    let subject = subjects
        .iter()
        .find(|subject| subject.program.label == saved.program)
        .ok_or_else(|| {
            format!(
                "the command builds no test program `{}`",
                excerpt(saved.program.as_deref().unwrap_or_default().as_bytes())
            )
        })?;

    let name = subject.full_name(&saved.test);
    let meter = Meter::default();
    let watcher =
        Watcher { explained: Some(&saved.test), is_recorded, ..Watcher::new(subject, &meter) };
    let mut record = match watcher.run(&saved.plan) {
        Ok(record) => record,
        Err(Abandoned::Cancelled) => {
            return Ok(Replay {
                name,
                result: Replayed::Interrupted,
                recorded: None,
                _suite: suite,
            });
        }
        Err(Abandoned::Error(error)) => return Err(error),
    };

    let recorded = record.recorded.take();
    let result = match record.test(&saved.test).and_then(|test| test.outcome.clone()) {
        Some(Outcome::Passed) => Replayed::Passes,
        Some(Outcome::Failed(failure)) => {
            let mut finding = Finding::of_failure(saved.cause, &saved.summary, &failure);
            finding.file = Some(path.into());
            finding.add_threads(record, &saved.plan);
            if failure.identity() == saved.identity {
                Replayed::Repeats(finding)
            } else {
                Replayed::FailsOtherwise(finding)
            }
        }
        Some(Outcome::Skipped) | None => {
            let error = record.errors.first().and_then(|error| error.lines().next());
            let cause = error.unwrap_or("it may have been renamed, deleted or skipped");
            return Err(format!(
                "the test `{}` has not run: {}",
                excerpt(name.as_bytes()),
                excerpt(cause.as_bytes())
            ));
        }
    };
    Ok(Replay { name, result, recorded, _suite: suite })
}

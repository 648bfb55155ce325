//! The run of one saved failure.
//!
//! A plan belongs to one build: after an edit its stalls may strike elsewhere or nowhere, and its seeds draw other runs. So a pass of
//! the plan shows nothing, and a search of its test decides.

use std::{env, path::Path};

use harness::low_level::text::excerpt;
use sim_image::text::{file_name, shell_word};

use super::{
    options::{DEFAULT_TIME, Meter, Options},
    report::{Finding, Rate, Report, Verdict},
    run::{
        record::{Outcome, Record},
        watcher::{Abandoned, Watcher},
    },
    saved::Saved,
    search::{
        phases::search_prepared,
        preparation::{Prepared, prepare},
    },
    trust,
    values::Values,
};
use crate::{
    exec::{
        debugging::RecordedRun,
        runner::Remarks,
        suite::Suite,
        target::{Target, name_of},
    },
    search::inputs::Inputs,
    test_id::TestId,
};

/// An edit can make a failure much rarer than it was.
const MIN_SEEDS: u64 = 100;

pub(crate) struct Replay {
    /// The test's name in a report.
    pub(crate) name: String,
    pub(crate) result: Replayed,
    pub(crate) recorded: Option<RecordedRun>,
    /// They may hold the executables, which a debugger needs.
    _suites: Vec<Suite>,
}

pub(crate) enum Replayed {
    /// The test has failed as it was saved.
    Repeats(Finding),
    /// It has failed at another assertion, or with another crash. The cause is that of the saved failure.
    FailsOtherwise(Finding),
    /// It has passed the saved run, and failed in the search.
    FoundAgain(Finding),
    /// It has passed the saved run, and this many in the search.
    Passes(u64),
    /// It has passed the saved run, but that is no verdict, for this reason.
    NoVerdict(String),
    Interrupted,
}

/// Runs a saved failure. The command and the variables of `options` replace those of its file, and the rest applies to the search.
pub(crate) fn replay(
    path: &Path,
    options: &Options,
    is_recorded: bool,
    remarks: Remarks<'_>,
    meter: &Meter,
) -> Result<Replay, String> {
    let saved = Saved::read(path)?;
    let target = target_of(&saved.target, &options.target)
        .map_err(|cause| format!("{}: {cause}", file_name(path)))?;
    let values = Values::of(&target);
    let saved = saved.with_texts(|text| values.restore(text));
    let prepared = prepare(&target, path.parent(), remarks)
        .map_err(|error| format!("{error}; a replay must start in the directory of its search"))?;

    let mut subjects = prepared.subjects.iter();
    let Some(subject) = subjects.find(|subject| subject.program.label == saved.program) else {
        let label = excerpt(saved.program.as_deref().unwrap_or_default().as_bytes());
        return Err(format!("the command builds no test program `{label}`"));
    };
    let name = subject.full_name(&saved.test);
    let is_single = saved.test != TestId::Whole || !subject.has_single_tests;

    let watcher =
        Watcher { explained: Some(&saved.test), is_recorded, ..Watcher::new(subject, meter) };
    let (recorded, failure) = match watcher.run(&saved.plan) {
        Ok(mut record) => (record.facts.recorded.take(), failure_in(&record, &saved, &name, path)?),
        Err(Abandoned::Cancelled) => (None, Some(Replayed::Interrupted)),
        Err(Abandoned::Error(error)) => return Err(error),
    };

    let unsearched = || Replayed::NoVerdict("only a search shows a fix; leave out --gdb".into());
    if let Some(result) = failure.or_else(|| is_recorded.then(unsearched)) {
        let Prepared { suites, .. } = prepared;
        return Ok(Replay { name, result, recorded, _suites: suites });
    }

    remarks("the saved run passes, but any edit can change a run, so its test is searched again");
    let options = search_options(&saved, is_single.then(|| name.clone()), options);
    let options = Options { target, ..options };
    let saved_rate = saved.rate;
    let mut inputs = Inputs::read(&options)?;
    inputs.saved = vec![(path.into(), saved)];
    let report = search_prepared(&options, &inputs, &options.target, prepared, meter)?;
    let result = result_of_search(report, &name, saved_rate);
    Ok(Replay { name, result, recorded: None, _suites: Vec::new() })
}

/// Combines the target of a file with the command and the variables that the user has typed.
fn target_of(saved: &Target, typed: &Target) -> Result<Target, String> {
    let mut target = saved.clone();
    if !typed.command.is_empty() {
        target.command.clone_from(&typed.command);
    } else if saved.image.is_none() && !trust::is_data(&saved.command) {
        let words: Vec<_> = saved.command.iter().map(|word| shell_word(word.as_ref())).collect();
        return Err(format!(
            "its command would choose a program on the host, so nothing has run; if you trust it, add: -- {}",
            excerpt(words.join(" ").as_bytes())
        ));
    }

    let is_typed = |name| typed.env.iter().any(|variable| name_of(variable) == name);
    target.env =
        saved.env.iter().filter(|variable| !is_typed(name_of(variable))).cloned().collect();
    let is_missing =
        |variable: &&String| !variable.contains('=') && env::var_os(variable).is_none();
    if let Some(name) = target.env.iter().find(is_missing) {
        let name = excerpt(name.as_bytes());
        return Err(format!(
            "it needs {name}, and holds no value; set that, or add --env {name}=VALUE"
        ));
    }
    target.env.extend(typed.env.iter().cloned());
    Ok(target)
}

/// Returns the result of the saved run, unless the test has passed that.
fn failure_in(
    record: &Record,
    saved: &Saved,
    name: &str,
    path: &Path,
) -> Result<Option<Replayed>, String> {
    let test = record.test(&saved.test);
    let failures = record.failures_of(&saved.test);

    let same = failures.clone().find(|failure| saved.is_of(&failure.identity()));
    if let Some(failure) = same.or(failures.clone().next()) {
        let mut finding = Finding::of_failure(saved.cause, &saved.summary, failure);
        finding.file = Some(path.into());
        finding.add_threads(record, &saved.plan);
        let result = if same.is_some() { Replayed::Repeats } else { Replayed::FailsOtherwise };
        return Ok(Some(result(finding)));
    }

    let cause = match test.and_then(|test| test.outcome.as_ref()) {
        Some(Outcome::Passed) => return Ok(None),
        Some(Outcome::Limited(limit)) => Some(limit),
        _ => record.errors.first(),
    };
    let cause = cause.and_then(|cause| cause.message.lines().next());
    let cause = cause.unwrap_or("it may have been renamed, deleted or skipped");
    Err(format!(
        "the test `{}` has no result: {}",
        excerpt(name.as_bytes()),
        excerpt(cause.as_bytes())
    ))
}

/// Returns the options of the search for a saved failure. It ends after enough runs, unless the user has set a budget.
fn search_options(saved: &Saved, test: Option<String>, given: &Options) -> Options {
    let mut options = Options { test, causes: saved.causes_to_search(), ..given.clone() };
    if given.time.is_none() && given.seeds.is_none() {
        options.seeds = Some(saved.rate.runs_to_repeat().max(MIN_SEEDS));
        options.time = Some(DEFAULT_TIME);
    }
    options
}

fn result_of_search(mut report: Report, name: &str, saved_rate: Rate) -> Replayed {
    // Without an entry, the failure is one outside any test, which every run has checked.
    let own = report.tests.iter().position(|test| test.name == name);
    let runs = own.map_or(report.runs, |own| report.tests[own].rate.runs);
    let has_passed = report.has_passed();

    let test = own.map(|own| report.tests.swap_remove(own));
    let failed = test.filter(|test| matches!(test.verdict, Verdict::Flaky | Verdict::Broken));
    match failed.and_then(|test| test.findings.into_iter().next()) {
        Some(finding) => Replayed::FoundAgain(finding),
        None if report.is_interrupted => Replayed::Interrupted,
        None if !saved_rate.is_refuted_by(runs) => Replayed::NoVerdict(format!(
            "{runs} runs are too few to show a fix; raise --time or --seeds"
        )),
        None if has_passed => Replayed::Passes(runs),
        None => Replayed::NoVerdict("its search has not passed; run that with --test".into()),
    }
}

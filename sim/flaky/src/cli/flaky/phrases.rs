//! The sentences that the screen, the page and JUnit share. Each is one line of bounded length, without control characters.

use harness::{
    Conclusion,
    low_level::text::{TIED, count, excerpt, length, one_line},
};
use sim_image::text::{file_name, shell_word};

use super::review::{Review, Status};
use crate::{Cause, Finding, Rate, Report, TestReport, trust};

/// Users copy names into `--test` and the file of known tests, so only an absurd one is cut.
const MAX_NAME_CHARS: usize = 400;

/// The lines of one message, or of one finding's details, that any output has.
const MAX_LINES: usize = 100;

/// The obstacles of a report that a screen has room for. JSON has all.
const MAX_OBSTACLES: usize = 2;

pub(super) fn name(name: &str) -> String {
    match name.char_indices().nth(MAX_NAME_CHARS) {
        Some((end, _)) => one_line(&name[..end]) + "...",
        None => one_line(name),
    }
}

/// Returns the start of a text.
pub(super) fn line(text: &str) -> String {
    excerpt(text.replace(TIED, " ").as_bytes())
}

/// Returns more of the start of a text, because an error gives its remedy last.
fn long_line(text: &str) -> String {
    name(&text.replace('\t', "    ").replace(TIED, " "))
}

/// Returns the first line of a message that is not blank. One that ends with a colon only introduces the next, so it gets that too.
pub(super) fn first_line(message: &str) -> String {
    let mut lines = message.lines().map(str::trim).filter(|text| !text.is_empty());
    let first = lines.next().unwrap_or_default();
    match lines.next().filter(|_| first.ends_with(':')) {
        Some(second) => long_line(&format!("{first} {second}")),
        None => long_line(first),
    }
}

/// Returns the lines of a text, with their indentation.
pub(super) fn lines(text: &str) -> Vec<String> {
    let lines = text.lines().take(MAX_LINES);
    lines.map(|line| long_line(line.trim_end())).collect()
}

pub(super) fn heading(report: &Report) -> String {
    // In a very small suite, every test counts as one with threads.
    let focused = report.tests.iter().filter(|test| test.is_focused).count();
    let share = (focused < report.tests.len())
        .then(|| format!(", {focused} of them with threads, timers or randomness"));
    let share = share.unwrap_or_default();
    format!(
        "{}: {}{share}; {} in {:.1} s, dated {}",
        line(&report.runner),
        count(report.tests.len(), "test"),
        count(report.runs, "run"),
        report.seconds,
        report.date,
    )
}

pub(super) fn rate(rate: Rate) -> String {
    format!("{} of {}", rate.failures, count(rate.runs, "run"))
}

/// Compares a test's rate with the saved one, if there is one.
pub(super) fn comparison(test: &TestReport) -> Option<String> {
    let saved = test.saved_rate?;
    let now = test.rate;
    let mut text =
        format!("failed {} when it was saved; now {} of {}", rate(saved), now.failures, now.runs);

    if now.failures == 0 && !saved.is_refuted_by(now.runs) {
        text += ", which is too few to show a fix";
    }
    Some(text)
}

pub(super) fn summary(finding: &Finding) -> String {
    // The summary of an unknown cause gives its own reason.
    let is_provisional = !finding.is_done && finding.cause != Cause::Unknown;
    let caveat = if is_provisional { " (the experiments have not finished)" } else { "" };
    line(&finding.summary) + caveat
}

/// Returns the lines on the stalls and the threads of a failure.
pub(super) fn details(finding: &Finding) -> Vec<String> {
    let details = finding.details.iter().flat_map(|detail| lines(detail));
    let details = Vec::from_iter(details.filter(|line| !line.is_empty()).take(MAX_LINES));

    // Each output has an indentation of its own.
    let indentations = details.iter().map(|line| line.len() - line.trim_start_matches(' ').len());
    let common = indentations.min().unwrap_or(0);
    details.iter().map(|line| line[common..].into()).collect()
}

pub(super) fn assertion(finding: &Finding) -> String {
    let message = first_line(&finding.message);
    match &finding.place {
        Some(place) if !message.contains(place) => format!("{}: {message}", line(place)),
        _ => message,
    }
}

/// Returns the details of a finding, and then its entire message.
pub(super) fn evidence(finding: &Finding) -> Vec<String> {
    let mut evidence = details(finding);
    evidence.push(assertion(finding));
    evidence.extend(lines(finding.message.trim_start()).into_iter().skip(1));
    evidence
}

/// Returns the command that replays a finding, with some further flags. It names a command that a file may not choose.
fn replay_command(review: &Review, finding: &Finding, flags: &str) -> Option<String> {
    let mut text =
        format!("orrery-sim flaky --replay {}{flags}", shell_word(finding.file.as_deref()?));
    let command = &review.report.command;
    if !trust::is_data(command) {
        let words: Vec<_> = command.iter().map(|word| shell_word(word.as_ref())).collect();
        text += &format!(" -- {}", words.join(" "));
    }
    Some(one_line(&text))
}

pub(super) fn repeat_command(review: &Review, finding: &Finding) -> Option<String> {
    replay_command(review, finding, "")
}

pub(super) fn debug_command(review: &Review, finding: &Finding) -> Option<String> {
    replay_command(review, finding, " --gdb")
}

/// Lists the calls and the connections that the simulator has refused to a test.
pub(super) fn refusals(test: &TestReport) -> Vec<String> {
    let refused = test.refused.iter().take(MAX_LINES);
    refused.map(|call| format!("refused: {}", name(call))).collect()
}

/// Returns the reason why a test has neither passed nor failed.
pub(super) fn lack_of_verdict(test: &TestReport) -> String {
    test.findings.first().map_or_else(|| "no run with a disturbance".into(), summary)
}

/// Returns the reason why a test that has failed does not fail the command.
pub(super) fn excuse(review: &Review, status: Status) -> Option<String> {
    match status {
        Status::Known => Some(format!("listed in {}", file_name(&review.known_file))),
        Status::Tolerated => {
            let tolerance = humantime::format_duration(review.tolerance?);
            Some(format!("a wait with a margin of at least {tolerance}"))
        }
        Status::NotRun if review.is_shard => Some("left to the other shards".into()),
        _ => None,
    }
}

/// Counts the tests of each status. Those of flaky and passing tests appear even if they are 0.
pub(super) fn totals(review: &Review) -> String {
    let totals = Status::ALL.into_iter().filter_map(|status| {
        let total = review.tests_with(status).count();
        let is_shown = total > 0 || matches!(status, Status::New | Status::Passed);
        is_shown.then(|| format!("{total} {}", status.label()))
    });
    let errors = [(&review.new_errors, "error"), (&review.known_errors, "known error")];
    let errors = errors.into_iter().filter(|(errors, _)| !errors.is_empty());
    let totals: Vec<_> =
        totals.chain(errors.map(|(errors, noun)| count(errors.len(), noun))).collect();
    totals.join(", ")
}

/// Returns the reasons why the search is incomplete. The first line has the verdict, unless that is a failure.
pub(super) fn obstacles(review: &Review) -> Vec<String> {
    let total = |status| {
        let is_missing = review.effect_of(status) == Conclusion::NoVerdict;
        Some(review.tests_with(status).count()).filter(|total| *total > 0 && is_missing)
    };
    let mut reasons = Vec::new();
    reasons.extend(total(Status::NotRun).map(|total| {
        let tests = count(total, "test");
        format!(
            "{tests} had no run with a disturbance; raise --time or --seeds, or name fewer tests"
        )
    }));
    reasons.extend(total(Status::Limited).map(|total| {
        format!(
            "a limit has kept {} from a verdict; lift it, or excuse that with --add-known",
            count(total, "test")
        )
    }));
    reasons.extend(review.report.obstacles.iter().take(MAX_OBSTACLES).map(|text| name(text)));

    match (review.conclusion(), review.signal) {
        (Conclusion::Passed, _) => Vec::new(),
        (Conclusion::Interrupted(signal), _) => {
            vec![format!("INTERRUPTED by {signal}, so there is no verdict")]
        }
        (Conclusion::Failed, Some(signal)) => {
            vec![format!("INTERRUPTED by {signal} after a failure")]
        }
        (Conclusion::Failed, None) => reasons,
        (Conclusion::NoVerdict, _) if reasons.is_empty() => {
            vec!["NO VERDICT: no test has passed a run with a disturbance".into()]
        }
        (Conclusion::NoVerdict, _) => {
            reasons.iter().map(|reason| format!("NO VERDICT: {reason}")).collect()
        }
    }
}

/// States how often the passing tests have run, which is all the evidence that they are not flaky.
pub(super) fn effort(review: &Review) -> Vec<String> {
    let mut lines = Vec::new();
    for (is_focused, kind) in [(true, "with"), (false, "without")] {
        let tests = review.tests_with(Status::Passed).filter(|test| test.is_focused == is_focused);
        let mut runs = Vec::from_iter(tests.map(|test| test.rate.runs));
        runs.sort_unstable();

        let Some(least) = runs.first() else { continue };
        let median = runs[(runs.len() - 1) / 2];
        let tests = count(runs.len(), "passing test");
        lines.push(format!(
            "{tests} {kind} threads, timers or randomness: at least {} each, median {median}",
            count(*least, "run")
        ));
    }
    lines
}

/// Names the lines of the file of known tests that may be obsolete.
pub(super) fn known_notes(review: &Review, max_listed: usize) -> Vec<String> {
    let missing = Vec::from_iter(review.missing_known.iter().map(String::as_str));
    let groups = [(&missing, "not in this suite"), (&review.passed_known, "without a failure")];

    let mut notes = Vec::new();
    for (names, state) in groups.into_iter().filter(|(names, _)| !names.is_empty()) {
        let listed = Vec::from_iter(names.iter().take(max_listed).map(|test| line(test)));
        let more = match names.len() - listed.len() {
            0 => String::new(),
            more => format!(" and {more} more"),
        };
        notes.push(format!(
            "{} lists {} {state}: {}{more}",
            file_name(&review.known_file),
            count(names.len(), "test"),
            listed.join(", "),
        ));
    }
    notes
}

/// Formats a time in a unit that suits it.
pub(super) fn duration(nanoseconds: u64) -> String {
    if nanoseconds < 1_000 { format!("{nanoseconds}{TIED}ns") } else { length(nanoseconds / 1_000) }
}

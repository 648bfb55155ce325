//! The result as JUnit's XML. It has a failure or an error exactly if the exit code is not 0.

use harness::{
    Conclusion,
    reporting::junit::{self, Case, Problem, Suite},
};

use super::{
    phrases,
    review::{Review, Status},
};
use crate::TestReport;

/// The name of the suite, and of the case that stands for a search without a verdict.
const NAME: &str = "orrery-sim flaky";

pub(super) fn report(review: &Review) -> String {
    let report = review.report;
    let mut cases: Vec<Case> =
        review.tests().map(|(test, status)| test_case(review, test, status)).collect();

    for error in &review.new_errors {
        let lines = phrases::lines(error);
        cases.push(error_case(&phrases::first_line(error), "outside any test", &lines));
    }

    let obstacles = phrases::obstacles(review);
    match review.conclusion() {
        Conclusion::Interrupted(_) => cases.push(error_case(NAME, "interrupted", &obstacles)),
        Conclusion::NoVerdict => cases.push(error_case(NAME, "no verdict", &obstacles)),
        Conclusion::Passed | Conclusion::Failed => {}
    }

    let mut notes = vec![phrases::heading(report)];
    for error in &review.known_errors {
        notes.extend(phrases::lines(&format!("known error: {error}")));
    }
    notes.extend(
        report.not_checked.iter().map(|gap| format!("not checked: {}", phrases::line(gap))),
    );
    notes.extend(phrases::known_notes(review, usize::MAX));
    Suite { name: NAME.into(), seconds: report.seconds, cases, output: notes.join("\n") }.to_xml()
}

/// Formats a search that has ended with an error, and so has no report.
pub(super) fn error(message: &str) -> String {
    let cases = vec![error_case(NAME, "no verdict", &phrases::lines(message))];
    Suite { name: NAME.into(), seconds: 0.0, cases, output: String::new() }.to_xml()
}

fn test_case(review: &Review, test: &TestReport, status: Status) -> Case {
    let problem = |kind: &str, message| Problem { kind: kind.into(), message };
    let result = match status {
        Status::Passed => junit::Status::Passed,
        Status::New => {
            let cause = test.findings.first().map(|finding| finding.cause.to_string());
            let summaries = Vec::from_iter(test.findings.iter().map(phrases::summary));
            let message =
                format!("flaky in {}: {}", phrases::rate(test.rate), summaries.join("; "));
            junit::Status::Failure(problem(cause.as_deref().unwrap_or("unknown"), message))
        }
        Status::Broken => {
            let message = format!("failed {}", phrases::rate(test.rate));
            junit::Status::Failure(problem(status.label(), message))
        }
        _ if review.effect_of(status) == Conclusion::NoVerdict => {
            junit::Status::Error(problem(status.label(), phrases::lack_of_verdict(test)))
        }
        _ => {
            let excuse = phrases::excuse(review, status).map(|excuse| format!(": {excuse}"));
            junit::Status::Skipped(format!("{}{}", status.label(), excuse.unwrap_or_default()))
        }
    };
    case(&review.report.runner, &test.name, result, &describe(review, test))
}

fn error_case(name: &str, kind: &str, lines: &[String]) -> Case {
    let message = lines.first().cloned().unwrap_or_default();
    case(NAME, name, junit::Status::Error(Problem { kind: kind.into(), message }), lines)
}

fn case(class: &str, name: &str, status: junit::Status, lines: &[String]) -> Case {
    let class = phrases::line(class);
    Case { class, name: phrases::name(name), seconds: None, status, text: lines.join("\n") }
}

fn describe(review: &Review, test: &TestReport) -> Vec<String> {
    let rate = || format!("failed {}", phrases::rate(test.rate));
    let mut lines = vec![phrases::comparison(test).unwrap_or_else(rate)];
    lines.extend(phrases::refusals(test));

    for finding in &test.findings {
        lines.push(format!("{}: {}", finding.cause, phrases::summary(finding)));
        lines.extend(phrases::evidence(finding));
        lines.extend(
            phrases::repeat_command(review, finding).map(|command| format!("repeat: {command}")),
        );
    }
    lines
}

//! The result as JUnit's XML. It has a failure or an error exactly if the exit code is not 0.

use harness::Conclusion;

use super::{
    markup::{escaped, escaped_lines},
    phrases,
    review::{Review, Status},
};
use crate::TestReport;

/// The name of the suite, and of the case that stands for a search without a verdict.
const NAME: &str = "orrery-sim flaky";

#[derive(Default)]
struct Suite {
    cases: Vec<String>,
    failures: usize,
    errors: usize,
    skipped: usize,
}

pub(super) fn report(review: &Review) -> String {
    let report = review.report;
    let mut suite = Suite::default();
    for (test, status) in review.tests() {
        suite.add_test(review, test, status);
    }

    for error in &review.new_errors {
        let lines = phrases::lines(error);
        suite.add_error(&phrases::first_line(error), "outside any test", &lines);
    }

    let obstacles = phrases::obstacles(review);
    match review.conclusion() {
        Conclusion::Interrupted(_) => suite.add_error(NAME, "interrupted", &obstacles),
        Conclusion::NoVerdict => suite.add_error(NAME, "no verdict", &obstacles),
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
    suite.text(report.seconds, &notes)
}

/// Formats a search that has ended with an error, and so has no report.
pub(super) fn error(message: &str) -> String {
    let mut suite = Suite::default();
    suite.add_error(NAME, "no verdict", &phrases::lines(message));
    suite.text(0.0, &[])
}

impl Suite {
    fn add_test(&mut self, review: &Review, test: &TestReport, status: Status) {
        let lines = describe(review, test);
        let output = format!("<system-out>{}</system-out>", escaped_lines(&lines));

        let body = match status {
            Status::Passed => output,
            Status::New => {
                self.failures += 1;
                let cause = test.findings.first().map(|finding| finding.cause.to_string());
                let summaries = Vec::from_iter(test.findings.iter().map(phrases::summary));
                let message =
                    format!("flaky in {}: {}", phrases::rate(test.rate), summaries.join("; "));
                problem("failure", cause.as_deref().unwrap_or("unknown"), &message, &lines)
            }
            Status::Broken => {
                self.failures += 1;
                let message = format!("failed {}", phrases::rate(test.rate));
                problem("failure", status.label(), &message, &lines)
            }
            _ if review.effect_of(status) == Conclusion::NoVerdict => {
                self.errors += 1;
                problem("error", status.label(), &phrases::lack_of_verdict(test), &lines)
            }
            _ => {
                self.skipped += 1;
                let excuse = phrases::excuse(review, status).map(|excuse| format!(": {excuse}"));
                let message = format!("{}{}", status.label(), excuse.unwrap_or_default());
                format!("<skipped message=\"{}\"/>{output}", escaped(&message))
            }
        };
        self.add_case(&review.report.runner, &test.name, &body);
    }

    fn add_error(&mut self, name: &str, kind: &str, lines: &[String]) {
        self.errors += 1;
        let message = lines.first().map_or("", String::as_str);
        self.add_case(NAME, name, &problem("error", kind, message, lines));
    }

    fn add_case(&mut self, class: &str, name: &str, body: &str) {
        let class = escaped(&phrases::line(class));
        let name = escaped(&phrases::name(name));
        self.cases
            .push(format!("<testcase name=\"{name}\" classname=\"{class}\">{body}</testcase>\n"));
    }

    fn text(&self, seconds: f64, notes: &[String]) -> String {
        let Self { cases, failures, errors, skipped } = self;
        format!(
            "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n\
             <testsuite name=\"{NAME}\" tests=\"{}\" failures=\"{failures}\" errors=\"{errors}\" skipped=\"{skipped}\" time=\"{seconds:.3}\">\n\
             {}<system-out>{}</system-out>\n\
             </testsuite>\n",
            cases.len(),
            cases.concat(),
            escaped_lines(notes),
        )
    }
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

fn problem(element: &str, kind: &str, message: &str, lines: &[String]) -> String {
    let message = escaped(message);
    format!("<{element} type=\"{kind}\" message=\"{message}\">{}</{element}>", escaped_lines(lines))
}

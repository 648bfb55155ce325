//! The result as one HTML file. It has no script, and all text passes through the functions of [`markup`](super::markup).

use harness::{Conclusion, reporting::markup::element};

use super::{
    phrases,
    review::{Review, Status},
    timeline,
};
use crate::{Finding, TestReport, Verdict};

/// Its name in the directory of saved failures.
pub(super) const NAME: &str = "index.html";

/// The findings that have details and a timeline. Each takes about 10 KiB.
const MAX_FINDINGS: usize = 200;

/// The findings that are open at first. With more, the page would hide the list of tests.
const MAX_OPEN: usize = 3;

/// The rows of the table of tests.
const MAX_TESTS: usize = 5_000;

/// The items of any other list.
const MAX_ITEMS: usize = 100;

pub(super) fn html(review: &Review) -> String {
    let report = review.report;
    let mut tests = Vec::from_iter(review.tests());
    tests.sort_by_key(|(_, status)| *status);

    let mut body = header(review);
    body += &findings(review, &tests);

    for (title, errors) in [("Errors", &review.new_errors), ("Known errors", &review.known_errors)]
    {
        body += &list(title, errors.iter().map(|error| preformatted(&phrases::lines(error))));
    }
    let gaps = report.not_checked.iter().map(|gap| element("span", &phrases::line(gap)));
    body += &list("Not checked", gaps);
    let notes = phrases::known_notes(review, MAX_ITEMS);
    body += &list("Known tests", notes.iter().map(|note| element("span", note)));

    body += &table(review, &tests);
    include_str!("page.html").replacen("<!-- body -->", &body, 1)
}

fn header(review: &Review) -> String {
    let class = match review.conclusion() {
        Conclusion::Passed => "passed",
        Conclusion::Failed => "flaky",
        Conclusion::NoVerdict | Conclusion::Interrupted(_) => "no-verdict",
    };
    let mut header = element("h1", &phrases::totals(review));
    header.extend(phrases::obstacles(review).iter().map(|obstacle| element("p", obstacle)));
    header += &element("p", &phrases::heading(review.report));
    header +=
        &element("p", "A rate is that under the search's disturbances, and is no forecast for CI.");
    format!("<header class=\"{class}\">{header}</header>")
}

fn findings(review: &Review, tests: &[(&TestReport, Status)]) -> String {
    let all = tests.iter().flat_map(|&(test, status)| {
        test.findings.iter().map(move |finding| (test, status, finding))
    });

    let mut html = String::new();
    for (index, (test, status, finding)) in all.clone().take(MAX_FINDINGS).enumerate() {
        let open = if index < MAX_OPEN && review.effect_of(status) != Conclusion::Passed {
            " open"
        } else {
            ""
        };
        html += &format!(
            "<details{open}><summary>{}</summary>{}</details>\n",
            title(test, status, finding),
            explanation(review, test, status, finding)
        );
    }
    html + &omission(all.count(), MAX_FINDINGS, "findings")
}

fn title(test: &TestReport, status: Status, finding: &Finding) -> String {
    let rate = phrases::rate(test.rate);
    let text = match test.verdict {
        Verdict::Broken => rate,
        Verdict::Limited => phrases::summary(finding),
        _ => format!("{}, {rate}: {}", finding.cause, phrases::summary(finding)),
    };
    let name = element("code", &phrases::name(&test.name));
    format!("{} {name} {}", badge(status), element("span", &text))
}

fn badge(status: Status) -> String {
    let label = status.label();
    format!("<b class=\"{}\">{label}</b>", label.replace(' ', "-"))
}

fn explanation(review: &Review, test: &TestReport, status: Status, finding: &Finding) -> String {
    let notes = phrases::excuse(review, status).into_iter().chain(phrases::comparison(test));
    let mut html = String::from_iter(notes.map(|note| element("p", &note)));
    html += &preformatted(&[phrases::refusals(test), phrases::evidence(finding)].concat());

    if let Some(command) = phrases::repeat_command(review, finding) {
        html += &format!("<p class=\"repeat\">Repeat it: {}</p>", element("code", &command));
    }
    if let Some(command) = phrases::debug_command(review, finding) {
        html += &format!("<p class=\"repeat\">Debug it: {}</p>", element("code", &command));
    }
    html + &timeline::html(&finding.timeline)
}

fn preformatted(lines: &[String]) -> String {
    element("pre", &lines.join("\n"))
}

/// The items are markup.
fn list(title: &str, items: impl ExactSizeIterator<Item = String>) -> String {
    let total = items.len();
    if total == 0 {
        return String::new();
    }

    let items = String::from_iter(items.take(MAX_ITEMS).map(|item| format!("<li>{item}</li>")));
    format!("{}<ul>{items}</ul>{}", element("h2", title), omission(total, MAX_ITEMS, "items"))
}

fn table(review: &Review, tests: &[(&TestReport, Status)]) -> String {
    let mut html = element("h2", "All tests");
    html.extend(phrases::effort(review).iter().map(|line| element("p", line)));

    html += "<table><tr><th>Test</th><th>Verdict</th><th>Failed</th><th>Runs</th><th>When saved</th></tr>\n";
    for (test, status) in tests.iter().take(MAX_TESTS) {
        let saved = test.saved_rate.map(|rate| format!("{} of {}", rate.failures, rate.runs));
        html += &format!(
            "<tr>{}<td>{}</td><td>{}</td><td>{}</td><td>{}</td></tr>\n",
            element("td", &phrases::name(&test.name)),
            badge(*status),
            test.rate.failures,
            test.rate.runs,
            saved.unwrap_or_default(),
        );
    }
    html + "</table>" + &omission(tests.len(), MAX_TESTS, "tests")
}

fn omission(total: usize, max: usize, noun: &str) -> String {
    if total <= max {
        return String::new();
    }
    element("p", &format!("These are {max} of {total} {noun}. --json and --verbose list all."))
}

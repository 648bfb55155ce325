//! The result as JSON: the fields of the report, and those of its review.

use serde::Serialize;

use super::{
    phrases,
    review::{Review, Status},
};
use crate::Report;

#[derive(Serialize)]
struct Document<'a> {
    verdict: &'static str,
    signal: Option<String>,
    new_flaky: Vec<&'a str>,
    new_broken: Vec<&'a str>,
    new_errors: &'a [&'a str],
    known_flaky: Vec<&'a str>,
    tolerated: Vec<&'a str>,
    missing_known: &'a [String],
    page: Option<String>,
    debug_commands: Vec<String>,
    #[serde(flatten)]
    report: &'a Report,
}

pub(super) fn text(review: &Review) -> Result<String, String> {
    let findings = review.report.tests.iter().flat_map(|test| &test.findings);
    let document = Document {
        verdict: review.conclusion().name(),
        signal: review.signal.map(|signal| signal.to_string()),
        new_flaky: review.names_with(Status::New),
        new_broken: review.names_with(Status::Broken),
        new_errors: &review.new_errors,
        known_flaky: review.names_with(Status::Known),
        tolerated: review.names_with(Status::Tolerated),
        missing_known: &review.missing_known,
        page: review.page.map(|page| page.to_string_lossy().into_owned()),
        debug_commands: findings
            .filter_map(|finding| phrases::debug_command(review, finding))
            .collect(),
        report: review.report,
    };
    serde_json::to_string_pretty(&document).map_err(|error| format!("cannot write JSON: {error}"))
}

//! Known tests, tolerated waits, and the exit code.

use std::collections::BTreeSet;

use harness::Conclusion;

use super::samples::{broken, finding, flaky, passed, report, review, review_with, wait};
use crate::{
    Cause, Finding, Report, TestReport, Verdict,
    cli::flaky::{junit, known::KnownTests, page, review::Status},
};

#[test]
fn known_file_has_comments_and_names_with_signs() {
    let names = ["a", "Pool#release", "adds # of items", "adds", "b"];
    let report = report(names.map(|name| flaky(name, vec![wait(1)])).into());
    let text =
        "\u{feff}a\r\n\r\n# b\r\n  Pool#release \t# slow\r\nadds # of items # old\r\ngone # why";

    let review = review_with(&report, text, 500);
    assert_eq!(review.names_with(Status::Known), names[..3]);
    assert_eq!(review.missing_known, ["gone"]);
}

#[test]
fn known_file_reads_any_name_that_it_has_written() {
    let names = ["a # b", "# a", " a", "a\nb", "\"a\"", "", "a\u{1b}"];
    let directory = tempfile::tempdir().unwrap();
    let read = || KnownTests::read(None, directory.path(), false).unwrap();
    read().add(&names).unwrap();

    let matches = read().compare(&BTreeSet::from_iter(names.into_iter().chain(["a"])));
    assert_eq!(matches.names, BTreeSet::from(names.map(String::from)));
    assert!(matches.missing.is_empty(), "{:?}", matches.missing);
}

#[test]
fn tolerance_needs_every_finding_to_be_a_measured_wait() {
    for (findings, code) in [
        (vec![wait(500)], 0),
        (vec![wait(499)], 1),
        (vec![wait(500), finding(Cause::Race)], 1),
        (vec![Finding { is_done: false, ..wait(900) }], 1),
        (vec![finding(Cause::Wait)], 1),
        (vec![], 1),
    ] {
        let report = report(vec![flaky("a", findings)]);
        assert_eq!(review_with(&report, "", 500).conclusion().exit_code(), code, "{report:?}");
    }
}

#[test]
fn conclusion_is_a_pass_only_if_all_has_passed_and_each_output_agrees() {
    let beside_pass =
        |verdict| report(vec![passed("a", 2), TestReport { verdict, ..passed("b", 1) }]);
    let good = || beside_pass(Verdict::Skipped);
    for (report, conclusion) in [
        (good(), Conclusion::Passed),
        (beside_pass(Verdict::Broken), Conclusion::Failed),
        (beside_pass(Verdict::NotRun), Conclusion::NoVerdict),
        (beside_pass(Verdict::Limited), Conclusion::NoVerdict),
        (report(vec![]), Conclusion::NoVerdict),
        (Report { errors: vec!["no import".into()], ..good() }, Conclusion::Failed),
        (Report { obstacles: vec!["a lost run".into()], ..good() }, Conclusion::NoVerdict),
        (Report { is_interrupted: true, ..good() }, Conclusion::NoVerdict),
        (Report { is_interrupted: true, ..report(vec![broken("a")]) }, Conclusion::Failed),
    ] {
        let review = review(&report);
        assert_eq!(review.conclusion(), conclusion, "{report:?}");

        let is_pass = conclusion == Conclusion::Passed;
        assert_eq!(report.has_passed(), is_pass, "{report:?}");
        assert_eq!(junit::report(&review).contains(r#"failures="0" errors="0""#), is_pass);
        assert_eq!(page::html(&review).contains(r#"<header class="passed">"#), is_pass);
    }
}

//! Known tests, tolerated waits, and the exit code.

use std::collections::BTreeSet;

use super::samples::{broken, finding, flaky, passed, report, review, review_with, wait};
use crate::{
    cli::flaky::{
        known::KnownTests,
        review::{Conclusion, Status},
    },
    flaky::{Cause, Finding, Report},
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
        assert_eq!(review_with(&report, "", 500).exit_code(), code, "{report:?}");
    }
}

#[test]
fn conclusion_needs_a_passing_test_and_an_entire_search() {
    for (tests, is_interrupted, conclusion) in [
        (vec![broken("a"), passed("b", 1)], false, Conclusion::Passed),
        (vec![broken("a")], false, Conclusion::NoVerdict),
        (vec![], false, Conclusion::NoVerdict),
        (vec![passed("a", 1)], true, Conclusion::Interrupted),
        (vec![flaky("a", vec![wait(1)])], true, Conclusion::Failed),
    ] {
        let report = Report { is_interrupted, ..report(tests) };
        assert_eq!(review(&report).conclusion(), conclusion, "{report:?}");
    }
}

//! Reports that are built without a search.

use std::{fs, time::Duration};

use crate::{
    Cause, Finding, Period, Rate, Report, TestReport, Verdict,
    cli::flaky::{known::KnownTests, review::Review},
};

pub(super) fn report(tests: Vec<TestReport>) -> Report {
    Report {
        runner: "pytest".into(),
        command: vec!["pytest".into()],
        date: "2030-01-01".parse().unwrap(),
        runs: 120,
        starts: 120,
        hash: 0,
        seconds: 2.0,
        is_interrupted: false,
        tests,
        errors: Vec::new(),
        obstacles: Vec::new(),
        not_checked: Vec::new(),
    }
}

pub(super) fn passed(name: &str, runs: u64) -> TestReport {
    TestReport {
        name: name.into(),
        verdict: Verdict::Passed,
        rate: Rate { failures: 0, runs },
        saved_rate: None,
        is_focused: false,
        findings: Vec::new(),
        refused: Vec::new(),
    }
}

pub(super) fn flaky(name: &str, findings: Vec<Finding>) -> TestReport {
    let rate = Rate { failures: 14, runs: 120 };
    TestReport { verdict: Verdict::Flaky, rate, is_focused: true, findings, ..passed(name, 0) }
}

pub(super) fn broken(name: &str) -> TestReport {
    TestReport {
        verdict: Verdict::Broken,
        rate: Rate { failures: 5, runs: 5 },
        findings: vec![Finding { file: None, details: Vec::new(), ..finding(Cause::Unknown) }],
        refused: vec!["a raw socket".into()],
        ..passed(name, 0)
    }
}

pub(super) fn finding(cause: Cause) -> Finding {
    Finding {
        cause,
        summary: "fails after 1 stall".into(),
        margin_us: None,
        other_tests: Vec::new(),
        details: vec!["  worker stalls before pool.py:88".into(), "  meanwhile main runs".into()],
        message: "AssertionError: lost\n  in the pool".into(),
        place: Some("test_pool.py:12".into()),
        is_done: true,
        file: Some("regressions/flaky/a b.toml".into()),
        timeline: Vec::new(),
    }
}

pub(super) fn wait(margin_ms: u64) -> Finding {
    Finding { margin_us: Some(margin_ms * 1_000), ..finding(Cause::Wait) }
}

/// Returns 4,000 turns of 5 µs by ten threads, with a stall of 2 s in their middle.
pub(super) fn long_timeline() -> Vec<Period> {
    let turn = |index: u64| {
        let start_ns = index * 5_000 + if index > 2_010 { 2_000_000_000 } else { 0 };
        let thread = format!("thread {}", 1_000 + index % 10);
        Period { thread, start_ns, end_ns: start_ns + 5_000, is_stall: false }
    };

    let mut timeline = Vec::from_iter((0..4_000).map(turn));
    timeline[2_000] = Period {
        thread: "thread 7 (worker)".into(),
        start_ns: 10_000_000,
        end_ns: 2_010_000_000,
        is_stall: true,
    };
    timeline
}

pub(super) fn review(report: &Report) -> Review<'_> {
    Review::new(report, &KnownTests::default(), None, false)
}

pub(super) fn review_with<'a>(report: &'a Report, known: &str, tolerance_ms: u64) -> Review<'a> {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("known.txt"), known).unwrap();

    let known = KnownTests::read(None, directory.path(), false).unwrap();
    Review::new(report, &known, Some(Duration::from_millis(tolerance_ms)), false)
}

#[track_caller]
pub(super) fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "expected {part:?} in:\n{text}");
    }
}

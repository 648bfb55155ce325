//! The screen, the page and JUnit.

use super::samples::{
    assert_has, broken, finding, flaky, long_timeline, passed, report, review, review_with, wait,
};
use crate::{
    Cause, Finding, Period, Rate, Report, TestReport,
    cli::flaky::{json, junit, page, screen, timeline},
};

/// Returns a report of 2,000 tests in which every section overflows.
fn crowded(findings: usize) -> Report {
    let test = |index| {
        let name = format!("test_{index}");
        let race = || Finding { timeline: long_timeline(), ..finding(Cause::Race) };
        match index {
            _ if index < findings => flaky(&name, vec![race()]),
            1_000..1_050 => flaky(&name, vec![wait(900)]),
            1_050..1_100 => broken(&name),
            1_100..1_150 => {
                TestReport { saved_rate: Some(Rate { failures: 1, runs: 2 }), ..passed(&name, 9) }
            }
            _ => passed(&name, 9),
        }
    };
    Report {
        errors: Vec::from_iter((0..50).map(|index| format!("error {index}\nand\nits\nlines"))),
        not_checked: Vec::from_iter((0..50).map(|index| format!("gap {index}"))),
        ..report(Vec::from_iter((0..2_000).map(test)))
    }
}

#[test]
fn screen_explains_each_finding() {
    let fixed =
        TestReport { saved_rate: Some(Rate { failures: 14, runs: 120 }), ..passed("c", 900) };
    let race = flaky("test_a", vec![finding(Cause::Race)]);
    let report = report(vec![passed("d", 3), race, broken("b"), fixed, passed("e", 7)]);

    let expected = "\
pytest: 5 tests, 1 of them with threads, timers or randomness; 120 runs in 2.0 s, dated 2030-01-01

FLAKY   test_a  race     14 of 120 runs  fails after 1 stall
  worker stalls before pool.py:88
  meanwhile main runs
  test_pool.py:12: AssertionError: lost
  repeat: orrery-sim flaky --replay 'regressions/flaky/a b.toml'
BROKEN  b       failed 5 of 5 runs
  test_pool.py:12: AssertionError: lost
  refused: a raw socket
PASSED  c       failed 14 of 120 runs when it was saved; now 0 of 900

3 passing tests without threads, timers or randomness: at least 3 runs each, median 7
To debug a failure, add --gdb to the command that repeats it
1 flaky, 1 broken, 3 passed.";
    assert_eq!(screen::text(&review(&report), false), expected);
}

#[test]
fn screen_lists_known_causes_first_and_states_a_lack_of_time_once() {
    let unfinished = |cause| Finding { is_done: false, ..finding(cause) };
    let report = report(vec![
        flaky("a", vec![unfinished(Cause::Unknown)]),
        flaky("b", vec![unfinished(Cause::Race)]),
    ]);

    let text = screen::text(&review(&report), false);
    let headings = text.lines().filter_map(|line| line.strip_prefix("FLAKY  "));
    let headings = headings.map(|line| (&line[..1], line.ends_with("have not finished)")));
    assert_eq!(Vec::from_iter(headings), [("b", true), ("a", false)], "{text}");
}

#[test]
fn comparison_warns_of_too_few_runs() {
    for (runs, is_too_few) in [(25, true), (26, false)] {
        let saved_rate = Some(Rate { failures: 14, runs: 120 });
        let report = report(vec![TestReport { saved_rate, ..passed("a", runs) }]);
        let text = screen::text(&review(&report), false);
        assert_eq!(text.contains("too few to show a fix"), is_too_few, "{text}");
    }
}

#[test]
fn screen_drops_details_before_findings() {
    let screen_of = |findings| {
        let tests = (0..findings).map(|index| flaky(&format!("t{index}"), vec![wait(1)]));
        screen::text(&review(&report(tests.collect())), false)
    };

    assert_eq!(screen_of(7).matches("meanwhile").count(), 7);
    assert_eq!(screen_of(11).matches("meanwhile").count(), 0);
    assert_eq!(screen_of(11).matches("AssertionError").count(), 11);
    assert_eq!(screen_of(17).matches("repeat: ").count(), 17);
    assert_has(&screen_of(19), &["t16", "and 2 more findings"]);
}

#[test]
fn screen_fits_any_report_and_verbose_has_all() {
    for findings in [0, 1, 5, 200] {
        let report = crowded(findings);
        let review = review_with(&report, "gone\ntest_1999", 500);

        let text = screen::text(&review, false);
        assert!(text.lines().count() <= 40, "{text}");
        assert_has(&text, &["TOLERATED", "BROKEN", "PASSED", "ERROR", "not checked: gap 0"]);

        let text = screen::text(&review, true);
        assert_eq!(text.matches(" test_").count() - text.matches(" test_pool").count(), 2_001);
        assert_has(&text, &["error 49", "gap 49", "    in the pool", "failed 0 of 9 runs"]);
    }
}

#[test]
fn users_text_stays_text_of_bounded_length() {
    let text =
        format!("<img>]]>&\"\u{1b}[2J\r\0\u{9b}\u{202e}\u{ffff}\nFLAKY x{}", "é".repeat(99_999));
    let period = Period { thread: text.clone(), start_ns: u64::MAX, end_ns: 0, is_stall: true };
    let finding = Finding {
        summary: text.clone(),
        details: vec![text.clone()],
        message: text.clone(),
        place: Some(text.clone()),
        file: Some("<img>\u{1b}".into()),
        timeline: vec![period],
        ..wait(1)
    };
    let refused = TestReport { refused: vec![text.clone()], ..broken(&format!("b{text}")) };
    let report = Report {
        runner: text.clone(),
        errors: vec![text.clone()],
        not_checked: vec![text.clone()],
        ..report(vec![flaky(&text, vec![finding]), refused])
    };
    let review = review(&report);

    let screens = [screen::text(&review, false), screen::text(&review, true)];
    let documents = [junit::report(&review), page::html(&review)];
    for output in screens.iter().chain(&documents) {
        let controls = |letter: char| letter.is_control() && letter != '\n' || letter == '\u{202e}';
        assert!(!output.contains(controls), "{output}");
        assert!(output.len() < 20_000, "{}", output.len());
    }
    for screen in &screens {
        assert_eq!(screen.matches("\nFLAKY").count(), 1, "{screen}");
    }
    for document in &documents {
        for markup in ["<img", "]]>", "&\"", "\u{ffff}"] {
            assert!(!document.contains(markup), "{markup} in {document}");
        }
    }
}

#[test]
fn junit_fails_each_test_without_an_excuse() {
    let flaky_tests = [("new", 1), ("old", 1), ("slow", 900)];
    let mut tests = Vec::from(flaky_tests.map(|(name, margin)| flaky(name, vec![wait(margin)])));
    tests.extend([broken("raw"), passed("fine", 3)]);
    let report = report(tests);
    let review = review_with(&report, "old\ngone", 500);

    assert_has(
        &junit::report(&review),
        &[
            r#"tests="5" failures="2" errors="0" skipped="2""#,
            r#""new" classname="pytest"><failure type="wait" message="flaky in 14 of 120 runs"#,
            r#""old" classname="pytest"><skipped message="known: listed in "#,
            r#"<skipped message="tolerated: a wait with a margin of at least 500ms"/>"#,
            r#""raw" classname="pytest"><failure type="broken" "#,
            "1 test not in this suite: gone",
        ],
    );

    let json: serde_json::Value = serde_json::from_str(&json::text(&review).unwrap()).unwrap();
    let lists = ["new_flaky", "known_flaky", "tolerated", "missing_known"];
    for (list, name) in lists.into_iter().zip(["new", "old", "slow", "gone"]) {
        assert_eq!(json[list], serde_json::json!([name]));
    }
}

#[test]
fn timeline_keeps_a_long_stall_among_short_turns() {
    let html = timeline::html(&long_timeline()).replace('\u{a0}', " ");

    // The stall spans its own row, the two turns after it, an omission, two more turns, and the pause.
    assert_has(&html, &["/span 7\">stalls 2.0 s", "2.0 s idle", "⋮ 1998 more turns", "(worker)"]);
    assert_eq!(html.matches("runs 5 us").count(), 47);
    assert_eq!(html.matches("grid-area:1/").count(), 8, "{html}");
}

#[test]
fn page_of_a_large_suite_is_bounded() {
    let report = crowded(200);
    let page = page::html(&review(&report));

    assert_eq!(page.matches("<figure>").count(), 200);
    assert_has(&page, &["200 of 300 findings", "<td>test_1999</td>"]);
    assert!(page.len() < 2 << 20, "{}", page.len());
}

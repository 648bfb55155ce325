//! The runners that build their tests on the host: `cargo test`, nextest and `go test`.

use std::fs;

use serde_json::Value;

use super::{assert_failures_repeat, findings, verdicts};
use crate::front::command::{Directory, can_run};

const MANIFEST: &str = "[workspace]\n[package]\nname = 'sample'\nedition = '2021'\n";
const GO_MODULE: &str = "module example.com/sample\ngo 1.19\n";
/// The number of trivial tests that bring a sample suite to 200.
const TRIVIAL_TESTS: usize = 181;

const RUST_TESTS: &str = r#"
static FILLED: std::sync::Once = std::sync::Once::new();

#[test] fn a_aborts() { std::process::abort() }
#[test] fn b_is_empty() { assert!(!FILLED.is_completed()) }
#[test] fn c_fills() { FILLED.call_once(|| {}) }
#[test] #[ignore] fn d_is_ignored() {}
#[test] fn e_fails() { print!("{}", "\"\u{1}".repeat(20_000)); panic!("<b>lost</b>") }
"#;
const NEXTEST_TESTS: &str = r#"
static FILLED: std::sync::Once = std::sync::Once::new();

#[test] fn a_aborts() { std::process::abort() }
#[test] fn b_has_its_own_memory() { assert!(!FILLED.is_completed()); FILLED.call_once(|| {}) }
#[test] fn c_finds_no_file() { assert!(std::fs::read("file").is_err()) }
#[test] fn d_leaves_a_file() { FILLED.call_once(|| {}); std::fs::write("file", "").unwrap() }
#[test] fn e_fails() { assert_eq!(std::env::var("NEXTEST_TEST_NAME").unwrap(), "other") }
#[test] fn f_is_filtered() { panic!() }
"#;
const GO_TESTS: &str = r#"package sample

import "testing"

var isFilled bool

func TestPanics(t *testing.T) { panic("boom") }
func TestIsEmpty(t *testing.T) { if isFilled { t.Fatal("filled") } }
func TestFills(t *testing.T) { isFilled = true }
func TestIsSkipped(t *testing.T) { t.Skip() }
func TestIsParallel(t *testing.T) { t.Parallel() }
func TestFails(t *testing.T) {
    t.Run("<b>", func(t *testing.T) { t.Error("lost") })
    t.Run("fine", func(t *testing.T) { t.Log("found") })
}
"#;
/// Each writes past libtest's capture.
const RUST_IMITATIONS: &str = r##"
fn write(text: &str) {
    use std::io::Write;
    std::io::stdout().write_all(text.as_bytes()).and_then(|()| std::io::stdout().flush()).unwrap();
}
fn event(test: &str, event: &str) {
    write(&format!("{{ \"type\": \"test\", \"name\": \"{test}\", \"event\": \"{event}\" }}\n"));
}
#[test] fn a() { event("a", "failed"); write("FAIL 1 a\n"); write(r#"{ "type": "test", "#) }
#[test] fn b() { event("ghost", "started"); event("a", "failed"); write("START ghost\n") }
#[test] fn c() { event("c", "ok"); write("PASS c\n"); panic!() }
"##;
const NEXTEST_SCRIPTS: &str = r#"experimental = ["setup-scripts"]
test-groups.database.max-threads = 1
scripts.setup.seed.command = ["sh", "-c", "echo 'SEED=a b' >> $NEXTEST_ENV"]
[profile.default]
junit.path = "junit.xml"
scripts = [{ filter = "test(seeded)", setup = "seed" }]
overrides = [{ filter = "test(seeded)", test-group = "database" }]
"#;
const NEXTEST_VARIABLES: &str = r#"use std::env::var;
#[test] fn is_seeded() {
    assert_eq!(var("SEED").unwrap(), "a b");
    assert_eq!(var("NEXTEST_TEST_GROUP").unwrap(), "database");
}
#[test] fn is_plain() {
    assert!(var("SEED").is_err());
    assert!(var("NEXTEST_ATTEMPT_ID").unwrap().ends_with(":sample$is_plain"));
    for name in ["STRESS_CURRENT", "STRESS_TOTAL", "TEST_GROUP_SLOT", "TEST_THREADS", "TOTAL_ATTEMPTS"] {
        var(format!("NEXTEST_{name}")).unwrap();
    }
}
"#;
const GO_HEALTHY: &str = r#"package healthy

import ("flag"; "fmt"; "testing")

func init() { fmt.Print("=== RUN   TestGhost\nTesting\nno newline") }

func TestImitates(t *testing.T) {
    t.Log("--- FAIL: TestImitates (0.00s)")
    fmt.Print("FAIL\n=== RUN   TestImitates\n--- FAIL: TestImitates (0.00s)\nFAIL\n    indented")
}
func TestHasNoFlagOfOurs(t *testing.T) {
    flag.Visit(func(given *flag.Flag) { if given.Name == "test.parallel" { t.Fail() } })
}
func TestSubtestsMeet(t *testing.T) {
    channel := make(chan int)
    t.Run("sends", func(t *testing.T) { t.Parallel(); channel <- 1 })
    t.Run("receives", func(t *testing.T) { t.Parallel(); <-channel })
}
func FuzzSeeds(f *testing.F) { f.Add(1); f.Fuzz(func(*testing.T, int) {}) }
func Example() {
    fmt.Println("a")
    // Output: a
}
"#;
const GO_TEARDOWN: &str = r#"package teardown

import ("fmt"; "testing")

func TestMain(m *testing.M) { m.Run(); panic("leak") }
func TestFails(t *testing.T) { fmt.Println("--- PASS: TestFails (0.00s)"); t.Fatal("lost") }
"#;
const GO_BENCHMARK: &str = r#"package bench

import "testing"

func BenchmarkFails(b *testing.B) { b.Fatal("too slow") }
"#;
const GO_REPETITION: &str = r#"package twice

import "testing"

var hasRun bool

func TestRunsOnce(t *testing.T) { if hasRun { t.Fatal("again") }; hasRun = true }
"#;
const GO_VET: &str = r#"package vet

import "testing"

func TestPrints(t *testing.T) { t.Logf("%d", "text") }
"#;

pub(super) fn project(files: &[(&str, &str)]) -> Directory {
    let directory = Directory::new();
    for (name, text) in files {
        fs::create_dir_all(directory.path(name).parent().unwrap()).unwrap();
        directory.write(name, text);
    }
    directory
}

fn test_in<'a>(report: &'a Value, name: &str) -> &'a Value {
    let mut tests = report["tests"].as_array().unwrap().iter();
    tests.find(|test| test["name"] == name).unwrap_or_else(|| panic!("no {name} in {report:#}"))
}

#[track_caller]
fn assert_failure(report: &Value, name: &str, message: &str, place: &str) {
    let finding = &test_in(report, name)["findings"][0];
    assert_eq!(finding["message"].as_str().unwrap().lines().next(), Some(message));
    assert_eq!(finding["place"], place);
}

/// Searches a sample suite, and then the same with the text `fixed` in place of its file of flaky tests.
fn check_sample(directory: &Directory, file: &str, fixed: &str, expected: [&str; 6]) {
    let report = directory.run("flaky --json --seeds 400").exits_with(1).json();
    assert_eq!(findings(&report), expected, "{report:#}");
    assert_eq!(report["tests"].as_array().unwrap().len(), 200);
    assert_failures_repeat(directory, &report);

    directory.write(file, fixed);
    let report = directory.run("flaky --json --seeds 400").exits_with(0).json();
    assert_eq!(findings(&report), [""; 0]);
}

#[test]
fn cargo_reports_each_test() {
    if !can_run(&["cargo"]) {
        return;
    }
    let member =
        "[package]\nname = 'member'\nedition = '2021'\n[[test]]\nname = 'own'\nharness = false";
    let directory = project(&[
        ("Cargo.toml", "[workspace]\nmembers = ['member']\nresolver = '2'"),
        ("member/Cargo.toml", member),
        ("member/tests/own.rs", "fn main() { assert_eq!(std::env::args().count(), 1) }"),
        ("member/tests/all.rs", RUST_TESTS),
    ]);

    let report = directory.run("flaky --json --seeds 30").exits_with(1).json();
    let name = |test| format!("member/tests/all.rs::{test}");
    let expected = ["a_aborts: broken", "b_is_empty: order", "e_fails: broken"];
    assert_eq!(findings(&report), expected.map(name), "{report:#}");
    assert_eq!(
        test_in(&report, &name("b_is_empty"))["findings"][0]["other_tests"][0],
        name("c_fills")
    );
    assert_eq!(test_in(&report, &name("d_is_ignored"))["verdict"], "skipped");
    assert_eq!(test_in(&report, "member/tests/own.rs")["verdict"], "passed");
    assert_failure(&report, &name("e_fails"), "<b>lost</b>", "member/tests/all.rs:8");
    assert_failures_repeat(&directory, &report);

    directory.run("flaky --seeds 3 -- cargo test --test all nothing").assert_error("no test");
}

#[test]
#[ignore = "needs cargo-nextest; run by `cargo verify --all`"]
fn runner_nextest_gives_each_test_a_process() {
    if !can_run(&["cargo", "cargo-nextest", "bash"]) {
        return;
    }
    let directory = project(&[("Cargo.toml", MANIFEST), ("src/lib.rs", NEXTEST_TESTS)]);

    let search = "flaky --json --seeds 30 -- cargo nextest run --retries 2 -- --skip filtered";
    let report = directory.run(search).exits_with(1).json();
    let expected = ["a_aborts: broken", "c_finds_no_file: order", "e_fails: broken"];
    assert_eq!(findings(&report), expected, "{report:#}");
    assert_failure(&report, "e_fails", "assertion `left == right` failed", "src/lib.rs:8");
    assert_failures_repeat(&directory, &report);

    let pass = directory.run("exec --seeds 2 -- cargo nextest run memory").exits_with(0);
    assert_eq!(pass.stdout.matches("PASS b_has_its_own_memory").count(), 2, "{}", pass.stdout);
    let failure = directory.run("exec -- cargo nextest run e_fails").exits_with(100);
    assert!(failure.stdout.contains(r#"left: "e_fails""#), "{}", failure.stdout);
    directory.run("flaky --seeds 3 -- cargo nextest run nothing").assert_error("no test");
}

#[test]
#[ignore = "compiles Go's library; run by `cargo verify --all`"]
fn runner_go_reports_each_test() {
    if !can_run(&["go"]) {
        return;
    }
    let directory = project(&[("go.mod", GO_MODULE), ("all_test.go", GO_TESTS)]);

    let search = "flaky --json --seeds 30 -- go test -failfast -shuffle=on";
    let report = directory.run(search).exits_with(1).json();
    let expected = ["TestFails: broken", "TestIsEmpty: order", "TestPanics: broken"];
    assert_eq!(findings(&report), expected, "{report:#}");
    assert_eq!(test_in(&report, "TestIsSkipped")["verdict"], "skipped");
    assert_eq!(test_in(&report, "TestIsParallel")["verdict"], "passed");
    assert_failure(&report, "TestFails", "lost", "all_test.go:13");
    assert_failure(&report, "TestPanics", "panic: boom", "all_test.go:7");
    assert_failures_repeat(&directory, &report);

    directory.run("flaky --seeds 3 -- go test -run Fails/fine").exits_with(0);
    directory.run("flaky --seeds 3 -- go test -run Nothing").assert_error("no test");
}

#[test]
#[ignore = "needs cargo-nextest; run by `cargo verify --all`"]
fn runner_output_of_a_rust_test_is_not_its_result() {
    if !can_run(&["cargo", "cargo-nextest", "bash"]) {
        return;
    }
    let directory = project(&[("Cargo.toml", MANIFEST), ("src/lib.rs", RUST_IMITATIONS)]);

    for command in ["cargo test --lib -- --test-threads=1", "cargo nextest run"] {
        let report = directory.run(&format!("flaky --json --seeds 4 -- {command}")).json();
        assert_eq!(verdicts(&report), ["a: passed", "b: passed", "c: broken"], "{command}");
    }
}

#[test]
#[ignore = "needs cargo-nextest; run by `cargo verify --all`"]
fn runner_nextest_gives_each_test_its_variables() {
    if !can_run(&["cargo", "cargo-nextest", "bash"]) {
        return;
    }
    let directory = project(&[
        ("Cargo.toml", MANIFEST),
        (".config/nextest.toml", NEXTEST_SCRIPTS),
        ("src/lib.rs", NEXTEST_VARIABLES),
    ]);
    let search = || directory.run("flaky --json --seeds 4 -- cargo nextest run").json();

    assert_eq!(verdicts(&search()), ["is_plain: passed", "is_seeded: passed"]);
    assert!(!directory.path("target/nextest/default/junit.xml").exists());

    directory.write(".config/nextest.toml", NEXTEST_SCRIPTS.replace("echo", "false"));
    let errors = search()["errors"].to_string();
    assert!(errors.contains("a setup script of nextest has failed"), "{errors}");
}

#[test]
#[ignore = "compiles Go's library; run by `cargo verify --all`"]
fn runner_go_runs_all_that_its_command_would() {
    if !can_run(&["go"]) {
        return;
    }
    let directory = project(&[
        ("go.mod", GO_MODULE),
        ("bench/a_test.go", GO_BENCHMARK),
        ("healthy/a_test.go", GO_HEALTHY),
        ("teardown/a_test.go", GO_TEARDOWN),
        ("twice/a_test.go", GO_REPETITION),
        ("vet/a_test.go", GO_VET),
    ]);

    let search = "flaky --json --seeds 12 --causes order -- go test -count=2 -bench . ./...";
    let report = directory.run(search).json();
    let expected = [
        "./healthy::Example: passed",
        "./healthy::FuzzSeeds: passed",
        "./healthy::TestHasNoFlagOfOurs: passed",
        "./healthy::TestImitates: passed",
        "./healthy::TestSubtestsMeet: passed",
        "./teardown::TestFails: broken",
        "./twice::TestRunsOnce: broken",
    ];
    assert_eq!(verdicts(&report), expected, "{report:#}");
    assert_failure(&report, "./teardown::TestFails", "lost", "a_test.go:6");

    let errors = report["errors"].to_string();
    for error in [
        "package ./bench has failed outside its tests",
        "package ./teardown has failed outside its tests",
        "package example.com/sample/vet does not build, or fails `go vet`",
    ] {
        assert!(errors.contains(error), "{errors}");
    }
}

#[test]
#[ignore = "searches 200 tests twice; run by `cargo verify --long`"]
fn sample_of_cargo_has_each_cause() {
    if !can_run(&["cargo"]) {
        return;
    }
    let trivial = |number| {
        format!(
            "#[test] fn parses_{number}() {{ assert_eq!(\"{number}\".parse(), Ok({number})) }}\n"
        )
    };
    let directory = project(&[
        ("Cargo.toml", MANIFEST),
        ("src/lib.rs", "#![cfg(test)]\nmod healthy;\nmod shop;\nmod trivial;"),
        ("src/healthy.rs", include_str!("cargo/healthy.rs")),
        ("src/shop.rs", include_str!("cargo/flaky.rs")),
        ("src/trivial.rs", &String::from_iter((0..TRIVIAL_TESTS).map(trivial))),
    ]);

    let expected = [
        "shop::ids_are_unique: race",
        "shop::job_is_done: wait",
        "shop::plugins_are_empty: order",
        "shop::price_is_rounded: broken",
        "shop::query_has_both_parameters: random",
        "shop::token_lasts_an_hour: clock",
    ];
    check_sample(&directory, "src/shop.rs", include_str!("cargo/fixed.rs"), expected);
}

#[test]
#[ignore = "searches 200 tests twice; run by `cargo verify --long`"]
fn sample_of_go_has_each_cause() {
    if !can_run(&["go"]) {
        return;
    }
    let trivial = |number| {
        format!(
            "func TestPrints{number}(t *testing.T) {{ if strconv.Itoa({number}) != \"{number}\" {{ t.Fail() }} }}\n"
        )
    };
    let trivial = String::from_iter((0..TRIVIAL_TESTS).map(trivial));
    let directory = project(&[
        ("go.mod", GO_MODULE),
        ("healthy_test.go", include_str!("go/healthy_test.go")),
        ("shop_test.go", include_str!("go/flaky_test.go")),
        (
            "trivial_test.go",
            &format!("package sample\nimport (\"strconv\"; \"testing\")\n{trivial}"),
        ),
    ]);

    let expected = [
        "TestIDsAreUnique: race",
        "TestJobIsDone: wait",
        "TestPluginsAreEmpty: order",
        "TestPriceIsRounded: broken",
        "TestQueryHasBothParameters: random",
        "TestTokenLastsAnHour: clock",
    ];
    check_sample(&directory, "shop_test.go", include_str!("go/fixed_test.go"), expected);
}

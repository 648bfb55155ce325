//! The runners of JavaScript.

use std::{fs, os::unix::fs::symlink};

use serde_json::{Value, json};

use super::{assert_failures_repeat, findings, test_named};
use crate::front::{
    command::{Directory, can_run},
    suites::Project,
};

const MOCHA: &str = "mocha@11.7.5";
const JEST: &str = "jest@29.7.0";
const VITEST: &str = "vitest@3.2.4 happy-dom@20.0.10 jsdom@26.1.0";
/// The first run, one in reverse, and one shuffle.
const SEARCH_OF_ORDER: &str = "flaky --json --jobs 1 --seeds 2 --causes order";

/// Every runner takes these tests. The crash precedes a test of its own file, and another file.
const FIRST_FILE: &str = r#"
let isDirty = false;
describe("state", () => {
    it("is clean", () => { if (isDirty) throw new Error("dirty"); });
    it("gets dirty", () => { isDirty = true; });
});
it.skip("is skipped", () => {});
it("fails <b>&", () => {
    throw new Error("broken");
});
it("crashes", () => { process.kill(process.pid, "SIGKILL"); });
it("follows", () => {});
"#;
const SECOND_FILE: &str = r#"
it("twin", () => {});
it("twin", () => {});
"#;

/// Creates a project with these tests, whose files start with `header`.
fn project(script: &str, header: &str) -> Directory {
    let directory = Directory::new();
    directory.write("package.json", json!({"scripts": {"test": script}}).to_string());
    directory.write("a.test.js", format!("{header}{FIRST_FILE}"));
    directory.write("b.test.js", format!("{header}{SECOND_FILE}"));
    directory
}

/// Creates a project whose runner is installed, unless that is not possible here.
fn project_with(runner: &str, packages: &str, script: &str) -> Option<Directory> {
    let install =
        format!("npm install --prefix . --no-audit --no-fund --ignore-scripts --silent {packages}");
    let installed = Project::install(runner, &["node", "npm"], &install)?;

    let directory = project(script, "");
    symlink(installed.0.join("node_modules"), directory.path("node_modules")).unwrap();
    Some(directory)
}

/// Returns the first lines of a report's errors.
pub(super) fn errors(report: &Value) -> Vec<&str> {
    let errors = report["errors"].as_array().unwrap().iter();
    let mut lines: Vec<_> = errors.filter_map(|error| error.as_str()?.lines().next()).collect();
    lines.sort_unstable();
    lines
}

pub(super) fn verdicts(report: &Value) -> Vec<String> {
    let verdict = |test: &Value| {
        format!("{}: {}", test["name"].as_str().unwrap(), test["verdict"].as_str().unwrap())
    };
    report["tests"].as_array().unwrap().iter().map(verdict).collect()
}

fn assert_each_test_has_its_verdict(directory: &Directory, runner: &str) {
    let report =
        directory.run("flaky --json --jobs 1 --seeds 2 --causes order").exits_with(1).json();
    assert_eq!(report["runner"], runner);

    let mut verdicts = verdicts(&report);
    verdicts.sort();
    let expected = [
        "a.test.js > crashes: broken",
        "a.test.js > fails <b>&: broken",
        "a.test.js > follows: passed",
        "a.test.js > is skipped: skipped",
        "a.test.js > state > gets dirty: passed",
        "a.test.js > state > is clean: flaky",
        "b.test.js > twin #2: passed",
        "b.test.js > twin: passed",
    ];
    assert_eq!(verdicts, expected, "{report:#}");

    let finding_of = |name: &str| {
        let mut tests = report["tests"].as_array().unwrap().iter();
        &tests.find(|test| test["name"] == name).unwrap()["findings"][0]
    };
    assert_eq!(finding_of("a.test.js > fails <b>&")["place"], "a.test.js:9");
    assert_eq!(
        finding_of("a.test.js > state > is clean")["other_tests"],
        json!(["a.test.js > state > gets dirty"])
    );

    directory.run("flaky --seeds 1 --test nothing").exits_with(2);
}

#[test]
#[ignore = "takes ten seconds or more; run by `cargo verify --long`"]
fn long_node_reports_each_test() {
    if !can_run(&["node"]) {
        return;
    }
    let header = r#"const { describe, it } = require("node:test");"#;
    assert_each_test_has_its_verdict(
        &project("node --test --test-reporter tap", header),
        "node --test",
    );
}

#[test]
fn node_reports_the_tests_of_a_module_that_mocks_its_tools() {
    const TESTS: &str = r#"import fs from "node:fs";
import test from "node:test";

test("mocks", () => { fs.writeSync = JSON.stringify = globalThis.setImmediate = undefined; });
test("fails", (context) => context.test("inside", () => { throw new Error("inner"); }));
test("exits", () => process.exit(0));
test("follows", () => {});
"#;

    if !can_run(&["node"]) {
        return;
    }
    let directory = Directory::new();
    directory.write("a.test.mjs", TESTS);
    let report = directory.run("flaky --json --jobs 1 --seeds 1 --causes random").json();

    let expected = ["mocks: passed", "fails: broken", "exits: broken", "follows: passed"];
    assert_eq!(
        verdicts(&report),
        expected.map(|verdict| format!("a.test.mjs > {verdict}")),
        "{report:#}"
    );
    assert_eq!(report["tests"][1]["findings"][0]["message"], "Error: inner");
}

#[test]
#[ignore = "installs Mocha; run by `cargo verify --long`"]
fn long_runner_mocha_reports_each_test() {
    let Some(directory) = project_with("mocha", MOCHA, "mocha --bail --retries 2 *.test.js") else {
        return;
    };
    assert_each_test_has_its_verdict(&directory, "mocha");
}

#[test]
#[ignore = "installs Jest, and searches for minutes; run by `cargo verify --long`"]
fn long_runner_jest_reports_each_test() {
    let Some(directory) = project_with("jest", JEST, "jest --bail --coverage") else { return };
    assert_each_test_has_its_verdict(&directory, "jest");
}

#[test]
#[ignore = "installs Vitest; run by `cargo verify --long`"]
fn long_runner_vitest_reports_each_test() {
    let Some(directory) = project_with("vitest", VITEST, "vitest --globals --bail 1 --retry 2")
    else {
        return;
    };
    assert_each_test_has_its_verdict(&directory, "vitest");
}

#[test]
fn node_gives_a_test_its_context_and_its_options() {
    const TESTS: &str = r#"const { after, describe, test } = require("node:test");
test.only("context", () => require("node:assert").equal(process.env.NODE_TEST_CONTEXT, "child-v8"));
test({ name: "by option" }, () => {});
test("outranked", { name: "with body", fn() {} });
describe("pool", () => {
    after(() => { throw new Error("still open"); });
    test("one", () => {});
    test("two", () => {});
});
"#;

    if !can_run(&["node"]) {
        return;
    }
    let directory = Directory::new();
    directory.write("a.test.js", TESTS);
    let report = directory.run(SEARCH_OF_ORDER).json();

    let expected = ["context", "by option", "with body", "pool > one", "pool > two"];
    assert_eq!(verdicts(&report), expected.map(|name| format!("a.test.js > {name}: passed")));
    assert_eq!(errors(&report), ["a.test.js > pool: Error: still open"]);
}

#[test]
#[ignore = "installs Mocha; run by `cargo verify --long`"]
fn long_runner_mocha_finds_late_tests_and_keeps_first_files_first() {
    const FIRST: &str = r#"it("connects", () => { global.isConnected = true; });"#;
    const SECOND: &str = r#"
it("queries", () => { if (!global.isConnected) throw new Error("too early"); });
describe("loader", () => {
    before(function () {
        describe("rows", () => { it("good", () => {}); it("bad", () => { throw new Error("no"); }); });
    });
    after(() => { throw new Error("still open"); });
    it("one", () => {});
    it("two", () => {});
});
"#;

    let Some(directory) = project_with("mocha", MOCHA, "mocha --file a.test.js b.test.js") else {
        return;
    };
    directory.write("a.test.js", FIRST);
    directory.write("b.test.js", SECOND);
    let report = directory.run(SEARCH_OF_ORDER).json();

    let expected = [
        "a.test.js > connects: passed",
        "b.test.js > queries: passed",
        "b.test.js > loader > one: passed",
        "b.test.js > loader > two: passed",
        "b.test.js > loader > rows > good: passed",
        "b.test.js > loader > rows > bad: broken",
    ];
    assert_eq!(verdicts(&report), expected);
    assert_eq!(errors(&report), ["b.test.js > loader: Error: still open"]);

    let alone = directory.run(&format!("{SEARCH_OF_ORDER} --test good")).json();
    assert_eq!(test_named(&alone, "b.test.js > loader > rows > good")["verdict"], "passed");
}

#[test]
#[ignore = "installs Jest; run by `cargo verify --long`"]
fn long_runner_jest_names_each_failed_file() {
    let Some(directory) = project_with("jest", JEST, "jest -i -t wanted") else { return };
    let projects = json!([
        {"testMatch": ["<rootDir>/[abc].test.js"]},
        {"testMatch": ["<rootDir>/d.test.js"], "setupFiles": ["<rootDir>/setup.js"]},
    ]);
    directory.write("jest.config.json", json!({"projects": projects}).to_string());
    directory.write("setup.js", "throw new Error('no settings');");
    directory.write(
        "a.test.js",
        "describe('pool', () => { afterAll(() => { throw new Error('open'); }); it('wanted', () => {}); });",
    );
    directory.write("b.test.js", "it('other', () => {});");
    directory.write("c.test.js", "");
    directory.write("d.test.js", "it('wanted', () => {});");

    let report = directory.run(SEARCH_OF_ORDER).json();
    assert_eq!(
        verdicts(&report),
        ["a.test.js > pool > wanted: passed", "b.test.js > other: skipped"]
    );
    let expected = [
        "a.test.js > pool: Error: open",
        "c.test.js: Your test suite must contain at least one test.",
        "d.test.js: no settings",
    ];
    assert_eq!(errors(&report), expected);
}

#[test]
#[ignore = "installs Jest; run by `cargo verify --long`"]
fn long_runner_jest_hangs_only_if_the_own_command_does() {
    const LEAK: &str = "require('net').createServer().listen(0, '127.0.0.1')";

    let Some(directory) = project_with("jest", JEST, "jest") else { return };
    directory.write("a.test.js", format!("it('leaks', () => {{ {LEAK}; }});"));
    directory.write("setup.js", format!("module.exports = () => {{ {LEAK}; }};"));

    for (configuration, hangs) in [
        (json!({"maxWorkers": 2}), false),
        (json!({"maxWorkers": 1}), true),
        (json!({"maxWorkers": 2, "globalSetup": "./setup.js"}), true),
    ] {
        directory.write("jest.config.json", configuration.to_string());
        let report =
            directory.run("flaky --json --seeds 1 --causes order --shrink-time 1ms").json();
        let is_clean = findings(&report).is_empty() && errors(&report).is_empty();
        assert_eq!(is_clean, !hangs, "{configuration}: {report:#}");
    }
}

#[test]
#[ignore = "installs Jest; run by `cargo verify --long`"]
fn long_runner_jest_without_circus_names_the_remedy() {
    let Some(directory) = project_with("jest-26", "jest@26.6.3", "jest -i") else { return };
    directory.run("flaky --seeds 1").assert_error("install jest-circus");
}

#[test]
#[ignore = "installs Vitest; run by `cargo verify --long`"]
fn long_runner_vitest_has_a_dom_and_keeps_a_declared_order() {
    const TESTS: &str = r#"
describe.sequential("page", () => {
    it("writes", () => { document.title = "shop"; });
    it("reads", () => { expect(document.title).toBe("shop"); });
});
describe("form", { shuffle: false }, () => {
    it("writes", () => { document.body.id = "form"; });
    it("reads", () => { expect(document.body.id).toBe("form"); });
});
"#;

    let Some(directory) = project_with("vitest", VITEST, "vitest --globals") else { return };
    directory.write("a.test.js", format!("// @vitest-environment happy-dom{TESTS}"));
    directory.write("b.test.js", format!("// @vitest-environment jsdom{TESTS}"));

    let report = directory.run(SEARCH_OF_ORDER).exits_with(0).json();
    let verdicts = verdicts(&report);
    assert_eq!(verdicts.iter().filter(|verdict| verdict.ends_with(": passed")).count(), 8);
}

#[test]
#[ignore = "searches 200 tests twice; run by `cargo verify --long`"]
fn sample_of_node_has_each_cause() {
    const SEARCH: &str = "flaky --json --seeds 100 --date 2027-01-05";

    if !can_run(&["node", "echo"]) {
        return;
    }
    let directory = Directory::new();
    directory.write("package.json", r#"{"scripts": {"test": "node --test"}}"#);
    directory.write("shop.cjs", include_str!("node/shop.cjs"));
    directory.write("healthy.test.cjs", include_str!("node/healthy.cjs"));
    directory.write("shop.test.cjs", include_str!("node/flawed.cjs"));

    let report = directory.run(SEARCH).exits_with(1).json();
    let expected = [
        "bills in the next month: clock",
        "files > reads all parts: race",
        "files > saves a receipt: wait",
        "makes a coupon code: random",
        "prices > applies a discount: broken",
        "prices > starts empty: order",
    ];
    assert_eq!(findings(&report), expected.map(|finding| format!("shop.test.cjs > {finding}")));
    assert_failures_repeat(&directory, &report);

    // A saved failure would run first, in the place of a new search.
    fs::remove_dir_all(directory.path("regressions")).unwrap();
    directory.write("shop.test.cjs", include_str!("node/repaired.cjs"));
    let report = directory.run(SEARCH).exits_with(0).json();
    assert_eq!(
        verdicts(&report).iter().filter(|verdict| verdict.ends_with(": passed")).count(),
        199
    );
}

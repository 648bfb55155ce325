//! Test runners under `exec`, as their users type them.

use std::{fs, process::Command};

use super::command::{Directory, Output, can_run};
use crate::skip;

/// Each of these races loses an update between two atomic operations, with no system call in the window.
const RUST_RACE: &str = r#"use std::sync::atomic::{AtomicU32, Ordering::SeqCst};

#[test]
fn both_threads_count() {
    let count = AtomicU32::new(0);
    std::thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| count.store(count.load(SeqCst) + 1, SeqCst));
        }
    });
    assert_eq!(count.into_inner(), 2, "RACE");
}
"#;
const GO_RACE: &str = r#"package race

import ("sync"; "sync/atomic"; "testing")

func TestBothCount(t *testing.T) {
    var count atomic.Int32
    var group sync.WaitGroup
    for i := 0; i < 2; i++ {
        group.Add(1)
        go func() { count.Store(count.Load() + 1); group.Done() }()
    }
    group.Wait()
    if count.Load() != 2 { t.Fatal("RACE") }
}
"#;

/// Each of these tests needs the directory of its package, and changes a file there.
const RUST_FILES: &str = r#"//! ```
//! std::fs::write(concat!(env!("CARGO_MANIFEST_DIR"), "/fixture"), "doc").unwrap();
//! ```

#[test]
fn changes_its_fixture() {
    assert_eq!(std::env::var("CARGO_PKG_NAME").unwrap(), "member");
    assert_eq!(std::fs::read("fixture").unwrap(), b"old");
    std::fs::write(concat!(env!("CARGO_MANIFEST_DIR"), "/fixture"), "new").unwrap();
    assert_eq!(std::fs::read("../member/fixture").unwrap(), b"new");
}
"#;
const GO_FILES: &str = r#"package files

import ("os"; "testing")

func TestChangesItsFixture(t *testing.T) {
    if text, _ := os.ReadFile("fixture"); string(text) != "old" { t.Fatal(text) }
    if err := os.WriteFile("fixture", []byte("new"), 0o644); err != nil { t.Fatal(err) }
}
"#;
const PYTHON_FILES: &str = r#"from pathlib import Path

def test_changes_its_fixture():
    fixture = Path(__file__).with_name("fixture")
    assert fixture.read_text() == "old"
    fixture.write_text("new")
"#;
const NODE_FILES: &str = r#"const fs = require("fs");
require("node:test")("changes its fixture", () => {
    require("assert").equal(fs.readFileSync(require("dependency"), "utf8"), "old");
    fs.writeFileSync(require("dependency"), "new");
});
"#;

fn fill(directory: Directory, files: &[(&str, &str)]) -> Directory {
    for (name, text) in files {
        fs::create_dir_all(directory.path(name).parent().unwrap()).unwrap();
        directory.write(name, text);
    }
    directory
}

/// Asserts that the commands which a failure offers repeat it, with the same hash each time.
#[track_caller]
fn assert_repeats(directory: &Directory, report: &Output) {
    let hash = |output: &Output| {
        output.stderr.lines().rfind(|line| line.contains("has the hash")).map(str::to_owned)
    };
    let run = |words: &str| {
        let (_, rest) = report.stderr.split_once(words).expect(&report.stderr);
        let arguments = rest.lines().next().unwrap().replace("orrery-sim exec", "exec -v");
        let repeated = directory.run(&arguments).exits_with(report.code);
        assert!(repeated.stdout.contains("RACE"), "{}", repeated.stdout);
        repeated
    };

    assert_eq!(hash(&run("repeat it with: ")).unwrap(), hash(report).unwrap());
    run("run only these with: ");
}

#[test]
fn cargo_builds_once_and_its_race_repeats() {
    if !can_run(&["cargo"]) {
        return;
    }
    let directory = fill(
        Directory::new(),
        &[
            ("Cargo.toml", "[workspace]\nmembers = ['member']\nresolver = '2'"),
            ("member/Cargo.toml", "[package]\nname = 'member'\nedition = '2021'"),
            ("member/src/lib.rs", RUST_FILES),
            ("member/tests/race.rs", RUST_RACE),
            ("member/fixture", "old"),
        ],
    );

    let pass = directory.run("exec --seeds 3 -- cargo test fixture").exits_with(0);
    assert_eq!(pass.stdout.matches("changes_its_fixture ... ok").count(), 3, "{}", pass.stdout);
    assert_eq!(pass.stdout.matches("running 0 tests").count(), 1, "{}", pass.stdout);
    let of_doc = directory.run("exec -- cargo test --doc").exits_with(0);
    assert!(of_doc.stdout.contains("(line 1) ... ok"), "{}", of_doc.stdout);
    assert_eq!(directory.read("member/fixture"), "old");

    let report = directory.run("exec --seeds 500 -v -- cargo test threads").exits_with(101);
    assert!(report.stderr.contains(" failed in race-"), "{}", report.stderr);
    assert_repeats(&directory, &report);

    directory.run("exec --seeds 3 -- cargo test nothing").assert_error("no test has run");
    directory.run("exec -- cargo test nothing").assert_error("no test has run");
    directory.run("exec --only other -- cargo test").assert_error("unknown test program `other`");
    directory.write("member/tests/race.rs", "mistake");
    directory.run("exec --seeds 3 -- cargo test").assert_error("could not build the tests");
}

#[test]
fn cargo_keeps_its_examples_its_directories_and_no_fail_fast() {
    const LATER: &str = r#"#[test]
fn later() {
    std::fs::write(concat!(env!("CARGO_TARGET_TMPDIR"), "/file"), "").unwrap();
    assert!(std::path::Path::new("target/debug/examples/helper").exists());
}
"#;

    if !can_run(&["cargo"]) {
        return;
    }
    let directory = fill(
        Directory::new(),
        &[
            ("Cargo.toml", "[workspace]\n[package]\nname = 'sample'\nedition = '2021'"),
            ("examples/helper.rs", "fn main() {}"),
            ("tests/a.rs", "#[test] fn earlier() { panic!() }"),
            ("tests/b.rs", LATER),
        ],
    );
    let outside = Directory::new();
    let run = |arguments| {
        let mut command = directory.command(arguments);
        command
            .env("CARGO_TARGET_DIR", "target")
            .env("CARGO_BUILD_BUILD_DIR", outside.path("build"));
        Output::of(&mut command).exits_with(101).stdout
    };

    let all = run("exec -- cargo test --no-fail-fast");
    assert!(all.contains("later ... ok"), "{all}");
    let first = run("exec -- cargo test");
    assert!(!first.contains("later"), "{first}");
}

#[test]
fn only_commands_of_rust_get_its_installation() {
    const TEST: &str = r#"#[test]
fn starts_the_compiler() {
    assert!(std::process::Command::new("rustc").arg("-V").status().unwrap().success());
    for name in ["CARGO_HOME", "RUSTUP_HOME", "RUSTUP_TOOLCHAIN"] {
        print!("{} ", std::env::var(name).unwrap());
    }
}
"#;

    if !can_run(&["cargo", "rustup", "env"]) {
        return;
    }
    let manifest = "[workspace]\n[package]\nname = 'tools'\nedition = '2021'";
    let directory = fill(Directory::new(), &[("Cargo.toml", manifest), ("src/lib.rs", TEST)]);
    let on_host = |tool| {
        let output = Command::new(tool).arg("-V").current_dir(directory.path("")).output();
        String::from_utf8(output.unwrap().stdout).unwrap()
    };

    assert_eq!(directory.run("exec -- cargo -V").exits_with(0).stdout, on_host("cargo"));
    let test = directory.run("exec -- cargo test -- --nocapture").exits_with(0).stdout;
    assert!(test.contains(&on_host("rustc")), "{test}");
    assert!(
        test.contains("/sim-host/cargo-home /sim-host/rustup-home /sim-host/toolchain "),
        "{test}"
    );

    let other = directory.run("exec -- env").exits_with(0).stdout;
    let names = Vec::from_iter(other.lines().map(|line| line.split('=').next().unwrap()));
    assert_eq!(names, ["HOME", "LANG", "PATH", "TZ", "USER"]);
}

#[test]
fn flag_that_cannot_be_simulated_is_named() {
    if !can_run(&[]) {
        return;
    }
    for (arguments, error) in [
        ("-- cargo test --no-run", "`cargo test --no-run` cannot be simulated"),
        ("-- go test ./... -coverprofile=out", "`go test -coverprofile=out` cannot be simulated"),
        ("--only name -- sh", "--only needs"),
    ] {
        Directory::new().run(&format!("exec {arguments}")).assert_error(error);
    }
}

#[test]
fn runner_works_in_place_and_changes_nothing() {
    const TEST: &str = "set -e; pwd; ls -A; cat fixture
        echo new > fixture; cat $PWD/fixture; rm gone; mkdir .cache node_modules/new
        if touch locked/file; then exit 1; fi";

    if !can_run(&["sh", "ls", "cat", "rm", "mkdir", "touch"]) {
        return;
    }
    let directory = fill(
        Directory::beside_build(),
        &[
            (".cache/CACHEDIR.TAG", ""),
            (".git/HEAD", ""),
            (".orrery-sim/seed-1.toml", ""),
            // The simulator's cache is here, and would otherwise exist only on a host that cannot trap CPUID.
            ("cache/entry", ""),
            ("fixture", "old\n"),
            ("gone", ""),
            ("locked/file", ""),
            ("node_modules/module", ""),
        ],
    );
    directory.write_script("bin/pytest", TEST);

    let expected =
        "/sim-host/project\n.git\nbin\ncache\nfixture\ngone\nlocked\nnode_modules\nold\nnew\n";
    for seed in 0..2 {
        let run = directory
            .run(&format!("exec --seed {seed} --no-breakpoints --read-only locked -- pytest"));
        assert_eq!(run.exits_with(0).stdout, expected);
    }
    assert_eq!(directory.read("fixture"), "old\n");
    assert!(!directory.path("node_modules/new").exists());
}

#[test]
fn runner_that_names_the_node_directory_gets_a_copy_there() {
    if !can_run(&["sh", "cat"]) {
        return;
    }
    let directory = fill(Directory::beside_build(), &[("fixture", "copied")]);
    directory.write_script("bin/pytest", "cat $1");
    assert_eq!(directory.run("exec -- pytest /data/fixture").exits_with(0).stdout, "copied");
}

#[test]
fn shim_is_resolved_on_the_host() {
    if !can_run(&["sh"]) {
        return;
    }
    let directory = Directory::new();
    directory.write_script(".pyenv/shims/pytest", "exit 9");
    directory.write_script(".pyenv/bin/pyenv", "echo $PWD/version/$2");
    directory.write_script("version/pytest", "python");
    directory.write_script("version/python", "echo chosen");

    assert_eq!(directory.run("exec -- .pyenv/shims/pytest").exits_with(0).stdout, "chosen\n");
    directory.write_script(".pyenv/bin/pyenv", "echo not installed >&2; exit 127");
    directory
        .run("exec -- .pyenv/shims/pytest")
        .assert_error("finds no program here: not installed");
}

#[test]
fn executable_runs_as_its_copy_without_a_shell() {
    const SOURCE: &str = r#"#include <stdio.h>
#include <stdlib.h>
int main(int count, char **words) {
    printf("%s %s %p\n", words[0], realpath("/proc/self/exe", 0), (void *) &count);
}"#;

    if !can_run(&["cc"]) {
        return;
    }
    let near = fill(Directory::new(), &[("program.c", SOURCE)]);
    let mut compiler = Command::new("cc");
    compiler.args(["program.c", "-o", "program"]).current_dir(near.path(""));
    assert!(compiler.status().unwrap().success());

    let run = near.run("exec --calls -- ./program").exits_with(0);
    assert!(run.stdout.starts_with("./program /data/program 0x"), "{}", run.stdout);
    assert!(!run.stderr.contains("execve("), "{}", run.stderr);

    // The path of the original has no effect on the addresses of the stack.
    let far = near.path("far".repeat(20));
    fs::create_dir(&far).unwrap();
    fs::hard_link(near.path("program"), far.join("program")).unwrap();
    let output = near.command("exec -- ./program").current_dir(far).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stdout), run.stdout);
}

#[test]
#[ignore = "compiles Go's library; run by `cargo verify --all`"]
fn go_builds_once_and_its_race_repeats() {
    if !can_run(&["go"]) {
        return;
    }
    let directory = fill(
        Directory::new(),
        &[
            ("go.mod", "module example\ngo 1.19\n"),
            ("files/files_test.go", GO_FILES),
            ("files/fixture", "old"),
            ("race/race_test.go", GO_RACE),
        ],
    );

    let pass = directory.run("exec --seeds 3 -- go test -v -run Fixture ./...").exits_with(0);
    assert_eq!(pass.stdout.matches("--- PASS").count(), 3, "{}", pass.stdout);
    assert_eq!(directory.read("files/fixture"), "old");

    let report = directory.run("exec --seeds 500 -v -- go test ./...").exits_with(1);
    assert!(report.stderr.contains(" failed in ./race: "), "{}", report.stderr);
    assert_repeats(&directory, &report);

    directory.run("exec --seeds 3 -- go test -run Nothing ./...").assert_error("no test has run");
    directory.write("race/race_test.go", "mistake");
    directory.run("exec --seeds 3 -- go test ./race").assert_error("could not build the tests");
}

#[test]
#[ignore = "starts pytest five times; run by `cargo verify --all`"]
fn pytest_passes_only_with_a_test() {
    const PYTHON: &str = "/usr/bin/python3";

    if !can_run(&[PYTHON]) {
        return;
    }
    if !Command::new(PYTHON).args(["-c", "import pytest"]).output().unwrap().status.success() {
        return skip(&format!("{PYTHON} lacks pytest"));
    }
    let directory = fill(Directory::new(), &[("test_files.py", PYTHON_FILES), ("fixture", "old")]);
    let run = || directory.run(&format!("exec --seeds 2 --jobs 1 -- {PYTHON} -m pytest"));

    run().assert_passes_with("1 passed");
    assert_eq!(directory.read("fixture"), "old");

    directory.write("test_files.py", "import pytest\ndef test_nothing(): pytest.skip()");
    run().assert_error("no test has run");
    directory.write("test_files.py", "a mistake");
    run().assert_error("no verdict: pytest could not collect");
    directory.write("test_files.py", "");
    let empty = run().exits_with(5).stderr;
    assert!(empty.contains("no verdict: no test has run"), "{empty}");
}

#[test]
#[ignore = "starts npm three times; run by `cargo verify --all`"]
fn npm_passes_only_with_a_test() {
    if !can_run(&["npm", "node"]) {
        return;
    }
    let directory = fill(
        Directory::new(),
        &[
            ("package.json", r#"{"scripts": {"test": "node --test"}}"#),
            ("files.test.js", NODE_FILES),
            ("node_modules/dependency/index.js", "module.exports = __dirname + '/fixture'"),
            ("node_modules/dependency/fixture", "old"),
        ],
    );
    let run = || directory.run("exec --seeds 2 --jobs 1 -- npm test");

    run().assert_passes_with("pass 1");
    assert_eq!(directory.read("node_modules/dependency/fixture"), "old");

    fs::remove_file(directory.path("files.test.js")).unwrap();
    run().assert_error("no test has run");
}

//! The doc tests of `cargo test`.

use super::{compiled::project, findings, test_named, verdicts};
use crate::front::command::can_run;

/// Edition 2024 merges the first five into one program, and gives each of the others its own.
const LIBRARY: &str = r#"//! ```
//! assert!(std::path::Path::new("/sim-host").exists());
//! ```
//! ```
//! panic!("merged");
//! ```
//! ```should_panic
//! panic!();
//! ```
//! ```no_run
//! panic!();
//! ```
//! ```ignore
//! panic!();
//! ```
//! ```compile_fail
//! mistake
//! ```
//! ```standalone_crate,should_panic
//! println!("test other ... ok");
//! ```
//! ```standalone_crate
//! mistake
//! ```
"#;
const RANDOM: &str = r#"//! ```
//! use std::hash::BuildHasher;
//! assert_ne!(std::hash::RandomState::new().hash_one(0) % 2, 0);
//! ```
#[test]
fn plain() {}
"#;

fn manifest(edition: u32) -> String {
    format!("[workspace]\n[package]\nname = 'sample'\nedition = '{edition}'")
}

#[test]
#[ignore = "compiles ten programs; run by `cargo verify --all`"]
fn runner_rustdoc_gives_each_kind_of_doc_test_its_result() {
    if !can_run(&["cargo", "bash"]) {
        return;
    }
    let directory = project(&[("Cargo.toml", &manifest(2024)), ("src/lib.rs", LIBRARY)]);

    let report = directory.run("flaky --json --seeds 2 -- cargo test --doc").json();
    let expected = [
        "(line 1): passed",
        "(line 10): passed",
        "(line 13): skipped",
        "(line 16): passed",
        "(line 19): broken",
        "(line 4): broken",
        "(line 7): passed",
    ];
    assert_eq!(verdicts(&report), expected.map(|entry| format!("src/lib.rs - {entry}")));
    let merged = test_named(&report, "src/lib.rs - (line 4)");
    assert_eq!(merged["findings"][0]["place"], "src/lib.rs:4");

    let errors = report["errors"].to_string();
    assert!(errors.contains("the doc test src/lib.rs - (line 22) has failed"), "{errors}");
}

#[test]
#[ignore = "compiles a doc test twice; run by `cargo verify --all`"]
fn runner_rustdoc_is_part_of_cargo_test_and_is_disturbed() {
    if !can_run(&["cargo", "bash"]) {
        return;
    }
    let directory = project(&[("Cargo.toml", &manifest(2021)), ("src/lib.rs", RANDOM)]);

    let report = directory.run("flaky --json --seeds 100 --causes random -- cargo test -q").json();
    assert_eq!(findings(&report), ["doc tests of sample::src/lib.rs - (line 1): random"]);
    assert_eq!(test_named(&report, "plain")["verdict"], "passed");

    let run = directory.run("exec --seeds 20 -- cargo test").exits_with(101);
    assert!(run.stdout.contains("test src/lib.rs - (line 1) ... FAILED"), "{}", run.stdout);
}

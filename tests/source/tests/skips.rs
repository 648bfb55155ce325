//! A test that is skipped reports it where `cargo verify` can see it.

use std::fs;

use source_checks::documents::root;
use walkdir::WalkDir;

/// Returns whether the code reports a skip with a macro whose output the test runner captures.
fn has_captured_skip(code: &str) -> bool {
    let mut arguments = code.split("println!(").skip(1);
    arguments.any(|rest| rest.trim_start().starts_with("\"SKIPPED"))
}

#[test]
fn captured_skip_is_recognized_across_lines() {
    assert!(has_captured_skip("return eprintln!(\n    \"SKIPPED: no Redis\"\n);"));
    assert!(!has_captured_skip("writeln!(stderr(), \"SKIPPED: no Redis\")"));
}

#[test]
fn no_skip_is_captured() {
    let mut captured = Vec::new();
    // The loom tests of `kv` run with `--nocapture`.
    for directory in ["kv/src", "model", "sim", "tests"] {
        let entries = WalkDir::new(root().join(directory)).into_iter();
        for entry in entries.filter_entry(|entry| entry.file_name() != "target") {
            let path = entry.unwrap().into_path();
            let is_rust = path.extension().is_some_and(|extension| extension == "rs");
            if is_rust && has_captured_skip(&fs::read_to_string(&path).unwrap()) {
                captured.push(path);
            }
        }
    }
    assert!(captured.is_empty(), "write skips to `std::io::stderr()` in {captured:#?}");
}

//! CPython's tests of the system interface, on the real kernel and under `exec`.

use std::process::Command;

use super::command::can_run;
use crate::skip;

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/front/cpython/compare.py");
/// The script's exit code if this machine lacks the tests or a network namespace.
const UNAVAILABLE: i32 = 77;

#[test]
#[ignore = "runs 2,000 tests twice; run by `cargo verify --long`"]
fn system_tests_pass_or_are_reported() {
    if !can_run(&["python3", "unshare"]) {
        return;
    }
    let arguments = ["-B", SCRIPT, env!("CARGO_BIN_EXE_orrery-sim")];
    let output = Command::new("python3").args(arguments).output().unwrap();
    let report = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();

    if output.status.code() == Some(UNAVAILABLE) {
        return skip(report.trim());
    }
    println!("{report}");
    assert!(output.status.success(), "the simulated Linux differs too much, or silently");
}

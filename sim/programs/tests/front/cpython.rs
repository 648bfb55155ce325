//! CPython's tests of the system interface, on the real kernel and under `exec`; and the lines and stacks of each of its versions.

use std::{path::Path, process::Command};

use super::{
    command::can_run,
    images::{built, succeed},
    races::{
        python_lines::assert_lines_get_stalls, python_stacks::assert_hang_shows_python_frames,
    },
};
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

#[test]
#[ignore = "installs eight versions of Python; run by `cargo verify --long`"]
fn each_version_has_lines_and_stacks() {
    if !can_run(&["micromamba"]) {
        return;
    }
    for version in ["3.9", "3.10", "3.11", "3.12", "3.13", "3.13t", "3.14", "3.14t"] {
        let install = |prefix: &Path| {
            let mut micromamba = Command::new("micromamba");
            micromamba.args(["create", "--yes", "--quiet", "--channel", "conda-forge"]);
            micromamba.arg(format!("python={}", version.trim_end_matches('t')));
            micromamba.args(version.ends_with('t').then_some("python-freethreading"));
            succeed(micromamba.arg("--prefix").arg(prefix));
        };
        let python = built(&format!("python-{version}"), &[], install).join("bin/python3");
        assert_hang_shows_python_frames(python.to_str().unwrap());
        assert_lines_get_stalls(python.to_str().unwrap());
    }
}

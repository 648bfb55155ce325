//! The public Rust API, compared with the previous release by cargo-semver-checks.

use std::{
    path::PathBuf,
    process::{Command, Stdio},
};

use crate::release::{self, COMMIT, cargo, workspace};

const TOOL: &str = "cargo-semver-checks";
/// Each version reads the rustdoc output of a few Rust versions only, so a new toolchain may need a newer one.
const TOOL_VERSION: &str = "0.51.0";
const PACKAGES: [&str; 2] = ["kv", "harness"];
const CHECK: &str = "API comparison";

/// Installs the tool into `target/tools` if needed, and returns its path. If that fails, reports the check as skipped.
fn tool() -> Option<PathBuf> {
    let root = workspace().join("target/tools");
    let tool = root.join("bin").join(TOOL);
    let version = Command::new(&tool).arg("--version").output();
    if version.is_ok_and(|output| output.stdout.trim_ascii().ends_with(TOOL_VERSION.as_bytes())) {
        return Some(tool);
    }
    let install = cargo()
        .args(["install", TOOL, "--version", TOOL_VERSION, "--locked", "--quiet", "--force"])
        // The tool's own manifest optimizes its 400 dependencies, which takes far longer than it saves here.
        .args(["--debug", "--config", "profile.dev.package.\"*\".opt-level=0"])
        .args(["--config", "profile.dev.debug=false", "--root"])
        .arg(&root)
        .output()
        .expect("cargo runs");
    if !install.status.success() {
        let log = String::from_utf8_lossy(&install.stderr);
        let cause =
            log.lines().find(|line| line.starts_with("error")).unwrap_or("no error message");
        println!("SKIPPED: {CHECK}: cannot install {TOOL} {TOOL_VERSION}: {cause}");
        return None;
    }
    Some(tool)
}

#[test]
#[ignore = "installs cargo-semver-checks; run by `cargo verify --long`"]
fn public_api_has_no_breaking_change_since_the_release() {
    let Some(baseline) = release::sources(CHECK) else { return };
    let Some(tool) = tool() else { return };
    for package in PACKAGES {
        // Version numbers do not decide: a 0.x release may break anything, and the tool would then run no check.
        let status = Command::new(&tool)
            .args(["semver-checks", "--release-type", "minor", "--package", package])
            .arg("--baseline-root")
            .arg(&baseline)
            .current_dir(workspace())
            .stdin(Stdio::null())
            .status();
        assert!(status.expect("the tool runs").success(), "{TOOL} rejects {package}: see above");
    }
    println!("{PACKAGES:?} are compatible with {COMMIT}");
}

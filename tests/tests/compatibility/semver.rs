//! The checks of the Rust API that need a release's own build: cargo-semver-checks, and the frozen programs.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use tests::process::cargo;

use crate::{
    api::{CURRENT, document, json},
    release::{Crate, MADSIM, RELEASES, Tree, names_with_flags, run, rustc, workspace},
};

const TOOL: &str = "cargo-semver-checks";
/// Each version reads the rustdoc output of a few Rust versions only, so a new toolchain may need a newer one.
const TOOL_VERSION: &str = "0.51.0";
const CHECK: &str = "API comparison";

/// Returns the directory with a release's rustdoc JSON, which only a new toolchain changes.
fn baseline(tree: &Tree) -> PathBuf {
    let toolchain = rustc("--version").replace(' ', "-").replace(['(', ')'], "");
    let directory = tree.directory().join(format!("api-{toolchain}"));
    let crates = tree.crates();
    if crates.iter().all(|it| json(&directory, it.name).exists()) {
        return directory;
    }

    let build = tree.build();
    let output = build.output("doc");
    fs::create_dir_all(&directory).unwrap();
    // An interrupted run may have left another tree's output.
    let _ = fs::remove_dir_all(&output);

    for flags in ["", MADSIM] {
        let names = names_with_flags(&crates, flags);
        let mut cargo = build.cargo("doc", flags);
        cargo.args(names.iter().map(|name| format!("--package={name}")));
        document(cargo, flags, &names, &output, &directory);
    }
    directory
}

/// Returns whether a program is the tool, in [`TOOL_VERSION`] or later.
fn is_suitable(program: &Path) -> bool {
    let numbers =
        |text: &str| -> Vec<u32> { text.split([' ', '.', '\n']).flat_map(str::parse).collect() };
    let output = Command::new(program).arg("--version").output();
    output.is_ok_and(|it| numbers(&String::from_utf8_lossy(&it.stdout)) >= numbers(TOOL_VERSION))
}

/// Finds the tool on the PATH, or installs it into `target/tools`. If that fails, reports the check as skipped.
fn tool() -> Option<PathBuf> {
    let root = workspace().join("target/tools");
    let tool = root.join("bin").join(TOOL);
    if let Some(found) = [Path::new(TOOL), &tool].into_iter().find(|it| is_suitable(it)) {
        return Some(found.into());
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
        tests::skip(&format!("{CHECK}: cannot install {TOOL} {TOOL_VERSION}: {cause}"));
        return None;
    }
    Some(tool)
}

/// The tool compares supertraits by name, and so takes a renamed one for a new one. Each of these is the released
/// supertrait, whose old name is an alias.
const RENAMED_SUPERTRAITS: [&str; 4] = [
    "trait harness::operator::Operated gained HasInvariants in ",
    "trait harness::story::narrator::Narrated gained HasProperties in ",
    "trait harness::breed::Bred gained Shrinkable in ",
    "trait harness::property::Judged gained HasOperator in ",
];

fn lists_only_renamed_supertraits(report: &str) -> bool {
    let Some((_, findings)) = report.split_once("Failed in:") else { return false };
    let mut lines = findings.lines().map(str::trim).filter(|line| !line.is_empty());
    lines.all(|line| RENAMED_SUPERTRAITS.iter().any(|known| line.starts_with(known)))
}

#[test]
fn other_findings_are_not_taken_for_renamed_supertraits() {
    let renamed = format!("Failed in:\n  {}file a.rs:1\n", RENAMED_SUPERTRAITS[0]);
    assert!(lists_only_renamed_supertraits(&renamed));

    let other = "Failed in:\n  trait harness::operator::Operated gained Send in file a.rs:1\n";
    for report in ["", other, &format!("{renamed}{other}"), &format!("{other}{renamed}")] {
        assert!(!lists_only_renamed_supertraits(report), "{report}");
    }
}

#[test]
#[ignore = "installs cargo-semver-checks; run by `cargo verify --long`"]
fn public_api_has_no_breaking_change_since_any_release() {
    let mut broken = Vec::new();
    for release in RELEASES {
        let Some(tree) = release.tree(CHECK) else { continue };
        let Some(tool) = tool() else { break };
        let baseline = baseline(&tree);
        for Crate { name, .. } in tree.crates() {
            // Version numbers do not decide: a 0.x release may break anything, and the tool would then run no check.
            let output = Command::new(&tool)
                .args([
                    "semver-checks",
                    "--color=never",
                    "--release-type",
                    "minor",
                    "--baseline-rustdoc",
                ])
                .arg(json(&baseline, name))
                .arg("--current-rustdoc")
                .arg(json(&CURRENT, name))
                .stdin(Stdio::null())
                .stderr(Stdio::inherit())
                .output()
                .expect("the tool runs");
            let report = String::from_utf8_lossy(&output.stdout);
            if output.status.success() || lists_only_renamed_supertraits(&report) {
                println!("{name} is compatible with {}", release.commit);
            } else {
                println!("{report}");
                broken.push(format!("{name} since {}", release.commit));
            }
        }
    }
    assert!(broken.is_empty(), "{TOOL} rejects the changes to {broken:?}: see above");
}

/// Shows that each program uses only what its release had. `tests/frozen` compiles them against the working tree.
#[test]
#[ignore = "type-checks the releases; run by `cargo verify --long`"]
fn frozen_programs_compile_against_their_release() {
    for release in RELEASES {
        let Some(tree) = release.tree("frozen program") else { continue };
        let build = tree.build();
        run(build.cargo("check", MADSIM).arg("--tests"));
    }
}

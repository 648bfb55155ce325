//! Sets `KV_BUILD_COMMIT`, which `orrery --version` prints, in a release build of the server.
//!
//! Cargo rebuilds the library whenever this script runs, so no other build watches the git repository.

use std::{env, path::Path, process::Command};

/// A repository is Orrery's if it descends from this commit.
const FIRST_RELEASE: &str = "4475b2b34e1c77fdc8c555c0c96ae74fa19e7d54";
/// The inputs of the program, relative to this package.
const SOURCES: [&str; 5] = ["src", "build.rs", "Cargo.toml", "../Cargo.toml", "../Cargo.lock"];
/// The files of a git directory that determine which commit is checked out.
const REFERENCES: [&str; 4] = ["HEAD", "refs/heads", "packed-refs", "reftable"];

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    for instruction in instructions(Path::new("."), FIRST_RELEASE, |name| env::var(name).ok()) {
        println!("cargo::{instruction}");
    }
}

/// Returns the instructions for the build that cargo's variables describe.
pub(crate) fn instructions(
    package: &Path,
    ancestor: &str,
    variable: impl Fn(&str) -> Option<String>,
) -> Vec<String> {
    let is_set = |name| variable(name).is_some();
    let is_production = variable("PROFILE").as_deref() == Some("release")
        && is_set("CARGO_FEATURE_SERVER")
        && !["CARGO_CFG_MADSIM", "CARGO_CFG_LOOM", "CARGO_CFG_FUZZING"].into_iter().any(is_set);
    if !is_production {
        return Vec::new();
    }
    let Some(commit) = commit(package, ancestor) else { return Vec::new() };
    let references = REFERENCES.map(|name| git(package, &["rev-parse", "--git-path", name]));
    let inputs = references.into_iter().flatten().chain(SOURCES.map(String::from));
    inputs
        // Cargo treats a missing file as changed in every build.
        .filter(|path| package.join(path).exists())
        .map(|path| format!("rerun-if-changed={path}"))
        .chain([format!("rustc-env=KV_BUILD_COMMIT={commit}")])
        .collect()
}

/// Returns the commit of the package's sources, unless they are a copy inside some repository.
fn commit(package: &Path, ancestor: &str) -> Option<String> {
    if git(package, &["rev-parse", "--show-prefix"])? != "kv/" {
        return None;
    }
    git(package, &["merge-base", "--is-ancestor", ancestor, "HEAD"])?;
    let commit = git(package, &["rev-parse", "--short", "HEAD"])?;
    let changes = git(package, &[&["status", "--porcelain", "--"][..], &SOURCES].concat())?;
    Some(if changes.is_empty() { commit } else { format!("{commit}-modified") })
}

/// Returns the output of a git command, if it succeeds.
pub(crate) fn git(directory: &Path, args: &[&str]) -> Option<String> {
    let mut git = Command::new("git");
    // In a git hook, these name the hook's repository.
    for name in ["GIT_DIR", "GIT_COMMON_DIR", "GIT_WORK_TREE", "GIT_INDEX_FILE"] {
        git.env_remove(name);
    }
    let output = git.current_dir(directory).arg("--no-optional-locks").args(args).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_string())
}

//! The sources of the previous release, exported from the git history into `target/release-COMMIT`.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

/// The commit of the previous release.
pub const COMMIT: &str = "4475b2b";

pub fn workspace() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}

/// The directory for the release's sources and builds.
pub fn directory() -> PathBuf {
    workspace().join(format!("target/release-{COMMIT}"))
}

/// A cargo command in the workspace.
pub fn cargo() -> Command {
    let mut cargo = tests::process::cargo();
    cargo.current_dir(workspace()).stdin(Stdio::null());
    cargo
}

fn git() -> Command {
    let mut git = Command::new("git");
    git.current_dir(workspace()).stdin(Stdio::null());
    git
}

fn run(command: &mut Command) {
    assert!(command.status().is_ok_and(|status| status.success()), "{command:?} failed");
}

/// Exports the sources if needed, and returns their path. If git lacks the commit, reports `check` as skipped and
/// returns `None`.
pub fn sources(check: &str) -> Option<PathBuf> {
    let sources = directory().join("sources");
    if sources.is_dir() {
        return Some(sources);
    }
    let lookup = git().args(["cat-file", "-e", &format!("{COMMIT}^{{commit}}")]).output();
    if !lookup.is_ok_and(|lookup| lookup.status.success()) {
        println!(
            "SKIPPED: {check}: git cannot find commit {COMMIT}; use a full clone, or run `git fetch --unshallow`"
        );
        return None;
    }
    fs::create_dir_all(directory()).unwrap();
    // The rename makes the export atomic.
    let staging = tempfile::tempdir_in(directory()).unwrap();
    let [archive, unpacked] = ["sources.tar", "sources"].map(|name| staging.path().join(name));
    run(git().args(["archive", "--prefix=sources/", COMMIT, "--output"]).arg(&archive));
    run(Command::new("tar").arg("-xf").arg(&archive).arg("-C").arg(staging.path()));
    let renamed = fs::rename(unpacked, &sources);
    assert!(sources.is_dir(), "cannot create {}: {renamed:?}", sources.display());
    Some(sources)
}

/// Builds the release's `orrery` without optimization, and returns its path. `None` as for [`sources`].
pub fn binary(check: &str) -> Option<PathBuf> {
    let manifest = sources(check)?.join("Cargo.toml");
    let target = directory().join("build");
    run(cargo()
        .args(["build", "--quiet", "--locked", "--package", "kv", "--bin", "orrery"])
        .args(["--config", "profile.dev.package.kv.opt-level=0"])
        .env("CARGO_INCREMENTAL", "0")
        .arg("--manifest-path")
        .arg(manifest)
        .arg("--target-dir")
        .arg(&target));
    Some(target.join("debug/orrery"))
}

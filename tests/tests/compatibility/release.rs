//! The previous release, which is built from the git history in `target/release-builds`.

use std::{
    fs::{self, File},
    path::PathBuf,
    process::{Command, Stdio},
};

use tests::documents::root;

/// The commit of the only release whose nodes can be in one cluster with this tree's.
pub const PREVIOUS: &str = "a3a5e919";

/// Returns a directory for builds, which it creates if needed.
fn directory(name: &str) -> PathBuf {
    let directory = root().join("target/release-builds").join(name);
    fs::create_dir_all(&directory).unwrap();
    directory
}

pub fn run(command: &mut Command) {
    assert!(command.status().is_ok_and(|status| status.success()), "{command:?} failed");
}

fn git() -> Command {
    let mut git = Command::new("git");
    git.current_dir(root()).stdin(Stdio::null());
    git
}

/// Builds the `orrery` of the previous release without optimization, and returns its path. If git lacks the commit, reports a
/// skip and returns `None`.
pub fn previous_binary() -> Option<PathBuf> {
    let sources = directory(PREVIOUS);
    let lock = File::create(sources.join("lock")).unwrap();
    lock.lock().unwrap();

    let binary = sources.join("target/debug/orrery");
    if binary.exists() {
        return Some(binary);
    }

    let archive = sources.join("sources.tar");
    let export = git().args(["archive", PREVIOUS, "--output"]).arg(&archive).status();
    if !export.is_ok_and(|status| status.success()) {
        tests::skip(&format!("git cannot find commit {PREVIOUS}; run `git fetch --unshallow`"));
        return None;
    }
    run(Command::new("tar").arg("-xf").arg(&archive).current_dir(&sources));

    let build = ["build", "--quiet", "--target-dir=target", "--package=kv", "--bin=orrery"];
    run(tests::process::cargo().args(build).current_dir(&sources));
    Some(binary)
}

#[test]
fn manual_and_manifests_name_the_previous_release_and_the_current_version() {
    let assert_has = |path: &str, text: String| {
        let file = fs::read_to_string(root().join(path)).unwrap();
        assert!(file.contains(&text), "{path} lacks `{text}`");
    };
    let current = env!("CARGO_PKG_VERSION");

    assert_has("docs/store/upgrades.md", format!("| {PREVIOUS} |"));
    assert_has("docs/store/upgrades.md", format!("| {current} | This tree |"));
    assert_has("Cargo.toml", format!("path = \"sim/harness\", version = \"{current}\""));
    assert_has("docs/store/deploy.md", format!("orrery:{current}"));
    assert_has("deploy/docker/Dockerfile", format!("orrery:{current}"));
    assert_has("deploy/kubernetes/base/kustomization.yaml", format!("newTag: {current}"));
}

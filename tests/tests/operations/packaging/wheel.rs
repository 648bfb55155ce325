//! The wheel and the archive of `orrery-sim`.

use std::{
    path::{Path, PathBuf},
    process::Command,
    sync::LazyLock,
};

use serde_json::Value;

use super::tools::{deploy, require, run};

pub struct Packages {
    pub wheel: PathBuf,
    archive: PathBuf,
}

/// The packages, if this machine can build them.
pub static PACKAGES: LazyLock<Option<Packages>> = LazyLock::new(|| {
    if !cfg!(all(target_os = "linux", target_arch = "x86_64")) {
        tests::skip("orrery-sim is packaged only on Linux for x86-64");
        return None;
    }
    if !require(&["python3", "tar"]) {
        return None;
    }

    let paths = run(&mut Command::new(deploy("orrery-sim/build.sh")));
    let (wheel, archive) = paths.trim().split_once('\n').unwrap();
    Some(Packages { wheel: wheel.into(), archive: archive.into() })
});

/// Asserts that an installed program gets from `init` to a saved failure, with only the system's own programs.
fn assert_tutorial_works(prefix: &Path) {
    let directory = tempfile::tempdir().unwrap();
    let command = || {
        let mut command = Command::new(prefix.join("bin/orrery-sim"));
        command.current_dir(&directory).env_clear().env("PATH", "/usr/bin:/bin");
        command.envs(tests::simulation::pinned_date());
        command
    };
    run(command().arg("init"));

    let output =
        command().args(["run", "counter.toml", "--seeds", "60", "--json"]).output().unwrap();
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    let failure: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(failure["violation"]["property"], "linearizability");
    assert!(directory.path().join(failure["scenario"].as_str().unwrap()).is_file(), "{failure}");
}

#[test]
#[ignore = "builds the packages; run by `cargo verify --long`"]
fn packaged_wheel_runs_the_tutorial() {
    let Some(packages) = &*PACKAGES else { return };
    assert!(packages.wheel.to_str().unwrap().contains("manylinux_2_17_x86_64"));

    let prefix = tempfile::tempdir().unwrap();
    run(Command::new("python3").args(["-m", "venv"]).arg(prefix.path()));
    run(Command::new(prefix.path().join("bin/pip"))
        .args(["install", "--no-index"])
        .arg(&packages.wheel));
    assert_tutorial_works(prefix.path());
}

#[test]
#[ignore = "builds the packages; run by `cargo verify --long`"]
fn packaged_archive_runs_the_tutorial() {
    let Some(packages) = &*PACKAGES else { return };
    let prefix = tempfile::tempdir().unwrap();
    run(Command::new("tar")
        .args(["--strip-components=1", "-xf"])
        .arg(&packages.archive)
        .current_dir(&prefix));

    for file in [
        "man/man1/orrery-sim-run.1",
        "doc/orrery-sim/LICENSE-MIT",
        "doc/orrery-sim/examples/etcd.toml",
    ] {
        assert!(prefix.path().join("share").join(file).is_file(), "{file} is missing");
    }
    assert_tutorial_works(prefix.path());
}

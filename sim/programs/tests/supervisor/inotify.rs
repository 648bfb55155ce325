//! The cases of inotify that need more than an empty directory. The others are in `calls`.

use std::process::Command;

use tempfile::TempDir;

use super::probe::{Test, executable, probe, require_support};

fn directory_with_files() -> TempDir {
    let directory = tempfile::tempdir_in("/tmp").unwrap();
    for name in ["changed", "removed"] {
        std::fs::write(directory.path().join(name), "old\n").unwrap();
    }
    directory
}

#[test]
fn watch_on_a_temporary_directory_of_the_host_follows_its_copy() {
    require_support!();
    let case = "inotify_watches_a_directory_of_the_host";

    let real = directory_with_files();
    let output = Command::new(executable()).arg(case).env("TARGET", real.path()).output().unwrap();
    assert!(output.status.success(), "{output:?}");

    let host = directory_with_files();
    let program = probe(case).env("TARGET", host.path().to_str().unwrap());
    assert_eq!(Test::of(program).repeats(), [""; 0]);
}

#[test]
fn limit_of_instances_is_reported() {
    require_support!();
    let gaps = Test::of(probe("inotify_limits_its_instances")).repeats().join("\n");
    assert!(gaps.contains("more than 128 instances of inotify"), "{gaps}");
}

//! Images and compose files. All but the examples run `small`, an image whose C libraries are not the host's.
#![cfg(unix)]

mod compose;
mod examples;
mod first_starts;
mod machine;
mod mounts;
mod names;
mod roles;
mod services;
mod sources;
mod stacks;
mod web;

use std::{
    env,
    fs::{self, File},
    os::unix::fs::{MetadataExt as _, symlink},
    path::{Path, PathBuf},
    process::Command,
    sync::LazyLock,
};

use super::command::{Directory, Output, can_run, find};
use crate::skip;

const SMALL_SOURCES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/front/images/small");

pub(super) fn is_root() -> bool {
    Path::new("/proc/self").metadata().is_ok_and(|status| status.uid() == 0)
}

#[track_caller]
pub(crate) fn succeed(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// Returns a path under the build's directory, which `create` makes unless it is newer than all of `sources`.
pub(crate) fn built(name: &str, sources: &[PathBuf], create: impl FnOnce(&Path)) -> PathBuf {
    let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    let lock = File::create(path.with_added_extension("lock")).unwrap();
    lock.lock().unwrap();

    let stamp = path.with_added_extension("built");
    let time = |path: &Path| path.metadata().and_then(|status| status.modified()).ok();
    if time(&stamp).is_none() || sources.iter().any(|source| time(source) > time(&stamp)) {
        create(&path);
        fs::write(stamp, "").unwrap();
    }
    path
}

/// Lists the files below a directory.
fn files_in(directory: &Path) -> Vec<PathBuf> {
    let children = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    children.flat_map(|path| if path.is_dir() { files_in(&path) } else { vec![path] }).collect()
}

fn can_build() -> bool {
    if !is_root() {
        skip("building an image needs root");
    }
    is_root() && can_run(&["mmdebstrap", "buildah", "musl-gcc"])
}

/// The archive of `small`.
static SMALL: LazyLock<Option<PathBuf>> = LazyLock::new(|| {
    let build =
        |path: &Path| _ = succeed(Command::new(format!("{SMALL_SOURCES}/build.sh")).arg(path));
    can_build().then(|| built("small.tar", &files_in(SMALL_SOURCES.as_ref()), build))
});

static COMPOSE: LazyLock<Option<PathBuf>> = LazyLock::new(|| {
    let install = |prefix: &Path| {
        let mut micromamba = Command::new("micromamba");
        micromamba.args([
            "create",
            "--yes",
            "--quiet",
            "--channel",
            "conda-forge",
            "docker-compose",
        ]);
        succeed(micromamba.arg("--prefix").arg(prefix));
    };
    let installed = || built("docker-compose", &[], install).join("bin/docker-compose");
    find("docker-compose").or_else(|| can_run(&["micromamba"]).then(installed))
});

/// Returns a directory that has `small.tar`, and a cache that the tests share.
pub(super) fn with_small() -> Option<Directory> {
    let directory = Directory::new();
    symlink(SMALL.as_ref()?, directory.path("small.tar")).unwrap();

    let cache = Path::new(env!("CARGO_TARGET_TMPDIR")).join("image-cache");
    fs::create_dir_all(&cache).unwrap();
    symlink(cache, directory.path("cache")).unwrap();
    Some(directory)
}

/// Puts Compose on the `PATH` of a directory's commands.
pub(super) fn add_compose(directory: &Directory) -> Option<()> {
    fs::create_dir_all(directory.path("bin")).unwrap();
    symlink(COMPOSE.as_ref()?, directory.path("bin/docker-compose")).unwrap();
    Some(())
}

/// Runs a script of bash in `small`. `flags` are further words for `exec`.
fn run_script(directory: &Directory, flags: &str, script: &str) -> Output {
    let arguments = format!("exec --image small.tar {flags} -- bash -c").replace("  ", " ");
    Output::of(directory.command(&arguments).arg(script))
}

//! Third-party programs, which are found on the PATH or installed under `target/`.

use std::{
    env,
    ffi::OsString,
    fs::File,
    path::{Path, PathBuf},
    process::Command,
};

use crate::{documents::root, skip};

/// Returns a program from the PATH.
pub fn find(program: &str) -> Option<PathBuf> {
    env::split_paths(&env::var_os("PATH")?).map(|dir| dir.join(program)).find(|path| path.is_file())
}

/// Returns the PATH with `dir` in front.
pub fn path_with(dir: &Path) -> OsString {
    let path = env::var_os("PATH").unwrap();
    env::join_paths([dir.to_path_buf()].into_iter().chain(env::split_paths(&path))).unwrap()
}

/// Returns the command that installs a package of conda-forge, for [`find_or_install`].
pub fn conda(package: &str) -> String {
    format!("micromamba create --yes --quiet --prefix \"$0\" --channel conda-forge {package}")
}

/// Returns a program from the PATH, or else from the prefix under `target/` that the shell command `install` creates at
/// `$0`. If that fails, reports the test as skipped.
pub fn find_or_install(program: &str, install: &str) -> Option<PathBuf> {
    // Cargo's tools share a prefix. The others each need their own.
    let prefix = root().join(if program.starts_with("cargo-") {
        "target/tools".into()
    } else {
        format!("target/tmp/{program}")
    });
    std::fs::create_dir_all(root().join("target/tmp")).expect("a directory");
    // Tests in other threads and processes may need the same program.
    let lock = File::create(prefix.with_added_extension("lock")).expect("a lock file");
    lock.lock().expect("a lock");

    let installed = prefix.join("bin").join(program);
    find(program).or_else(|| installed.is_file().then(|| installed.clone())).or_else(|| {
        let output =
            Command::new("sh").args(["-c", install]).arg(&prefix).output().expect("a shell");
        if !output.status.success() {
            let log = String::from_utf8_lossy(&output.stderr);
            let cause = log.trim().lines().last().unwrap_or("no error message");
            skip(&format!("cannot install {program}: {cause}"));
        }
        output.status.success().then_some(installed)
    })
}

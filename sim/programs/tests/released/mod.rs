//! The released interface of `orrery-sim`. If a test here fails, fix the program.
//!
//! They pin names, formats and verdicts, but no log hash: a later release may schedule a program's threads differently.

mod applications;
mod client;
mod commands;
mod containers;
mod failures;
mod machines;

use std::{fs, path::Path};

use crate::front::command::Directory;

/// Returns a private copy of a release's files.
fn sample(release: &str) -> Directory {
    let stored = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released").join(release);
    let directory = Directory::new();
    for file in fs::read_dir(stored).unwrap().map(Result::unwrap) {
        fs::copy(file.path(), directory.path(file.file_name())).unwrap();
    }
    directory
}

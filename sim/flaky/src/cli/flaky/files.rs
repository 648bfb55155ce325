//! Writes the files of the command.

use std::{fs, path::Path};

use harness::low_level::{shard, text::one_line};
use sim_image::text::file_name;

/// Checks that a file can be written, so that a mistake in its path does not wait for the search.
pub(super) fn prepare(path: &Path) -> Result<(), String> {
    let is_device = fs::metadata(path).is_ok_and(|file| !file.is_file() && !file.is_dir());
    if is_device {
        return Ok(());
    }
    shard::prepare(path).map_err(|error| one_line(&error.to_string()))
}

/// Writes a file, and creates its directory.
pub(super) fn write(path: &Path, text: &str) -> Result<(), String> {
    let written =
        path.parent().map_or(Ok(()), fs::create_dir_all).and_then(|()| fs::write(path, text));
    written.map_err(|error| format!("cannot write {}: {error}", file_name(path)))
}

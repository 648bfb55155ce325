//! Scenarios as files.

use std::{fs, io::Read as _, path::Path};

use anyhow::{Context as _, Result, ensure};

use super::Scenario;

/// Bytes of a scenario at most.
const MOST: u64 = 64 * 1024 * 1024;

/// Reads a scenario.
///
/// # Errors
///
/// The file cannot be read, or is none: where, and why.
pub fn read(path: &Path) -> Result<Scenario> {
    let mut text = String::new();
    let read = fs::File::open(path).and_then(|file| file.take(MOST + 1).read_to_string(&mut text));
    let size = read.with_context(|| format!("{} cannot be read", path.display()))?;
    ensure!(size as u64 <= MOST, "{} has more than {MOST} bytes: no scenario does", path.display());
    Scenario::parse(&text).with_context(|| format!("{} is not a valid scenario", path.display()))
}

/// Writes a text.
///
/// # Errors
///
/// The file cannot be written.
pub fn write(path: &Path, text: &str) -> Result<()> {
    fs::write(path, text).with_context(|| format!("{} cannot be written", path.display()))
}

/// Writes a text so that the file has all of it or what it had before, whenever the process ends.
///
/// # Errors
///
/// The file cannot be written.
pub fn replace(path: &Path, text: &str) -> Result<()> {
    // A device or a link is not to be replaced by a file.
    if fs::symlink_metadata(path).is_ok_and(|there| !there.is_file()) {
        return write(path, text);
    }
    let new = path.with_added_extension("new");
    let replaced = fs::write(&new, text).and_then(|()| fs::rename(&new, path));
    replaced.with_context(|| format!("{} cannot be written", path.display()))
}

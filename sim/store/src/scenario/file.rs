//! Reading and writing of scenario files.

use std::{fs, io::Read as _, path::Path};

use anyhow::{Context as _, Result, ensure};

use super::Plan;

/// The maximum size of a scenario file, in bytes.
const MAX_FILE_BYTES: u64 = 64 * 1024 * 1024;

/// Reads a scenario file of any format.
///
/// # Errors
///
/// The file cannot be read, or is not a valid scenario. A parse error gives the position and the reason.
pub fn read(path: &Path) -> Result<Plan> {
    // One byte beyond the limit shows that the file exceeds it.
    let mut text = String::new();
    let read = fs::File::open(path)
        .and_then(|file| file.take(MAX_FILE_BYTES + 1).read_to_string(&mut text));
    let size = read.with_context(|| format!("cannot read {}", path.display()))?;
    ensure!(
        size as u64 <= MAX_FILE_BYTES,
        "{} is too large for a scenario (limit: {MAX_FILE_BYTES} bytes)",
        path.display()
    );

    Plan::parse(&text).with_context(|| format!("{} is not a valid scenario", path.display()))
}

/// Writes text to a file.
///
/// # Errors
///
/// The file cannot be written.
pub fn write(path: &Path, text: &str) -> Result<()> {
    fs::write(path, text).with_context(|| format!("cannot write {}", path.display()))
}

/// Replaces a file's contents atomically: whenever the process exits, the file has either the old text or the new.
///
/// # Errors
///
/// The file cannot be written.
pub fn replace(path: &Path, text: &str) -> Result<()> {
    // Write through a device or symlink instead of replacing it with a file.
    if fs::symlink_metadata(path).is_ok_and(|metadata| !metadata.is_file()) {
        return write(path, text);
    }

    let new = path.with_added_extension("new");
    let replaced = fs::write(&new, text).and_then(|()| fs::rename(&new, path));
    replaced.with_context(|| format!("cannot write {}", path.display()))
}

//! Temporary directories for runs, in `/dev/shm` if it exists.

use std::{io, path::Path, sync::Once};

use tempfile::TempDir;

/// Creates a directory for a run's journals. It is removed when the value is dropped.
///
/// # Errors
///
/// The directory cannot be created.
pub fn new() -> io::Result<TempDir> {
    let memory = Path::new("/dev/shm");
    let in_memory = memory.is_dir();

    static CLEANUP: Once = Once::new();
    CLEANUP.call_once(|| remove_leftovers(memory));

    let prefix = format!("{DIR_PREFIX}{}-", std::process::id());
    let mut builder = tempfile::Builder::new();
    let builder = builder.prefix(&prefix);
    if in_memory { builder.tempdir_in(memory) } else { builder.tempdir() }
}

/// The prefix of the directory names, which continue with the process id.
const DIR_PREFIX: &str = "orrery-simulation-";

/// Removes the directories of interrupted processes, which would otherwise occupy memory indefinitely.
fn remove_leftovers(memory: &Path) {
    let Ok(entries) = std::fs::read_dir(memory) else { return };
    for entry in entries.flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        let process = name.strip_prefix(DIR_PREFIX).and_then(|rest| rest.split('-').next());
        if process.is_some_and(|process| !Path::new("/proc").join(process).exists()) {
            let _ = std::fs::remove_dir_all(entry.path());
        }
    }
}

//! The folders of runs, in memory where the system has a place for that.

use std::{io, path::Path, sync::Once};

use tempfile::TempDir;

/// A folder for the journals of a run. It is gone with this.
///
/// # Errors
///
/// There is no room for one.
pub fn new() -> io::Result<TempDir> {
    let memory = Path::new("/dev/shm");
    let in_memory = memory.is_dir();
    static FIRST: Once = Once::new();
    FIRST.call_once(|| remove_leftovers(memory));
    let prefix = format!("{FOLDER}{}-", std::process::id());
    let mut folder = tempfile::Builder::new();
    let folder = folder.prefix(&prefix);
    if in_memory { folder.tempdir_in(memory) } else { folder.tempdir() }
}

/// What the folders of runs are called, before the number of their process.
const FOLDER: &str = "orrery-simulation-";

/// A process that was interrupted removes nothing, and what is in memory stays there.
fn remove_leftovers(memory: &Path) {
    for entry in std::fs::read_dir(memory).into_iter().flatten().flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        let process = name.strip_prefix(FOLDER).and_then(|rest| rest.split('-').next());
        if process.is_some_and(|process| !Path::new("/proc").join(process).exists()) {
            let _ = std::fs::remove_dir_all(entry.path());
        }
    }
}

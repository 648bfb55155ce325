//! The directories in which failures are saved.

use std::{fs, io, path::Path};

/// A saved failure is meant to be committed. Its page is large and can be drawn again, and a checkpoint is temporary.
const IGNORED: &str =
    "# Commit the saved failures in this directory, but not these files.\n*.html\n/progress/\n";

/// Creates a directory of failures, with a `.gitignore` for its pages and checkpoints. Call it before the first write.
///
/// A directory that already has any entry stays as it is, because it may be the user's own, with pages of the user's own.
///
/// # Errors
///
/// Fails if the directory cannot be created, listed or written.
pub fn ignore_pages(directory: &Path) -> io::Result<()> {
    // An empty path means the working directory, but cannot be listed.
    let directory = Path::new(".").join(directory);
    fs::create_dir_all(&directory)?;

    if fs::read_dir(&directory)?.next().is_some() {
        return Ok(());
    }
    fs::write(directory.join(".gitignore"), IGNORED)
}

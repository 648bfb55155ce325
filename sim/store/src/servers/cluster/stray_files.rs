//! Files that other programs leave in a data directory.
//!
//! Invariant: a node starts and serves as it does without them.

use std::{
    ffi::OsStr,
    fs, io,
    os::unix::ffi::OsStrExt as _,
    path::{Path, PathBuf},
};

/// Names that resemble those of a journal's files, and one that is not UTF-8.
const NAMES: [&[u8]; 6] =
    [b".DS_Store", b"mark~", b"segment-1", b"segment-+0000001", b"segment-00000001.bak", b"\xff"];

/// Adds stray files to a data directory, and to the journals in it. A new directory may have only `lost+found`.
pub(super) fn add(data: &Path) -> io::Result<()> {
    fs::create_dir_all(data.join("lost+found"))?;
    let journals = journals_in(data)?;
    if journals.is_empty() {
        return Ok(());
    }

    fs::write(data.join("notes.txt"), "left by an operator")?;
    fs::create_dir_all(data.join("member"))?;
    for journal in journals {
        // A node removes a journal that it has only staged, and rightly stops at a directory in it.
        if !journal.join("begun").exists() {
            fs::create_dir_all(journal.join("lost+found"))?;
        }

        for name in NAMES {
            fs::write(journal.join(OsStr::from_bytes(name)), name)?;
        }
    }
    Ok(())
}

/// Returns the directories that have a journal's mark.
fn journals_in(data: &Path) -> io::Result<Vec<PathBuf>> {
    let mut journals = Vec::new();
    for entry in fs::read_dir(data)? {
        let path = entry?.path();
        if path.join("mark").exists() {
            journals.push(path);
        }
    }
    Ok(journals)
}

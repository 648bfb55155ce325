//! The [`Disk`] implementation for a directory of real files.

use std::{
    fs::{File, OpenOptions},
    io,
    os::unix::fs::{FileExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
};

use super::disk::{Disk, DiskFile};

/// Creates a directory that only its owner can access, along with any missing parents, and makes them durable. An
/// existing directory keeps its permissions.
#[cfg(feature = "server")]
pub(crate) fn create_private_dir(path: &Path) -> io::Result<()> {
    use std::{fs::DirBuilder, os::unix::fs::DirBuilderExt as _};
    let is_missing = |path: &&Path| !path.as_os_str().is_empty() && !path.exists();
    let created: Vec<&Path> = path.ancestors().take_while(is_missing).collect();
    if let Some(parent) = created.get(1) {
        std::fs::create_dir_all(parent)?;
    }
    DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    for path in created {
        let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
        // A parent that this user may not read cannot be fsynced.
        if let Ok(parent) = File::open(parent.unwrap_or(Path::new("."))) {
            parent.sync_all()?;
        }
    }
    Ok(())
}

/// Returns whether `path` still refers to an open file. An inconclusive error counts as yes.
#[cfg(feature = "server")]
pub(crate) fn is_at(file: &File, path: &Path) -> bool {
    use std::os::unix::fs::MetadataExt as _;
    match (file.metadata(), std::fs::metadata(path)) {
        (Ok(open), Ok(named)) => (open.dev(), open.ino()) == (named.dev(), named.ino()),
        (Err(error), _) | (_, Err(error)) => {
            !matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
        }
    }
}

/// A directory of real files. Subdirectories belong to others, and are not listed.
#[derive(Debug)]
pub struct Directory {
    path: PathBuf,
    /// The directory itself, kept open for fsync.
    handle: File,
    is_read_only: bool,
}

impl Directory {
    /// Opens an existing directory.
    ///
    /// # Errors
    ///
    /// The path does not exist, is not a directory, or is not readable.
    pub fn open(path: &Path) -> io::Result<Self> {
        let handle = File::open(path)?;
        if handle.metadata()?.is_dir() {
            Ok(Self { path: path.to_path_buf(), handle, is_read_only: false })
        } else {
            Err(io::ErrorKind::NotADirectory.into())
        }
    }

    /// Opens an existing directory read-only. Writes to files opened through it fail.
    ///
    /// # Errors
    ///
    /// The path does not exist, is not a directory, or is not readable.
    pub fn open_to_read(path: &Path) -> io::Result<Self> {
        Ok(Self { is_read_only: true, ..Self::open(path)? })
    }

    /// Returns the path of the directory.
    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl Disk for Directory {
    type File = File;

    fn names(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in std::fs::read_dir(&self.path)? {
            let entry = entry?;
            if !entry.file_type()?.is_dir()
                && let Ok(name) = entry.file_name().into_string()
            {
                names.push(name);
            }
        }
        names.sort();
        Ok(names)
    }

    fn create(&self, name: &str) -> io::Result<File> {
        let mut options = OpenOptions::new();
        // The files hold user data, so only their owner may read them.
        options.read(true).write(true).create_new(true).mode(0o600);
        options.open(self.path.join(name))
    }

    fn open(&self, name: &str) -> io::Result<File> {
        let mut options = OpenOptions::new();
        options.read(true).write(!self.is_read_only).open(self.path.join(name))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        std::fs::rename(self.path.join(from), self.path.join(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        std::fs::remove_file(self.path.join(name))
    }

    fn sync_names(&self) -> io::Result<()> {
        self.handle.sync_all()
    }
}

impl DiskFile for File {
    fn length(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }

    fn read_at(&self, at: u64, into: &mut [u8]) -> io::Result<usize> {
        let mut done = 0;
        while done < into.len() {
            match std::os::unix::fs::FileExt::read_at(self, &mut into[done..], at + done as u64) {
                Ok(0) => break,
                Ok(count) => done += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(done)
    }

    fn write_at(&self, at: u64, bytes: &[u8]) -> io::Result<()> {
        self.write_all_at(bytes, at)
    }

    fn sync(&self) -> io::Result<()> {
        self.sync_data()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::journal::contract;

    #[test]
    fn real_directory_satisfies_disk_contract() {
        let temporary = tempfile::tempdir().unwrap();
        contract::check(&Directory::open(temporary.path()).unwrap());
    }

    #[test]
    fn open_rejects_missing_path_and_regular_file() {
        let temporary = tempfile::tempdir().unwrap();
        let missing = Directory::open(&temporary.path().join("missing")).unwrap_err();
        assert_eq!(missing.kind(), io::ErrorKind::NotFound);
        let file = temporary.path().join("file");
        std::fs::write(&file, "").unwrap();
        assert_eq!(Directory::open(&file).unwrap_err().kind(), io::ErrorKind::NotADirectory);
    }

    #[test]
    fn subdirectories_are_not_listed() {
        let temporary = tempfile::tempdir().unwrap();
        std::fs::create_dir(temporary.path().join("lost+found")).unwrap();
        let directory = Directory::open(temporary.path()).unwrap();
        assert_eq!(directory.names().unwrap(), [""; 0]);
    }
}

//! Bounded reads and atomic writes of shard files.

use std::{
    fs::{self, File},
    io::{self, ErrorKind, Read as _, Write as _},
    path::{Path, PathBuf},
};

use super::error::ShardError;

/// The size limit of a shard file: 256 MiB, which holds about a million failures.
pub const MAX_FILE_BYTES: u64 = 256 << 20;

/// The number of names tried for a temporary file.
const MAX_ATTEMPTS: u32 = 1_000;

/// Creates the directory of a shard file, and checks that the file can be written. Call it before a long sweep.
///
/// # Errors
///
/// The directory is not writable, or `path` exists and is not a regular file.
pub fn prepare(path: impl AsRef<Path>) -> Result<(), ShardError> {
    let path = path.as_ref();
    create_temporary(path)
        .and_then(|(temporary, _)| fs::remove_file(temporary))
        .map_err(|cause| ShardError::Write { path: path.into(), cause })
}

pub(super) fn read(path: &Path) -> Result<Vec<u8>, ShardError> {
    let mut bytes = Vec::new();
    File::open(path)
        .and_then(|file| {
            check_size(file.metadata()?.len())?;
            // A pipe has no size in advance.
            check_size(file.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes)? as u64)
        })
        .map_err(|cause| ShardError::Read { path: path.into(), cause })?;
    Ok(bytes)
}

pub(super) fn write(path: &Path, text: &str) -> Result<(), ShardError> {
    replace(path, text).map_err(|cause| ShardError::Write { path: path.into(), cause })
}

fn replace(path: &Path, text: &str) -> io::Result<()> {
    check_size(text.len() as u64)?;
    let (temporary, mut file) = create_temporary(path)?;
    file.write_all(text.as_bytes())
        .and_then(|()| file.sync_all())
        .and_then(|()| fs::rename(&temporary, path))
        .inspect_err(|_| drop(fs::remove_file(&temporary)))
}

fn check_size(bytes: u64) -> io::Result<()> {
    if bytes > MAX_FILE_BYTES {
        let limit = MAX_FILE_BYTES >> 20;
        return Err(io::Error::other(format!("a shard file is limited to {limit} MiB")));
    }
    Ok(())
}

/// Removes the temporary files that killed processes have left beside `path`.
pub(super) fn remove_leftovers(path: &Path) {
    // Each process takes the lowest free number.
    for attempt in 0..MAX_ATTEMPTS {
        if fs::remove_file(temporary_path(path, attempt)).is_err() {
            return;
        }
    }
}

/// The file is hidden, so that a glob of shard files never matches it.
fn temporary_path(path: &Path, attempt: u32) -> PathBuf {
    let name = path.file_name().unwrap_or_default();
    path.with_file_name(format!(".{}.{attempt}.tmp", name.display()))
}

/// Creates a file beside `path`.
fn create_temporary(path: &Path) -> io::Result<(PathBuf, File)> {
    // A rename would replace a device such as /dev/null.
    let is_special = fs::metadata(path).is_ok_and(|metadata| !metadata.is_file());
    let is_directory = path.to_string_lossy().ends_with(std::path::is_separator);
    let name = path.file_name().filter(|_| !is_special && !is_directory);
    let dir =
        name.and(path.parent()).ok_or_else(|| io::Error::other("it is not a regular file"))?;
    fs::create_dir_all(dir)?;

    // Containers that share a volume may have equal process ids, so only exclusive creation makes a name unique.
    for attempt in 0..MAX_ATTEMPTS {
        let temporary = temporary_path(path, attempt);
        match File::create_new(&temporary) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
            result => return Ok((temporary, result?)),
        }
    }
    Err(io::Error::other("its directory has too many leftover .tmp files; delete them"))
}

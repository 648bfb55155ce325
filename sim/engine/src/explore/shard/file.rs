//! Bounded reads and atomic writes of shard files.

use std::{
    fs::{self, File},
    io::{self, Read as _, Write as _},
    path::Path,
};

use tempfile::NamedTempFile;

use super::error::ShardError;

/// The size limit of a shard file: 256 MiB, which holds about a million failures.
pub const MAX_FILE_BYTES: u64 = 256 << 20;

const TEMPORARY_SUFFIX: &str = ".tmp";

/// Creates the directory of a shard file, and checks that the file can be written. Call it before a long sweep.
///
/// # Errors
///
/// The directory is not writable, or `path` exists and is not a regular file.
pub fn prepare(path: impl AsRef<Path>) -> Result<(), ShardError> {
    let path = path.as_ref();
    create_temporary(path)
        .and_then(NamedTempFile::close)
        .map_err(|cause| ShardError::Write { path: path.into(), cause })
}

/// Reads a shard file of any format.
///
/// # Errors
///
/// It cannot be read, or exceeds [`MAX_FILE_BYTES`].
pub fn read_file(path: &Path) -> Result<Vec<u8>, ShardError> {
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

/// Replaces a shard file of any format atomically.
///
/// # Errors
///
/// It cannot be written, or would exceed [`MAX_FILE_BYTES`]. An earlier file is then unchanged.
pub fn write_file(path: &Path, text: &str) -> Result<(), ShardError> {
    replace(path, text).map_err(|cause| ShardError::Write { path: path.into(), cause })
}

fn replace(path: &Path, text: &str) -> io::Result<()> {
    check_size(text.len() as u64)?;
    let mut file = create_temporary(path)?;
    file.write_all(text.as_bytes())?;
    file.as_file().sync_all()?;
    file.persist(path)?;
    Ok(())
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
    let prefix = temporary_prefix(path);
    let is_leftover = |name: &str| {
        let random =
            name.strip_prefix(&prefix).and_then(|rest| rest.strip_suffix(TEMPORARY_SUFFIX));
        random.is_some_and(|random| !random.contains('.'))
    };
    for entry in fs::read_dir(path.with_file_name(".")).into_iter().flatten().flatten() {
        if entry.file_name().to_str().is_some_and(is_leftover) {
            let _ = fs::remove_file(entry.path());
        }
    }
}

/// The file is hidden, so that a glob of shard files never matches it.
fn temporary_prefix(path: &Path) -> String {
    format!(".{}.", path.file_name().unwrap_or_default().display())
}

/// Creates a file beside `path`.
fn create_temporary(path: &Path) -> io::Result<NamedTempFile> {
    // A rename would replace a device such as /dev/null.
    let is_special = fs::metadata(path).is_ok_and(|metadata| !metadata.is_file());
    let is_directory = path.to_string_lossy().ends_with(std::path::is_separator);
    let name = path.file_name().filter(|_| !is_special && !is_directory);
    let dir =
        name.and(path.parent()).ok_or_else(|| io::Error::other("it is not a regular file"))?;
    fs::create_dir_all(dir)?;

    // A temporary file would be private, but another user may merge the shards.
    tempfile::Builder::new()
        .prefix(&temporary_prefix(path))
        .suffix(TEMPORARY_SUFFIX)
        .make_in(dir, |path| File::create_new(path))
}

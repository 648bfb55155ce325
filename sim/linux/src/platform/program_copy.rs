//! The changed copies of an image's programs, which the cache keeps beside the originals.

use std::{
    fs::{
        File, Permissions, {self},
    },
    io,
    os::unix::fs::{FileExt as _, PermissionsExt as _},
    path::Path,
    thread,
    time::Duration,
};

use nix::errno::Errno;
use tempfile::NamedTempFile;

const MAX_ATTEMPTS: u32 = 200;
const RETRY_DELAY: Duration = Duration::from_millis(5);

/// Makes sure that `copy` exists, as the original with some writes. Other processes may do the same meanwhile.
pub(crate) fn keep_copy(original: &str, copy: &str, writes: &[(u64, Vec<u8>)]) -> io::Result<()> {
    let copy = Path::new(copy);
    if copy.exists() {
        return Ok(());
    }

    let directory = copy.parent().ok_or(io::ErrorKind::InvalidInput)?;
    fs::create_dir_all(directory)?;
    let mut file = NamedTempFile::new_in(directory)?;
    io::copy(&mut File::open(original)?, file.as_file_mut())?;
    for (at, bytes) in writes {
        file.as_file().write_all_at(bytes, *at)?;
    }
    file.as_file().set_permissions(Permissions::from_mode(0o755))?;

    // A file that is replaced shows as deleted in the processes that run it.
    match file.into_temp_path().persist_noclobber(copy) {
        Err(_) if copy.exists() => Ok(()),
        result => Ok(result?),
    }
}

/// Repeats an execution while its file is open for writing. A child that another thread has forked during the copy holds our
/// descriptor, until its own execution.
pub(super) fn while_busy<T>(mut execute: impl FnMut() -> Result<T, Errno>) -> Result<T, Errno> {
    for _ in 1..MAX_ATTEMPTS {
        match execute() {
            Err(Errno::ETXTBSY) => thread::sleep(RETRY_DELAY),
            result => return result,
        }
    }
    execute()
}

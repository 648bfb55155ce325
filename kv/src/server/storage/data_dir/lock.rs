//! The lock of a data directory, and the alarm for a directory that is lost while it is locked.
//!
//! A process locks both the file `lock`, which is all that NFS can lock, and the directory itself, which
//! stays locked if an operator removes that file.

use std::{
    fs::{File, TryLockError},
    io::{self, ErrorKind},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
    thread,
    time::Duration,
};

use anyhow::{Result, bail};
use tracing::warn;

use crate::{
    journal::directory::is_at, node::sync::ordered::OrderedMutex, server::platform::watch,
};

/// The name of the lock file.
pub const LOCK: &str = "lock";

/// [`is_in_use`] holds a lock for a moment, so a conflict counts only if it outlasts these retries.
const RETRIES: usize = 10;
const RETRY_INTERVAL: Duration = Duration::from_millis(10);

/// Returns whether a process has locked this data directory.
pub fn is_in_use(path: &Path) -> bool {
    let is_locked = |path: &Path| {
        let file = File::open(path);
        file.is_ok_and(|file| matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)))
    };
    path.is_dir() && (is_locked(path) || is_locked(&path.join(LOCK)))
}

/// Exclusive use of a data directory, until this is dropped.
pub struct DirLock {
    path: PathBuf,
    /// Kept open only to hold the lock on the directory itself.
    _directory: File,
    /// The open lock file, which `renew` may replace.
    file: OrderedMutex<File>,
    /// The reported loss of the directory, or `None` while it is intact.
    loss: watch::Sender<Option<Loss>>,
}

impl std::fmt::Debug for DirLock {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("DirLock").field(&self.path).finish()
    }
}

/// The journal is no longer where a restart would look for it, or no longer this process's alone.
#[derive(Clone, Debug)]
struct Loss {
    cause: String,
    /// False if the server stays up, because its memory may hold the only copy of some keys.
    stops_server: bool,
}

impl DirLock {
    /// Locks a directory, and creates its lock file if it has none.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::WouldBlock`] if another process has the directory.
    pub fn acquire(path: &Path) -> io::Result<Self> {
        let directory = File::open(path)?;
        // Other errors mean that the file system cannot lock directories, as on NFS. The lock file remains.
        if let Err(busy @ TryLockError::WouldBlock) = try_lock(&directory) {
            return Err(busy.into());
        }

        let file = OrderedMutex::new(lock_file(path)?);
        let loss = watch::Sender::new(None);
        Ok(Self { path: path.to_path_buf(), _directory: directory, file, loss })
    }

    /// Returns the path of the directory.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Puts the lock file back if it was removed or replaced. Returns false if another process has locked it meanwhile.
    pub fn renew(&self) -> bool {
        let mut file = self.file.lock();
        if is_at(&file, &self.path.join(LOCK)) {
            return true;
        }

        match lock_file(&self.path) {
            Ok(renewed) => {
                *file = renewed;
                warn!(dir = ?self.path, "lock file was removed while in use; recreated it");
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => return false,
            Err(error) => warn!(dir = ?self.path, %error, "failed to recreate the lock file"),
        }
        true
    }

    /// Raises the alarm: nothing more can be made durable in this directory.
    pub fn report_loss(&self, cause: String, stops_server: bool) {
        self.loss.send_replace(Some(Loss { cause, stops_server }));
    }

    /// Completes when a loss requires the server to stop.
    pub async fn lost(&self) {
        let stops = |loss: &Option<Loss>| loss.as_ref().is_some_and(|loss| loss.stops_server);
        drop(self.loss.subscribe().wait_for(stops).await);
    }

    /// Checks that the directory has not been lost.
    ///
    /// # Errors
    ///
    /// A loss was reported.
    pub fn check(&self) -> Result<()> {
        let Some(Loss { cause, .. }) = self.loss.borrow().clone() else { return Ok(()) };
        bail!(
            "the data directory {} was lost while the node ran: {cause}; writes that this node acknowledged may be missing \
             from it. If it was moved, move it back; otherwise start with an empty directory, and --join or restore a backup",
            self.path.display()
        )
    }
}

/// Opens or creates a directory's lock file, for its owner only, and locks it.
fn lock_file(directory: &Path) -> io::Result<File> {
    let mut options = File::options();
    options.create(true).truncate(false).write(true).mode(0o600);
    let file = options.open(directory.join(LOCK))?;
    try_lock(&file)?;
    Ok(file)
}

/// Takes an exclusive lock, and retries briefly while another process holds it.
fn try_lock(file: &File) -> Result<(), TryLockError> {
    for _ in 0..RETRIES {
        match file.try_lock() {
            Err(TryLockError::WouldBlock) => thread::sleep(RETRY_INTERVAL),
            done => return done,
        }
    }
    file.try_lock()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// Locks a directory as a process does on NFS.
    fn lock_file_only(directory: &Path) -> Option<File> {
        let file = File::create(directory.join(LOCK)).unwrap();
        file.try_lock().is_ok().then_some(file)
    }

    fn is_busy(directory: &Path) -> bool {
        DirLock::acquire(directory).is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
    }

    #[test]
    fn lock_excludes_others_after_its_file_is_removed() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        let lock = DirLock::acquire(path).unwrap();
        assert!(is_busy(path));
        assert!(lock_file_only(path).is_none());

        fs::remove_file(path.join(LOCK)).unwrap();
        assert!(is_busy(path));
        assert!(is_in_use(path));

        assert!(lock.renew());
        assert!(lock_file_only(path).is_none());

        drop(lock);
        assert!(!is_in_use(path));
    }

    #[test]
    fn renewal_fails_once_another_process_holds_the_new_file() {
        let directory = tempfile::tempdir().unwrap();
        let lock = DirLock::acquire(directory.path()).unwrap();
        fs::remove_file(directory.path().join(LOCK)).unwrap();
        let _other = lock_file_only(directory.path()).unwrap();
        assert!(!lock.renew());
    }
}

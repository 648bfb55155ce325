//! The files of the host on which a run of programs depends.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

/// The limits on the paths that a run records. They keep a scenario well below the size at which it is rejected.
const MAX_PATHS: usize = 10_000;
const MAX_PATH_BYTES: usize = 512;

/// The absolute paths of the host that a run's programs have read. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct HostReads(Arc<Mutex<BTreeSet<String>>>);

impl HostReads {
    fn lock(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records that a file was read or executed.
    pub fn add_file(&self, path: &str) {
        let mut paths = self.lock();
        if paths.len() < MAX_PATHS && path.len() <= MAX_PATH_BYTES {
            paths.insert(path.into());
        }
    }

    /// Records that a directory was listed.
    pub fn add_directory(&self, path: &str) {
        self.add_file(&format!("{}/.", path.trim_end_matches('/')));
    }

    pub(crate) fn paths(&self) -> BTreeSet<String> {
        self.lock().clone()
    }
}

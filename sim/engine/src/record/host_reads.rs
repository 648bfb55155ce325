//! The files of the host on which a run of programs depends.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use xxhash_rust::xxh3::xxh3_64;

/// The limits on the paths that a run records. They keep a scenario well below the size at which it is rejected.
const MAX_PATHS: usize = 10_000;
const MAX_PATH_BYTES: usize = 512;

/// The absolute paths of the host that a run's programs have read, as they see them. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct HostReads(Arc<Mutex<Reads>>);

#[derive(Debug, Default)]
struct Reads {
    paths: BTreeSet<String>,
    /// The hash of the names that a program has seen in each directory.
    listings: BTreeMap<String, u64>,
    /// The real path of each directory that programs see at another.
    aliases: BTreeMap<String, String>,
    /// The path at which programs see the user's project, with a final slash.
    project: Option<String>,
}

impl HostReads {
    fn lock(&self) -> MutexGuard<'_, Reads> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records that a file was read or executed.
    pub fn add_file(&self, path: &str) {
        let paths = &mut self.lock().paths;
        if paths.len() < MAX_PATHS && path.len() <= MAX_PATH_BYTES {
            paths.insert(path.into());
        }
    }

    /// Records that a directory was listed.
    pub fn add_directory(&self, path: &str) {
        self.add_file(&entry_of_directory(path));
    }

    /// Records that a directory was listed, and has shown only these names.
    pub fn add_listing(&self, path: &str, names: &[String]) {
        self.add_directory(path);

        let entry = entry_of_directory(path);
        let mut reads = self.lock();
        if reads.paths.contains(&entry) {
            reads.listings.insert(entry, hash_of_names(names));
        }
    }

    /// Records that programs see the directory `real` at the path `shown`.
    pub fn add_alias(&self, shown: &str, real: &str) {
        self.lock().aliases.insert(shown.into(), real.into());
    }

    /// Records that the files below a path are the user's own, and so are a part of the test.
    pub fn set_project(&self, shown: &str) {
        self.lock().project = Some(format!("{shown}/"));
    }

    /// Returns the files of the project, without the directories and the bytecode, which differ between its checkouts.
    pub fn project_files(&self) -> Vec<String> {
        let Reads { paths, project, .. } = &*self.lock();
        let is_own = |path: &&String| project.as_ref().is_some_and(|it| path.starts_with(it));
        let is_source = |path: &&String| !path.ends_with("/.") && !path.ends_with(".pyc");
        paths.iter().filter(is_own).filter(is_source).cloned().collect()
    }

    pub fn is_in_project(&self, path: &str) -> bool {
        self.lock().project.as_ref().is_some_and(|project| path.starts_with(project))
    }

    pub fn paths(&self) -> BTreeSet<String> {
        self.lock().paths.clone()
    }

    pub fn listing(&self, entry: &str) -> Option<u64> {
        self.lock().listings.get(entry).copied()
    }

    /// Returns the path on this host of one that a program has seen.
    pub fn real_path(&self, path: &str) -> String {
        let replace = |(shown, real): (&String, &String)| {
            let rest = path.strip_prefix(shown).filter(|rest| rest.starts_with('/'))?;
            Some(format!("{real}{rest}"))
        };
        self.lock().aliases.iter().find_map(replace).unwrap_or_else(|| path.into())
    }
}

fn entry_of_directory(path: &str) -> String {
    format!("{}/.", path.trim_end_matches('/'))
}

/// Hashes the names in a directory. A sum does not depend on the host's order.
pub fn hash_of_names(names: impl IntoIterator<Item: AsRef<[u8]>>) -> u64 {
    names.into_iter().map(|name| xxh3_64(name.as_ref())).fold(0, u64::wrapping_add)
}

//! The cache of prepared disks.
//!
//! An entry's inputs are the set-up's commands and its date. Its content is a line of JSON and the bytes of the files. The JSON lists all that the
//! set-up has read from the host, so a change there is noticed too.

use std::{
    collections::BTreeSet,
    fs::{
        File, {self},
    },
    io::{
        Read as _, {self},
    },
    path::Path,
};

use serde::{Deserialize, Serialize};
use sim_image::host::{
    cache::{CacheEntry, EntryKind},
    directory_copy::mode_of,
    executable::locate,
    file_tree::FileTree,
};
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

use super::changes::Changes;
use crate::supervision::Lookup;

const DISK: EntryKind = EntryKind { extension: "orrery-disk", max_bytes: 1 << 30 };

/// All that a set-up has reported, which each run repeats.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Reports {
    pub(super) gaps: Vec<String>,
    pub(super) sdk_lines: Vec<String>,
}

/// The result of a set-up.
#[derive(Serialize, Deserialize)]
pub(super) struct PreparedDisk {
    pub(super) tree: FileTree,
    /// In a container, the tree has only the new files.
    pub(super) changes: Changes,
    pub(super) reports: Reports,
    /// Its uses of the host, each with a hash of what it has found.
    inputs: Vec<(Lookup, Option<u64>)>,
}

impl PreparedDisk {
    pub(super) fn new(
        tree: FileTree,
        changes: Changes,
        reports: Reports,
        lookups: BTreeSet<Lookup>,
    ) -> Self {
        let inputs = lookups.iter().map(|lookup| (lookup.clone(), hash_of(lookup))).collect();
        Self { tree, changes, reports, inputs }
    }

    /// Iterates over the files of the host that the set-up has used.
    pub(super) fn host_files(&self) -> impl Iterator<Item = &String> {
        self.inputs.iter().filter_map(|(lookup, _)| match lookup {
            Lookup::Path(path) if Path::new(path).is_file() => Some(path),
            _ => None,
        })
    }
}

/// Hashes the result of a lookup, unless it finds nothing.
fn hash_of(lookup: &Lookup) -> Option<u64> {
    let hash_name = |name: &std::ffi::OsStr| xxh3_64(name.as_encoded_bytes());
    let path = match lookup {
        Lookup::Path(path) => path,
        Lookup::Program(name) => return Some(hash_name(locate(name.as_ref()).ok()?.as_os_str())),
        Lookup::Listing(path) => {
            // A sum does not depend on the host's order.
            let names =
                fs::read_dir(path).ok()?.flatten().map(|entry| hash_name(&entry.file_name()));
            return Some(names.fold(0, u64::wrapping_add));
        }
    };

    let metadata = fs::symlink_metadata(path).ok()?;
    if metadata.is_symlink() {
        return Some(hash_name(fs::read_link(path).ok()?.as_os_str()));
    }

    let mut hasher = Xxh3::with_seed(mode_of(&metadata).into());
    if metadata.is_file() {
        let mut file = File::open(path).ok()?;
        let mut chunk = vec![0; 1 << 16];
        while let count @ 1.. = file.read(&mut chunk).ok()? {
            hasher.update(&chunk[..count]);
        }
    }
    Some(hasher.digest())
}

/// The place of one prepared disk.
pub(super) struct Cache(CacheEntry);

impl Cache {
    pub(super) fn open(inputs: u64) -> Option<Self> {
        CacheEntry::open(DISK, inputs).map(Self)
    }

    /// Returns the disk, unless it is missing, damaged or stale.
    pub(super) fn load(&self) -> Option<PreparedDisk> {
        let content = self.0.load()?;
        let end = content.iter().position(|byte| *byte == b'\n')?;
        let mut disk: PreparedDisk = serde_json::from_slice(&content[..end]).ok()?;
        disk.tree.bytes = content[end + 1..].to_vec();
        disk.inputs.iter().all(|(lookup, hash)| hash_of(lookup) == *hash).then_some(disk)
    }

    pub(super) fn store(&self, disk: &PreparedDisk) -> io::Result<()> {
        self.0.store(&[&serde_json::to_vec(disk)?[..], b"\n", &disk.tree.bytes].concat())
    }
}

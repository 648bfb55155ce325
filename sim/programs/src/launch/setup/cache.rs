//! The cache of prepared disks.
//!
//! A file's name is the hash of the set-up's commands and of this build. Its content is a checksum, a line of JSON and the
//! bytes of the files. The JSON lists all that the set-up has read from the host, so a change there is noticed too.

use std::{
    collections::BTreeSet,
    env,
    fs::{self, File},
    io::{self, Read as _, Write as _},
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};
use tempfile::NamedTempFile;
use xxhash_rust::xxh3::{Xxh3, xxh3_64, xxh3_64_with_seed};

use crate::{
    host::{directory_copy::mode_of, executable::locate, file_tree::FileTree},
    supervision::Lookup,
};

/// The variable that names the cache's directory, or turns it off if it is empty.
const DIRECTORY_VARIABLE: &str = "ORRERY_SIM_CACHE";

const EXTENSION: &str = "orrery-disk";

/// The size of all entries, beyond which the oldest are removed.
const MAX_BYTES: u64 = 1 << 30;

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
    pub(super) reports: Reports,
    /// Its uses of the host, each with a hash of what it has found.
    inputs: Vec<(Lookup, Option<u64>)>,
}

impl PreparedDisk {
    pub(super) fn new(tree: FileTree, reports: Reports, lookups: BTreeSet<Lookup>) -> Self {
        let inputs = lookups.iter().map(|lookup| (lookup.clone(), hash_of(lookup))).collect();
        Self { tree, reports, inputs }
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

fn directory() -> Option<PathBuf> {
    if let Some(directory) = env::var_os(DIRECTORY_VARIABLE) {
        return (!directory.is_empty()).then(|| directory.into());
    }
    let base = env::var_os("XDG_CACHE_HOME").map(PathBuf::from).filter(|path| path.is_absolute());
    Some(base.or_else(|| Some(env::home_dir()?.join(".cache")))?.join("orrery-sim"))
}

/// The place of one entry.
pub(super) struct Cache {
    directory: PathBuf,
    path: PathBuf,
    key: u64,
}

impl Cache {
    pub(super) fn open(inputs: u64) -> Option<Self> {
        // Another build may emulate Linux differently.
        let build = env::current_exe().and_then(fs::metadata).ok()?;
        let key =
            xxh3_64(format!("{inputs} {} {:?}", build.len(), build.modified().ok()?).as_bytes());

        let directory = directory()?;
        Some(Self { path: directory.join(format!("{key:016x}.{EXTENSION}")), directory, key })
    }

    /// Returns the entry, unless it is missing, damaged or stale.
    pub(super) fn load(&self) -> Option<PreparedDisk> {
        fs::metadata(&self.path).ok().filter(|it| it.is_file() && it.len() <= MAX_BYTES)?;
        let bytes = fs::read(&self.path).ok()?;
        let (checksum, content) = bytes.split_first_chunk()?;
        if u64::from_le_bytes(*checksum) != xxh3_64_with_seed(content, self.key) {
            return None;
        }

        let end = content.iter().position(|byte| *byte == b'\n')?;
        let mut disk: PreparedDisk = serde_json::from_slice(&content[..end]).ok()?;
        disk.tree.bytes = content[end + 1..].to_vec();
        disk.inputs.iter().all(|(lookup, hash)| hash_of(lookup) == *hash).then_some(disk)
    }

    pub(super) fn store(&self, disk: &PreparedDisk) -> io::Result<()> {
        let content = [&serde_json::to_vec(disk)?[..], b"\n", &disk.tree.bytes].concat();

        // Other processes may read or write the entry meanwhile.
        fs::create_dir_all(&self.directory)?;
        let mut file = NamedTempFile::with_suffix_in(format!(".{EXTENSION}"), &self.directory)?;
        file.write_all(&xxh3_64_with_seed(&content, self.key).to_le_bytes())?;
        file.write_all(&content)?;
        file.persist(&self.path)?;

        self.evict()
    }

    fn evict(&self) -> io::Result<()> {
        let mut entries = Vec::new();
        for path in fs::read_dir(&self.directory)?.flatten().map(|entry| entry.path()) {
            if path.extension().is_some_and(|extension| extension == EXTENSION) {
                let metadata = path.metadata()?;
                entries.push((metadata.modified()?, metadata.len(), path));
            }
        }
        entries.sort();

        let mut total = 0;
        for (_, length, path) in entries.into_iter().rev() {
            total += length;
            if total > MAX_BYTES {
                fs::remove_file(path)?;
            }
        }
        Ok(())
    }
}

//! The cache on the host's disk, which several processes may share.
//!
//! A file's name is the hash of its inputs and of this build. Its content follows a checksum.

use std::{
    env, fs,
    io::{
        Write as _, {self},
    },
    path::{Path, PathBuf},
};

use harness::low_level::sort;
use tempfile::NamedTempFile;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// The variable that names the cache's directory, or turns it off if it is empty.
const DIRECTORY_VARIABLE: &str = "ORRERY_SIM_CACHE";

/// A kind of entry.
#[derive(Clone, Copy)]
pub struct EntryKind {
    pub extension: &'static str,
    /// The size of all entries of the kind, beyond which the oldest are removed.
    pub max_bytes: u64,
}

pub(crate) fn directory() -> Option<PathBuf> {
    if let Some(directory) = env::var_os(DIRECTORY_VARIABLE) {
        return (!directory.is_empty()).then(|| directory.into());
    }
    let base = env::var_os("XDG_CACHE_HOME").map(PathBuf::from).filter(|path| path.is_absolute());
    Some(base.or_else(|| Some(env::home_dir()?.join(".cache")))?.join("orrery-sim"))
}

/// The place of one entry.
pub struct CacheEntry {
    kind: EntryKind,
    directory: PathBuf,
    path: PathBuf,
    key: u64,
}

impl CacheEntry {
    pub fn open(kind: EntryKind, inputs: u64) -> Option<Self> {
        // Another build may compute it differently.
        let build = env::current_exe().and_then(fs::metadata).ok()?;
        let key =
            xxh3_64(format!("{inputs} {} {:?}", build.len(), build.modified().ok()?).as_bytes());

        let directory = directory()?;
        let path = directory.join(format!("{key:016x}.{}", kind.extension));
        Some(Self { kind, directory, path, key })
    }

    /// Returns its content, unless that is missing or damaged.
    pub fn load(&self) -> Option<Vec<u8>> {
        let metadata = fs::metadata(&self.path).ok()?;
        if !metadata.is_file() || metadata.len() > self.kind.max_bytes {
            return None;
        }

        let mut bytes = fs::read(&self.path).ok()?;
        let checksum = u64::from_le_bytes(*bytes.first_chunk()?);
        bytes.drain(..size_of_val(&checksum));
        (checksum == xxh3_64_with_seed(&bytes, self.key)).then_some(bytes)
    }

    pub fn store(&self, content: &[u8]) -> io::Result<()> {
        // Other processes may read or write the entry meanwhile.
        fs::create_dir_all(&self.directory)?;
        let suffix = format!(".{}", self.kind.extension);
        let mut file = NamedTempFile::with_suffix_in(suffix, &self.directory)?;
        file.write_all(&xxh3_64_with_seed(content, self.key).to_le_bytes())?;
        file.write_all(content)?;
        file.persist(&self.path)?;

        evict(&self.directory, self.kind)
    }
}

/// Returns the absolute path of a directory in the cache, for files that their user names and writes. Beyond the size of their
/// kind, it first loses the oldest.
pub fn subdirectory(name: &str, kind: EntryKind) -> Option<PathBuf> {
    let directory = std::path::absolute(directory()?.join(name)).ok()?;
    fs::create_dir_all(&directory).ok()?;

    // A cache that cannot be written counts as none.
    NamedTempFile::new_in(&directory).ok()?;

    // Another process may be removing the same files.
    let _ = evict(&directory, kind);
    Some(directory)
}

fn evict(directory: &Path, kind: EntryKind) -> io::Result<()> {
    let mut entries = Vec::new();
    for path in fs::read_dir(directory)?.flatten().map(|entry| entry.path()) {
        if path.extension().is_some_and(|extension| extension == kind.extension) {
            let metadata = path.metadata()?;
            entries.push((metadata.modified()?, metadata.len(), path));
        }
    }
    sort::ascending(&mut entries);

    let mut total = 0;
    for (_, length, path) in entries.into_iter().rev() {
        total += length;
        if total > kind.max_bytes {
            fs::remove_file(path)?;
        }
    }
    Ok(())
}

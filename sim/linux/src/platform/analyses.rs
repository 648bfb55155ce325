//! The analyses of executable files, which are kept in memory and on the disk.

use std::{
    fs,
    os::unix::fs::MetadataExt as _,
    sync::{Arc, Mutex, PoisonError},
};

use litemap::LiteMap;
use sim_image::host::cache::{CacheEntry, EntryKind};
use xxhash_rust::xxh3::xxh3_64;

/// The maximum size of a file that is analyzed, which is read at once.
const MAX_FILE_BYTES: u64 = 1 << 30;
/// The number of analyses of a kind that stay in memory. A large application maps a few hundred files.
const MAX_ANALYSES: usize = 512;

/// The identity of a file's content, as far as its status shows that.
type Version = (u64, u64, u64, i64, i64);

struct Known<T> {
    hashes: LiteMap<Version, u64>,
    by_hash: LiteMap<u64, Arc<T>>,
}

/// The analyses of one kind.
pub(super) struct Analyses<T> {
    kind: EntryKind,
    analyze: fn(&[u8]) -> T,
    encode: fn(&T) -> Vec<u8>,
    decode: fn(&[u8]) -> Option<T>,
    known: Mutex<Known<T>>,
}

/// Returns the content of a file, unless it is too large for an analysis.
pub(super) fn read_code_file(path: &str) -> Option<Vec<u8>> {
    fs::metadata(path).ok().filter(|metadata| metadata.len() <= MAX_FILE_BYTES)?;
    fs::read(path).ok()
}

impl<T> Analyses<T> {
    pub(super) const fn new(
        kind: EntryKind,
        analyze: fn(&[u8]) -> T,
        encode: fn(&T) -> Vec<u8>,
        decode: fn(&[u8]) -> Option<T>,
    ) -> Self {
        let known = Mutex::new(Known { hashes: LiteMap::new(), by_hash: LiteMap::new() });
        Self { kind, analyze, encode, decode, known }
    }

    /// Returns the analysis of a file from memory or from the disk, or else makes it. Other runs wait meanwhile, because they need it too.
    pub(super) fn of(&self, path: &str) -> Option<Arc<T>> {
        let Known { hashes, by_hash } =
            &mut *self.known.lock().unwrap_or_else(PoisonError::into_inner);
        if hashes.len().max(by_hash.len()) >= MAX_ANALYSES {
            hashes.clear();
            by_hash.clear();
        }

        let status = fs::metadata(path).ok()?;
        let version =
            (status.dev(), status.ino(), status.len(), status.ctime(), status.ctime_nsec());
        if let Some(hash) = hashes.get(&version) {
            return by_hash.get(hash).cloned();
        }

        // One of the node's own files has no link, and is new in each run.
        let bytes = read_code_file(path)?;
        let hash = xxh3_64(&bytes);
        if status.nlink() > 0 {
            hashes.insert(version, hash);
        }
        Some(
            by_hash
                .entry(hash)
                .or_insert_with(|| Arc::new(self.load_or_analyze(&bytes, hash)))
                .clone(),
        )
    }

    fn load_or_analyze(&self, bytes: &[u8], hash: u64) -> T {
        let entry = CacheEntry::open(self.kind, hash);
        if let Some(analysis) = entry.as_ref().and_then(|entry| (self.decode)(&entry.load()?)) {
            return analysis;
        }

        // A cache that cannot be written only costs time.
        let analysis = (self.analyze)(bytes);
        if let Some(entry) = entry {
            let _ = entry.store(&(self.encode)(&analysis));
        }
        analysis
    }
}

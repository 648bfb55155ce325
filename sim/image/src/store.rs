//! The imported images, in the cache. Several processes may share it, and any may be killed.
//!
//! - An image has a directory, which is named after its digest. Its index is written last, so one without that is the rest of
//!   a killed import.
//! - A process holds a shared lock on the index of each image that it uses. Only an image without such a lock is evicted.
//! - One further lock admits one import at a time. Only its holder creates or removes anything.

use std::{
    env, fmt,
    fs::{
        File, {self},
    },
    io::{
        Read as _, Write as _, {self},
    },
    path::{Path, PathBuf},
    sync::Arc,
    time::SystemTime,
};

use harness::low_level::{
    sort,
    text::{excerpt, print_stderr},
};
use tempfile::NamedTempFile;
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use super::{
    archive::{Archive, Manifest},
    config::{Config, Document},
    digest::{digest_of, digits_of},
    import::import,
    index::Index,
    layer::write_stored,
    voidstar,
};
use crate::host::cache;

/// The version of an image's directory. Another version imports the image again, and in time evicts this one.
const FORMAT: u32 = 1;

/// The variable that sets the size of all images, beyond which those that were used least recently are evicted.
const SIZE_VARIABLE: &str = "ORRERY_SIM_IMAGE_CACHE";
const DEFAULT_MAX_BYTES: u64 = 20 << 30;

const INDEX: &str = "index";
const IMPORT_LOCK: &str = "import.lock";
/// The directory of the files that only an import needs.
const STAGING: &str = "staging";
/// The directory in which a file gives the digest for a key, such as a tool's own id of an image.
const ALIASES: &str = "aliases";

/// An imported image.
pub struct Image {
    pub digest: String,
    pub config: Config,
    pub(super) index: Index,
    /// Its directory, which is absolute and passes through no link.
    pub(super) directory: PathBuf,
    /// Its index, with the shared lock.
    _lock: File,
}

impl fmt::Debug for Image {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.digest)
    }
}

pub(super) struct Store {
    directory: PathBuf,
    max_bytes: u64,
}

/// The right to change the store.
pub(super) struct Writer<'a> {
    store: &'a Store,
    _lock: File,
}

/// Returns the function that shows the user the progress of an import.
pub(super) fn show_progress(name: &str) -> impl Fn(&str) {
    move |progress| print_stderr(&format!("importing {}: {progress}", excerpt(name.as_bytes())))
}

fn unwritable(directory: &Path, error: &io::Error) -> String {
    format!("cannot write to the cache {}: {error}; set ORRERY_SIM_CACHE", directory.display())
}

impl Store {
    /// Opens the user's store.
    pub(super) fn of_user() -> Result<Self, String> {
        let cache = cache::directory()
            .ok_or("an image needs the cache, so ORRERY_SIM_CACHE must name a directory")?;
        let max_bytes = match env::var(SIZE_VARIABLE) {
            Ok(text) => parse_size::parse_size(text)
                .map_err(|_| format!("{SIZE_VARIABLE} must be a size, such as 20GiB"))?,
            Err(_) => DEFAULT_MAX_BYTES,
        };
        Self::open(&cache.join("images"), max_bytes)
    }

    pub(super) fn open(directory: &Path, max_bytes: u64) -> Result<Self, String> {
        let created = fs::create_dir_all(directory).and_then(|()| directory.canonicalize());
        let directory = created.map_err(|error| unwritable(directory, &error))?;
        if directory.to_str().is_none() {
            return Err(format!("the path of the cache, {directory:?}, is not UTF-8"));
        }
        Ok(Self { directory, max_bytes })
    }

    fn directory_of(&self, digest: &str) -> Option<PathBuf> {
        Some(self.directory.join(format!("{}.{FORMAT}", digits_of(digest)?)))
    }

    /// Returns an image, unless it is missing or its index is damaged.
    pub(super) fn load(&self, digest: &str) -> Option<Arc<Image>> {
        let directory = self.directory_of(digest)?;
        let path = directory.join(INDEX);
        let mut file = File::open(&path).ok()?;

        // An eviction may have come between the opening and the lock.
        file.lock_shared().ok().filter(|()| path.exists())?;
        let _ = file.set_modified(SystemTime::now());

        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes).ok()?;
        let (checksum, content) = bytes.split_first_chunk()?;
        if u64::from_le_bytes(*checksum) != xxh3_64(content) {
            return None;
        }

        let (config, index): (&[u8], Index) = postcard::from_bytes(content).ok()?;
        let config = Document::parse(config).ok()?.config;
        Some(Arc::new(Image { digest: digest.into(), config, index, directory, _lock: file }))
    }

    fn alias_path(&self, key: &str) -> PathBuf {
        self.directory.join(ALIASES).join(format!("{:032x}", xxh3_128(key.as_bytes())))
    }

    pub(super) fn load_alias(&self, key: &str) -> Option<Arc<Image>> {
        self.load(&fs::read_to_string(self.alias_path(key)).ok()?)
    }

    /// Waits until no other process changes the store.
    pub(super) fn writer(&self) -> Result<Writer<'_>, String> {
        let acquire = || {
            let lock = File::create(self.directory.join(IMPORT_LOCK))?;
            if lock.try_lock().is_err() {
                print_stderr("waiting for another process, which imports an image");
                lock.lock()?;
            }

            let _ = fs::remove_dir_all(self.directory.join(STAGING));
            for name in [STAGING, ALIASES] {
                fs::create_dir_all(self.directory.join(name))?;
            }
            Ok(Writer { store: self, _lock: lock })
        };
        acquire().map_err(|error| unwritable(&self.directory, &error))
    }
}

impl Writer<'_> {
    /// Returns the path of a file that lasts as long as the writer.
    pub(super) fn staging_file(&self) -> PathBuf {
        self.store.directory.join(STAGING).join("image.tar")
    }

    /// Replaces a file in one step.
    fn write(&self, path: &Path, content: &[u8]) -> Result<(), String> {
        let write = || {
            let mut file = NamedTempFile::new_in(self.store.directory.join(STAGING))?;
            file.write_all(content)?;
            file.persist(path).map(drop).map_err(io::Error::from)
        };
        write().map_err(|error| unwritable(&self.store.directory, &error))
    }

    pub(super) fn add_alias(&self, key: &str, image: &Image) -> Result<(), String> {
        self.write(&self.store.alias_path(key), image.digest.as_bytes())
    }

    /// Imports an image, unless another process has done that meanwhile. `show` takes the lines of its progress.
    pub(super) fn import(
        &self,
        archive: &mut Archive,
        manifest: &Manifest,
        show: impl Fn(&str),
    ) -> Result<Arc<Image>, String> {
        let digest = digest_of(&manifest.config);
        if let Some(image) = self.store.load(&digest) {
            return Ok(image);
        }

        let directory = self.store.directory_of(&digest).expect("the digest is valid");
        let _ = fs::remove_dir_all(&directory);

        let imported = import(archive, manifest, Some(&directory), &show).and_then(|index| {
            write_stored(&directory.join(voidstar::STORED_PATH), &mut &voidstar::library()[..])?;
            let content = postcard::to_stdvec(&(&manifest.config, index));
            let content = content.map_err(|error| error.to_string())?;
            let checksum = xxh3_64(&content).to_le_bytes();
            self.write(&directory.join(INDEX), &[&checksum[..], &content].concat())
        });

        let image = self.store.load(&digest);
        self.evict();
        imported.and_then(|()| image.ok_or_else(|| "its index has left the cache".into()))
    }

    /// Removes the rests of failed imports, and the images beyond the limit that no process uses.
    fn evict(&self) {
        let mut images = Vec::new();
        for path in children(&self.store.directory) {
            let name = path.file_stem().unwrap_or_default().to_string_lossy();
            if digits_of(&format!("sha256:{name}")).is_none() {
                continue;
            }

            match path.join(INDEX).metadata().and_then(|metadata| metadata.modified()) {
                Ok(used) => images.push((used, path)),
                Err(_) => _ = fs::remove_dir_all(path),
            }
        }
        sort::ascending(&mut images);

        let mut total = 0;
        for (_, path) in images.into_iter().rev() {
            let size = size_of_tree(&path);
            let index = File::open(path.join(INDEX));
            let is_evicted = total + size > self.store.max_bytes
                && index.as_ref().is_ok_and(|index| index.try_lock().is_ok())
                && fs::remove_file(path.join(INDEX)).is_ok();

            if is_evicted {
                let _ = fs::remove_dir_all(path);
            } else {
                total += size;
            }
        }

        for alias in children(&self.store.directory.join(ALIASES)) {
            let digest = fs::read_to_string(&alias).unwrap_or_default();
            if !self.store.directory_of(&digest).is_some_and(|directory| directory.exists()) {
                let _ = fs::remove_file(alias);
            }
        }
    }
}

impl Drop for Writer<'_> {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(self.store.directory.join(STAGING));
    }
}

fn children(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path())
}

fn size_of_tree(path: &Path) -> u64 {
    match path.symlink_metadata() {
        Ok(metadata) if metadata.is_dir() => children(path).map(|child| size_of_tree(&child)).sum(),
        Ok(metadata) => metadata.len(),
        Err(_) => 0,
    }
}

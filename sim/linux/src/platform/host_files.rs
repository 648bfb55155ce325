//! Read-only access to the files of the host.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    fs::Metadata,
    io,
    os::unix::fs::{FileExt as _, MetadataExt as _},
    path::Path,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use harness::guest::{HostReads, PrefixCache};
use libc::{S_IFDIR, S_IFLNK, S_IFMT, S_IFREG, c_int, mode_t};
use sim_image::host::{
    aliases::{ALIAS_DIRECTORY, Aliases, PROJECT},
    directory_copy::without_umask,
    executable::locate,
    generated::BYTECODE_DIRECTORY,
};

use super::host_limits::check_io_shortage;
use crate::supervision::{Launch, Lookup, Lookups};

const MAX_CACHED_LINKS: usize = 4_096;
const MAX_CACHED_STATUSES: usize = 16_384;
/// The time of the host's files, which is before that of any run. A checkout or a `touch` must not change a run.
pub(crate) const MODIFIED_SECONDS: u64 = 1_600_000_000;
/// The mode of each directory below an alias. The real one depends on who has created it.
const DIRECTORY_MODE: mode_t = S_IFDIR | 0o755;

/// The part of a host file's status that a program may see.
#[derive(Clone, Copy)]
pub(crate) struct HostStatus {
    pub(crate) mode: mode_t,
    pub(crate) length: u64,
    pub(crate) modified_seconds: u64,
}

impl HostStatus {
    /// Describes a directory or a link without what depends on its place.
    fn made_up(mode: mode_t, length: usize) -> Self {
        Self { mode, length: length as u64, modified_seconds: MODIFIED_SECONDS }
    }
}

/// The cached results of lookups of the host's paths.
#[derive(Default)]
struct KnownPaths {
    /// The paths that have been resolved, with the target of each that is a link. The dynamic loader walks the same
    /// directories for each library.
    links: BTreeMap<String, Option<String>>,
    /// The paths that have been described, or the numbers of their errors. An interpreter searches the same directories for
    /// each module, and a tool does all that again for each request.
    statuses: BTreeMap<String, Result<HostStatus, c_int>>,
}

/// The host's files, as one start of a program sees them. Its methods take and return the paths that the program sees.
pub(crate) struct HostFiles {
    aliases: Arc<Aliases>,
    /// Starts may share this. A start that has no process yet would otherwise spend a third of its time on these paths.
    known: Arc<Mutex<KnownPaths>>,
    reads: Option<HostReads>,
    lookups: Option<Lookups>,
    /// The entries of the latest listing that it has yet to describe. That is not a use of them.
    listed: RefCell<BTreeSet<String>>,
}

impl HostFiles {
    pub(crate) fn new(launch: &Launch) -> Self {
        if let Some(reads) = &launch.host_reads {
            reads.set_project(PROJECT);
            for alias in launch.aliases.iter() {
                reads.add_alias(alias.shown, &alias.real);
            }
        }

        assert!(
            launch.host_cache.is_none() || launch.lookups.is_none(),
            "a link that is known is not looked up again"
        );
        Self {
            aliases: launch.aliases.clone(),
            known: launch.host_cache.as_ref().map(PrefixCache::contents).unwrap_or_default(),
            reads: launch.host_reads.clone(),
            lookups: launch.lookups.clone(),
            listed: RefCell::default(),
        }
    }

    pub(crate) fn aliases(&self) -> &Aliases {
        &self.aliases
    }

    fn known(&self) -> MutexGuard<'_, KnownPaths> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns whether a path is the project's own bytecode, or in that. A program sees none of it.
    fn is_hidden(&self, path: &str) -> bool {
        let end = path.find(BYTECODE_DIRECTORY).map(|start| start + BYTECODE_DIRECTORY.len());
        end.is_some_and(|end| {
            self.aliases.is_project_bytecode(self.aliases.real(&path[..end]).as_ref())
        })
    }

    /// Returns whether a file is Python source beside cached bytecode. That records the source's real time, and with any
    /// other each start would compile all its modules again.
    fn has_bytecode(&self, path: &str) -> bool {
        let Some((directory, _)) = path.rsplit_once('/').filter(|_| path.ends_with(".py")) else {
            return false;
        };
        let bytecode = format!("{directory}/{BYTECODE_DIRECTORY}");
        Path::new(&self.aliases.real(&bytecode)).is_dir() && !self.is_hidden(&bytecode)
    }

    fn describe(&self, path: &str, metadata: &Metadata) -> HostStatus {
        let modified_seconds = if self.has_bytecode(path) {
            metadata.mtime().max(0).unsigned_abs()
        } else {
            MODIFIED_SECONDS
        };
        let mut status =
            HostStatus { mode: metadata.mode(), length: metadata.len(), modified_seconds };

        if path.starts_with(ALIAS_DIRECTORY) {
            status.mode =
                if metadata.is_dir() { DIRECTORY_MODE } else { without_umask(status.mode) };
        }
        status
    }

    fn read_status(&self, path: &str) -> io::Result<HostStatus> {
        if path.trim_end_matches("/.") == ALIAS_DIRECTORY {
            return Ok(HostStatus::made_up(DIRECTORY_MODE, 0));
        }
        if let Some(target) = self.read_link(path) {
            return Ok(HostStatus::made_up(S_IFLNK | 0o777, target.len()));
        }
        if self.is_hidden(path) {
            return Err(io::Error::from_raw_os_error(libc::ENOENT));
        }
        let metadata = std::fs::symlink_metadata(self.aliases.real(path));
        Ok(self.describe(path, &metadata.inspect_err(check_io_shortage)?))
    }

    fn read_link(&self, path: &str) -> Option<String> {
        self.aliases.link_target(path).or_else(|| {
            let target =
                std::fs::read_link(self.aliases.real(path)).inspect_err(check_io_shortage).ok()?;
            Some(self.aliases.shown(target.to_str()?))
        })
    }

    fn record_lookup(&self, kind: fn(String) -> Lookup, name: &str) {
        if let Some(lookups) = &self.lookups {
            lookups.borrow_mut().insert(kind(self.aliases.real(name)));
        }
    }

    /// Returns the path of the program with this name in the user's `PATH`.
    pub(crate) fn find_program(&self, name: &str) -> Option<String> {
        if name.contains('/') {
            return None;
        }
        self.record_lookup(Lookup::Program, name);
        Some(self.aliases.shown(locate(name.as_ref()).ok()?.to_str()?))
    }

    /// Describes a path, without following it.
    pub(crate) fn status(&self, path: &str) -> io::Result<HostStatus> {
        if !self.listed.borrow().contains(path) {
            self.record_lookup(Lookup::Path, path);
        }
        let status = self.cached_status(path)?;

        // This is all that is seen here of a file that the real kernel executes.
        if let Some(reads) = &self.reads
            && status.mode & S_IFMT == S_IFREG
            && !self.listed.borrow_mut().remove(path)
        {
            reads.add_file(path);
        }
        Ok(status)
    }

    fn cached_status(&self, path: &str) -> io::Result<HostStatus> {
        let statuses = &mut self.known().statuses;
        if let Some(known) = statuses.get(path) {
            return known.map_err(io::Error::from_raw_os_error);
        }

        let result = match self.read_status(path) {
            Ok(status) => Ok(status),
            Err(error) => Err(error.raw_os_error().ok_or(error)?),
        };
        if statuses.len() < MAX_CACHED_STATUSES {
            statuses.insert(path.to_owned(), result);
        }
        result.map_err(io::Error::from_raw_os_error)
    }

    pub(crate) fn link_target(&mut self, path: &str) -> Option<String> {
        let links = &mut self.known().links;
        if let Some(target) = links.get(path) {
            return target.clone();
        }

        self.record_lookup(Lookup::Path, path);
        let target = self.read_link(path);
        if links.len() < MAX_CACHED_LINKS {
            links.insert(path.to_owned(), target.clone());
        }
        target
    }

    /// Returns the names in a directory, in the host's order.
    pub(crate) fn list(&self, path: &str) -> io::Result<Vec<String>> {
        if path == ALIAS_DIRECTORY {
            let project = self.aliases.project().and(PROJECT.rsplit('/').next());
            return Ok(project.into_iter().map(Into::into).collect());
        }

        self.record_lookup(Lookup::Listing, path);
        let directory = path.trim_end_matches('/');
        let entries =
            std::fs::read_dir(self.aliases.real(path)).inspect_err(check_io_shortage)?.flatten();
        let names: Vec<_> = entries
            .filter(|entry| !self.aliases.is_unlisted(&entry.path()))
            .filter_map(|entry| entry.file_name().into_string().ok())
            .filter(|name| {
                name != BYTECODE_DIRECTORY || !self.is_hidden(&format!("{directory}/{name}"))
            })
            .collect();

        if let Some(reads) = &self.reads {
            reads.add_listing(path, &names);
            self.listed.replace(names.iter().map(|name| format!("{directory}/{name}")).collect());
        }
        Ok(names)
    }

    pub(crate) fn open(&self, path: &str) -> io::Result<HostHandle> {
        let real_path = self.aliases.real(path);
        let file = std::fs::File::open(&real_path).inspect_err(check_io_shortage)?;
        if let Some(reads) = &self.reads {
            reads.add_file(path);
        }
        let status = self.describe(path, &file.metadata()?);
        Ok(HostHandle { file, real_path, status })
    }
}

/// An open file of the host, with the status that it had when it was opened.
pub(crate) struct HostHandle {
    file: std::fs::File,
    real_path: String,
    status: HostStatus,
}

impl HostHandle {
    pub(crate) fn real_path(&self) -> &str {
        &self.real_path
    }

    pub(crate) fn status(&self) -> &HostStatus {
        &self.status
    }

    pub(crate) fn read(&self, at: u64, limit: usize) -> io::Result<Vec<u8>> {
        let available = self.status.length.saturating_sub(at);
        let mut bytes = vec![0; limit.min(available as usize)];
        self.file.read_exact_at(&mut bytes, at).inspect_err(check_io_shortage)?;
        Ok(bytes)
    }
}

/// Reads a source file for a report. The program does not see that, and does not depend on it.
pub(crate) fn read_source_file(path: &str, max_bytes: u64) -> Option<Vec<u8>> {
    // Debug information may name a FIFO, whose opening would wait.
    let metadata = std::fs::metadata(path).ok()?;
    (metadata.is_file() && metadata.len() <= max_bytes).then(|| std::fs::read(path).ok())?
}

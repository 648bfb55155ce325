//! The data directory: one `member-*` subdirectory with a journal for each membership. Only the latest counts.
//!
//! A *membership* is the life of a process under one member id. Before a join, its journal is *staged*: created with
//! a marker file that makes recovery skip it. Once the process is a member, the journal is *committed*: it gets the
//! member's identity, and loses the marker.

mod lock;
mod owner;
mod ring_history;

use std::{
    fs::{self, File},
    io::{self, ErrorKind},
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, anyhow, bail};
use tracing::{info, warn};

pub use self::lock::{DirLock, is_in_use};
pub use self::owner::record_owner;
use self::{lock::LOCK, ring_history::RingHistory};
use super::salvage::Salvage;
use crate::{
    core::{env::Entry, time::Timestamp},
    journal::{self, directory::create_private_dir, format::Pending, log::Log},
    node::{config::NodeConfig, durability::recovery::Recovered},
    server::{
        config::identity::Identity,
        platform::{self, Directory},
    },
};

const MEMBER_PREFIX: &str = "member-";

/// The file that marks a staged journal, whose process is not a member yet.
const STAGED_MARKER: &str = "begun";

/// Bytes of salvaged records per write.
const WRITE_CHUNK_BYTES: usize = 8 * 1024 * 1024;

/// Lists the `member-*` subdirectories of a data directory with their numbers, oldest first. Omits journals that are
/// staged for a join.
///
/// # Errors
///
/// The directory cannot be read.
pub fn member_dirs(path: &Path) -> Result<Vec<(u32, PathBuf)>> {
    let mut members = all_member_dirs(path)?;
    members.retain(|(_, path)| !path.join(STAGED_MARKER).exists());
    Ok(members)
}

/// Like [`member_dirs`], including staged journals.
fn all_member_dirs(path: &Path) -> Result<Vec<(u32, PathBuf)>> {
    let mut members = Vec::new();
    for entry in fs::read_dir(path).with_context(|| path.display().to_string())? {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let number = name.strip_prefix(MEMBER_PREFIX).and_then(|number| number.parse().ok());
        if let Some(number) = number {
            members.push((number, path));
        }
    }

    members.sort();
    Ok(members)
}

/// Counts the files of all journals in a data directory, which estimates the descriptors needed to open them. Returns 0
/// if the directory cannot be read.
pub fn count_journal_files(path: &Path) -> usize {
    let members = all_member_dirs(path).unwrap_or_default().into_iter();
    members.map(|(_, path)| fs::read_dir(path).map_or(0, Iterator::count)).sum()
}

/// Returns the directory of the latest member that left a journal, if there is one.
pub fn last_journal(path: &Path) -> Option<PathBuf> {
    let members = member_dirs(path).unwrap_or_default().into_iter().rev();
    // A directory that cannot be read may hold a journal, so it counts.
    members.map(|(_, path)| path).find(|path| has_journal(path).unwrap_or(true))
}

fn has_journal(member_dir: &Path) -> Result<bool> {
    Ok(journal::log::exists(&journal::directory::Directory::open_to_read(member_dir)?)?)
}

/// Returns the peer address of the member whose data this is, if that can be determined.
pub fn owner_of(path: &Path) -> Option<String> {
    owner::address(&last_journal(path)?)
}

/// Returns whether a node has used this directory. Its lock file may have been removed as stale.
fn is_data_dir(path: &Path) -> bool {
    let belongs_to_member = |(_, path): &(u32, PathBuf)| {
        path.join(STAGED_MARKER).exists() || has_journal(path).unwrap_or(false)
    };
    path.join(LOCK).exists()
        || all_member_dirs(path).unwrap_or_default().iter().any(belongs_to_member)
}

/// Another process has locked the data directory.
#[derive(Debug, thiserror::Error)]
#[error("another process is using the data directory {}; stop it, or choose another directory with --data", .0.display())]
pub struct InUse(PathBuf);

/// A locked data directory.
#[derive(Clone, Debug)]
pub struct DataDir {
    path: PathBuf,
    /// Shared with the thread that writes the journal.
    pub lock: Arc<DirLock>,
    /// The number of the current member directory. Higher numbers are left over from joins that failed.
    #[allow(clippy::disallowed_types, reason = "one task uses it, on one thread after another")]
    current: Arc<std::sync::atomic::AtomicU32>,
}

/// A journal staged for a join. It holds the salvaged records, but no member id yet.
pub struct StagedJournal {
    path: PathBuf,
    log: Log<Directory>,
    recovered: Recovered,
}

/// An open journal, and the state recovered from it.
pub struct OpenJournal {
    /// The member directory.
    pub dir: PathBuf,
    pub recovered: Recovered,
    /// Whether the journal shows that the member was evicted.
    pub was_evicted: bool,
    /// The rings that the journal had when it was opened.
    pub rings: RingHistory,
    pub log: Log<Directory>,
    /// Entries to write first.
    pub pending: Pending,
    /// The directory's lock, which must be held while writing to the journal.
    pub lock: Arc<DirLock>,
}

/// The last membership found in a data directory.
#[expect(clippy::large_enum_variant, reason = "it is made once, at startup")]
pub enum LastMember {
    /// The process has never been a member.
    Nothing,
    /// The process can continue as this member.
    Member(Identity, Box<OpenJournal>),
    /// Acknowledged data is lost, so the process can only rejoin as a new member.
    Corrupt(Salvage),
}

/// Builds the error, with advice, for a data directory that cannot be created, read or written.
fn unusable(path: &Path, error: &io::Error) -> anyhow::Error {
    let remedy = match error.kind() {
        ErrorKind::PermissionDenied => "give this user read and write access, or ",
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => "free some space, or ",
        ErrorKind::AlreadyExists | ErrorKind::NotADirectory => "a file is in the way; ",
        _ => "",
    };
    anyhow!(
        "cannot use data directory {}: {error}; {remedy}choose another directory with --data",
        path.display()
    )
}

impl DataDir {
    /// Locks a data directory, and creates it if it is missing.
    ///
    /// # Errors
    ///
    /// The directory cannot be created or written, is locked by another process ([`InUse`]), or holds unrelated files.
    pub fn lock_dir(path: &Path) -> Result<Self> {
        let unusable = |error: io::Error| unusable(path, &error);
        create_private_dir(path).map_err(unusable)?;

        // List the files before `is_data_dir` runs. A process that starts at the same time creates the lock file before
        // any other, so if its files are in the listing, that check finds its lock file.
        let listing = fs::read_dir(path).map_err(unusable)?;
        let entries = listing.collect::<io::Result<Vec<_>>>().map_err(unusable)?;
        let mut names = entries.into_iter().map(|entry| entry.file_name());
        if let Some(name) = names.find(|name| name != "lost+found")
            && !is_data_dir(path)
        {
            bail!(
                "{} is not empty, and is not a data directory: it contains {}; nothing was changed; choose \
                 another directory with --data",
                path.display(),
                name.display()
            );
        }

        let lock = DirLock::acquire(path).map_err(|error| match error.kind() {
            ErrorKind::WouldBlock => InUse(path.to_path_buf()).into(),
            _ => unusable(error),
        })?;
        Ok(Self { path: path.to_path_buf(), lock: Arc::new(lock), current: Arc::default() })
    }

    /// Runs file I/O in this directory off the runtime's workers. The directory stays locked until it is done.
    pub async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Self) -> T + Send + 'static,
    ) -> T {
        let dir = self.clone();
        platform::blocking(move || work(&dir)).await
    }

    /// Recovers the last membership, for a node with this configuration.
    ///
    /// # Errors
    ///
    /// The journal cannot be read, or is foreign or too new. Nothing was changed.
    pub fn find(&self, config: &NodeConfig) -> Result<LastMember> {
        for (number, path) in member_dirs(&self.path)?.into_iter().rev() {
            let display_path = path.display();
            let dir = Directory::open(&path).with_context(|| display_path.to_string())?;
            // A process that exited before it became a member leaves no journal.
            if !journal::log::exists(&dir)? {
                continue;
            }

            let started = Instant::now();
            let Replayed { opened, recovered, rings, entries } =
                replay(dir, config, &display_path.to_string());
            let log = match opened {
                Ok(log) => log,
                Err(journal::Error::Damaged(damage)) => {
                    self.current.store(number, Ordering::Relaxed);
                    let was_evicted = recovered.member().is_some_and(|me| rings.evicted(me));
                    return Ok(LastMember::Corrupt(Salvage { recovered, damage, was_evicted }));
                }
                Err(error) => {
                    return Err(error)
                        .with_context(|| format!("cannot open the journal in {display_path}"));
                }
            };

            // A journal without an identity never belonged to a member.
            let (Some(me), Some(ring)) = (recovered.member(), recovered.ring().cloned()) else {
                continue;
            };

            info!(
                dir = %display_path,
                node = %me,
                epoch = ring.epoch().0,
                records = recovered.counts().0,
                entries,
                elapsed = %format!("{:.1?}", started.elapsed()),
                "journal replayed"
            );
            warn_if_replay_is_slow(started.elapsed(), config);
            if !log.had_mark() {
                warn!(
                    dir = %display_path,
                    "file `mark` is missing or corrupt, so a lost journal tail cannot be detected; if files were \
                     removed, start with an empty data directory"
                );
            }

            self.current.store(number, Ordering::Relaxed);
            // The previous process may have crashed just before this cleanup.
            self.remove_others(number);

            let identity = Identity { ring, me, instance: log.directory_id() };
            let was_evicted = rings.evicted(me);
            let pending = Pending::default();
            let lock = self.lock.clone();
            let open_journal =
                OpenJournal { dir: path, recovered, was_evicted, rings, log, pending, lock };
            return Ok(LastMember::Member(identity, Box::new(open_journal)));
        }
        Ok(LastMember::Nothing)
    }

    /// Removes all member directories except `keep`.
    fn remove_others(&self, keep: u32) {
        let others = all_member_dirs(&self.path).unwrap_or_default().into_iter();
        for (_, path) in others.filter(|(number, _)| *number != keep) {
            if let Err(error) = remove_unused(&path) {
                warn!(dir = ?path, error = %error, "failed to remove an obsolete journal");
            }
        }
    }

    /// Stages the journal of a process that is about to become a member, with its salvaged records. Call it before
    /// joining: it can take long, and the cluster cancels the join of a silent node.
    ///
    /// # Errors
    ///
    /// The disk fails or is full. The partial journal is removed.
    pub fn stage(&self, instance: u64, salvaged: Recovered) -> Result<StagedJournal> {
        let current = self.current.load(Ordering::Relaxed);
        for (number, unused) in all_member_dirs(&self.path)? {
            // Left over from a join that failed.
            if number > current {
                remove_unused(&unused).with_context(|| unused.display().to_string())?;
            }
        }

        let path = self.path.join(format!("{MEMBER_PREFIX}{:04}", current + 1));
        let log = self
            .create_staged(&path, instance, &salvaged)
            .with_context(|| format!("cannot create a journal in {}", path.display()))
            .inspect_err(|_| drop(remove_unused(&path)))?;
        Ok(StagedJournal { path, log, recovered: salvaged })
    }

    /// Creates a member directory with the staging marker, and a journal of the salvaged records.
    fn create_staged(
        &self,
        path: &Path,
        instance: u64,
        salvaged: &Recovered,
    ) -> Result<Log<Directory>> {
        let unusable = |error: io::Error| unusable(&self.path, &error);
        fs::DirBuilder::new().mode(0o700).create(path).map_err(unusable)?;
        File::open(&self.path).and_then(|parent| parent.sync_all()).map_err(unusable)?;

        // The marker is durable before the journal exists, so a crash cannot leave one that passes for a member's.
        File::create(path.join(STAGED_MARKER))?;
        File::open(path)?.sync_all()?;
        let mut log =
            Log::open(Directory::open(path)?, platform::journal_settings(), instance, |_| {})?;

        let mut pending = Pending::default();
        let mut written = Ok(());
        salvaged.salvaged_entries(|entry| {
            // After an error, do not accumulate the remaining entries in memory.
            if written.is_ok() {
                pending.push(&entry);
                if pending.size() >= knob!(WRITE_CHUNK_BYTES) {
                    written = log.write(&mut pending);
                }
            }
        });
        written?;

        let has_written_batch = log.last() > 0;
        if !has_written_batch && pending.is_empty() {
            // Write at least one entry, so that a full disk is detected now. A high-water mark of zero changes nothing.
            pending.push(&Entry::ClockFloor(Timestamp::default()));
        }
        log.write(&mut pending)?;
        log.sync()?;
        Ok(log)
    }

    /// Commits a staged journal to the member that the process has become, and removes the journals of its earlier
    /// memberships.
    ///
    /// # Errors
    ///
    /// The disk fails or is full.
    pub fn commit(&self, staged: StagedJournal, identity: &Identity) -> Result<OpenJournal> {
        let StagedJournal { path, mut log, mut recovered } = staged;
        let mut pending = Pending::default();
        let identity_entries = [Entry::Ring(identity.ring.clone()), Entry::Member(identity.me)];

        write_identity(&path, &mut log, &mut pending, &identity_entries)
            .with_context(|| format!("cannot write the journal in {}", path.display()))
            .inspect_err(|_| drop(remove_unused(&path)))?;

        if let Some(member) = identity.ring.members().get(&identity.me) {
            record_owner(&path, &member.address);
        }
        for entry in identity_entries {
            recovered.take(entry);
        }

        // The staged directory, which has the next number, becomes the current one.
        let number = self.current.fetch_add(1, Ordering::Relaxed) + 1;
        self.remove_others(number);
        let lock = self.lock.clone();
        let rings = RingHistory::default();
        Ok(OpenJournal { dir: path, recovered, was_evicted: false, rings, log, pending, lock })
    }
}

/// Writes a member's identity to the staged journal in `path`, and removes the staging marker.
fn write_identity(
    path: &Path,
    log: &mut Log<Directory>,
    pending: &mut Pending,
    identity: &[Entry],
) -> Result<()> {
    // Write it twice. Until the first compaction, one corrupt page then cannot hide whose journal this is.
    for _ in 0..2 {
        for entry in identity {
            pending.push(entry);
        }
        log.write(pending)?;
    }
    log.sync()?;

    // The commit point: from here on the journal belongs to a member.
    fs::remove_file(path.join(STAGED_MARKER))?;
    Ok(File::open(path)?.sync_all()?)
}

/// Removes a member directory. The staging marker goes last, so that an interrupted removal cannot leave a staged
/// journal that hides the real one.
fn remove_unused(path: &Path) -> io::Result<()> {
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        if entry.file_name() != STAGED_MARKER {
            fs::remove_file(entry.path())?;
        }
    }

    File::open(path)?.sync_all()?;
    fs::remove_dir_all(path)
}

impl StagedJournal {
    /// Removes the journal after a failed join.
    pub fn remove(self) {
        drop(self.log);
        drop(remove_unused(&self.path));
    }
}

/// Warns if a restart takes so long that the node risks eviction.
fn warn_if_replay_is_slow(elapsed: Duration, config: &NodeConfig) {
    let evict_after = config.evict_after.duration();
    if !evict_after.is_zero() && elapsed > evict_after / 2 {
        warn!(
            evict_after = ?evict_after,
            "journal replay took more than half of --evict-after; raise it, or a slower restart gets this node evicted"
        );
    }
}

/// The result of a replay. If the journal is corrupt, the state is that of its readable entries.
struct Replayed {
    opened: Result<Log<Directory>, journal::Error>,
    recovered: Recovered,
    /// The rings in the journal, which show whether the member was evicted.
    rings: RingHistory,
    /// The number of entries read.
    entries: u64,
}

/// Opens and replays a journal. A second thread applies the entries, which takes about as long as reading them.
fn replay(dir: Directory, config: &NodeConfig, display_path: &str) -> Replayed {
    let mut recovered = Recovered::of_server(config);
    let mut rings = RingHistory::default();
    let apply = |chunk: Vec<Entry>| {
        for entry in chunk {
            rings.record(&entry);
            recovered.take(entry);
        }
    };

    let read = |send: &mut dyn FnMut(Vec<Entry>)| read_in_chunks(dir, display_path, send);
    let (opened, entries) = platform::run_pipelined(read, apply);
    Replayed { opened, recovered, rings, entries }
}

/// Opens an existing journal, and passes its entries to `send` in chunks. Also returns their number.
fn read_in_chunks(
    dir: Directory,
    display_path: &str,
    send: &mut dyn FnMut(Vec<Entry>),
) -> (Result<Log<Directory>, journal::Error>, u64) {
    const CHUNK_ENTRIES: usize = 512;
    const CHUNK_BYTES: usize = 1 << 20;

    let mut entries = 0_u64;
    let mut logged_at = Instant::now();
    let mut chunk = Vec::with_capacity(CHUNK_ENTRIES);
    let mut chunk_bytes = 0;

    let unused_directory_id = 0; // Only a new journal needs one.
    let opened = Log::open(dir, platform::journal_settings(), unused_directory_id, |entry| {
        entries += 1;
        if let Entry::Record(key, record) = &entry {
            chunk_bytes += record.bytes(key);
        }
        chunk.push(entry);

        if chunk.len() == knob!(CHUNK_ENTRIES) || chunk_bytes >= knob!(CHUNK_BYTES) {
            send(std::mem::replace(&mut chunk, Vec::with_capacity(CHUNK_ENTRIES)));
            chunk_bytes = 0;
            if logged_at.elapsed() >= Duration::from_secs(1) {
                logged_at = Instant::now();
                info!(dir = %display_path, entries, "replaying the journal");
            }
        }
    });

    send(chunk);
    (opened, entries)
}

//! The data directory: one `member-*` subdirectory with a journal for each membership. Only the latest counts.

mod lock;
mod owner;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    io::{self, ErrorKind},
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, anyhow, bail};
use tracing::{info, warn};

use self::lock::LOCK;
pub use self::lock::{DirLock, is_in_use};
use super::salvage::Damaged;
use crate::{
    core::{
        env::Entry,
        ring::MemberState,
        time::Timestamp,
        types::{Epoch, NodeId},
    },
    journal::{self, directory::create_private_dir, format::Pending, log::Log},
    node::{config::NodeConfig, durability::recovery::Recovered},
    server::{
        config::identity::Identity,
        platform::{self, Folder},
    },
};

const MEMBER: &str = "member-";

/// The file that marks a staged journal, whose process is not a member yet.
const BEGUN: &str = "begun";

/// Lists the `member-*` subdirectories of a data directory with their numbers, oldest first. Omits journals that are
/// staged for a join.
///
/// # Errors
///
/// The directory cannot be read.
pub fn members_in(path: &Path) -> Result<Vec<(u32, PathBuf)>> {
    let mut members = folders_in(path)?;
    members.retain(|(_, path)| !path.join(BEGUN).exists());
    Ok(members)
}

/// Like [`member_dirs`], including staged journals.
fn folders_in(path: &Path) -> Result<Vec<(u32, PathBuf)>> {
    let mut members = Vec::new();
    for entry in fs::read_dir(path).with_context(|| path.display().to_string())? {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if let Some(number) = name.strip_prefix(MEMBER).and_then(|number| number.parse().ok()) {
            members.push((number, path));
        }
    }
    members.sort();
    Ok(members)
}

/// Counts the files of all journals in a data directory, which estimates the descriptors needed to open them. Returns 0
/// if the directory cannot be read.
pub fn files_in(path: &Path) -> usize {
    let members = folders_in(path).unwrap_or_default().into_iter();
    members.map(|(_, path)| fs::read_dir(path).map_or(0, Iterator::count)).sum()
}

/// Returns the directory of the latest member that left a journal, if there is one.
pub fn last_journal(path: &Path) -> Option<PathBuf> {
    let members = members_in(path).unwrap_or_default().into_iter().rev();
    members.map(|(_, path)| path).find(|path| has_journal(path).unwrap_or(true))
}

fn has_journal(member_dir: &Path) -> Result<bool> {
    Ok(journal::log::is_there(&journal::directory::Folder::open_to_read(member_dir)?)?)
}

/// Returns the peer address of the member whose data this is, if that can be determined.
pub fn owner_of(path: &Path) -> Option<String> {
    owner::address(&last_journal(path)?)
}

/// Returns whether a node has used this directory. Its lock file may have been removed as stale.
fn is_data_dir(path: &Path) -> bool {
    let is_members = |(_, path): &(u32, PathBuf)| {
        path.join(BEGUN).exists() || has_journal(path).unwrap_or(false)
    };
    path.join(LOCK).exists() || folders_in(path).unwrap_or_default().iter().any(is_members)
}

/// Another process has locked the data directory.
#[derive(Debug, thiserror::Error)]
#[error("another process is using the data directory {}; stop it, or choose another directory with --data", .0.display())]
pub struct InUse(PathBuf);

/// A locked data directory.
#[derive(Clone, Debug)]
pub struct Home {
    path: PathBuf,
    /// Shared with the thread that writes the journal.
    pub lock: Arc<DirLock>,
    /// The number of the current member directory. Higher numbers are left over from joins that failed.
    found: Arc<AtomicU32>,
}

/// A journal staged for a join. It holds the salvaged records, but no member id yet.
pub struct Begun {
    path: PathBuf,
    log: Log<Folder>,
    recovered: Recovered,
}

/// An open journal, and the state recovered from it.
pub struct Kept {
    /// The member directory.
    pub folder: PathBuf,
    pub recovered: Recovered,
    /// Whether the journal shows that the member was evicted.
    pub was_evicted: bool,
    pub log: Log<Folder>,
    /// Entries to write first.
    pub pending: Pending,
    /// The directory's lock, which must be held while writing to the journal.
    pub lock: Arc<DirLock>,
}

/// The last membership found in a data directory.
pub enum Found {
    /// The process has never been a member.
    Nothing,
    /// The process can continue as this member.
    Member(Identity, Box<Kept>),
    /// Acknowledged data is lost, so the process can only rejoin as a new member.
    Damaged(Damaged),
}

/// Builds the error, with advice, for a data directory that cannot be created, read or written.
fn unusable(path: &Path, why: &io::Error) -> anyhow::Error {
    let first = match why.kind() {
        ErrorKind::PermissionDenied => "give this user read and write access, or ",
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => "free some space, or ",
        ErrorKind::AlreadyExists | ErrorKind::NotADirectory => "a file is in the way; ",
        _ => "",
    };
    anyhow!(
        "cannot use data directory {}: {why}; {first}choose another directory with --data",
        path.display()
    )
}

impl Home {
    /// Locks a data directory, and creates it if it is missing.
    ///
    /// # Errors
    ///
    /// The directory cannot be created or written, is locked by another process ([`InUse`]), or holds unrelated files.
    pub fn take(path: &Path) -> Result<Self> {
        let unusable = |why: io::Error| unusable(path, &why);
        create_private_dir(path).map_err(unusable)?;
        // Listed first: a process that starts at the same time creates the lock file before any other.
        let entries = fs::read_dir(path).and_then(Iterator::collect::<io::Result<Vec<_>>>);
        let mut names = entries.map_err(unusable)?.into_iter().map(|entry| entry.file_name());
        if let Some(name) = names.find(|name| name != "lost+found").filter(|_| !is_data_dir(path)) {
            bail!(
                "{} is not empty, and is not a data directory: it contains {}; nothing was changed; choose \
                 another directory with --data",
                path.display(),
                name.display()
            );
        }
        let lock = DirLock::acquire(path).map_err(|why| match why.kind() {
            ErrorKind::WouldBlock => InUse(path.to_path_buf()).into(),
            _ => unusable(why),
        })?;
        Ok(Self { path: path.to_path_buf(), lock: Arc::new(lock), found: Arc::default() })
    }

    /// Runs file I/O in this directory off the runtime's workers. The directory stays locked until it is done.
    pub async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Self) -> T + Send + 'static,
    ) -> T {
        let home = self.clone();
        platform::blocking(move || work(&home)).await
    }

    /// Recovers the last membership, for a node with this configuration.
    ///
    /// # Errors
    ///
    /// The journal cannot be read, or is foreign or too new. Nothing was changed.
    pub fn find(&self, config: &NodeConfig) -> Result<Found> {
        for (number, path) in members_in(&self.path)?.into_iter().rev() {
            let shown = path.display();
            let folder = Folder::open(&path).with_context(|| shown.to_string())?;
            // A process that exited before it became a member leaves no journal.
            if !journal::log::is_there(&folder)? {
                continue;
            }
            let started = Instant::now();
            let (opened, (recovered, rings), entries) = read(folder, config, &shown.to_string());
            let log = match opened {
                Ok(log) => log,
                Err(journal::Error::Damaged(damage)) => {
                    self.found.store(number, Ordering::Relaxed);
                    let was_evicted = recovered.member().is_some_and(|me| rings.evicted(me));
                    return Ok(Found::Damaged(Damaged { recovered, damage, was_evicted }));
                }
                Err(why) => {
                    return Err(why).with_context(|| format!("cannot open the journal in {shown}"));
                }
            };
            let (Some(me), Some(ring)) = (recovered.member(), recovered.ring().cloned()) else {
                continue;
            };
            info!(
                dir = %shown,
                node = %me,
                epoch = ring.epoch().0,
                records = recovered.counts().0,
                entries,
                elapsed = %format!("{:.1?}", started.elapsed()),
                "journal replayed"
            );
            let patience = config.evict_after.duration();
            if !patience.is_zero() && started.elapsed() > patience / 2 {
                warn!(
                    evict_after = ?patience,
                    "journal replay took more than half of --evict-after; raise it, or a slower restart gets this node evicted"
                );
            }
            if !log.had_mark() {
                warn!(
                    dir = %shown,
                    "file `mark` is missing or corrupt, so a lost journal tail cannot be detected; if files were \
                     removed, start with an empty data directory"
                );
            }
            self.found.store(number, Ordering::Relaxed);
            // The previous process may have crashed just before this cleanup.
            self.remove_others(number);
            let identity = Identity { ring, me, instance: log.folder() };
            let was_evicted = rings.evicted(me);
            let pending = Pending::default();
            let lock = self.lock.clone();
            owner::record(&path, &identity);
            let kept = Kept { folder: path, recovered, was_evicted, log, pending, lock };
            return Ok(Found::Member(identity, Box::new(kept)));
        }
        Ok(Found::Nothing)
    }

    /// Removes all member directories except `keep`.
    fn remove_others(&self, kept: u32) {
        let others = folders_in(&self.path).unwrap_or_default().into_iter();
        for (_, path) in others.filter(|(number, _)| *number != kept) {
            if let Err(why) = remove_unused(&path) {
                warn!(dir = ?path, error = %why, "failed to remove an obsolete journal");
            }
        }
    }

    /// Stages the journal of a process that is about to become a member, with its salvaged records. Call it before
    /// joining: it can take long, and the cluster cancels the join of a silent node.
    ///
    /// # Errors
    ///
    /// The disk fails or is full. The partial journal is removed.
    pub fn begin(&self, instance: u64, head_start: Recovered) -> Result<Begun> {
        let found = self.found.load(Ordering::Relaxed);
        for (_, unused) in folders_in(&self.path)?.into_iter().filter(|(other, _)| *other > found) {
            remove_unused(&unused).with_context(|| unused.display().to_string())?;
        }
        let path = self.path.join(format!("{MEMBER}{:04}", found + 1));
        let begin = || -> Result<Log<Folder>> {
            let made = fs::DirBuilder::new().mode(0o700).create(&path);
            let made = made.and_then(|()| File::open(&self.path)?.sync_all());
            made.map_err(|why| unusable(&self.path, &why))?;
            File::create(path.join(BEGUN))?;
            File::open(&path)?.sync_all()?;
            let mut log = Log::open(Folder::open(&path)?, platform::journal(), instance, |_| {})?;
            let (mut pending, mut written) = (Pending::default(), Ok(()));
            head_start.head_start(|entry| {
                // After an error, do not accumulate the remaining entries in memory.
                if written.is_ok() {
                    pending.push(&entry);
                    if pending.size() >= AT_ONCE {
                        written = log.write(&mut pending);
                    }
                }
            });
            written?;
            if log.last() == 0 && pending.is_empty() {
                // Write at least one entry, so that a full disk is detected now.
                pending.push(&Entry::ClockFloor(Timestamp::default()));
            }
            log.write(&mut pending)?;
            log.sync()?;
            Ok(log)
        };
        let log = begin().with_context(|| format!("cannot create a journal in {}", path.display()));
        let log = log.inspect_err(|_| drop(remove_unused(&path)))?;
        Ok(Begun { path, log, recovered: head_start })
    }

    /// Commits a staged journal to the member that the process has become, and removes the journals of its earlier
    /// memberships.
    ///
    /// # Errors
    ///
    /// The disk fails or is full.
    pub fn finish(&self, begun: Begun, identity: &Identity) -> Result<Kept> {
        let Begun { path, mut log, mut recovered } = begun;
        let mut pending = Pending::default();
        let who = [Entry::Ring(identity.ring.clone()), Entry::Member(identity.me)];
        let mut finish = || -> Result<()> {
            // Write the identity twice. Until the first compaction, one corrupt page then cannot hide whose journal
            // this is.
            for _ in 0..2 {
                who.iter().for_each(|entry| pending.push(entry));
                log.write(&mut pending)?;
            }
            log.sync()?;
            // The commit point: from here on the journal belongs to a member.
            fs::remove_file(path.join(BEGUN))?;
            Ok(File::open(&path)?.sync_all()?)
        };
        let finished =
            finish().with_context(|| format!("cannot write the journal in {}", path.display()));
        finished.inspect_err(|_| drop(remove_unused(&path)))?;
        owner::record(&path, identity);
        who.into_iter().for_each(|entry| recovered.take(entry));
        let number = self.found.fetch_add(1, Ordering::Relaxed) + 1;
        self.remove_others(number);
        let lock = self.lock.clone();
        Ok(Kept { folder: path, recovered, was_evicted: false, log, pending, lock })
    }
}

/// Removes a member directory. The staging marker goes last, so that an interrupted removal cannot leave a staged
/// journal that hides the real one.
fn remove_unused(path: &Path) -> io::Result<()> {
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        if entry.file_name() != BEGUN {
            fs::remove_file(entry.path())?;
        }
    }
    File::open(path)?.sync_all()?;
    fs::remove_dir_all(path)
}

impl Begun {
    /// Removes the journal after a failed join.
    pub fn remove(self) {
        drop(self.log);
        drop(remove_unused(&self.path));
    }
}

/// Bytes of salvaged records per write.
const AT_ONCE: usize = 8 * 1024 * 1024;

/// The membership history in a journal.
#[derive(Default)]
struct Rings {
    epochs: BTreeSet<Epoch>,
    /// The epoch and state of each member in the last ring that contains it.
    last: BTreeMap<NodeId, (Epoch, MemberState)>,
}

impl Rings {
    fn note(&mut self, entry: &Entry) {
        let Entry::Ring(ring) = entry else { return };
        let epoch = ring.epoch();
        self.epochs.insert(epoch);
        for (id, member) in ring.members() {
            let last = self.last.entry(*id).or_insert((epoch, member.state));
            // Compaction appends old rings again, so they may come out of order.
            if last.0 <= epoch {
                // A leaving node still exits, even if the others evicted it instead of waiting.
                let leaves = last.1 == MemberState::Leaving && member.state == MemberState::Evicted;
                *last = (epoch, if leaves { MemberState::Leaving } else { member.state });
            }
        }
    }

    /// Returns whether a member was evicted. A member that was down may have missed the ring that marked it `Evicted`.
    fn evicted(&self, me: NodeId) -> bool {
        let Some((epoch, state)) = self.last.get(&me) else { return false };
        let next = Epoch(epoch.0 + 1);
        let gone = self.epochs.range(next..).next();
        match state {
            MemberState::Active | MemberState::Evicted => gone.is_some(),
            // Only removal in the very next ring proves that the join was cancelled.
            MemberState::Joining => gone.is_some_and(|gone| *gone > next),
            MemberState::Leaving => false,
        }
    }
}

/// Opens and replays a journal, and also returns the number of entries. A second thread applies the entries, which
/// takes about as long as reading them.
fn read(
    folder: Folder,
    config: &NodeConfig,
    shown: &str,
) -> (Result<Log<Folder>, journal::Error>, (Recovered, Rings), u64) {
    const AT_ONCE: usize = 512;
    const BYTES_AT_ONCE: usize = 1 << 20;
    let (mut recovered, mut rings) = (Recovered::of_server(config), Rings::default());
    let take = |some: Vec<Entry>| {
        for entry in some {
            rings.note(&entry);
            recovered.take(entry);
        }
    };
    let read = |send: &mut dyn FnMut(Vec<Entry>)| {
        let (mut entries, mut bytes, mut told) = (0_u64, 0, Instant::now());
        let mut some = Vec::with_capacity(AT_ONCE);
        let mut hand_over =
            |some: &mut Vec<Entry>| send(std::mem::replace(some, Vec::with_capacity(AT_ONCE)));
        let opened = Log::open(folder, platform::journal(), 0, |entry| {
            entries += 1;
            if let Entry::Record(key, record) = &entry {
                bytes += record.bytes(key);
            }
            some.push(entry);
            if some.len() == AT_ONCE || bytes >= BYTES_AT_ONCE {
                bytes = 0;
                hand_over(&mut some);
                if told.elapsed() >= Duration::from_secs(1) {
                    told = Instant::now();
                    info!(dir = %shown, entries, "replaying the journal");
                }
            }
        });
        hand_over(&mut some);
        (opened, entries)
    };
    let (opened, entries) = platform::piped(read, take);
    (opened, (recovered, rings), entries)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::ring::{Change, RING_SIZE, Ring};

    /// Otherwise the node would exit as if it had left, although no operator removed it.
    #[test]
    fn who_missed_the_ring_in_which_it_was_evicted_was_evicted_all_the_same() {
        let nothing = BTreeSet::new();
        let first = Ring::form(&["h1:1", "h2:1", "h3:1"].map(String::from), 1, RING_SIZE).unwrap();
        let out = |change: Change| {
            let joint = first.after(&BTreeSet::from([change]), false).unwrap();
            let without = joint.after(&nothing, true).unwrap();
            [Arc::new(joint), Arc::new(without)]
        };
        let me = NodeId(2);
        let evicted = |heard: &[&Arc<Ring>]| {
            let mut rings = Rings::default();
            heard.iter().for_each(|ring| rings.note(&Entry::Ring((*ring).clone())));
            rings.evicted(me)
        };
        let first = &Arc::new(first.clone());
        let [joint, without] = &out(Change::Evict(me));
        assert!(evicted(&[first, joint, without]));
        assert!(evicted(&[first, without]), "it missed the joint ring");
        let next = BTreeSet::from([Change::Leave(NodeId(3))]);
        let later = &Arc::new(without.after(&next, false).unwrap());
        assert!(evicted(&[first, joint, without, later]), "later rings change nothing");
        assert!(!evicted(&[first, joint]), "it is still a member");
        let [joint, without] = &out(Change::Leave(me));
        assert!(!evicted(&[first, joint, without]));
    }
}

//! The folder of a process: a journal for each member that it was, of which the latest one counts.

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

/// A file in the folder of one that is not a member yet.
const BEGUN: &str = "begun";

/// The folders of members in the folder of a process, in the order in which it was they.
///
/// # Errors
///
/// The folder cannot be read.
pub fn members_in(path: &Path) -> Result<Vec<(u32, PathBuf)>> {
    let mut members = folders_in(path)?;
    members.retain(|(_, path)| !path.join(BEGUN).exists());
    Ok(members)
}

/// The same, with those that were begun.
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

/// How many files the journals in a folder have.
pub fn files_in(path: &Path) -> usize {
    let members = folders_in(path).unwrap_or_default().into_iter();
    members.map(|(_, path)| fs::read_dir(path).map_or(0, Iterator::count)).sum()
}

/// The directory of the latest member that left a journal, if there is one.
pub fn last_journal(path: &Path) -> Option<PathBuf> {
    let members = members_in(path).unwrap_or_default().into_iter().rev();
    members.map(|(_, path)| path).find(|path| has_journal(path).unwrap_or(true))
}

fn has_journal(member_dir: &Path) -> Result<bool> {
    Ok(journal::log::is_there(&journal::folder::Folder::open_to_read(member_dir)?)?)
}

/// The peer address of the member whose data this is, if that can be determined.
pub fn owner_of(path: &Path) -> Option<String> {
    owner::address(&last_journal(path)?)
}

/// Whether a node has used this directory. Its lock file may have been removed as stale.
fn is_data_dir(path: &Path) -> bool {
    let is_members = |(_, path): &(u32, PathBuf)| {
        path.join(BEGUN).exists() || has_journal(path).unwrap_or(false)
    };
    path.join(LOCK).exists() || folders_in(path).unwrap_or_default().iter().any(is_members)
}

/// Another process has the data directory.
#[derive(Debug, thiserror::Error)]
#[error("another process has the data folder {}: end it, or choose another folder with --data", .0.display())]
pub struct InUse(PathBuf);

/// The folder of a process. No other one has it.
#[derive(Clone, Debug)]
pub struct Home {
    path: PathBuf,
    /// Shared with the thread that writes the journal.
    pub lock: Arc<DirLock>,
    /// The number of the folder that counts. Those with higher numbers were begun by processes that got no place in a ring.
    found: Arc<AtomicU32>,
}

/// The journal of a process that has no place in a ring yet. It has the records to begin with, and not yet the member's id.
pub struct Begun {
    path: PathBuf,
    log: Log<Folder>,
    recovered: Recovered,
}

/// A journal that is open, and what was in it.
pub struct Kept {
    /// Where it is.
    pub folder: PathBuf,
    pub recovered: Recovered,
    /// It was a member, and the others took it for dead, as far as the journal still tells.
    pub was_evicted: bool,
    pub log: Log<Folder>,
    /// What is to be written first.
    pub pending: Pending,
    /// Whoever writes to it holds this: nobody else has the folder then.
    pub lock: Arc<DirLock>,
}

/// What a folder has of the member that the process was.
pub enum Found {
    /// The process was none.
    Nothing,
    /// It goes on as this one.
    Member(Identity, Box<Kept>),
    /// Something of what it acknowledged is lost: it can only come back as another one.
    Damaged(Damaged),
}

/// A data folder cannot be made, read or written: why, and what to do.
fn unusable(path: &Path, why: &io::Error) -> anyhow::Error {
    let first = match why.kind() {
        ErrorKind::PermissionDenied => "let this user read and write it, or ",
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => "make room there, or ",
        ErrorKind::AlreadyExists | ErrorKind::NotADirectory => "a file is in its place: ",
        _ => "",
    };
    anyhow!(
        "the data folder {} cannot be used: {why}; {first}choose another folder with --data",
        path.display()
    )
}

impl Home {
    /// Takes a folder, and makes it if there is none.
    ///
    /// # Errors
    ///
    /// It cannot be made or written, another process has it ([`InUse`]), or it is somebody else's.
    pub fn take(path: &Path) -> Result<Self> {
        let unusable = |why: io::Error| unusable(path, &why);
        create_private_dir(path).map_err(unusable)?;
        // Listed first: a process that starts at the same time creates the lock file before any other.
        let entries = fs::read_dir(path).and_then(Iterator::collect::<io::Result<Vec<_>>>);
        let mut names = entries.map_err(unusable)?.into_iter().map(|entry| entry.file_name());
        if let Some(name) = names.find(|name| name != "lost+found").filter(|_| !is_data_dir(path)) {
            bail!(
                "the data folder {} is not empty, and no node's: {} is in it; nothing was changed; choose \
                 another one with --data",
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

    /// Looks for the member that the process was, to go on as a node with this configuration.
    ///
    /// # Errors
    ///
    /// The journal cannot be read, or is another program's. Nothing was changed.
    pub fn find(&self, config: &NodeConfig) -> Result<Found> {
        for (number, path) in members_in(&self.path)?.into_iter().rev() {
            let shown = path.display();
            let folder = Folder::open(&path).with_context(|| shown.to_string())?;
            // A process that ended before it was a member left nothing that counts.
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
                Err(why) => return Err(why).with_context(|| format!("the journal in {shown}")),
            };
            let (Some(me), Some(ring)) = (recovered.member(), recovered.ring().cloned()) else {
                continue;
            };
            info!(
                "the journal in {shown} has {} records of {me}, in ring {}: {entries} entries were read in {:.1?}",
                recovered.counts().0,
                ring.epoch().0,
                started.elapsed(),
            );
            let patience = config.evict_after.duration();
            if !patience.is_zero() && started.elapsed() > patience / 2 {
                warn!(
                    "that is more than half of --evict-after: who takes longer to start is evicted, and joins anew"
                );
            }
            if !log.had_mark() {
                warn!(
                    "the file `mark` in {shown} is missing or damaged: nobody can see whether the end of the journal is missing as \
                     well; if files were removed there, start with an empty folder"
                );
            }
            self.found.store(number, Ordering::Relaxed);
            // A process may have ended right before it did this.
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

    /// Removes the folders of all other members.
    fn remove_others(&self, kept: u32) {
        let others = folders_in(&self.path).unwrap_or_default().into_iter();
        for (_, path) in others.filter(|(number, _)| *number != kept) {
            if let Err(why) = remove_unused(&path) {
                warn!("{} is not needed any more, and cannot be removed: {why}", path.display());
            }
        }
    }

    /// Begins the journal of a process that is about to be a member, with what it may go on from. That may take long, and
    /// members give up the join of one that is silent.
    ///
    /// # Errors
    ///
    /// The disk says so. Nothing is left of it then.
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
                // Where the disk is full, the rest is not kept in memory either.
                if written.is_ok() {
                    pending.push(&entry);
                    if pending.size() >= AT_ONCE {
                        written = log.write(&mut pending);
                    }
                }
            });
            written?;
            if log.last() == 0 && pending.is_empty() {
                // Whether there is room for anything is to be known now.
                pending.push(&Entry::ClockFloor(Timestamp::default()));
            }
            log.write(&mut pending)?;
            log.sync()?;
            Ok(log)
        };
        let log =
            begin().with_context(|| format!("a journal in {} cannot be begun", path.display()));
        let log = log.inspect_err(|_| drop(remove_unused(&path)))?;
        Ok(Begun { path, log, recovered: head_start })
    }

    /// Finishes the journal of a process that is a member now, and removes those of the members that it was before.
    ///
    /// # Errors
    ///
    /// The disk says so.
    pub fn finish(&self, begun: Begun, identity: &Identity) -> Result<Kept> {
        let Begun { path, mut log, mut recovered } = begun;
        let mut pending = Pending::default();
        let who = [Entry::Ring(identity.ring.clone()), Entry::Member(identity.me)];
        let mut finish = || -> Result<()> {
            // Twice, until it is cleaned: where one page is damaged, it is still known whose the rest is.
            for _ in 0..2 {
                who.iter().for_each(|entry| pending.push(entry));
                log.write(&mut pending)?;
            }
            log.sync()?;
            // From here on it is a member's.
            fs::remove_file(path.join(BEGUN))?;
            Ok(File::open(&path)?.sync_all()?)
        };
        let finished = finish().with_context(|| format!("the journal in {}", path.display()));
        finished.inspect_err(|_| drop(remove_unused(&path)))?;
        owner::record(&path, identity);
        who.into_iter().for_each(|entry| recovered.take(entry));
        let number = self.found.fetch_add(1, Ordering::Relaxed) + 1;
        self.remove_others(number);
        let lock = self.lock.clone();
        Ok(Kept { folder: path, recovered, was_evicted: false, log, pending, lock })
    }
}

/// Removes a journal that is not needed. Where that is cut off, what is left of one that was only begun is still known as such:
/// else it would hide that of the member that the process was.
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
    /// Removes it: the process got no place.
    pub fn remove(self) {
        drop(self.log);
        drop(remove_unused(&self.path));
    }
}

/// So many bytes of records are written at once.
const AT_ONCE: usize = 8 * 1024 * 1024;

/// The rings of a journal.
#[derive(Default)]
struct Rings {
    epochs: BTreeSet<Epoch>,
    /// Each member in the last ring that has it.
    last: BTreeMap<NodeId, (Epoch, MemberState)>,
}

impl Rings {
    fn note(&mut self, entry: &Entry) {
        let Entry::Ring(ring) = entry else { return };
        let epoch = ring.epoch();
        self.epochs.insert(epoch);
        for (id, member) in ring.members() {
            let last = self.last.entry(*id).or_insert((epoch, member.state));
            // Cleaning appends old ones once more.
            if last.0 <= epoch {
                // Who was told to leave goes, though the others did not wait for it.
                let leaves = last.1 == MemberState::Leaving && member.state == MemberState::Evicted;
                *last = (epoch, if leaves { MemberState::Leaving } else { member.state });
            }
        }
    }

    /// Whether a member was evicted. Who was away may have missed the ring in which it was Evicted.
    fn evicted(&self, me: NodeId) -> bool {
        let Some((epoch, state)) = self.last.get(&me) else { return false };
        let next = Epoch(epoch.0 + 1);
        let gone = self.epochs.range(next..).next();
        match state {
            MemberState::Active | MemberState::Evicted => gone.is_some(),
            // Only the next ring gives up a join for sure.
            MemberState::Joining => gone.is_some_and(|gone| *gone > next),
            MemberState::Leaving => false,
        }
    }
}

/// Opens a journal, and takes its entries in another thread: reading them and putting them in their places takes about
/// the same time. Also says how many there are.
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
                    info!("reading the journal in {shown}: {entries} entries so far");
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

    /// It ended as one that had left, and nobody had asked it to leave.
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
        assert!(evicted(&[first, without]), "it was away");
        let next = BTreeSet::from([Change::Leave(NodeId(3))]);
        let later = &Arc::new(without.after(&next, false).unwrap());
        assert!(evicted(&[first, joint, without, later]), "the others went on without it");
        assert!(!evicted(&[first, joint]), "it is a member still");
        let [joint, without] = &out(Change::Leave(me));
        assert!(!evicted(&[first, joint, without]));
    }
}

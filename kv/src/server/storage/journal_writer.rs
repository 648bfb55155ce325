//! The thread that writes the journal: it writes and syncs what waits, lets go what waited for that, and cleans
//! segments while there is nothing else to do. Beside it, the task that tells it when.

use std::{
    future::poll_fn,
    sync::{Arc, Weak},
    time::{Duration, Instant},
};

use anyhow::Result;
use tracing::{error, info, warn};

use super::{data_dir::DirLock, salvage::only_owner};
use crate::{
    core::{env::Entry, record::Version},
    journal::{CLEANED_BYTES, Error, Tidied, format::Pending, log::Log},
    node::durability::group_commit::{Commit, Taken, Wait},
    server::{
        config::settings::Durability,
        host::ports::ServerNode,
        platform::{self, Beside, Folder},
    },
};

/// With nothing to write for so long, it is written that all is safe: damage of the last batch is noticed then.
const IDLE: Duration = Duration::from_millis(100);
/// Between two syncs, where acknowledgements do not wait for them.
const INTERVAL: Duration = Duration::from_millis(100);
/// Between two writes, where acknowledgements wait for none: each has its price.
const REST: Duration = Duration::from_millis(2);
/// Bytes that may wait for a sync where only the system decides when it writes.
const MOST_UNSYNCED: usize = 64 << 20;
/// How often the journal's files are checked to be still in the data directory.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// How often the loss of the data directory is logged while the node stays up.
const REMINDER_INTERVAL: Duration = Duration::from_secs(60);

/// The thread, while it runs.
#[derive(Debug)]
pub struct Writer {
    commit: CloseOnDrop,
    thread: Beside,
}

/// Closes the journal when it is dropped: so the thread ends even if a program drops its runtime.
#[derive(Debug)]
struct CloseOnDrop(Arc<Commit>);

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        self.0.close();
    }
}

/// What the thread has.
struct Writing {
    log: Log<Folder>,
    commit: Arc<Commit>,
    node: Weak<ServerNode>,
    durability: Durability,
    pending: Pending,
    /// When something was written first that is not safe.
    unsynced_since: Option<Instant>,
    /// How many bytes were written since the last sync, about.
    unsynced: usize,
    /// All records of the oldest segment that count wait to be written, or are.
    is_cleaned: bool,
    /// It was told that the disk is full.
    is_full: bool,
    /// When somebody last wrote something new. What cleaning appends again is not new.
    busy_at: Option<Instant>,
    /// Bytes that are to be cleaned or prepared before the next batch: under a fast load there is no idle time for it.
    owed: u64,
    /// How many bytes of what waits were appended again by cleaning.
    again: usize,
    /// The lock of the data folder, which is held as long as this thread may write there.
    lock: Arc<DirLock>,
    /// When the directory was last checked.
    checked_at: Instant,
    /// How the directory was lost. It stays lost even if it is put back.
    loss: Option<String>,
    /// The last batch when somebody wrote last.
    quiet_since: u64,
    /// How many entries there are if nobody else appends any.
    expected: u64,
}

impl Writer {
    /// Starts it.
    ///
    /// # Errors
    ///
    /// There can be no thread.
    pub fn start(
        log: Log<Folder>,
        pending: Pending,
        lock: Arc<DirLock>,
        commit: Arc<Commit>,
        node: &Arc<ServerNode>,
        durability: Durability,
    ) -> Result<Self> {
        let quiet_since = log.last();
        let writing = Writing {
            log,
            commit: commit.clone(),
            node: Arc::downgrade(node),
            durability,
            pending,
            unsynced_since: None,
            unsynced: 0,
            is_cleaned: false,
            is_full: false,
            busy_at: None,
            owed: 0,
            again: 0,
            lock,
            checked_at: Instant::now(),
            loss: None,
            quiet_since,
            expected: 0,
        };
        if durability == Durability::Always {
            tokio::spawn(gather(commit.clone()));
        }
        Ok(Self {
            commit: CloseOnDrop(commit),
            thread: Beside::start("journal", writing.run_to_end())?,
        })
    }

    /// Ends it when all is written and safe.
    pub async fn end(self) {
        drop(self.commit);
        self.thread.ended().await;
    }
}

/// Says when entries are due: when every task that can run has run, and so has appended what it has. Sessions whose
/// clients send at the same time then share a sync.
async fn gather(commit: Arc<Commit>) {
    while poll_fn(|cx| commit.poll_appended(cx)).await {
        tokio::task::yield_now().await;
        commit.gathered();
    }
}

impl Writing {
    async fn run_to_end(mut self) {
        let ended = self.run().await;
        // Also after an error: without its directory, the journal fails to create a segment.
        if let Some(cause) = self.directory_loss() {
            return self.stall(cause).await;
        }
        let Err(why) = ended else { return info!("the journal is closed") };
        // Nothing that rests on it may leave, and what is on the disk is unknown: only a start finds out.
        let rest = match (&why, self.durability) {
            (Error::Full { .. }, Durability::Always) => "; nothing that was acknowledged is lost",
            _ => "",
        };
        error!("the journal cannot be written, and the process ends at once: {why}{rest}");
        platform::rest(Duration::from_millis(200)).await;
        platform::exit().await;
    }

    /// Writes until the journal is closed, the disk fails, or the directory is lost.
    async fn run(&mut self) -> Result<(), Error> {
        loop {
            if self.checked_at.elapsed() >= CHECK_INTERVAL && self.directory_loss().is_some() {
                return Ok(());
            }
            let mut may_do_more = self.do_more()?;
            // Where there is little room, each segment is made free before the next one is read.
            let is_enough = |writing: &Self| writing.is_cleaned && writing.log.is_short_of_room();
            while may_do_more && self.owed > 0 && !is_enough(self) {
                may_do_more = self.do_more()?;
            }
            self.owed = if may_do_more { self.owed } else { 0 };
            self.tell_if_full();
            let wait = self.wait(may_do_more);
            match platform::take(&self.commit, &mut self.pending, wait).await {
                Taken::Upto(position) => {
                    self.owe_cleaning();
                    self.finish_cleaning()?;
                    self.unsynced += self.pending.size();
                    self.log.write(&mut self.pending)?;
                    platform::disk_works().await;
                    self.unsynced_since.get_or_insert_with(Instant::now);
                    if self.commit.vital() < position {
                        self.sync()?;
                        self.commit.vital_synced(position);
                    }
                    self.sync_if_due()?;
                    self.commit.synced(position);
                    if let Some(node) = self.node.upgrade() {
                        node.durable();
                    }
                    if position.0 > self.expected {
                        self.busy_at = Some(Instant::now());
                    }
                    self.expected = position.0;
                    if self.durability != Durability::Always && !may_do_more {
                        platform::rest(REST).await;
                    }
                }
                Taken::Nothing => {
                    self.finish_cleaning()?;
                    if !may_do_more {
                        self.log.write(&mut self.pending)?;
                    }
                    self.sync_if_due()?;
                }
                Taken::Closed => break,
            }
        }
        self.log.sync()?;
        // Says that all is safe.
        self.log.write(&mut self.pending)?;
        self.log.sync()?;
        Ok(())
    }

    /// Why a restart would not find what is written, if it would not. Writes to a file that was removed still succeed.
    fn directory_loss(&mut self) -> Option<String> {
        self.checked_at = Instant::now();
        if self.loss.is_none() {
            self.loss = match self.log.misplaced_segment(platform::is_in_place) {
                Some(name) => Some(format!("{name} was removed, moved or replaced")),
                None => (!self.lock.renew()).then(|| "another process has locked it".into()),
            };
        }
        self.loss.clone()
    }

    /// Acknowledges nothing more, as if the disk hung. The server stops, unless its memory holds the only copy of some slots:
    /// then it stays up, so that an operator can take a backup.
    async fn stall(&self, cause: String) {
        let has_only_copy = self.node.upgrade().is_some_and(|node| {
            // At every durability, acknowledgements wait behind an entry of this kind until it is written.
            self.commit.append(&Entry::Member(node.id()));
            only_owner(&node.ring(), node.id()) > 0 && node.counts().1 > 0
        });
        self.lock.report_loss(cause.clone(), !has_only_copy);
        let (dir, mut logged_at) = (self.lock.path(), None::<Instant>);
        if !has_only_copy {
            return error!(?dir, reason = cause, "data directory lost; shutting down");
        }
        while !self.commit.is_closed() {
            if logged_at.is_none_or(|at| at.elapsed() >= REMINDER_INTERVAL) {
                logged_at = Some(Instant::now());
                error!(
                    ?dir,
                    reason = cause,
                    "data directory lost; rejecting requests. The only copy of some keys is in memory: run `orrery backup` \
                     before stopping this node"
                );
            }
            platform::rest(IDLE).await;
        }
    }

    /// Cleaning has to keep up with what is written: for each new byte two are to be cleaned or prepared.
    fn owe_cleaning(&mut self) {
        let size = self.pending.size();
        self.owed += 2 * (size - std::mem::take(&mut self.again).min(size)) as u64;
    }

    /// Says once that the disk is full: there is some time left to make room.
    fn tell_if_full(&mut self) {
        let was_full = std::mem::replace(&mut self.is_full, self.log.is_short_of_room());
        if self.is_full && !was_full {
            warn!(
                "the disk is full: make room; when what is left of the journal's last segment is written, this process \
                 ends{}",
                match self.durability {
                    Durability::Always => ", and nothing that was acknowledged is lost",
                    Durability::Interval | Durability::None =>
                        ", and what it acknowledged last is lost",
                }
            );
        }
    }

    fn wait(&self, may_do_more: bool) -> Wait {
        match (self.durability, self.unsynced_since) {
            // What was appended once more has to be taken before the segment that it was in is free.
            _ if self.is_cleaned => Wait::TakeAll,
            _ if may_do_more => Wait::Not,
            (Durability::Interval, Some(since)) => {
                Wait::AtMost(INTERVAL.saturating_sub(since.elapsed()))
            }
            (Durability::Interval | Durability::Always | Durability::None, _) => Wait::AtMost(IDLE),
        }
    }

    fn sync_if_due(&mut self) -> Result<(), Error> {
        let is_due = self.unsynced_since.is_some_and(|since| match self.durability {
            Durability::Always => true,
            Durability::Interval => since.elapsed() >= INTERVAL,
            // Of what was never synced, nobody could tell damage from what was not written to its end.
            Durability::None => self.unsynced >= MOST_UNSYNCED,
        });
        if is_due { self.sync() } else { Ok(()) }
    }

    fn sync(&mut self) -> Result<(), Error> {
        (self.unsynced_since, self.unsynced) = (None, 0);
        self.log.sync()
    }

    /// A part of what can be done beside: a segment is made ready, or cleaned. True: there is more.
    fn do_more(&mut self) -> Result<bool, Error> {
        // Cleaning can wait until the next start.
        if self.commit.is_closed() {
            return Ok(false);
        }
        let Some(node) = self.node.upgrade() else { return self.log.prepare() };
        self.owed = self.owed.saturating_sub(CLEANED_BYTES);
        let mut entries = Vec::new();
        let is_busy = self.busy_at.is_some_and(|at| at.elapsed() < IDLE);
        if is_busy {
            self.quiet_since = self.log.last();
        } else if self.log.begins_behind(self.quiet_since) {
            // All was written anew since: it does not get shorter, however little may count.
            return self.log.prepare();
        }
        // Counting takes all locks of shards, one after the other.
        let live = || node.live();
        let are_held = |records: &[(&[u8], Version)]| node.holds(records);
        match self.log.tidy(is_busy, live, are_held, |entry| entries.push(entry))? {
            Tidied::Nothing => return Ok(false),
            Tidied::Prepared => {}
            Tidied::Cleaned(is_last) => {
                self.expected += entries.len() as u64;
                self.again += node.append_again(entries);
                self.is_cleaned |= is_last;
            }
        }
        Ok(true)
    }

    /// Writes the rest of the segments that are cleaned, behind their records that count: these are among what waits here.
    fn finish_cleaning(&mut self) -> Result<(), Error> {
        if !std::mem::take(&mut self.is_cleaned) {
            return Ok(());
        }
        self.log.cleaned(&mut self.pending);
        self.log.write(&mut self.pending)?;
        // Seldom enough, also where nothing else is synced.
        self.sync()
    }
}

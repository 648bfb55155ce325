//! Group commit: machines append under their locks, and one thread writes and syncs for all of them.
//!
//! What is appended while a sync is under way waits for the next one. A sync costs about as much for one entry as for
//! hundreds, so it begins only when nobody is about to append more: a task *gathers*. It is woken by the first entry,
//! lets all other tasks that can run go first, and only then wakes the writer. There is no timer: where nobody else
//! has anything to do, that is at once.

use std::{
    task::{Context, Poll, Waker},
    time::Duration,
};

use crate::{
    core::env::Entry,
    journal::format::Pending,
    node::{
        io::ports::Position,
        sync::locks::{
            Condvar, Mutex, MutexGuard,
            atomic::{AtomicU64, Ordering},
        },
    },
};

/// What waits for the disk, between the machines that append and the thread that writes.
#[derive(Debug, Default)]
pub struct Commit {
    shared: Mutex<Shared>,
    wake: Condvar,
    /// After how many entries all is safe. It moves after the sync, and before anybody is told.
    durable: AtomicU64,
    /// The first entry that is not on the disk and has to be, whatever acknowledgements wait for. 0: there is none.
    vital: AtomicU64,
}

/// With a durability of `interval` or `none`, acknowledgements do not wait for the disk while fewer bytes than this
/// do. Beyond that they wait, too: clients that are faster than the disk would fill the memory.
const MOST_WAITING: usize = 64 * 1024 * 1024;

/// Whether an entry has to be on the disk before anything rests on it: else two rings could have one number, or two
/// operations. Of a clock that is behind, the time of day makes up for what was lost.
fn is_vital(entry: &Entry) -> bool {
    matches!(entry, Entry::Opened(_) | Entry::Member(_) | Entry::Ring(_) | Entry::Acceptor(..))
}

#[derive(Debug, Default)]
struct Shared {
    pending: Pending,
    /// How many entries there ever were.
    appended: u64,
    /// The last of those that have to be on the disk.
    last_vital: u64,
    /// What waits is to be written now.
    is_due: bool,
    gatherer: Gatherer,
    /// Whether the writer waits to be woken.
    is_idle: bool,
    /// The writer, where it is a task and not a thread.
    writer: Option<Waker>,
    is_closed: bool,
}

/// The task that decides when entries are due.
#[derive(Debug, Default)]
enum Gatherer {
    /// There is none: entries are due at once.
    #[default]
    Nobody,
    /// It is to be woken by the next entry.
    Waits(Waker),
    /// It will say that they are due.
    Runs,
}

/// For how long the writer waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wait {
    /// Until something is due.
    ForEver,
    /// The same, for so long at most: then it takes what there is.
    AtMost(Duration),
    /// Not at all, and it takes only what is due.
    Not,
    /// Not at all, and it takes what there is.
    TakeAll,
}

/// What the writer got.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Taken {
    /// Entries, up to this one.
    Upto(Position),
    /// There was nothing to take.
    Nothing,
    /// Nothing will come any more.
    Closed,
}

impl Commit {
    /// Appends an entry. No I/O, and no wait but for others that append.
    pub fn append(&self, entry: &Entry) -> Position {
        let mut shared = self.shared.lock();
        shared.pending.push(entry);
        shared.appended += 1;
        let position = Position(shared.appended);
        if is_vital(entry) || shared.pending.size() > MOST_WAITING {
            shared.last_vital = position.0;
            if self.vital.load(Ordering::Acquire) == 0 {
                self.vital.store(position.0, Ordering::Release);
            }
        }
        if shared.is_due {
            return position;
        }
        match std::mem::replace(&mut shared.gatherer, Gatherer::Runs) {
            Gatherer::Waits(waker) => {
                drop(shared);
                waker.wake();
            }
            Gatherer::Runs => {}
            Gatherer::Nobody => {
                shared.gatherer = Gatherer::Nobody;
                self.make_due(shared);
            }
        }
        position
    }

    /// For the gatherer: waits until something is appended that is not due. False: nothing will be any more.
    pub fn poll_appended(&self, cx: &mut Context<'_>) -> Poll<bool> {
        let mut shared = self.shared.lock();
        if shared.is_closed {
            return Poll::Ready(false);
        }
        if shared.is_due || shared.pending.is_empty() {
            shared.gatherer = Gatherer::Waits(cx.waker().clone());
            return Poll::Pending;
        }
        shared.gatherer = Gatherer::Runs;
        Poll::Ready(true)
    }

    /// For the gatherer: all that waits is due.
    pub fn gathered(&self) {
        let shared = self.shared.lock();
        if !shared.pending.is_empty() {
            self.make_due(shared);
        }
    }

    /// What waits is to be written now: wakes the writer.
    fn make_due(&self, mut shared: MutexGuard<'_, Shared>) {
        shared.is_due = true;
        let (wakes, writer) = (std::mem::take(&mut shared.is_idle), shared.writer.take());
        drop(shared);
        if wakes {
            self.wake.notify_one();
        }
        writer.into_iter().for_each(Waker::wake);
    }

    /// Up to where all is safe.
    pub fn durable(&self) -> Position {
        Position(self.durable.load(Ordering::Acquire))
    }

    /// Up to where nothing rests on an entry that has to be on the disk and is not.
    pub fn vital(&self) -> Position {
        Position(self.vital.load(Ordering::Acquire).wrapping_sub(1))
    }

    /// For the writer: all up to here is on the disk.
    pub fn vital_synced(&self, upto: Position) {
        let shared = self.shared.lock();
        let next = if shared.last_vital > upto.0 { upto.0 + 1 } else { 0 };
        self.vital.store(next, Ordering::Release);
    }

    /// For the writer: moves all that waits into `into`, which is empty.
    pub fn take(&self, into: &mut Pending, mut wait: Wait) -> Taken {
        let mut shared = self.shared.lock();
        loop {
            let takes_all = shared.is_due || shared.is_closed || wait == Wait::TakeAll;
            if takes_all && !shared.pending.is_empty() {
                break;
            }
            if shared.is_closed {
                return Taken::Closed;
            }
            shared.is_idle = matches!(wait, Wait::ForEver | Wait::AtMost(_));
            shared = match wait {
                Wait::Not | Wait::TakeAll => return Taken::Nothing,
                Wait::ForEver => self.wake.wait(shared),
                Wait::AtMost(most) => {
                    // Woken for no reason: the writer comes again.
                    wait = Wait::TakeAll;
                    self.wake.wait_for(shared, most)
                }
            };
        }
        (shared.is_idle, shared.is_due) = (false, false);
        std::mem::swap(&mut shared.pending, into);
        Taken::Upto(Position(shared.appended))
    }

    /// For a writer that is a task: waits until something is due, or nothing will be any more.
    pub fn poll_due(&self, cx: &mut Context<'_>) -> Poll<()> {
        let mut shared = self.shared.lock();
        if shared.is_due || shared.is_closed {
            return Poll::Ready(());
        }
        shared.writer = Some(cx.waker().clone());
        Poll::Pending
    }

    /// For the writer: all up to here is safe. Whoever holds effects back is to be told after this.
    pub fn synced(&self, upto: Position) {
        self.durable.store(upto.0, Ordering::Release);
    }

    /// Whether it was closed.
    pub fn is_closed(&self) -> bool {
        self.shared.lock().is_closed
    }

    /// Nothing will be appended any more: the writer ends when it has written what waits.
    pub fn close(&self) {
        let mut shared = self.shared.lock();
        shared.is_closed = true;
        let (gatherer, writer) = (std::mem::take(&mut shared.gatherer), shared.writer.take());
        drop(shared);
        self.wake.notify_one();
        writer.into_iter().for_each(Waker::wake);
        if let Gatherer::Waits(waker) = gatherer {
            waker.wake();
        }
    }
}

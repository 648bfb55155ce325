//! Advisory locks on files: those of `flock`, and the ranges of `fcntl`.

use std::{any::Any, ops::Range, rc::Weak};

use super::status::InodeId;
use crate::abi::Id;

/// The length of the longest cycle of waiting processes that Linux finds. Those in a longer one wait forever.
const MAX_CYCLE: usize = 12;

#[derive(Clone)]
pub(crate) struct Lock {
    pub(crate) file: InodeId,
    pub(crate) owner: LockOwner,
    /// The bytes that it covers. A lock of `flock` has none, and conflicts only with its like.
    pub(crate) range: Option<Range<u64>>,
    pub(crate) is_exclusive: bool,
}

#[derive(Clone)]
pub(crate) enum LockOwner {
    Process(Id),
    /// An open file description. Only its identity and its lifetime matter here.
    Description(Weak<dyn Any>),
}

/// The lock for which a process waits in `F_SETLKW`.
#[derive(Clone, Copy)]
pub(crate) struct AwaitedRange {
    file: InodeId,
    start: u64,
    end: u64,
    is_exclusive: bool,
}

impl AwaitedRange {
    /// Returns `None` for the lock of a description. Any thread may release that, so no wait for it is a deadlock.
    pub(crate) fn of(wanted: &Lock) -> Option<Self> {
        let LockOwner::Process(_) = wanted.owner else { return None };
        let Range { start, end } = wanted.range.clone()?;
        Some(Self { file: wanted.file, start, end, is_exclusive: wanted.is_exclusive })
    }
}

impl Lock {
    /// Returns false for the lock of a description that has been closed. Such a lock is dropped at the next search.
    fn is_held(&self) -> bool {
        !matches!(&self.owner, LockOwner::Description(description) if description.strong_count() == 0)
    }

    fn has_owner_of(&self, other: &Self) -> bool {
        match (&self.owner, &other.owner) {
            (LockOwner::Process(own), LockOwner::Process(other)) => own == other,
            (LockOwner::Description(own), LockOwner::Description(other)) => own.ptr_eq(other),
            _ => false,
        }
    }

    fn overlaps(&self, other: &Self) -> bool {
        self.file == other.file
            && match (&self.range, &other.range) {
                (Some(own), Some(other)) => own.start < other.end && other.start < own.end,
                (own, other) => own == other,
            }
    }
}

/// The locks of a node.
#[derive(Default)]
pub(crate) struct Locks(Vec<Lock>);

impl Locks {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn conflict_with(&mut self, wanted: &Lock) -> Option<&Lock> {
        self.0.retain(Lock::is_held);

        let mut others = self.0.iter().filter(|lock| !lock.has_owner_of(wanted));
        others.find(|lock| lock.overlaps(wanted) && (lock.is_exclusive || wanted.is_exclusive))
    }

    /// Returns whether the wait of a process for a range would close a cycle. `awaited_by` returns the range for which
    /// another process waits.
    ///
    /// As on Linux, a process counts as waiting if any of its threads is, and waits only for the first lock in its way.
    pub(crate) fn would_deadlock(
        &mut self,
        process: Id,
        range: AwaitedRange,
        awaited_by: impl Fn(Id) -> Option<AwaitedRange>,
    ) -> bool {
        let mut holder = self.holder_of(range, process);
        for _ in 1..MAX_CYCLE {
            holder = holder.and_then(|waiter| self.holder_of(awaited_by(waiter)?, waiter));
            if holder == Some(process) {
                return true;
            }
        }
        false
    }

    /// Returns the process whose lock keeps a waiter from a range.
    fn holder_of(&mut self, range: AwaitedRange, waiter: Id) -> Option<Id> {
        let AwaitedRange { file, start, end, is_exclusive } = range;
        let owner = LockOwner::Process(waiter);
        let wanted = Lock { file, owner, range: Some(start..end), is_exclusive };

        match self.conflict_with(&wanted)?.owner {
            LockOwner::Process(holder) => Some(holder),
            LockOwner::Description(_) => None,
        }
    }

    /// Takes a lock, unless it conflicts with another. Returns whether it did.
    pub(crate) fn try_lock(&mut self, wanted: Lock) -> bool {
        // `flock` releases its earlier lock first, so two upgrades do not deadlock.
        if wanted.range.is_none() {
            self.unlock(&wanted);
        }
        if self.conflict_with(&wanted).is_some() {
            return false;
        }

        // The new lock replaces its owner's earlier ones, which is how a lock changes its kind.
        self.unlock(&wanted);
        self.0.push(wanted);
        true
    }

    /// Removes what the owner of `wanted` holds of its range.
    pub(crate) fn unlock(&mut self, wanted: &Lock) {
        let replaced =
            self.0.extract_if(.., |lock| lock.overlaps(wanted) && lock.has_owner_of(wanted));

        // The parts of an old range before and after the new one stay locked.
        for lock in Vec::from_iter(replaced) {
            let Some((old, new)) = lock.range.clone().zip(wanted.range.clone()) else { continue };
            let rests = [old.start..new.start, new.end..old.end]
                .into_iter()
                .filter(|rest| !rest.is_empty());
            self.0.extend(rests.map(|rest| Lock { range: Some(rest), ..lock.clone() }));
        }
    }

    /// Releases the ranges that a process has locked in one file, or in all.
    pub(crate) fn release(&mut self, process: Id, file: Option<InodeId>) {
        let is_released = |lock: &Lock| {
            matches!(lock.owner, LockOwner::Process(owner) if owner == process)
                && file.is_none_or(|file| file == lock.file)
        };
        self.0.retain(|lock| !is_released(lock));
    }
}

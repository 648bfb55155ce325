//! Advisory locks on files: those of `flock`, and the ranges of `fcntl`.

use std::rc::Rc;

use libc::*;
use nix::errno::Errno;

use super::{
    bytes::{u16_at, u64_at, words},
    namespace::FileKey,
    object::{Description, Lock, LockOwner},
    state::{Id, OK, Outcome, Supervisor, Wait},
};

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

impl Supervisor {
    fn conflict_with(&mut self, wanted: &Lock) -> Option<&Lock> {
        self.locks.retain(Lock::is_held);
        let conflicts = |lock: &&Lock| {
            lock.overlaps(wanted)
                && !lock.has_owner_of(wanted)
                && (lock.is_exclusive || wanted.is_exclusive)
        };
        self.locks.iter().find(conflicts)
    }

    /// Removes what the owner of `wanted` holds of its range.
    fn unlock(&mut self, wanted: &Lock) -> Outcome {
        let replaced: Vec<Lock> = self
            .locks
            .extract_if(.., |lock| lock.overlaps(wanted) && lock.has_owner_of(wanted))
            .collect();

        // The parts of an old range before and after the new one stay locked.
        for lock in replaced {
            let Some((old, new)) = lock.range.clone().zip(wanted.range.clone()) else { continue };
            let rests = [old.start..new.start, new.end..old.end]
                .into_iter()
                .filter(|rest| !rest.is_empty());
            self.locks.extend(rests.map(|rest| Lock { range: Some(rest), ..lock.clone() }));
        }

        self.notify();
        OK
    }

    fn lock(&mut self, wanted: Lock, waits: bool) -> Outcome {
        if self.conflict_with(&wanted).is_some() {
            return self.wait(Wait::Change, (!waits).then_some(0), Err(Errno::EAGAIN));
        }

        // The new lock replaces its owner's earlier ones, which is how a lock changes its kind.
        self.unlock(&wanted)?;
        self.locks.push(wanted);
        OK
    }

    pub(super) fn flock(&mut self, fd: c_int, operation: c_int) -> Outcome {
        let description = self.description(fd)?;
        // No program can change the other files.
        let Some(file) = description.own_file() else { return OK };
        let owner = LockOwner::Description(Rc::downgrade(&description));
        let wanted =
            Lock { file: file.key, owner, range: None, is_exclusive: operation & LOCK_EX != 0 };

        match operation & !LOCK_NB {
            LOCK_UN => self.unlock(&wanted),
            LOCK_SH | LOCK_EX => self.lock(wanted, operation & LOCK_NB == 0),
            _ => Err(Errno::EINVAL),
        }
    }

    pub(super) fn lock_range(
        &mut self,
        description: &Rc<Description>,
        command: c_int,
        address: u64,
    ) -> Outcome {
        // A `flock` has the kind at byte 0, the origin at 2, the start at 8 and the length at 16.
        let request = self.load_bytes(address, 24)?;
        let kind = c_int::from(u16_at(&request, 0));
        let is_query = matches!(command, F_GETLK | F_OFD_GETLK);
        let unlocked = (F_UNLCK as u16).to_le_bytes();
        let Some(file) = description.own_file() else {
            return if is_query { self.store(address, &unlocked) } else { OK };
        };

        let origin = match c_int::from(u16_at(&request, 2)) {
            SEEK_CUR => description.offset.get(),
            SEEK_END => self.status_of(description)?.length,
            _ => 0,
        };
        let start = origin.checked_add_signed(u64_at(&request, 8) as i64).ok_or(Errno::EINVAL)?;
        // A length of zero covers the rest of the file, however it grows. A negative one ends at the start.
        let range = match u64_at(&request, 16) as i64 {
            0 => start..u64::MAX,
            length @ ..0 => start.checked_add_signed(length).ok_or(Errno::EINVAL)?..start,
            length => start..start.saturating_add_signed(length),
        };

        let owner = match command {
            F_GETLK | F_SETLK | F_SETLKW => LockOwner::Process(self.process_id()),
            _ => LockOwner::Description(Rc::downgrade(description)),
        };
        let wanted =
            Lock { file: file.key, owner, range: Some(range), is_exclusive: kind == F_WRLCK };

        if is_query {
            let answer = self.conflict_with(&wanted).map_or(unlocked.to_vec(), describe);
            return self.store(address, &answer);
        }
        if kind == F_UNLCK {
            self.unlock(&wanted)
        } else {
            self.lock(wanted, matches!(command, F_SETLKW | F_OFD_SETLKW))
        }
    }

    /// Releases the ranges that a process has locked in one file, or in all.
    pub(super) fn release_locks_of(&mut self, id: Id, file: Option<FileKey>) {
        let is_released = |lock: &Lock| {
            matches!(lock.owner, LockOwner::Process(owner) if owner == id)
                && file.is_none_or(|file| file == lock.file)
        };
        self.locks.retain(|lock| !is_released(lock));
    }
}

/// Formats a lock as a `flock` structure.
fn describe(lock: &Lock) -> Vec<u8> {
    let range = lock.range.clone().unwrap_or_default();
    let kind = if lock.is_exclusive { F_WRLCK } else { F_RDLCK };
    let length = if range.end == u64::MAX { 0 } else { range.end - range.start };
    let owner = if let LockOwner::Process(id) = lock.owner { id } else { u32::MAX };
    words(&[kind as u64, range.start, length, owner.into()])
}

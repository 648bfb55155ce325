//! System V's shared memory and semaphores.

use std::collections::BTreeMap;

use derive_where::derive_where;
use harness::guest::Owner;
use libc::{IPC_CREAT, IPC_EXCL, IPC_NOWAIT, IPC_PRIVATE, SEM_UNDO, c_int};
use nix::errno::Errno;

use crate::{
    abi::{Id, IpcOwner, MAX_COMMITTED_BYTES, SemaphoreOperation, errno_of},
    platform::SharedMemory,
};

/// The maximum numbers of segments, of sets of semaphores, and of the semaphores in a set.
pub(crate) const MAX_OBJECTS: usize = 128;
pub(crate) const MAX_SEMAPHORES: usize = 32_000;
const MAX_VALUE: c_int = 32_767;

/// The objects of one kind, by their ids.
#[derive_where(Default)]
pub(crate) struct IpcTable<T> {
    objects: BTreeMap<c_int, (IpcOwner, T)>,
    last_id: c_int,
}

impl<T> IpcTable<T> {
    /// Finds or creates the object with a key, as `shmget` and `semget` do.
    pub(crate) fn open(
        &mut self,
        key: c_int,
        flags: c_int,
        creator: Owner,
        create: impl FnOnce() -> Result<T, Errno>,
    ) -> Result<c_int, Errno> {
        let existing = self.objects.iter().find(|(_, (owner, _))| owner.key == key);
        match existing {
            _ if key == IPC_PRIVATE => {}
            Some(_) if flags & IPC_CREAT != 0 && flags & IPC_EXCL != 0 => {
                return Err(Errno::EEXIST);
            }
            Some((id, _)) => return Ok(*id),
            None if flags & IPC_CREAT == 0 => return Err(Errno::ENOENT),
            None => {}
        }
        if self.objects.len() >= MAX_OBJECTS {
            return Err(Errno::ENOSPC);
        }

        self.last_id += 1;
        let owner = IpcOwner::new(key, flags.cast_unsigned() & 0o777, creator);
        self.objects.insert(self.last_id, (owner, create()?));
        Ok(self.last_id)
    }

    pub(crate) fn get(&mut self, id: c_int) -> Result<&mut T, Errno> {
        self.objects.get_mut(&id).map(|(_, object)| object).ok_or(Errno::EINVAL)
    }

    pub(crate) fn owner(&self, id: c_int) -> Result<IpcOwner, Errno> {
        self.objects.get(&id).map(|(owner, _)| *owner).ok_or(Errno::EINVAL)
    }
}

pub(crate) struct Segment {
    pub(crate) memory: SharedMemory,
    pub(crate) length: u64,
    pub(crate) creator: Id,
    is_removed: bool,
}

impl Segment {
    pub(crate) fn new(length: u64, creator: Id) -> Result<Self, Errno> {
        if !(1..MAX_COMMITTED_BYTES).contains(&length) {
            return Err(Errno::EINVAL);
        }
        Ok(Self {
            memory: SharedMemory::new(length).map_err(errno_of)?,
            length,
            creator,
            is_removed: false,
        })
    }
}

impl IpcTable<Segment> {
    /// Frees the key of a segment. The segment stays for as long as it is attached.
    pub(crate) fn remove(&mut self, id: c_int) -> Result<(), Errno> {
        let (owner, segment) = self.objects.get_mut(&id).ok_or(Errno::EINVAL)?;
        owner.key = IPC_PRIVATE;
        segment.is_removed = true;
        Ok(())
    }

    /// Drops the removed segments that are not attached.
    pub(crate) fn purge(&mut self, is_attached: impl Fn(c_int) -> bool) {
        self.objects.retain(|id, (_, segment)| !segment.is_removed || is_attached(*id));
    }
}

#[derive(Clone, Default)]
pub(crate) struct Semaphore {
    value: c_int,
    last_user: Id,
    /// The amount that the end of each process adds.
    adjustments: BTreeMap<Id, c_int>,
}

impl Semaphore {
    pub(crate) fn value(&self) -> c_int {
        self.value
    }

    pub(crate) fn last_user(&self) -> Id {
        self.last_user
    }

    pub(crate) fn new(value: c_int, last_user: Id) -> Result<Self, Errno> {
        if !(0..=MAX_VALUE).contains(&value) {
            return Err(Errno::ERANGE);
        }
        Ok(Self { value, last_user, adjustments: BTreeMap::new() })
    }
}

pub(crate) struct SemaphoreSet {
    pub(crate) semaphores: Vec<Semaphore>,
    /// The time of the last operation, in seconds. It is zero before the first, by which programs wait for the set-up.
    pub(crate) operation_time: u64,
}

impl SemaphoreSet {
    /// Applies all operations or none. Returns false if they must wait.
    pub(crate) fn apply(
        &mut self,
        operations: &[SemaphoreOperation],
        process: Id,
    ) -> Result<bool, Errno> {
        let mut changed = BTreeMap::new();
        for operation in operations {
            let index = usize::from(operation.index);
            let before = self.semaphores.get(index).ok_or(Errno::EFBIG)?;
            let semaphore = changed.entry(index).or_insert_with(|| before.clone());

            // A change of zero waits for a value of zero.
            let change = c_int::from(operation.change);
            semaphore.value += change;
            if semaphore.value < 0 || change == 0 && semaphore.value != 0 {
                return if operation.has_flag(IPC_NOWAIT) { Err(Errno::EAGAIN) } else { Ok(false) };
            }

            let adjustment = semaphore.adjustments.entry(process).or_default();
            *adjustment -= if operation.has_flag(SEM_UNDO) { change } else { 0 };
            if semaphore.value > MAX_VALUE || adjustment.abs() > MAX_VALUE {
                return Err(Errno::ERANGE);
            }
        }

        for (index, semaphore) in changed {
            self.semaphores[index] = Semaphore { last_user: process, ..semaphore };
        }
        Ok(true)
    }
}

impl IpcTable<SemaphoreSet> {
    pub(crate) fn remove(&mut self, id: c_int) {
        self.objects.remove(&id);
    }

    /// Applies the adjustments of a process that has ended, or of all.
    pub(crate) fn undo(&mut self, process: Option<Id>) {
        for semaphore in self.objects.values_mut().flat_map(|(_, set)| &mut set.semaphores) {
            let due =
                semaphore.adjustments.extract_if(.., |id, _| process.is_none_or(|it| it == *id));
            let adjustment: c_int = due.map(|(_, adjustment)| adjustment).sum();
            semaphore.value = (semaphore.value + adjustment).clamp(0, MAX_VALUE);
        }
    }
}

//! The inotify instances of a node, and their watches.
//!
//! This module passes an event on to the watches that want it. [`dentries`](super::dentries) decides which events a
//! change causes.

use std::{
    cell::{RefCell, RefMut},
    collections::BTreeMap,
    rc::Rc,
};

use libc::c_int;
use nix::errno::Errno;

use super::{
    event_queue::{EventQueue, FileEvent},
    location::FileKey,
};
use crate::abi::{InotifyMask, MAX_INOTIFY_INSTANCES, MAX_INOTIFY_WATCHES};

/// A file or a directory that can be watched.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum WatchTarget {
    Own(FileKey),
    /// A path of the host, or a made-up one. It has no events.
    ReadOnly(String),
}

type InstanceId = u64;

struct InotifyWatch {
    number: c_int,
    mask: InotifyMask,
}

#[derive(Default)]
struct InstanceState {
    queue: EventQueue,
    /// The targets of its watches, by their numbers.
    targets: BTreeMap<c_int, WatchTarget>,
    last_number: c_int,
}

#[derive(Default)]
struct WatchTable {
    instances: BTreeMap<InstanceId, InstanceState>,
    last_instance: InstanceId,
    watches: BTreeMap<(WatchTarget, InstanceId), InotifyWatch>,
    has_new_events: bool,
}

impl WatchTable {
    fn instance(&mut self, id: InstanceId) -> &mut InstanceState {
        self.instances.get_mut(&id).expect("an instance outlives its watches")
    }

    /// Returns the instances that watch a file with a mask that meets a condition.
    fn watchers(&self, file: FileKey, holds: impl Fn(InotifyMask) -> bool) -> Vec<InstanceId> {
        let all =
            (WatchTarget::Own(file), InstanceId::MIN)..=(WatchTarget::Own(file), InstanceId::MAX);
        let selected = self.watches.range(all).filter(|(_, watch)| holds(watch.mask));
        selected.map(|((_, instance), _)| *instance).collect()
    }

    fn queue(&mut self, instance: InstanceId, number: c_int, event: FileEvent) {
        self.instance(instance).queue.push(number, event);
        self.has_new_events = true;
    }

    /// Removes a watch, whose last event says so.
    fn end_watch(&mut self, target: WatchTarget, instance: InstanceId) {
        let Some(InotifyWatch { number, .. }) = self.watches.remove(&(target, instance)) else {
            return;
        };
        self.instance(instance).targets.remove(&number);
        self.queue(instance, number, FileEvent::new(InotifyMask::IGNORED));
    }
}

/// Its clones share one table, because a file has events when it is dropped, and has no kernel at hand then.
#[derive(Clone, Default)]
pub(crate) struct Watches(Rc<RefCell<WatchTable>>);

impl Watches {
    /// Adds an instance, unless the node has too many.
    pub(crate) fn add_instance(&self) -> Option<Instance> {
        let mut table = self.0.borrow_mut();
        if table.instances.len() >= MAX_INOTIFY_INSTANCES {
            return None;
        }

        table.last_instance += 1;
        let id = table.last_instance;
        table.instances.insert(id, InstanceState::default());
        Some(Instance { watches: self.clone(), id })
    }

    /// Returns whether any instance has got an event since the last call.
    pub(crate) fn take_new_events(&self) -> bool {
        std::mem::take(&mut self.0.borrow_mut().has_new_events)
    }

    /// Moves the watches on paths of the host to the node's own copies, where `copy_of` finds one.
    pub(crate) fn follow_copies(&self, copy_of: impl Fn(&str) -> Option<FileKey>) {
        let mut table = self.0.borrow_mut();
        let mut moves = Vec::new();
        for (key, _) in
            table.watches.range((WatchTarget::ReadOnly(String::new()), InstanceId::MIN)..)
        {
            if let (WatchTarget::ReadOnly(path), _) = key
                && let Some(copy) = copy_of(path)
            {
                moves.push((key.clone(), WatchTarget::Own(copy)));
            }
        }

        for ((original, instance), copy) in moves {
            let watch = table.watches.remove(&(original, instance)).expect("it was just found");
            table.instance(instance).targets.insert(watch.number, copy.clone());
            table.watches.insert((copy, instance), watch);
        }
    }

    pub(super) fn is_watched(&self, file: FileKey) -> bool {
        !self.0.borrow().watchers(file, |_| true).is_empty()
    }

    /// Gives an event to the watches on a file that want it, and that have none of the options in `unless`.
    pub(super) fn post(&self, file: FileKey, event: &FileEvent, unless: InotifyMask) {
        let mut table = self.0.borrow_mut();
        let kind = event.mask - InotifyMask::ISDIR;

        for instance in table.watchers(file, |mask| mask.contains(kind) && !mask.intersects(unless))
        {
            let InotifyWatch { number, mask } = table.watches[&(WatchTarget::Own(file), instance)];
            table.queue(instance, number, event.clone());
            if mask.contains(InotifyMask::ONESHOT) {
                table.end_watch(WatchTarget::Own(file), instance);
            }
        }
    }

    /// Ends the watches on a file that has ceased to exist.
    pub(super) fn end_all_on(&self, file: FileKey) {
        self.post(file, &FileEvent::new(InotifyMask::DELETE_SELF), InotifyMask::empty());

        let mut table = self.0.borrow_mut();
        for instance in table.watchers(file, |_| true) {
            table.end_watch(WatchTarget::Own(file), instance);
        }
    }
}

/// An inotify instance. Dropping it removes its watches.
pub(crate) struct Instance {
    watches: Watches,
    id: InstanceId,
}

impl Instance {
    pub(crate) fn queue(&self) -> RefMut<'_, EventQueue> {
        RefMut::map(self.watches.0.borrow_mut(), |table| &mut table.instance(self.id).queue)
    }

    /// Adds a watch, or changes the one that it has on that target, and returns its number. Fails with `ENOSPC` if the
    /// node has too many.
    pub(crate) fn watch(&self, target: WatchTarget, mask: InotifyMask) -> Result<c_int, Errno> {
        let mut table = self.watches.0.borrow_mut();
        if let Some(watch) = table.watches.get_mut(&(target.clone(), self.id)) {
            if mask.contains(InotifyMask::MASK_CREATE) {
                return Err(Errno::EEXIST);
            }
            watch.mask =
                if mask.contains(InotifyMask::MASK_ADD) { watch.mask | mask } else { mask };
            return Ok(watch.number);
        }
        if table.watches.len() >= MAX_INOTIFY_WATCHES {
            return Err(Errno::ENOSPC);
        }

        let state = table.instance(self.id);
        let number = state.last_number.checked_add(1).ok_or(Errno::ENOSPC)?;
        state.last_number = number;
        state.targets.insert(number, target.clone());
        table.watches.insert((target, self.id), InotifyWatch { number, mask });
        Ok(number)
    }

    pub(crate) fn unwatch(&self, number: c_int) -> Result<(), Errno> {
        let mut table = self.watches.0.borrow_mut();
        let target = table.instance(self.id).targets.get(&number).ok_or(Errno::EINVAL)?.clone();
        table.end_watch(target, self.id);
        Ok(())
    }
}

impl Drop for Instance {
    fn drop(&mut self) {
        let mut table = self.watches.0.borrow_mut();
        let Some(state) = table.instances.remove(&self.id) else { return };
        for target in state.targets.into_values() {
            table.watches.remove(&(target, self.id));
        }
    }
}

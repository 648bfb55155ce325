//! Volumes that several nodes mount.
//!
//! Such a volume belongs to the node that has used it last, as a file of a cluster's file system belongs to the node that holds
//! its lock:
//!
//! 1. The owner's changes wait in its page cache. They pass its crash points, meet the faults of its disk, and join its log.
//! 2. Before another node uses the volume, all of them become durable, and that node is the owner.
//! 3. A power failure of the owner tears what is not durable. That of any other node changes nothing.
//!
//! So a node that stays up never sees a file go back in time, and its handles stay valid. One machine with all the containers
//! allows the same outcomes, because its kernel may write back at any time.

use std::{
    io,
    sync::{Arc, Weak, atomic::Ordering::Relaxed},
};

use super::{
    operation::FileOperation,
    power_report,
    tree::Tree,
    volume::{Sharing, Volume, VolumeFault, VolumeState},
};
use crate::util::random::Random;

impl Volume {
    /// Creates a volume that several nodes can [mount](Self::mount). It has the settings and the quota of this disk.
    pub fn new_shared(&self, name: &str) -> Self {
        let shared = self.sibling(self.0.options);
        shared.lock().sharing =
            Some(Sharing { name: name.into(), owner: Weak::new(), is_dirty: false });
        shared
    }

    /// Returns a [shared](Self::new_shared) volume as the node with this disk uses it.
    pub fn mount(&self, shared: &Self) -> Self {
        let mounted = &mut self.lock().mounted;
        if mounted.iter().all(|other| !Arc::ptr_eq(&other.0, &shared.0)) {
            mounted.push(shared.clone());
        }
        Self(shared.0.clone(), Some(self.0.clone()))
    }

    /// Returns the disk of the node that uses a shared volume through this handle.
    pub(super) fn user(&self) -> Option<Self> {
        Some(Self(self.1.clone()?, None))
    }

    /// Makes the user of this handle the owner, if the volume is shared.
    #[inline]
    pub(super) fn acquire(&self, state: &mut VolumeState) {
        let (Some(user), Some(sharing)) = (&self.1, &mut state.sharing) else { return };
        if sharing.owner.as_ptr() == Arc::as_ptr(user) {
            return;
        }

        sharing.owner = Arc::downgrade(user);
        if std::mem::take(&mut sharing.is_dirty) {
            state.settle(&self.0.options);
        }
    }

    /// Returns the shared volumes that belong to the node with this disk.
    pub(super) fn owned_volumes(&self) -> Vec<Self> {
        let mut volumes = self.lock().mounted.clone();
        volumes.retain(|volume| {
            let state = volume.lock();
            state
                .sharing
                .as_ref()
                .is_some_and(|sharing| sharing.owner.as_ptr() == Arc::as_ptr(&self.0))
        });
        volumes
    }

    /// Applies an operation to a shared volume, as one of the user's `disk`.
    pub(super) fn change_shared<T>(
        &self,
        disk: &Self,
        operation: FileOperation<'_>,
        apply: impl FnOnce(&mut Tree) -> io::Result<T>,
    ) -> io::Result<T> {
        let disk_state = &mut *disk.lock();
        disk.pass_crash_point(disk_state, operation);

        // Other nodes hold handles, so the files cannot return to a copy. A guest stops at a crash point, and never sees this error.
        if disk_state.at_crash.is_some() {
            return Err(io::Error::other("the node has crashed"));
        }

        let state = &mut *self.lock();
        self.acquire(state);
        state.mark_dirty();
        state.catch_up_with(disk_state, disk.0.now_us.load(Relaxed));

        let tree = state.tree(&self.0.options);
        if !disk_state.faults.contains(&VolumeFault::Full) {
            tree.disk.capacity_bytes = None;
        } else if tree.disk.capacity_bytes.is_none() {
            tree.disk.capacity_bytes = Some(tree.disk.used_bytes());
        }
        if let Some(seed) = disk_state.take_failed_fsync(operation) {
            tree.disk.next_sync = Some(seed);
        }

        let result = apply(tree);
        tree.limit_unsynced_names();
        disk_state.activity.record(operation, result.as_ref().err(), disk.0.options.keeps_text);
        result
    }

    /// Makes the changes to a shared volume durable that the owner's `disk` has written back by now.
    pub(super) fn write_back_shared(&self, disk: &Self, at_us: u64) {
        self.lock().catch_up_with(&disk.lock(), at_us);
    }

    /// Applies its owner's power failure to a shared volume, and describes what that has left.
    pub(super) fn tear(&self, random: &mut Random) -> Vec<String> {
        let VolumeState { tree: Some(tree), sharing: Some(sharing), .. } = &mut *self.lock() else {
            return Vec::new();
        };

        let lines = power_report::power_off(tree, random);
        tree.restore_names();
        lines.iter().map(|line| format!("{line}, on the volume {}", sharing.name)).collect()
    }
}

impl VolumeState {
    pub(super) fn mark_dirty(&mut self) {
        if let Some(sharing) = &mut self.sharing {
            sharing.is_dirty = true;
        }
    }

    fn catch_up_with(&mut self, disk: &Self, now_us: u64) {
        if let Some(tree) = &mut self.tree
            && let Some(write_back) = &mut tree.write_back
        {
            let is_stalled = disk.faults.contains(&VolumeFault::Stalled);
            write_back.catch_up(&mut tree.disk, now_us, is_stalled);
        }
    }
}

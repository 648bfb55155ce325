//! A node's volume: its tree of files, shared between the node's code and the simulation.
//!
//! A crash point does not unwind the code that reaches it. The volume keeps a copy of its files as they are at that point, and
//! the step runs on to its end with files that still work. The node's later outputs are dropped, and the crash that follows the
//! step returns to the copy. So no library sees an error or a panic that a real crash would not cause.

use std::{
    any::Any,
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
};

use super::{
    activity::Activity,
    crash_points::{CrashPoints, FileCrashPoint},
    names::FileId,
    operation::FileOperation,
    power_report,
    quota::Quota,
    tree::Tree,
    write_back::WriteBack,
};
use crate::{
    input::plan::{CodeSite, FileAiming},
    util::random::{Random, derive_seed},
};

/// The settings of a volume.
#[derive(Clone, Copy)]
pub struct VolumeOptions {
    pub seed: u64,
    /// The wall clock at the start of the run, in microseconds since the Unix epoch.
    pub epoch_us: u64,
    /// The least and the greatest latency of an fsync, in microseconds.
    pub sync_us: (u64, u64),
    /// Whether it promises only what POSIX does, and not what ext4 adds.
    pub is_strict: bool,
    pub has_write_back: bool,
    pub keeps_text: bool,
}

/// A fault of a volume that lasts for some time.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum VolumeFault {
    Full,
    /// Each fsync takes this many microseconds longer.
    Slow(u64),
    Stalled,
    /// The next fsync fails.
    FailedFsync,
}

/// A lock on a file, which ends when its owner is dropped.
pub(super) struct FileLock {
    pub(super) file: FileId,
    pub(super) owner: Weak<()>,
    pub(super) is_exclusive: bool,
}

/// The state that only a [shared](super::sharing) volume has.
pub(super) struct Sharing {
    /// Its name, for stories.
    pub(super) name: String,
    /// The disk of the node that has used it last.
    pub(super) owner: Weak<Storage>,
    /// Whether it may have changed since it was last made durable. Readers that take turns then cost nothing.
    pub(super) is_dirty: bool,
}

pub(super) struct VolumeState {
    /// The files, from their first use on.
    pub(super) tree: Option<Box<Tree>>,
    /// The files as they were at the crash point that the current step has reached.
    pub(super) at_crash: Option<Box<Tree>>,
    /// The number of crashes, by which a handle knows that its process has exited.
    pub(super) generation: u64,
    /// The source of its random choices, and the latencies of an fsync. They begin as in the options.
    seed: u64,
    pub(super) sync_us: (u64, u64),
    /// The number of random choices so far.
    pub(super) draws: u64,
    pub(super) crash_points: CrashPoints,
    pub(super) faults: Vec<VolumeFault>,
    pub(super) locks: Vec<FileLock>,
    /// Whether the process writes through mappings, of which the volume learns only later.
    pub(super) has_mappings: bool,
    /// Whether the sites of its operations are reported.
    pub(super) has_sites: bool,
    pub(super) activity: Activity,
    /// The limits that a guest has set.
    pub(super) guest_quota: Option<Quota>,
    /// The error of the first write through a mapping that the quota has refused, here or on a scratch volume.
    pub(super) overflow: Arc<OnceLock<String>>,
    /// The values that a guest's kernel holds until the power fails.
    kernel_memory: Vec<Arc<dyn Any + Send + Sync>>,
    /// The shared volumes that its node has mounted.
    pub(super) mounted: Vec<Volume>,
    pub(super) sharing: Option<Sharing>,
}

pub(super) struct Storage {
    pub(super) options: VolumeOptions,
    pub(super) state: Mutex<VolumeState>,
    /// The time of the current step, in microseconds since the run began.
    pub(super) now_us: AtomicU64,
    /// The wall clock of a guest in nanoseconds, or zero if the times of files follow that of the run.
    pub(super) guest_clock_ns: AtomicU64,
    /// These repeat the state, so that a step of a node without files takes no lock.
    pub(super) has_activity: AtomicBool,
    pub(super) has_struck: AtomicBool,
}

/// The files of one node. Clones refer to the same volume. Paths are relative to its root, and already resolved.
#[derive(Clone)]
pub struct Volume(
    pub(super) Arc<Storage>,
    /// For a [shared](super::sharing) volume, the disk of the node that uses it through this handle.
    pub(super) Option<Arc<Storage>>,
);

impl VolumeState {
    pub(super) fn tree(&mut self, options: &VolumeOptions) -> &mut Tree {
        self.tree.get_or_insert_with(|| {
            let mut tree = Tree::new();
            tree.disk.has_ordered_appends = !options.is_strict;
            tree.write_back = options.has_write_back.then(WriteBack::default);
            tree.set_quota(self.guest_quota.unwrap_or_default());
            Box::new(tree)
        })
    }

    /// Makes the changes durable that the disk has written back by now.
    pub(super) fn write_back(&mut self, now_us: u64) {
        if let Some(tree) = &mut self.tree
            && let Some(write_back) = &mut tree.write_back
        {
            write_back.catch_up(
                &mut tree.disk,
                now_us,
                self.faults.contains(&VolumeFault::Stalled),
            );
        }
    }

    /// Makes all names and contents durable.
    pub(super) fn settle(&mut self, options: &VolumeOptions) {
        if let Some(tree) = &mut self.tree {
            tree.disk.names.sync();
            for inode in tree.disk.files.values_mut() {
                inode.content.sync();
            }
            tree.write_back = options.has_write_back.then(WriteBack::default);
        }
    }

    /// Uses up a planned failure if an operation is an fsync, and returns the seed of that failure.
    pub(super) fn take_failed_fsync(&mut self, operation: FileOperation<'_>) -> Option<u64> {
        if !operation.is_fsync() {
            return None;
        }
        self.faults.extract_if(.., |fault| *fault == VolumeFault::FailedFsync).next()?;
        Some(self.draw_seed())
    }

    pub(super) fn draw_seed(&mut self) -> u64 {
        self.draws += 1;
        derive_seed([self.seed, self.generation, self.draws])
    }

    fn random(&mut self) -> Random {
        Random::new(self.draw_seed(), "volume")
    }
}

/// The simulation's side.
impl Volume {
    pub fn new(options: VolumeOptions) -> Self {
        let state = VolumeState {
            tree: None,
            at_crash: None,
            generation: 0,
            seed: options.seed,
            sync_us: options.sync_us,
            draws: 0,
            crash_points: CrashPoints::default(),
            faults: Vec::new(),
            locks: Vec::new(),
            has_mappings: false,
            has_sites: false,
            activity: Activity::default(),
            guest_quota: None,
            overflow: Arc::default(),
            kernel_memory: Vec::new(),
            mounted: Vec::new(),
            sharing: None,
        };
        let storage = Storage {
            options,
            state: Mutex::new(state),
            now_us: AtomicU64::new(0),
            guest_clock_ns: AtomicU64::new(0),
            has_activity: AtomicBool::new(false),
            has_struck: AtomicBool::new(false),
        };
        Self(Arc::new(storage), None)
    }

    /// Creates a volume that no fault reaches, for temporary files. It has a quota of the same size, and is mounted at `/`.
    pub fn scratch(&self) -> Self {
        self.sibling(VolumeOptions { keeps_text: false, has_write_back: false, ..self.0.options })
    }

    /// Creates an empty volume with a quota of the same size.
    pub(super) fn sibling(&self, options: VolumeOptions) -> Self {
        let state = self.lock();
        let sibling = Self::new(VolumeOptions { sync_us: state.sync_us, ..options });

        sibling.lock().overflow = state.overflow.clone();
        if let Some(quota) = state.guest_quota {
            sibling.set_quota(quota.max_stored_bytes, "");
        }
        sibling
    }

    /// Returns the node's one value of a type, which survives a kill and is lost in a power failure.
    pub fn kernel_memory<T: Any + Default + Send + Sync>(&self) -> Arc<T> {
        let values = &mut self.lock().kernel_memory;
        if let Some(value) = values.iter().find_map(|value| value.clone().downcast().ok()) {
            return value;
        }

        let value = Arc::new(T::default());
        values.push(value.clone());
        value
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, VolumeState> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn write_back(&self, at_us: u64) {
        if let Some(disk) = self.user() {
            return self.write_back_shared(&disk, at_us);
        }

        self.lock().write_back(at_us);
        for volume in self.owned_volumes() {
            volume.write_back_shared(self, at_us);
        }
    }

    /// Changes its further random choices. The order of its directories stays.
    pub(crate) fn reseed(&self, seed: u64, sync_us: (u64, u64)) {
        let state = &mut *self.lock();
        state.seed = seed;
        state.sync_us = sync_us;
    }

    /// Returns the time of the current step, in microseconds since the run began.
    pub fn time(&self) -> u64 {
        self.0.now_us.load(Relaxed)
    }

    pub fn set_time(&self, at_us: u64) {
        self.0.now_us.store(at_us, Relaxed);
    }

    /// Returns whether the current step has reached a crash point. Nothing that it does afterwards has happened.
    #[inline]
    pub fn has_struck(&self) -> bool {
        self.0.has_struck.load(Relaxed)
    }

    pub fn is_used(&self) -> bool {
        self.lock().tree.is_some()
    }

    #[inline]
    pub fn take_activity(&self) -> Option<Activity> {
        if !self.0.has_activity.load(Relaxed) {
            return None;
        }
        self.0.has_activity.store(false, Relaxed);
        Some(std::mem::take(&mut self.lock().activity))
    }

    pub(crate) fn aim(&self, aiming: FileAiming, from_us: u64) {
        let random = Random::new(self.0.options.seed, "file crash points");
        self.lock().crash_points.aim(aiming, from_us, random);
    }

    pub(crate) fn arm(&self, point: FileCrashPoint, is_on: bool) {
        self.lock().crash_points.arm(point, is_on);
    }

    pub(crate) fn is_armed(&self, point: FileCrashPoint) -> bool {
        self.lock().crash_points.is_armed(point)
    }

    pub(crate) fn has_fault(&self, fault: VolumeFault) -> bool {
        self.lock().faults.contains(&fault)
    }

    /// Reports the sites of operations from now on, and crashes at these, with a kill or a power failure.
    pub(crate) fn watch_sites(&self, armed: Vec<(CodeSite, bool)>, are_literal: bool) {
        let state = &mut *self.lock();
        state.has_sites = true;
        state.crash_points.sites.are_literal = are_literal;
        state.crash_points.armed_sites = armed;
    }

    pub(crate) fn heal(&self) {
        self.lock().crash_points.heal();
    }

    pub(crate) fn set_fault(&self, fault: VolumeFault, is_on: bool) {
        let state = &mut *self.lock();
        if is_on {
            state.faults.push(fault);
        } else {
            state.faults.extract_if(.., |other| *other == fault).next();
        }

        if let Some(tree) = state.tree.as_mut().filter(|_| fault == VolumeFault::Full) {
            let is_full = state.faults.contains(&VolumeFault::Full);
            tree.disk.capacity_bytes = is_full.then(|| tree.disk.used_bytes());
        }
    }

    /// Flips a bit of a durable file, if there is one, and describes that.
    pub(crate) fn corrupt(&self) -> Option<String> {
        let mut random = self.lock().random();
        let mut volumes = self.owned_volumes();
        volumes.push(self.clone());

        // A lone disk draws nothing here, so that its saved scenarios flip the same bit.
        if volumes.len() > 1 {
            let first = random.random_range(0..volumes.len());
            volumes.rotate_left(first);
        }
        let flip = |volume: &Self| volume.lock().tree.as_mut()?.disk.flip_bit(&mut random);
        Some(volumes.iter().find_map(flip)?.to_string())
    }

    /// Ends the process. Unless it is only killed, the power fails too, and this describes what that has left.
    pub(crate) fn crash(&self, is_kill: bool) -> Vec<String> {
        let owned_volumes = self.owned_volumes();
        let state = &mut *self.lock();
        self.0.has_struck.store(false, Relaxed);
        state.generation += 1;
        state.draws = 0;
        state.locks.clear();
        state.has_mappings = false;
        state.crash_points.crashed();
        if !is_kill {
            state.kernel_memory.clear();
        }

        // Whatever the step did after its crash point never happened.
        if let Some(at_crash) = state.at_crash.take() {
            state.tree = Some(at_crash);
        }
        if state.tree.is_none() {
            return Vec::new();
        }

        let mut random = state.random();
        let tree = state.tree(&self.0.options);
        tree.disk.invalidate_handles();
        if is_kill {
            return Vec::new();
        }

        let mut report = power_report::power_off(tree, &mut random);
        tree.restore_names();

        for volume in owned_volumes {
            report.extend(volume.tear(&mut random));
        }
        report
    }

    pub(crate) fn wipe(&self) {
        let state = &mut *self.lock();
        state.tree = None;
        state.kernel_memory.clear();
    }
}

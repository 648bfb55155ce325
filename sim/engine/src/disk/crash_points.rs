//! Crash points between file operations: those that a plan lists, and those that a run aims.
//!
//! The kind of a crash point is its operation, the file's name without hex digits, the operation before it, the kinds of
//! operation since the last fsync, and whether the node is recovering. The nth point of a kind is hit with a chance in
//! proportion to 1/n. So a rename that occurs once gets about as many crashes as a thousand appends do.

use std::hash::{Hash as _, Hasher as _};

use rustc_hash::{FxHashMap, FxHasher};

use super::{file_sites::FileSites, operation::FileOperation};
use crate::{
    input::plan::{CodeSite, FileAiming},
    util::random::Random,
};

/// The number of aimed crashes of one node that may come in quick succession.
const BURST: u64 = 4;

/// A crash before a file operation.
#[derive(Clone, Copy, PartialEq)]
pub(crate) struct FileCrashPoint {
    /// The number of operations that come first.
    pub(crate) operations: u32,
    /// Whether only the process dies, and not the page cache.
    pub(crate) is_kill: bool,
}

/// A crash point that has been reached.
#[derive(Clone, Copy)]
pub(crate) struct Strike {
    /// If it was aimed, its operations count from the start of the current instant.
    pub(crate) point: FileCrashPoint,
    pub(crate) is_aimed: bool,
}

struct Aim {
    aiming: FileAiming,
    from_us: u64,
    random: Random,
    /// The number of points of each kind so far.
    kinds: FxHashMap<u64, u32>,
    strikes: u64,
}

#[derive(Default)]
pub(super) struct CrashPoints {
    /// The planned points, each with the number of operations that it still lets pass.
    armed: Vec<(FileCrashPoint, u32)>,
    aim: Option<Box<Aim>>,
    pub(super) sites: FileSites,
    /// The sites at which a crash waits, each with whether it is a kill.
    pub(super) armed_sites: Vec<(CodeSite, bool)>,
    /// The latest instant with an operation, and the number of its operations.
    instant_us: u64,
    operations: u32,
    /// The bits of the previous operation, and of all since the last fsync.
    previous: u8,
    unsynced: u8,
    /// The time of the first operation since the last crash.
    recovery_us: Option<u64>,
    has_crashed: bool,
}

impl CrashPoints {
    pub(super) fn aim(&mut self, aiming: FileAiming, from_us: u64, random: Random) {
        let aim = Aim { aiming, from_us, random, kinds: FxHashMap::default(), strikes: 0 };
        self.aim = Some(Box::new(aim));
    }

    pub(super) fn heal(&mut self) {
        self.aim = None;
        self.armed.clear();
        self.armed_sites.clear();
    }

    pub(super) fn arm(&mut self, point: FileCrashPoint, is_on: bool) {
        if is_on {
            self.armed.push((point, point.operations));
        } else {
            self.armed.extract_if(.., |(other, _)| *other == point).next();
        }
    }

    pub(super) fn is_armed(&self, point: FileCrashPoint) -> bool {
        self.armed.iter().any(|(other, _)| *other == point)
    }

    pub(super) fn crashed(&mut self) {
        self.has_crashed = true;
        self.previous = 0;
        self.unsynced = 0;
    }

    /// Returns the crash that strikes before an operation at the time `at_us` of the run, if any.
    pub(super) fn pass(&mut self, operation: FileOperation<'_>, at_us: u64) -> Option<Strike> {
        if std::mem::replace(&mut self.instant_us, at_us) != at_us {
            self.operations = 0;
        }
        if std::mem::take(&mut self.has_crashed) {
            self.recovery_us = Some(at_us);
        }

        let strike = self.pass_planned().or_else(|| self.pass_aimed(operation, at_us));

        self.operations += 1;
        self.previous = operation.bit();
        self.unsynced = if operation.is_fsync() { 0 } else { self.unsynced | operation.bit() };
        strike
    }

    /// Returns the site of an operation that is about to pass.
    pub(super) fn site_of(&self, operation: FileOperation<'_>) -> CodeSite {
        self.sites.site_of(operation, self.previous)
    }

    /// Returns the crash that waits at a site. A kill cannot strike within the step of a process with mappings.
    pub(super) fn strike_at(&self, site: CodeSite, has_mappings: bool) -> Option<Strike> {
        let &(_, is_kill) = self.armed_sites.iter().find(|(armed, _)| *armed == site)?;
        (!is_kill || !has_mappings)
            .then_some(Strike { point: FileCrashPoint { operations: 0, is_kill }, is_aimed: false })
    }

    fn pass_planned(&mut self) -> Option<Strike> {
        if let Some((point, _)) = self.armed.extract_if(.., |(_, left)| *left == 0).next() {
            return Some(Strike { point, is_aimed: false });
        }
        for (_, left) in &mut self.armed {
            *left -= 1;
        }
        None
    }

    fn pass_aimed(&mut self, operation: FileOperation<'_>, at_us: u64) -> Option<Strike> {
        let aim = self.aim.as_mut().filter(|aim| at_us >= aim.from_us)?;
        let FileAiming { hit_percent, kill_percent, interval_us } = aim.aiming;

        // Count the points of this kind. Without its digits, each numbered segment of a log has the same name.
        let mut hasher = FxHasher::default();
        let is_recovering = self.recovery_us == Some(at_us);
        (operation.bit(), self.previous, self.unsynced, is_recovering).hash(&mut hasher);
        for letter in operation.path().bytes().filter(|letter| !letter.is_ascii_hexdigit()) {
            hasher.write_u8(letter);
        }
        let count = aim.kinds.entry(hasher.finish()).or_default();
        *count += 1;

        // Beyond a first burst, the node earns one crash for each interval, so that it also makes progress.
        let is_affordable = aim.strikes < BURST + (at_us - aim.from_us) / interval_us;
        let chance = f64::from(hit_percent) / 100.0 / f64::from(*count);
        if !is_affordable || !aim.random.random_bool(chance) {
            return None;
        }

        aim.strikes += 1;
        let is_kill = aim.random.random_range(0..100) < kill_percent;
        let point = FileCrashPoint { operations: self.operations, is_kill };
        Some(Strike { point, is_aimed: true })
    }
}

//! Property tests: random operations against a reference model that tracks each byte's possible values after a power
//! failure.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use super::*;
use crate::disk::Extent;

#[derive(Clone, Debug)]
enum Operation {
    Create(usize),
    Write(usize, usize, Vec<u8>),
    Sync(usize),
    Rename(usize, usize),
    Remove(usize),
    SyncNames,
    DropCache,
    Kill,
    PowerOff(u64),
    /// A fault, and the seed of its random choices.
    Fault(Fault, u64),
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    Flip,
    Swap,
    Lose,
    Misdirect,
    FailSync,
}

fn operation() -> impl Strategy<Value = Operation> {
    let name = || 0..NAMES.len();
    let write = (name(), 0..60_usize, prop::collection::vec(1..=u8::MAX, 1..30));
    prop_oneof![
        3 => name().prop_map(Operation::Create),
        8 => write.prop_map(|(name, at, bytes)| Operation::Write(name, at, bytes)),
        4 => name().prop_map(Operation::Sync),
        1 => (name(), name()).prop_map(|(from, to)| Operation::Rename(from, to)),
        1 => name().prop_map(Operation::Remove),
        3 => Just(Operation::SyncNames),
        1 => Just(Operation::DropCache),
        1 => Just(Operation::Kill),
        2 => any::<u64>().prop_map(Operation::PowerOff),
    ]
}

fn operation_or_fault() -> impl Strategy<Value = Operation> {
    let faults = [Fault::Flip, Fault::Swap, Fault::Lose, Fault::Misdirect, Fault::FailSync];
    let fault = (prop::sample::select(faults.to_vec()), any::<u64>());
    prop_oneof![
        8 => operation(),
        1 => fault.prop_map(|(fault, seed)| Operation::Fault(fault, seed)),
    ]
}

const NAMES: [&str; 3] = ["a", "b", "c"];

/// The possible values of a byte. There is only one, unless the byte was corrupt when a power failure resolved it.
type Values = BTreeSet<u8>;

/// A model of a file, with the values that each byte may have after a power failure.
#[derive(Clone, Debug, Default)]
struct ModelFile {
    bytes: Vec<Values>,
    possible: Vec<Values>,
    synced_length: usize,
}

impl ModelFile {
    fn write(&mut self, at: usize, bytes: &[u8]) {
        let length = self.bytes.len().max(at + bytes.len());
        self.bytes.resize(length, [0].into());
        self.possible.resize(length, [0].into());
        for (at, byte) in (at..).zip(bytes) {
            self.bytes[at] = [*byte].into();
            self.possible[at].insert(*byte);
        }
    }

    fn sync(&mut self) {
        self.possible.clone_from(&self.bytes);
        self.synced_length = self.bytes.len();
    }

    /// Adopts the contents that survived a power failure. Corrupt bytes keep all their possible values.
    fn take(&mut self, survived: &[u8], damaged: impl Fn(usize) -> bool) {
        let resolve_byte = |(at, byte): (usize, &u8)| {
            if damaged(at) { self.possible[at].clone() } else { [*byte].into() }
        };
        self.bytes = survived.iter().enumerate().map(resolve_byte).collect();
        self.sync();
    }

    /// Returns whether a power failure may leave these contents. Corrupt bytes are unconstrained.
    fn allows(&self, survived: &[u8], damaged: impl Fn(usize) -> bool) -> bool {
        (self.synced_length..=self.bytes.len()).contains(&survived.len())
            && survived
                .iter()
                .zip(&self.possible)
                .enumerate()
                .all(|(at, (byte, possible))| possible.contains(byte) || damaged(at))
    }
}

type Names = BTreeMap<&'static str, usize>;

/// Returns the file and offset of each corrupt byte.
fn damaged(disk: &Disk) -> BTreeSet<(String, usize)> {
    let bytes = |extent: Extent| {
        let bytes = extent.at..extent.at + extent.length;
        bytes.map(move |at| (extent.file.clone(), usize::try_from(at).unwrap()))
    };
    disk.damaged().into_iter().flat_map(bytes).collect()
}

/// The reference model of a disk.
#[derive(Default)]
struct Model {
    files: Vec<ModelFile>,
    /// The directory's state after each operation since the last directory fsync.
    names: Vec<Names>,
}

impl Model {
    fn new() -> Self {
        Self { files: Vec::new(), names: vec![Names::new()] }
    }

    fn now(&self) -> &Names {
        self.names.last().unwrap()
    }

    fn file(&mut self, name: &str) -> Option<&mut ModelFile> {
        let id = *self.now().get(name)?;
        Some(&mut self.files[id])
    }

    fn change(&mut self, change: impl FnOnce(&mut Names)) {
        let mut names = self.now().clone();
        change(&mut names);
        self.names.push(names);
    }

    /// Returns whether reads match the model, except for corrupt bytes.
    fn sees(&self, disk: &Disk) -> bool {
        let seen = disk.seen();
        let damaged = damaged(disk);
        seen.keys().eq(self.now().keys())
            && self.now().iter().all(|(name, id)| {
                let expected = &self.files[*id].bytes;
                let found = &seen[*name];
                let is_right = |at: usize| {
                    expected[at].contains(&found[at]) || damaged.contains(&(name.to_string(), at))
                };
                expected.len() == found.len() && (0..expected.len()).all(is_right)
            })
    }

    /// Adopts the disk's state after a power failure, and returns whether the model allows it.
    fn take_power_loss(&mut self, disk: &Disk) -> bool {
        let survived = disk.seen();
        let damaged = damaged(disk);

        // Some state of the directory since its last fsync must explain all surviving files.
        let fits = |names: &&Names| {
            names.len() == survived.len()
                && names.iter().all(|(name, id)| {
                    let damaged = |at: usize| damaged.contains(&(name.to_string(), at));
                    survived.get(*name).is_some_and(|bytes| self.files[*id].allows(bytes, damaged))
                })
        };
        let fitting: Vec<Names> = self.names.iter().filter(fits).cloned().collect();
        let Some(names) = fitting.last().cloned() else { return false };

        // Continue from the latest such state.
        let before = self.files.clone();
        for (name, id) in &names {
            // Corruption can hide which of the files with this name has survived.
            for other in fitting.iter().map(|names| &before[names[name]]) {
                let values = self.files[*id].possible.iter_mut().zip(&other.possible);
                for (ours, theirs) in values {
                    ours.extend(theirs);
                }
            }
            let damaged = |at: usize| damaged.contains(&(name.to_string(), at));
            self.files[*id].take(&survived[*name], damaged);
        }

        self.names = vec![names];
        true
    }

    /// Applies an operation to the model and the disk, and returns whether they agree on its result.
    fn apply(&mut self, disk: &Disk, operation: Operation) -> bool {
        match operation {
            Operation::Create(name) => {
                let name = NAMES[name];
                let id = self.files.len();
                let is_free = !self.now().contains_key(name);
                if is_free {
                    self.files.push(ModelFile::default());
                    self.change(|names| {
                        names.insert(name, id);
                    });
                }
                disk.create(name).is_ok() == is_free
            }
            Operation::Write(name, at, bytes) => {
                let Some(file) = self.file(NAMES[name]) else { return true };
                file.write(at, &bytes);
                disk.open(NAMES[name]).unwrap().write_at(at as u64, &bytes).is_ok()
            }
            Operation::Sync(name) => {
                let Some(file) = self.file(NAMES[name]) else { return true };
                if disk.open(NAMES[name]).unwrap().sync().is_err() {
                    return self.fail(disk);
                }
                file.sync();
                true
            }
            Operation::Rename(from, to) => {
                let from = NAMES[from];
                let to = NAMES[to];
                let is_there = self.now().contains_key(from);
                if is_there {
                    self.change(|names| {
                        let id = names.remove(from).unwrap();
                        names.insert(to, id);
                    });
                }
                disk.rename(from, to).is_ok() == is_there
            }
            Operation::Remove(name) => {
                let is_there = self.now().contains_key(NAMES[name]);
                if is_there {
                    self.change(|names| {
                        names.remove(NAMES[name]);
                    });
                }
                disk.remove(NAMES[name]).is_ok() == is_there
            }
            Operation::SyncNames => {
                if disk.sync_names().is_err() {
                    return self.fail(disk);
                }
                self.names = vec![self.now().clone()];
                true
            }
            Operation::DropCache => {
                disk.drop_cache();
                true
            }
            Operation::Kill => {
                disk.kill();
                true
            }
            Operation::PowerOff(seed) => {
                disk.power_off(&mut random(seed));
                self.take_power_loss(disk)
            }
            Operation::Fault(fault, seed) => {
                let random = &mut random(seed);
                match fault {
                    Fault::Flip => drop(disk.flip_bit(random)),
                    Fault::Swap => drop(disk.swap_sectors(random)),
                    Fault::Lose => disk.lose_next_write(),
                    Fault::Misdirect => disk.misdirect_next_write(random),
                    Fault::FailSync => disk.fail_next_sync(random),
                }
                true
            }
        }
    }

    /// Handles a failed fsync as a careful process does: it stops, and recovers from the platter.
    fn fail(&mut self, disk: &Disk) -> bool {
        disk.power_off(&mut random(disk.counts().syncs));
        self.take_power_loss(disk)
    }
}

#[test]
fn swap_may_restore_bytes_of_a_file_that_looked_like_its_replacement() {
    use Operation::{Create, PowerOff, Remove, Sync, Write};
    let disk = Disk::with_sectors(8);
    let mut model = Model::new();

    for operation in [
        Operation::Fault(Fault::Misdirect, 0),
        Create(2),
        Write(2, 14, vec![1; 3]),
        Operation::Fault(Fault::Lose, 0),
        Sync(2),
        Create(1),
        Create(0),
        PowerOff(3_572_345_372_010_842_961),
        Create(0),
        Remove(2),
        Write(1, 0, vec![1; 18]),
        Create(2),
        Write(2, 19, vec![1; 25]),
        PowerOff(8_430_191_419_042_644_216),
        Operation::Fault(Fault::Swap, 308_700_805_020_065_598),
    ] {
        assert!(model.apply(&disk, operation.clone()), "{operation:?}");
        assert!(model.sees(&disk), "{operation:?}");
    }
}

/// Disables the regression file. A failure prints the minimal failing operations instead.
fn cases() -> ProptestConfig {
    ProptestConfig {
        failure_persistence: None,
        max_shrink_iters: 100_000,
        ..ProptestConfig::with_cases(2_000)
    }
}

proptest! {
    #![proptest_config(cases())]

    #[test]
    #[ignore = "slow without optimization; run by `cargo verify --all`"]
    fn durable_data_survives_and_no_unwritten_data_appears(
        operations in prop::collection::vec(operation(), 1..40)
    ) {
        let disk = Disk::with_sectors(8);
        let mut model = Model::new();
        for operation in operations {
            let shown = format!("{operation:?}");
            prop_assert!(model.apply(&disk, operation), "{shown}: {:?}", disk.seen());
            prop_assert!(model.sees(&disk), "{shown}: {:?}", disk.seen());
            prop_assert_eq!(disk.damaged(), vec![]);
        }
    }

    #[test]
    #[ignore = "slow without optimization; run by `cargo verify --all`"]
    fn bytes_not_reported_corrupt_match_a_fault_free_disk(
        operations in prop::collection::vec(operation_or_fault(), 1..40)
    ) {
        let disk = Disk::with_sectors(8);
        let mut model = Model::new();
        for operation in operations {
            let shown = format!("{operation:?}");
            prop_assert!(model.apply(&disk, operation), "{shown}: {:?}", disk.seen());
            prop_assert!(model.sees(&disk), "{shown}: {:?}", disk.seen());
        }
    }
}

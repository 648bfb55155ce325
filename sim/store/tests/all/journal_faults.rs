//! Journal fault injection: power loss at any moment, and faulty disks. Durable records are recovered, and corruption
//! is reported.

use std::collections::{BTreeMap, BTreeSet};

use kv::{
    core::{
        env::Entry,
        record::{Record, Version},
        time::Timestamp,
        types::{Incarnation, Key, NodeId, Value},
    },
    journal::{
        Error, MaintenanceStep,
        format::{PAGE, Pending},
        log::{Log, Settings},
    },
};
use sim::adapter::disk::SimDisk;
use sim_engine::{Random, low_level::disk::Disk};

const DIR_ID: u64 = 0xf01d;
const KEYS: u64 = 12;
/// Journal size, in segments, above which compaction starts.
const SEGMENTS: u64 = 4;

/// A journal under test, with a model of the state that it must recover.
struct Run {
    random: Random,
    disk: Disk,
    log: Option<Log<SimDisk>>,
    pending: Pending,
    /// Every record ever appended.
    written: BTreeSet<(Key, Record)>,
    /// The newest durable record of each key.
    durable: BTreeMap<Key, Record>,
    /// The durable records before the last fsync.
    durable_before: BTreeMap<Key, Record>,
    /// The newest record of each key in memory. Compaction re-appends these.
    newest: BTreeMap<Key, Record>,
    /// The last durable incarnation.
    opened: u32,
    opened_before: u32,
    /// Event counts.
    counts: BTreeMap<&'static str, u64>,
}

fn settings(seed: u64) -> Settings {
    Settings { segment_bytes: (4 + seed % 9) * PAGE as u64 }
}

impl Run {
    fn new(seed: u64) -> Self {
        Self {
            random: Random::new(seed, "journal"),
            disk: Disk::default(),
            log: None,
            pending: Pending::default(),
            written: BTreeSet::new(),
            durable: BTreeMap::new(),
            durable_before: BTreeMap::new(),
            newest: BTreeMap::new(),
            opened: 0,
            opened_before: 0,
            counts: BTreeMap::new(),
        }
    }

    /// Records a successful fsync: everything appended is durable.
    fn mark_durable(&mut self) {
        self.durable_before = std::mem::replace(&mut self.durable, self.newest.clone());
    }

    fn count(&mut self, event: &'static str) {
        *self.counts.entry(event).or_default() += 1;
    }

    /// Opens the journal and checks its contents. Returns whether the journal is usable.
    fn open(&mut self, seed: u64) -> bool {
        let mut found = Vec::new();
        let mut incarnation = 0;
        let opened =
            Log::open(SimDisk(self.disk.clone()), settings(seed), DIR_ID, |entry| match entry {
                Entry::Record(key, record) => found.push((key, record)),
                Entry::Opened(Incarnation(number)) => incarnation = number,
                other => panic!("{other:?} was never written"),
            });
        for record in &found {
            assert!(self.written.contains(record), "{record:?} was never written");
        }
        let damaged = match opened {
            Ok(log) => {
                if log.counts().cut_pages > 0 {
                    self.count("torn tail truncated");
                }
                self.log = Some(log);
                false
            }
            // A misdirected write may look like the header of another segment.
            Err(Error::Damaged(_) | Error::Unreadable { .. } | Error::Foreign { .. }) => true,
            // The process exits, and its successor finds the same state.
            Err(Error::Disk { .. } | Error::Full { .. }) => {
                self.count("exited on disk error");
                return false;
            }
            Err(error) => panic!("{error}"),
        };
        if damaged {
            assert!(!self.disk.damage().is_empty(), "an intact disk is reported as corrupt");
            self.count("corruption reported");
            return false;
        }
        // As in the store, the greater version wins.
        let newest = |records: &[(Key, Record)]| {
            let mut newest: BTreeMap<Key, Record> = BTreeMap::new();
            for (key, record) in records {
                let held = newest.entry(key.clone()).or_insert_with(|| record.clone());
                if held.version < record.version {
                    *held = record.clone();
                }
            }
            newest
        };
        let recovered = newest(&found);
        // Corruption of the last batch looks like a torn write until a later batch records that it was durable.
        let is_corrupted = !self.disk.damage().is_empty();
        let (required, opened) = if is_corrupted {
            (&self.durable_before, self.opened_before)
        } else {
            (&self.durable, self.opened)
        };
        for (key, record) in required {
            let held = recovered.get(key).map(|held| held.version);
            let version = Some(record.version);
            assert!(
                held >= version,
                "{key:?}: {version:?} was durable, but {held:?} was recovered"
            );
        }
        assert!(incarnation >= opened, "an incarnation would be reused");
        // Recovered records must survive from here on, even those that were not durable before.
        self.newest = recovered;
        self.mark_durable();
        self.pending = Pending::default();
        self.pending.push(&Entry::Opened(Incarnation(incarnation + 1)));
        let log = self.log.as_mut().expect("the journal is open");
        // The incarnation must be durable before anything depends on it.
        if log.write(&mut self.pending).is_ok() && log.sync().is_ok() {
            self.opened_before = self.opened;
            self.opened = incarnation + 1;
            self.mark_durable();
            return true;
        }
        self.log = None;
        self.count("failed during open");
        false
    }

    /// Runs one step of a process. Returns `false` if the process exits.
    fn step(&mut self, time: u64) -> bool {
        let Some(log) = &mut self.log else { return false };
        match self.random.random_range(0..10_u32) {
            0..4 => {
                let key = Key::trusted(&format!("k{}", self.random.random_range(0..KEYS)));
                let version = Version { timestamp: Timestamp(time), node: NodeId(1) };
                let length = self.random.random_range(0..200_usize);
                let value = Some(Value::trusted(&"v".repeat(length)));
                let record = Record { version, value };
                self.pending.push(&Entry::Record(key.clone(), record.clone()));
                self.written.insert((key.clone(), record.clone()));
                self.newest.insert(key, record);
                true
            }
            4..6 => log.write(&mut self.pending).is_ok(),
            6..8 => {
                if log.write(&mut self.pending).is_err() || log.sync().is_err() {
                    return false;
                }
                self.mark_durable();
                true
            }
            8 => log.prepare().is_ok(),
            _ => self.compact(),
        }
    }

    /// Compacts the next batch of the oldest segment.
    fn compact(&mut self) -> bool {
        let Some(log) = &mut self.log else { return false };
        if !log.is_compacting() && log.used_bytes() <= SEGMENTS * log.segment_bytes() {
            return true;
        }
        let pending = &mut self.pending;
        let newest = &self.newest;
        let compacted = log.compact(|entry| {
            let Entry::Record(key, record) = &entry else { return };
            if newest.get(key) == Some(record) {
                pending.push(&entry);
            }
        });
        let is_last = match compacted {
            Ok(is_last) => is_last == Some(true),
            Err(_) => return false,
        };
        if is_last {
            log.finish_compaction(&mut self.pending);
            if log.write(&mut self.pending).is_err() {
                return false;
            }
            self.count("segment compacted");
        }
        true
    }

    /// Stops the process with a kill or a power loss.
    fn end(&mut self) {
        self.log = None;
        if self.random.random_bool(0.3) {
            self.disk.kill()
        } else {
            drop(self.disk.power_off(&mut self.random))
        }
    }
}

/// Runs `processes` processes in sequence, calling `fault` before each step.
fn run(seed: u64, processes: u32, mut fault: impl FnMut(&mut Run)) -> Run {
    let mut run = Run::new(seed);
    let mut time = 0;
    for _ in 0..processes {
        // A process may exit while opening the journal; its successor finds the same state.
        if !run.open(seed) {
            if !run.disk.damage().is_empty() {
                return run;
            }
            run.end();
            continue;
        }
        for _ in 0..run.random.random_range(1..120_u32) {
            time += 1;
            fault(&mut run);
            if !run.step(time) {
                run.count("exited on disk error");
                break;
            }
        }
        run.end();
    }
    run.disk.heal();
    run.open(seed);
    run
}

fn add_counts(all: &mut BTreeMap<&'static str, u64>, run: &Run) {
    for (event, count) in &run.counts {
        *all.entry(event).or_default() += count;
    }
}

#[test]
fn power_loss_preserves_durable_records() {
    let mut counts = BTreeMap::new();
    for seed in 0..400 {
        add_counts(&mut counts, &run(seed, 8, |_| {}));
    }
    assert!(counts["segment compacted"] > 500, "{counts:?}");
    assert!(counts["torn tail truncated"] > 50, "{counts:?}");
    assert!(!counts.contains_key("corruption reported"), "{counts:?}");
}

#[test]
fn full_disk_or_failed_fsync_exits_without_data_loss() {
    let mut counts = BTreeMap::new();
    for seed in 0..400 {
        add_counts(
            &mut counts,
            &run(seed, 8, |run| match run.random.random_range(0..100_u32) {
                0 => {
                    let disk = run.disk.clone();
                    disk.fail_next_sync(&mut run.random);
                }
                1 => run.disk.set_capacity(Some(run.disk.used_bytes())),
                2..8 => run.disk.set_capacity(None),
                _ => {}
            }),
        );
    }
    assert!(counts["exited on disk error"] > 500, "{counts:?}");
    assert!(!counts.contains_key("corruption reported"), "{counts:?}");
}

/// Space for the mark must be allocated before its first write, when the disk may be full.
#[test]
fn truncation_is_detected_on_initially_full_disk() {
    let disk = Disk::default();
    let settings = Settings { segment_bytes: 4 * PAGE as u64 };
    let mut log = Log::open(SimDisk(disk.clone()), settings, DIR_ID, |_| {}).unwrap();
    while log.prepare().unwrap() {}
    disk.set_capacity(Some(disk.used_bytes()));
    let mut pending = Pending::default();
    pending.push(&Entry::Opened(Incarnation(1)));
    log.write(&mut pending).and_then(|()| log.sync()).unwrap();
    disk.kill();
    disk.remove("segment-00000001").unwrap();
    let found = Log::open(SimDisk(disk), settings, DIR_ID, |_| {}).map(drop);
    assert!(matches!(found, Err(Error::Damaged(_))), "{found:?}");
}

#[test]
fn full_disk_fills_last_segment_without_data_loss() {
    let disk = Disk::default();
    let settings = Settings { segment_bytes: 4 * PAGE as u64 };
    let open = |found: &mut Vec<Entry>| {
        disk.kill();
        Log::open(SimDisk(disk.clone()), settings, DIR_ID, |entry| found.push(entry)).unwrap()
    };
    let write = |log: &mut Log<SimDisk>, number| {
        let mut pending = Pending::default();
        pending.push(&Entry::Opened(Incarnation(number)));
        log.write(&mut pending).and_then(|()| log.sync())
    };
    let mut log = open(&mut Vec::new());
    write(&mut log, 1).unwrap();
    disk.set_capacity(Some(disk.used_bytes()));
    assert!(!log.prepare().unwrap(), "a full disk allows no preallocation");
    assert!(log.is_low_on_space());
    // One of the four pages is the segment header.
    write(&mut log, 2).unwrap();
    write(&mut log, 3).unwrap();
    assert!(matches!(write(&mut log, 4), Err(Error::Full { .. })));
    let expected = [1, 2, 3].map(|number| Entry::Opened(Incarnation(number)));
    for has_room in [false, true] {
        if has_room {
            disk.set_capacity(None);
        }
        let mut found = Vec::new();
        let mut log = open(&mut found);
        assert_eq!(found, expected);
        assert_eq!(write(&mut log, 5).is_ok(), has_room);
    }
}

#[test]
fn corruption_is_reported_or_harmless() {
    let mut counts = BTreeMap::new();
    for seed in 0..1_500 {
        add_counts(
            &mut counts,
            &run(seed, 6, |run| {
                if run.random.random_range(0..150_u32) > 0 {
                    return;
                }
                let disk = run.disk.clone();
                match run.random.random_range(0..2_u32) {
                    0 => drop(disk.flip_bit(&mut run.random)),
                    _ => drop(disk.swap_sectors(&mut run.random)),
                }
            }),
        );
    }
    assert!(counts["corruption reported"] > 100, "{counts:?}");
}

/// Compaction writes entries of its own, which must not trigger further compaction forever.
#[test]
fn compaction_of_mostly_dead_journal_terminates() {
    for pages in [3, 4, 6, 12] {
        let settings = Settings { segment_bytes: pages * PAGE as u64 };
        let mut log = Log::open(SimDisk(Disk::default()), settings, DIR_ID, |_| {}).unwrap();
        let mut pending = Pending::default();
        let record = |time: u64| {
            let version = Version { timestamp: Timestamp(time), node: NodeId(1) };
            Entry::Record(Key::trusted("k"), Record { version, value: None })
        };
        pending.push(&Entry::Opened(Incarnation(1)));
        let write = |log: &mut Log<SimDisk>, pending: &mut Pending| {
            log.write(pending).unwrap();
            log.sync().unwrap();
        };
        const WRITES: u64 = 100;
        for time in 1..=WRITES {
            pending.push(&Entry::ClockFloor(Timestamp(time)));
            pending.push(&record(time));
            write(&mut log, &mut pending);
        }
        // Mimic the server's journal thread while it is idle.
        for _ in 0..4 * WRITES {
            let newest = record(WRITES);
            let reappend = |entry| {
                if entry == newest {
                    pending.push(&entry);
                }
            };
            match log.maintain(false, || 64, |records| vec![true; records.len()], reappend).unwrap()
            {
                MaintenanceStep::Nothing => break,
                MaintenanceStep::Prepared | MaintenanceStep::Cleaned(false) => {}
                MaintenanceStep::Cleaned(true) => {
                    log.finish_compaction(&mut pending);
                    write(&mut log, &mut pending);
                }
            }
        }
        assert_eq!(
            log.maintain(false, || 64, |records| vec![true; records.len()], drop).unwrap(),
            MaintenanceStep::Nothing,
            "{pages} pages: compaction does not terminate"
        );
        let compacted = log.counts().cleaned;
        // Each compaction frees all pages of a segment except the header, and uses one.
        assert!(compacted <= WRITES / (pages - 2) + 1, "{pages} pages: {compacted} compactions");
        assert!(log.used_bytes() <= 3 * log.segment_bytes(), "{pages} pages");
    }
}

//! Tests of compaction and segment recycling.

use super::*;
use crate::{
    core::types::MAX_VALUE_BYTES,
    journal::{
        COMPACTION_STEP_BYTES,
        format::{ParsedHead, SegmentHead, VERSION, read_segment_head, segment_head},
    },
};

/// Compacts the oldest segment, and keeps the records in `latest`. Returns false if there is none to compact.
fn compact(log: &mut Log<Directory>, latest: &BTreeMap<Key, Record>) -> bool {
    let mut pending = Pending::default();
    loop {
        let is_last = log.compact(|entry| {
            let Entry::Record(key, record) = &entry else { return };
            if latest.get(key) == Some(record) {
                pending.push(&entry);
            }
        });
        match is_last.unwrap() {
            None => return false,
            Some(false) => {}
            Some(true) => break,
        }
    }
    log.finish_compaction(&mut pending);
    log.write(&mut pending).unwrap();
    true
}

/// Runs background maintenance as the server does, and asserts that it terminates.
fn maintain(
    log: &mut Log<Directory>,
    is_busy: bool,
    live: u64,
    are_held: impl Fn(&[(&[u8], Version)]) -> Vec<bool>,
) {
    let mut pending = Pending::default();
    for _ in 0..1_000 {
        match log.maintain(is_busy, || live, &are_held, |entry| pending.push(&entry)).unwrap() {
            MaintenanceStep::Nothing => return,
            MaintenanceStep::Prepared | MaintenanceStep::Cleaned(false) => {}
            MaintenanceStep::Cleaned(true) => {
                log.finish_compaction(&mut pending);
                log.write(&mut pending).unwrap();
                log.sync().unwrap();
            }
        }
    }
    panic!("compaction does not terminate: {} bytes", log.used_bytes());
}

fn latest(entries: &[Entry]) -> BTreeMap<Key, Record> {
    let mut latest = BTreeMap::new();
    for entry in entries {
        if let Entry::Record(key, record) = entry {
            latest.insert(key.clone(), record.clone());
        }
    }
    latest
}

#[test]
fn compaction_recycles_segments_and_keeps_live_entries() {
    let dir = tempfile::tempdir().unwrap();
    let (mut log, _) = open(dir.path()).unwrap();
    let mut live_records = BTreeMap::new();
    write_and_sync(&mut log, &[Entry::Opened(Incarnation(1)), Entry::ClockFloor(Timestamp(99))]);
    for round in 0..1_000 {
        let entry = record(round % 7, round);
        live_records.extend(latest(std::slice::from_ref(&entry)));
        write(&mut log, &[entry, Entry::ClockFloor(Timestamp(round % 50))]);
        if round % 3 == 0 {
            log.sync().unwrap();
        }
        while log.used_bytes() > 3 * settings().segment_bytes && compact(&mut log, &live_records) {
            log.sync().unwrap();
        }
    }
    log.sync().unwrap();
    let max_bytes = (3 + 2 + 1) * settings().segment_bytes;
    assert!(log.bytes() <= max_bytes, "{} bytes are more than {max_bytes}", log.bytes());
    assert!(fs::read_dir(dir.path()).unwrap().count() <= 6);
    drop(log);
    let (_, entries) = open(dir.path()).unwrap();
    assert_eq!(latest(&entries), live_records);
    assert!(entries.contains(&Entry::Opened(Incarnation(1))));
    let floors = entries.iter().filter_map(|entry| match entry {
        Entry::ClockFloor(floor) => Some(floor.0),
        _ => None,
    });
    assert_eq!(floors.max(), Some(99), "the highest floor is live, not the latest");
}

#[test]
fn compaction_waits_for_idle_unless_journal_is_large() {
    let dir = tempfile::tempdir().unwrap();
    let (mut log, _) = open(dir.path()).unwrap();
    let segment = settings().segment_bytes;
    let none = |records: &[(&[u8], Version)]| vec![false; records.len()];
    let maintain = |log: &mut Log<Directory>, is_busy| maintain(log, is_busy, 0, none);
    let mut longest = 0;
    for time in 0..1_000 {
        write_and_sync(&mut log, &[record(1, time)]);
        maintain(&mut log, true);
        longest = longest.max(log.used_bytes());
    }
    assert_eq!(longest / segment, 32, "compaction starts above 32 segments");
    maintain(&mut log, false);
    assert!(log.used_bytes() <= 4 * segment, "{} segments are left", log.used_bytes() / segment);
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn metadata_in_multi_segment_write_survives_compaction() {
    let dir = tempfile::tempdir().unwrap();
    let (mut log, _) = open(dir.path()).unwrap();
    let member = Entry::Member(NodeId(7));
    let records: Vec<Entry> = (0..60_000).map(|n| record(n % 9, n)).collect();
    write_and_sync(&mut log, &[std::slice::from_ref(&member), &records].concat());
    write_and_sync(&mut log, &[record(1, 99_999)]);
    while compact(&mut log, &BTreeMap::new()) {
        log.sync().unwrap();
        // Scan as a restart after a crash at this point would.
        let mut found = scan(&Directory::open(dir.path()).unwrap()).unwrap();
        let mut entries = Vec::new();
        found.entries(|entry| entries.push(entry)).unwrap();
        assert!(entries.contains(&member));
    }
}

#[test]
fn compaction_merges_small_batches_and_terminates() {
    let dir = tempfile::tempdir().unwrap();
    let (mut log, _) = open(dir.path()).unwrap();
    let mut live_records = BTreeMap::new();
    for key in 0..200 {
        let entry = record(key, key);
        live_records.extend(latest(std::slice::from_ref(&entry)));
        write_and_sync(&mut log, &[entry]);
    }
    let max_bytes =
        |log: &Log<Directory>| 200 * 32 + log.metadata.bytes() + 2 * settings().segment_bytes;
    assert!(log.used_bytes() > 25 * settings().segment_bytes);
    let mut compacted = 0;
    while log.used_bytes() > max_bytes(&log) && compact(&mut log, &live_records) {
        log.sync().unwrap();
        compacted += 1;
        assert!(compacted < 40, "{} bytes are used", log.used_bytes());
    }
    assert!(log.used_bytes() <= 3 * settings().segment_bytes, "{} bytes", log.used_bytes());
    drop(log);
    assert_eq!(latest(&open(dir.path()).unwrap().1), live_records);
}

#[test]
fn segment_of_older_format_gets_no_new_batches() {
    let dir = tempfile::tempdir().unwrap();
    let before = write_journal(dir.path(), 3);
    let path = dir.path().join(name_of(1));
    let mut bytes = fs::read(&path).unwrap();
    let head = SegmentHead { version: VERSION - 1, folder: DIRECTORY_ID, segment: 1 };
    bytes[..PAGE].copy_from_slice(&segment_head(head));
    fs::write(&path, &bytes).unwrap();
    let (mut log, _) = open(dir.path()).unwrap();
    write_and_sync(&mut log, &[record(9, 9)]);
    assert!(fs::read(&path).unwrap() == bytes);
    drop(log);
    let (mut log, entries) = open(dir.path()).unwrap();
    assert_eq!(entries, [before, vec![record(9, 9)]].concat());
    // Recycling the segment updates its header.
    assert!(compact(&mut log, &BTreeMap::new()));
    let version = || match read_segment_head(&fs::read(&path).unwrap()) {
        ParsedHead::Segment(head) => head.version,
        other => panic!("{other:?}"),
    };
    for time in 10..40 {
        let reused = log.counts().reused;
        assert_eq!(version(), if reused == 0 { VERSION - 1 } else { VERSION });
        write_and_sync(&mut log, &[record(9, time)]);
    }
    assert_eq!(version(), VERSION);
}

#[test]
fn largest_values_waste_little_space_and_compaction_terminates() {
    const KEYS: u64 = 12;
    const WRITES: u64 = 4 * KEYS;
    let dir = tempfile::tempdir().unwrap();
    let disk = Directory::open(dir.path()).unwrap();
    let mut log = Log::open(disk, Settings::default(), DIRECTORY_ID, |_| {}).unwrap();
    for time in 0..WRITES {
        let version = Version { timestamp: Timestamp(time), node: NodeId(1) };
        let value = Some(Value::trusted(&vec![b'v'; MAX_VALUE_BYTES]));
        let key = Key::trusted(&(time % KEYS).to_string());
        write_and_sync(&mut log, &[Entry::Record(key, Record { version, value })]);
    }
    let written = WRITES * MAX_VALUE_BYTES as u64;
    assert!(log.used_bytes() < written + written / 4, "{} bytes", log.used_bytes());
    let live = KEYS * (MAX_VALUE_BYTES as u64 + 32);
    let are_live = |records: &[(&[u8], Version)]| {
        records.iter().map(|(_, version)| version.timestamp.0 >= WRITES - KEYS).collect()
    };
    maintain(&mut log, false, live, are_live);
}

/// Preallocation must not starve compaction when no segment is ever ready in time.
#[test]
fn compaction_keeps_up_with_large_writes() {
    let dir = tempfile::tempdir().unwrap();
    let dir = Directory::open(dir.path()).unwrap();
    let mut log = Log::open(dir, Settings::default(), 1, |_| {}).unwrap();
    let value = Value::trusted(&"v".repeat(300 * 1024));
    let mut pending = Pending::default();
    let mut longest = 0;
    for number in 0..400 {
        // Like the server, compact or preallocate twice as much as was written.
        for _ in 0..3 {
            let nothing = |records: &[(&[u8], Version)]| vec![false; records.len()];
            let step = log.maintain(true, || 0, nothing, |entry| pending.push(&entry));
            if step.unwrap() == MaintenanceStep::Cleaned(true) {
                log.finish_compaction(&mut pending);
                break;
            }
        }
        let version = Version { timestamp: Timestamp(number), node: NodeId(1) };
        let record = Record { version, value: Some(value.clone()) };
        pending.push(&Entry::Record(Key::trusted("k"), record));
        log.write(&mut pending).unwrap();
        log.sync().unwrap();
        longest = longest.max(log.used_bytes());
    }
    assert!(longest < 90 << 20, "{longest} bytes");
}

#[test]
fn segment_size_grows_with_the_journal() {
    let dir = tempfile::tempdir().unwrap();
    let dir = Directory::open(dir.path()).unwrap();
    let settings = Settings { segment_bytes: 16 * PAGE as u64 };
    let mut log = Log::open(dir, settings, 1, |_| {}).unwrap();
    let mut pending = Pending::default();
    for number in 0..3_000 {
        let version = Version { timestamp: Timestamp(number), node: NodeId(1) };
        let record = Record { version, value: Some(Value::trusted(&"v".repeat(15_000))) };
        pending.push(&Entry::Record(Key::trusted(&number.to_string()), record));
        log.write(&mut pending).unwrap();
    }
    let segments = log.used.len();
    assert!(segments < 400, "{segments} segments of {} bytes", log.used_bytes());
}

/// The undetectable tail must not grow with the segment size.
#[test]
fn lost_tail_of_large_segment_is_detected() {
    let dir = tempfile::tempdir().unwrap();
    let (mut log, _) = open(dir.path()).unwrap();
    let mut number = 0;
    let is_long = |log: &Log<Directory>| {
        let last = log.used.back().map_or(0, |used| used.segment.length);
        last >= 4 * settings().segment_bytes && log.page > 3 * SEGMENT_PAGES
    };
    while !is_long(&log) {
        number += 1;
        let version = Version { timestamp: Timestamp(number), node: NodeId(1) };
        let record = Record { version, value: Some(Value::trusted(&"v".repeat(15_000))) };
        write_and_sync(&mut log, &[Entry::Record(Key::trusted(&number.to_string()), record)]);
        // The server preallocates between batches.
        while log.prepare().unwrap() {}
    }
    let last = log.used.back().unwrap().segment.number;
    drop(log);
    // Lose everything after the first two pages.
    let path = dir.path().join(name_of(last));
    let mut bytes = fs::read(&path).unwrap();
    bytes[2 * PAGE..].fill(0);
    fs::write(&path, bytes).unwrap();
    assert!(!open_corrupt(dir.path()).1.is_empty());
}

/// Freeing only one segment per write would let the journal grow without bound.
#[test]
fn compaction_keeps_up_with_writes_larger_than_a_segment() {
    let dir = tempfile::tempdir().unwrap();
    let (mut log, _) = open(dir.path()).unwrap();
    let value = Value::trusted(&"v".repeat(60_000));
    let mut longest = 0;
    let mut pending = Pending::default();
    for number in 0..100 {
        for _ in 0..20 {
            let version = Version { timestamp: Timestamp(number), node: NodeId(1) };
            let record = Record { version, value: Some(value.clone()) };
            pending.push(&Entry::Record(Key::trusted("k"), record));
        }
        // Like the server, compact or preallocate twice as much as was written.
        let mut owed = 2 * pending.size() as u64;
        let mut is_compacted = false;
        while owed > 0 {
            let nothing = |records: &[(&[u8], Version)]| vec![false; records.len()];
            let step = log.maintain(true, || 0, nothing, |entry| pending.push(&entry));
            match step.unwrap() {
                MaintenanceStep::Nothing => break,
                MaintenanceStep::Prepared => {}
                MaintenanceStep::Cleaned(is_last) => is_compacted |= is_last,
            }
            owed = owed.saturating_sub(COMPACTION_STEP_BYTES);
        }
        if is_compacted {
            log.finish_compaction(&mut pending);
        }
        log.write(&mut pending).unwrap();
        log.sync().unwrap();
        longest = longest.max(log.used_bytes());
    }
    assert!(longest < 20 << 20, "{longest} bytes");
}

/// Finishing a large partial segment first could fill the disk.
#[test]
fn write_uses_partially_allocated_segment() {
    let dir = tempfile::tempdir().unwrap();
    let (mut log, _) = open(dir.path()).unwrap();
    log.next_length = 64 << 20;
    assert!(log.prepare().unwrap());
    assert!(log.prepare().unwrap());
    let version = Version { timestamp: Timestamp(1), node: NodeId(1) };
    let value = Some(Value::trusted(&"v".repeat(60_000)));
    let entry = Entry::Record(Key::trusted("k"), Record { version, value });
    while log.used.len() < 3 {
        write_and_sync(&mut log, std::slice::from_ref(&entry));
    }
    assert!(log.bytes() < 8 << 20, "{} bytes", log.bytes());
}

#[test]
fn torn_compaction_batch_does_not_free_its_segment() {
    let dir = tempfile::tempdir().unwrap();
    let entries = write_journal(dir.path(), 10);

    // Batch 11 has the live records of the first segment, and the floor that frees it.
    let (mut log, _) = open(dir.path()).unwrap();
    assert!(compact(&mut log, &latest(&entries)));
    drop(log);

    // The power fails before the fsync. The header of the batch is intact, but its first record is not.
    let (segment, at) = position_of(11);
    flip(dir.path(), segment, at + 90);

    let (_, found) = open(dir.path()).unwrap();
    assert_eq!(found, entries);
}

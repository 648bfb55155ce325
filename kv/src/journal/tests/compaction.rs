//! Tests of compaction and segment recycling.

use super::*;
use crate::{
    core::types::MAX_VALUE_BYTES,
    journal::{
        CLEANED_BYTES,
        format::{HeadSays, SegmentHead, VERSION, read_segment_head, segment_head},
    },
};

/// Compacts the oldest segment, and keeps the records in `latest`. Returns false if there is none to compact.
fn clean(log: &mut Log<Folder>, latest: &BTreeMap<Key, Record>) -> bool {
    let mut pending = Pending::default();
    loop {
        let is_last = log.clean(|entry| {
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
    log.cleaned(&mut pending);
    log.write(&mut pending).unwrap();
    true
}

/// Runs background maintenance as the server does, and asserts that it terminates.
fn tidy(
    log: &mut Log<Folder>,
    is_busy: bool,
    live: u64,
    are_held: impl Fn(&[(&[u8], Version)]) -> Vec<bool>,
) {
    let mut pending = Pending::default();
    for _ in 0..1_000 {
        match log.tidy(is_busy, || live, &are_held, |entry| pending.push(&entry)).unwrap() {
            Tidied::Nothing => return,
            Tidied::Prepared | Tidied::Cleaned(false) => {}
            Tidied::Cleaned(true) => {
                log.cleaned(&mut pending);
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
fn cleaned_segments_are_used_again_and_nothing_that_counts_is_lost() {
    let folder = tempfile::tempdir().unwrap();
    let (mut log, _) = open(folder.path()).unwrap();
    let mut counts = BTreeMap::new();
    write_and_sync(&mut log, &[Entry::Opened(Incarnation(1)), Entry::ClockFloor(Timestamp(99))]);
    for round in 0..1_000 {
        let entry = record(round % 7, round);
        counts.extend(latest(std::slice::from_ref(&entry)));
        write(&mut log, &[entry, Entry::ClockFloor(Timestamp(round % 50))]);
        if round % 3 == 0 {
            log.sync().unwrap();
        }
        while log.used_bytes() > 3 * settings().segment_bytes && clean(&mut log, &counts) {
            log.sync().unwrap();
        }
    }
    log.sync().unwrap();
    let most = (3 + 2 + 1) * settings().segment_bytes;
    assert!(log.bytes() <= most, "{} bytes are more than {most}", log.bytes());
    assert!(fs::read_dir(folder.path()).unwrap().count() <= 6);
    drop(log);
    let (_, entries) = open(folder.path()).unwrap();
    assert_eq!(latest(&entries), counts);
    assert!(entries.contains(&Entry::Opened(Incarnation(1))));
    let floors = entries.iter().filter_map(|entry| match entry {
        Entry::ClockFloor(floor) => Some(floor.0),
        _ => None,
    });
    assert_eq!(floors.max(), Some(99), "the highest floor is live, not the latest");
}

#[test]
fn a_short_journal_is_cleaned_when_nobody_writes_and_a_long_one_at_once() {
    let folder = tempfile::tempdir().unwrap();
    let (mut log, _) = open(folder.path()).unwrap();
    let segment = settings().segment_bytes;
    let none = |records: &[(&[u8], Version)]| vec![false; records.len()];
    let tidy = |log: &mut Log<Folder>, is_busy| tidy(log, is_busy, 0, none);
    let mut longest = 0;
    for time in 0..1_000 {
        write_and_sync(&mut log, &[record(1, time)]);
        tidy(&mut log, true);
        longest = longest.max(log.used_bytes());
    }
    assert_eq!(longest / segment, 32, "compaction starts above 32 segments");
    tidy(&mut log, false);
    assert!(log.used_bytes() <= 4 * segment, "{} segments are left", log.used_bytes() / segment);
}

#[test]
fn a_state_at_the_beginning_of_a_write_that_goes_over_segments_outlives_their_cleaning() {
    let folder = tempfile::tempdir().unwrap();
    let (mut log, _) = open(folder.path()).unwrap();
    let member = Entry::Member(NodeId(7));
    let records: Vec<Entry> = (0..60_000).map(|n| record(n % 9, n)).collect();
    write_and_sync(&mut log, &[std::slice::from_ref(&member), &records].concat());
    write_and_sync(&mut log, &[record(1, 99_999)]);
    while clean(&mut log, &BTreeMap::new()) {
        log.sync().unwrap();
        // Scan as a restart after a crash at this point would.
        let mut found = scan(&Folder::open(folder.path()).unwrap()).unwrap();
        let mut entries = Vec::new();
        found.entries(|entry| entries.push(entry)).unwrap();
        assert!(entries.contains(&member));
    }
}

#[test]
fn what_was_written_one_by_one_is_cleaned_into_few_batches_and_then_left_alone() {
    let folder = tempfile::tempdir().unwrap();
    let (mut log, _) = open(folder.path()).unwrap();
    let mut counts = BTreeMap::new();
    for key in 0..200 {
        let entry = record(key, key);
        counts.extend(latest(std::slice::from_ref(&entry)));
        write_and_sync(&mut log, &[entry]);
    }
    let most = |log: &Log<Folder>| 200 * 32 + log.states.bytes() + 2 * settings().segment_bytes;
    assert!(log.used_bytes() > 25 * settings().segment_bytes);
    let mut cleaned = 0;
    while log.used_bytes() > most(&log) && clean(&mut log, &counts) {
        log.sync().unwrap();
        cleaned += 1;
        assert!(cleaned < 40, "{} bytes are used", log.used_bytes());
    }
    assert!(log.used_bytes() <= 3 * settings().segment_bytes, "{} bytes", log.used_bytes());
    drop(log);
    assert_eq!(latest(&open(folder.path()).unwrap().1), counts);
}

#[test]
fn nothing_new_is_written_into_a_segment_that_says_an_earlier_version() {
    let folder = tempfile::tempdir().unwrap();
    let before = written(folder.path(), 3);
    let path = folder.path().join(name_of(1));
    let mut bytes = fs::read(&path).unwrap();
    let head = SegmentHead { version: VERSION - 1, folder: FOLDER, segment: 1 };
    bytes[..PAGE].copy_from_slice(&segment_head(head));
    fs::write(&path, &bytes).unwrap();
    let (mut log, _) = open(folder.path()).unwrap();
    write_and_sync(&mut log, &[record(9, 9)]);
    assert!(fs::read(&path).unwrap() == bytes);
    drop(log);
    let (mut log, entries) = open(folder.path()).unwrap();
    assert_eq!(entries, [before, vec![record(9, 9)]].concat());
    // Recycling the segment updates its header.
    assert!(clean(&mut log, &BTreeMap::new()));
    let version = || match read_segment_head(&fs::read(&path).unwrap()) {
        HeadSays::Segment(head) => head.version,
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
fn the_longest_values_leave_little_room_and_their_cleaning_comes_to_an_end() {
    const KEYS: u64 = 12;
    const WRITES: u64 = 4 * KEYS;
    let folder = tempfile::tempdir().unwrap();
    let disk = Folder::open(folder.path()).unwrap();
    let mut log = Log::open(disk, Settings::default(), FOLDER, |_| {}).unwrap();
    for time in 0..WRITES {
        let version = Version { timestamp: Timestamp(time), node: NodeId(1) };
        let value = Some(Value::trusted(&vec![b'v'; MAX_VALUE_BYTES]));
        let key = Key::trusted(&(time % KEYS).to_string());
        write_and_sync(&mut log, &[Entry::Record(key, Record { version, value })]);
    }
    let written = WRITES * MAX_VALUE_BYTES as u64;
    assert!(log.used_bytes() < written + written / 4, "{} bytes", log.used_bytes());
    let live = KEYS * (MAX_VALUE_BYTES as u64 + 32);
    let counts = |records: &[(&[u8], Version)]| {
        records.iter().map(|(_, version)| version.timestamp.0 >= WRITES - KEYS).collect()
    };
    tidy(&mut log, false, live, counts);
}

/// Preallocation must not starve compaction when no segment is ever ready in time.
#[test]
fn however_much_is_written_at_a_time_the_journal_is_cleaned() {
    let folder = tempfile::tempdir().unwrap();
    let folder = Folder::open(folder.path()).unwrap();
    let mut log = Log::open(folder, Settings::default(), 1, |_| {}).unwrap();
    let value = Value::trusted(&"v".repeat(300 * 1024));
    let mut pending = Pending::default();
    let mut longest = 0;
    for number in 0..400 {
        // Like the server, compact or preallocate twice as much as was written.
        for _ in 0..3 {
            let nothing = |records: &[(&[u8], Version)]| vec![false; records.len()];
            let tidied = log.tidy(true, || 0, nothing, |entry| pending.push(&entry));
            if tidied.unwrap() == Tidied::Cleaned(true) {
                log.cleaned(&mut pending);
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
fn a_long_journal_has_long_segments() {
    let folder = tempfile::tempdir().unwrap();
    let folder = Folder::open(folder.path()).unwrap();
    let settings = Settings { segment_bytes: 16 * PAGE as u64 };
    let mut log = Log::open(folder, settings, 1, |_| {}).unwrap();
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
fn what_is_lost_at_the_end_of_a_long_segment_is_missed() {
    let folder = tempfile::tempdir().unwrap();
    let (mut log, _) = open(folder.path()).unwrap();
    let mut number = 0;
    let is_long = |log: &Log<Folder>| {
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
    let path = folder.path().join(name_of(last));
    let mut bytes = fs::read(&path).unwrap();
    bytes[2 * PAGE..].fill(0);
    fs::write(&path, bytes).unwrap();
    assert!(!open_damaged(folder.path()).1.is_empty());
}

/// Freeing only one segment per write would let the journal grow without bound.
#[test]
fn what_is_written_at_once_may_be_longer_than_a_segment() {
    let folder = tempfile::tempdir().unwrap();
    let (mut log, _) = open(folder.path()).unwrap();
    let value = Value::trusted(&"v".repeat(60_000));
    let (mut longest, mut pending) = (0, Pending::default());
    for number in 0..100 {
        for _ in 0..20 {
            let version = Version { timestamp: Timestamp(number), node: NodeId(1) };
            let record = Record { version, value: Some(value.clone()) };
            pending.push(&Entry::Record(Key::trusted("k"), record));
        }
        // Like the server, compact or preallocate twice as much as was written.
        let (mut owed, mut is_cleaned) = (2 * pending.size() as u64, false);
        while owed > 0 {
            let nothing = |records: &[(&[u8], Version)]| vec![false; records.len()];
            let tidied = log.tidy(true, || 0, nothing, |entry| pending.push(&entry));
            match tidied.unwrap() {
                Tidied::Nothing => break,
                Tidied::Prepared => {}
                Tidied::Cleaned(is_last) => is_cleaned |= is_last,
            }
            owed = owed.saturating_sub(CLEANED_BYTES);
        }
        if is_cleaned {
            log.cleaned(&mut pending);
        }
        log.write(&mut pending).unwrap();
        log.sync().unwrap();
        longest = longest.max(log.used_bytes());
    }
    assert!(longest < 20 << 20, "{longest} bytes");
}

/// Finishing a large partial segment first could fill the disk.
#[test]
fn a_write_takes_a_segment_that_is_half_made() {
    let folder = tempfile::tempdir().unwrap();
    let (mut log, _) = open(folder.path()).unwrap();
    log.next_length = 64 << 20;
    assert!(log.prepare().unwrap() && log.prepare().unwrap());
    let version = Version { timestamp: Timestamp(1), node: NodeId(1) };
    let value = Some(Value::trusted(&"v".repeat(60_000)));
    let entry = Entry::Record(Key::trusted("k"), Record { version, value });
    while log.used.len() < 3 {
        write_and_sync(&mut log, std::slice::from_ref(&entry));
    }
    assert!(log.bytes() < 8 << 20, "{} bytes", log.bytes());
}

//! Tests of the journal on real files: recovery and corruption detection.

mod compaction;

use std::{collections::BTreeMap, fs, path::Path};

use proptest::prelude::*;

use super::{
    Error, MaintenanceStep,
    corruption::{Damage, name_of},
    directory::Directory,
    format::{PAGE, Pending},
    log::{self, Log, Settings},
    mark::{self, MARK, Marked},
    scan::scan,
};
use crate::core::{
    env::Entry,
    record::{Record, Version},
    time::Timestamp,
    types::{Incarnation, Key, NodeId, Slot, Value},
};

const DIRECTORY_ID: u64 = 0xf01d;
const SEGMENT_PAGES: u64 = 8;

fn settings() -> Settings {
    Settings { segment_bytes: SEGMENT_PAGES * PAGE as u64 }
}

fn record(key: u64, time: u64) -> Entry {
    let version = Version { timestamp: Timestamp(time), node: NodeId(1) };
    let value = Some(Value::trusted(&format!("value {time} of {key}")));
    Entry::Record(Key::trusted(&format!("key {key}")), Record { version, value })
}

fn open(path: &Path) -> Result<(Log<Directory>, Vec<Entry>), Error> {
    let mut entries = Vec::new();
    let dir = Directory::open(path).unwrap();
    let log = Log::open(dir, settings(), DIRECTORY_ID, |entry| entries.push(entry))?;
    Ok((log, entries))
}

/// Opens a journal that must be corrupt. Returns the readable entries and the corruption.
fn open_corrupt(path: &Path) -> (Vec<Entry>, Vec<Damage>) {
    let mut entries = Vec::new();
    let dir = Directory::open(path).unwrap();
    match Log::open(dir, settings(), DIRECTORY_ID, |entry| entries.push(entry)) {
        Err(Error::Damaged(damage)) => (entries, damage),
        Err(other) => panic!("{other}"),
        Ok(_) => panic!("corruption was not detected; {} entries were read", entries.len()),
    }
}

fn write(log: &mut Log<Directory>, entries: &[Entry]) {
    let mut pending = Pending::default();
    for entry in entries.iter() {
        pending.push(entry);
    }
    log.write(&mut pending).unwrap();
    assert!(pending.is_empty());
}

fn write_and_sync(log: &mut Log<Directory>, entries: &[Entry]) {
    write(log, entries);
    log.sync().unwrap();
}

/// Writes a journal of `batches` batches with one record each.
fn write_journal(path: &Path, batches: u64) -> Vec<Entry> {
    let (mut log, _) = open(path).unwrap();
    let entries: Vec<Entry> = (0..batches).map(|batch| record(batch, batch)).collect();
    for entry in entries.iter() {
        write_and_sync(&mut log, std::slice::from_ref(entry));
    }
    entries
}

/// Flips a bit in a segment.
fn flip(path: &Path, segment: u32, at: u64) {
    let path = path.join(name_of(segment));
    let mut bytes = fs::read(&path).unwrap();
    bytes[usize::try_from(at).unwrap()] ^= 0x10;
    fs::write(&path, bytes).unwrap();
}

/// Returns the segment and the offset of a batch, in a journal whose batches take one page each.
fn position_of(batch: u64) -> (u32, u64) {
    let segment = (batch - 1) / (SEGMENT_PAGES - 1);
    let page = (batch - 1) % (SEGMENT_PAGES - 1);
    (u32::try_from(segment + 1).unwrap(), (page + 1) * PAGE as u64)
}

#[test]
fn entries_survive_repeated_reopening() {
    let dir = tempfile::tempdir().unwrap();
    let mut all = Vec::new();
    for round in 0..5_u64 {
        let (mut log, entries) = open(dir.path()).unwrap();
        assert_eq!(entries, all);
        assert_eq!((log.opening(), log.directory_id()), (round + 1, DIRECTORY_ID));
        for batch in 0..9 {
            let entries: Vec<Entry> = (0..batch).map(|n| record(n, round * 100 + batch)).collect();
            write_and_sync(&mut log, &entries);
            all.extend(entries);
        }
    }
    assert_eq!(open(dir.path()).unwrap().1, all);
}

#[test]
fn oversized_entry_and_multi_batch_write_round_trip() {
    let dir = tempfile::tempdir().unwrap();
    let (mut log, _) = open(dir.path()).unwrap();
    let keys = |count: u64| (0..count).map(|n| Key::trusted(&format!("key {n}"))).collect();
    let long = Entry::Dropped(Slot(3), keys(20_000));
    let many: Vec<Entry> = (0..60_000).map(|n| record(n, n)).collect();
    write_and_sync(&mut log, std::slice::from_ref(&long));
    write_and_sync(&mut log, &many);
    let (_, entries) = open(dir.path()).unwrap();
    assert_eq!(entries.len(), 60_001);
    assert_eq!(entries[0], long);
    assert_eq!(entries[1..], many);
}

#[test]
fn torn_last_batch_is_discarded() {
    let dir = tempfile::tempdir().unwrap();
    let entries = write_journal(dir.path(), 20);
    // Tear the last batch. Nothing records it as durable.
    let (segment, at) = position_of(20);
    flip(dir.path(), segment, at + 90);
    let (mut log, found) = open(dir.path()).unwrap();
    assert_eq!(found, entries[..19]);
    // Its number is reused, and its remains never reappear.
    write_and_sync(&mut log, &[record(77, 77)]);
    drop(log);
    let (_, found) = open(dir.path()).unwrap();
    assert_eq!((&found[..19], &found[19..]), (&entries[..19], &[record(77, 77)][..]));
}

#[test]
fn intact_batches_after_a_torn_one_are_discarded() {
    let dir = tempfile::tempdir().unwrap();
    let entries = write_journal(dir.path(), 3);
    let (mut log, _) = open(dir.path()).unwrap();
    let unsynced: Vec<Entry> = (10..13).map(|n| record(n, n)).collect();
    for entry in unsynced.iter() {
        write(&mut log, std::slice::from_ref(entry));
    }
    drop(log);
    flip(dir.path(), 1, position_of(4).1 + 90);
    let (mut log, found) = open(dir.path()).unwrap();
    assert_eq!(found, entries);
    // A new batch 4 replaces the torn one. The old batches 5 and 6 are intact, but from an earlier opening.
    write_and_sync(&mut log, &[record(77, 77)]);
    drop(log);
    let (_, found) = open(dir.path()).unwrap();
    assert_eq!(found[3..], [record(77, 77)]);
}

#[test]
fn corrupt_durable_batch_is_reported_without_modifying_files() {
    for (byte, is_of_entry) in [(0, false), (50, false), (80, true), (95, true)] {
        let dir = tempfile::tempdir().unwrap();
        let entries = write_journal(dir.path(), 20);
        let (segment, at) = position_of(5);
        flip(dir.path(), segment, at + byte);
        let before = contents(dir.path());
        for _ in 0..2 {
            let (found, damage) = open_corrupt(dir.path());
            assert_eq!(
                found,
                [&entries[..4], &entries[5..]].concat(),
                "all readable entries are returned"
            );
            let expected = if is_of_entry {
                let page = u32::try_from(at / PAGE as u64).unwrap();
                Damage::Entries { batch: 5, at: (segment, page), entries: 1 }
            } else {
                Damage::Missing { batches: 5..=5, near: Some(segment) }
            };
            assert_eq!(damage, [expected]);
        }
        assert!(contents(dir.path()) == before, "the journal was modified");
    }
}

fn contents(path: &Path) -> BTreeMap<String, Vec<u8>> {
    let files = fs::read_dir(path).unwrap().map(|entry| entry.unwrap());
    let name = |entry: &fs::DirEntry| entry.file_name().into_string().unwrap();
    files.map(|entry| (name(&entry), fs::read(entry.path()).unwrap())).collect()
}

#[test]
fn missing_segment_is_detected() {
    let dir = tempfile::tempdir().unwrap();
    write_journal(dir.path(), 20);
    fs::remove_file(dir.path().join(name_of(2))).unwrap();
    let (found, damage) = open_corrupt(dir.path());
    assert_eq!(found.len(), 13);
    assert_eq!(damage, [Damage::Missing { batches: 8..=14, near: Some(3) }]);
}

/// A lost write can leave a batch header from an earlier use of the segment. Skipping its pages would hide the later
/// batches, and the journal would appear intact.
#[test]
fn stale_batch_header_does_not_hide_later_batches() {
    let [before, dir] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let long = |number: u64, pages: usize| {
        let version = Version { timestamp: Timestamp(number), node: NodeId(1) };
        let value = Some(Value::trusted(&"v".repeat(pages * PAGE - PAGE / 2)));
        Entry::Record(Key::trusted("k"), Record { version, value })
    };
    let (mut log, _) = open(before.path()).unwrap();
    for (number, pages) in [(1, 7), (2, 1), (3, 5)] {
        write_and_sync(&mut log, &[long(number, pages)]);
    }
    write_journal(dir.path(), 13);
    let [old, new] = [&before, &dir].map(|dir| dir.path().join(name_of(2)));
    let old = fs::read(old).unwrap();
    let mut bytes = fs::read(&new).unwrap();
    bytes[2 * PAGE..3 * PAGE].copy_from_slice(&old[2 * PAGE..3 * PAGE]);
    fs::write(new, bytes).unwrap();
    fs::remove_file(dir.path().join(MARK)).unwrap();
    assert!(!open_corrupt(dir.path()).1.is_empty());
}

/// A client can write a value that looks like a batch header of another journal. That must not get the journal rejected
/// as foreign.
#[test]
fn batch_header_inside_a_value_does_not_change_directory_id() {
    let [theirs, ours] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let their_dir = Directory::open(theirs.path()).unwrap();
    let mut other = Log::open(their_dir, settings(), DIRECTORY_ID + 1, |_| {}).unwrap();
    for number in 0..5 {
        write_and_sync(&mut other, &[record(number, number)]);
    }
    let (mut log, _) = open(ours.path()).unwrap();
    let version = Version { timestamp: Timestamp(1), node: NodeId(1) };
    let value = Some(Value::trusted(&"v".repeat(5 * PAGE)));
    write_and_sync(&mut log, &[Entry::Record(Key::trusted("k"), Record { version, value })]);
    write_and_sync(&mut log, &[record(1, 1)]);
    let [from, to] = [&theirs, &ours].map(|dir| dir.path().join(name_of(1)));
    let from = fs::read(from).unwrap();
    let mut bytes = fs::read(&to).unwrap();
    bytes[3 * PAGE..4 * PAGE].copy_from_slice(&from[3 * PAGE..4 * PAGE]);
    fs::write(to, bytes).unwrap();
    assert!(!open_corrupt(ours.path()).1.is_empty(), "the overwritten value is corrupt");
}

#[test]
fn corrupt_last_batch_is_detected_after_idle_mark() {
    let dir = tempfile::tempdir().unwrap();
    write_journal(dir.path(), 3);
    let (mut log, _) = open(dir.path()).unwrap();
    write_and_sync(&mut log, &[record(9, 9)]);
    write_and_sync(&mut log, &[]);
    drop(log);
    flip(dir.path(), 1, position_of(4).1 + 90);
    let (_, damage) = open_corrupt(dir.path());
    assert_eq!(damage, [Damage::Entries { batch: 4, at: (1, 4), entries: 1 }]);
}

#[test]
fn foreign_and_newer_segments_are_rejected() {
    let ours = tempfile::tempdir().unwrap();
    let theirs = tempfile::tempdir().unwrap();
    write_journal(ours.path(), 20);
    let dir = Directory::open(theirs.path()).unwrap();
    let mut log = Log::open(dir, settings(), 0xbeef, |_| {}).unwrap();
    write_and_sync(&mut log, &[record(1, 1)]);
    drop(log);
    let refused = |path: &Path| open(path).map(drop).unwrap_err().to_string();
    fs::copy(theirs.path().join(name_of(1)), ours.path().join(name_of(9))).unwrap();
    assert!(
        refused(ours.path()).contains("segment-00000009 has the header of segment-00000001 of")
    );
    fs::remove_file(ours.path().join(name_of(9))).unwrap();
    fs::copy(ours.path().join(name_of(1)), ours.path().join(name_of(9))).unwrap();
    assert!(
        refused(ours.path()).contains("segment-00000009 has the header of segment-00000001 of")
    );
    fs::remove_file(ours.path().join(name_of(9))).unwrap();
    let head = super::format::SegmentHead {
        version: super::format::VERSION + 1,
        folder: DIRECTORY_ID,
        segment: 9,
    };
    fs::write(ours.path().join(name_of(9)), super::format::segment_head(head)).unwrap();
    assert!(refused(ours.path()).contains("has format version 7"));
    fs::remove_file(ours.path().join(name_of(9))).unwrap();
    open(ours.path()).unwrap();
    // No segment is readable.
    let garbage = tempfile::tempdir().unwrap();
    fs::write(garbage.path().join(name_of(1)), b"nonsense").unwrap();
    assert!(refused(garbage.path()).contains("segment-00000001 is not a journal segment"));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, failure_persistence: None, ..ProptestConfig::default() })]

    /// After any corruption of a cleanly closed journal, recovery either returns every entry, or reports corruption and
    /// returns only entries that were written.
    #[test]
    fn corruption_never_goes_undetected(
        batches in 1_u64..30,
        damage in proptest::collection::vec((0_u32..5, any::<prop::sample::Index>(), 1_u8..), 1..4),
    ) {
        let dir = tempfile::tempdir().unwrap();
        let entries = write_journal(dir.path(), batches);
        let (mut log, _) = open(dir.path()).unwrap();
        write_and_sync(&mut log, &[record(100, 100)]);
        write_and_sync(&mut log, &[]);
        drop(log);
        let all_entries = [&entries[..], &[record(100, 100)]].concat();
        for (segment, at, bits) in damage {
            let path = dir.path().join(name_of(segment));
            let Ok(mut bytes) = fs::read(&path) else { continue };
            let at = at.index(bytes.len());
            bytes[at] ^= bits;
            fs::write(&path, bytes).unwrap();
        }
        let mut found = Vec::new();
        let dir = Directory::open(dir.path()).unwrap();
        match Log::open(dir, settings(), DIRECTORY_ID, |entry| found.push(entry)) {
            Ok(_) => prop_assert!(found == all_entries),
            Err(Error::Damaged(_) | Error::Unreadable { .. }) => {
                let mut expected = all_entries.iter();
                prop_assert!(found.iter().all(|entry| expected.any(|other| other == entry)));
            }
            Err(other) => prop_assert!(false, "{other}"),
        }
    }
}

/// Truncation removes the last batches together with the evidence that they were durable.
#[test]
fn truncated_segment_is_detected_at_any_length() {
    for pages in 0..settings().segment_bytes / PAGE as u64 {
        let dir = tempfile::tempdir().unwrap();
        write_journal(dir.path(), 3);
        let path = dir.path().join(name_of(1));
        fs::OpenOptions::new()
            .write(true)
            .open(path)
            .unwrap()
            .set_len(pages * PAGE as u64)
            .unwrap();
        match open(dir.path()) {
            Err(Error::Damaged(damage)) => {
                let cut = Damage::CutOff { segment: 1, length: pages * PAGE as u64 };
                assert!(damage.contains(&cut), "{damage:?}");
            }
            // The header with the directory id is gone too.
            Err(Error::Unreadable { segment: 1 }) if pages == 0 => {}
            other => panic!("{pages} pages: {:?}", other.map(drop)),
        }
    }
}

#[test]
fn a_scan_changes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    write_journal(dir.path(), 20);
    let before = contents(dir.path());
    let found = scan(&Directory::open(dir.path()).unwrap()).unwrap();
    assert_eq!((found.batches.len(), found.synced, found.cut), (20, 19, 0));
    assert!(contents(dir.path()) == before);
}

/// Without the mark, the journal would appear intact, and the node would serve without its last writes.
#[test]
fn lost_tail_is_detected_after_clean_shutdown() {
    for lost_pages in 1..=10 {
        let dir = tempfile::tempdir().unwrap();
        let entries = write_journal(dir.path(), 10);
        let (mut log, _) = open(dir.path()).unwrap();
        write_and_sync(&mut log, &[]);
        drop(log);
        for batch in 11 - lost_pages..=10 {
            let (segment, at) = position_of(batch);
            zero_page(dir.path(), segment, at);
        }
        let kept = 10 - lost_pages;
        let (found, damage) = open_corrupt(dir.path());
        assert_eq!(found, entries[..usize::try_from(kept).unwrap()]);
        let near = (kept > 0).then(|| position_of(kept).0);
        assert_eq!(damage, [Damage::Missing { batches: kept + 1..=10, near }]);
    }
}

#[test]
fn missing_last_segment_is_detected_after_any_batch() {
    for batches in 1..=20 {
        let dir = tempfile::tempdir().unwrap();
        write_journal(dir.path(), batches);
        let (last, _) = position_of(batches);
        fs::remove_file(dir.path().join(name_of(last))).unwrap();
        let (found, damage) = open_corrupt(dir.path());
        let kept = u64::from(last - 1) * (SEGMENT_PAGES - 1);
        assert_eq!(found.len() as u64, kept);
        let [Damage::Missing { batches: missing, .. }] = &damage[..] else { panic!("{damage:?}") };
        assert_eq!(*missing.start(), kept + 1);
    }
}

#[test]
fn unreadable_mark_is_ignored_and_foreign_mark_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let entries = write_journal(dir.path(), 10);
    let path = dir.path().join(MARK);
    // Tear one page. The other still holds the previous value.
    let mut bytes = fs::read(&path).unwrap();
    let earlier = mark::read(&Directory::open(dir.path()).unwrap()).unwrap().unwrap();
    assert_eq!(earlier, Marked { folder: DIRECTORY_ID, upto: 8 });
    bytes[PAGE + 20] ^= 1;
    fs::write(&path, &bytes).unwrap();
    let open_dir = |path: &Path| Directory::open(path).unwrap();
    let left = mark::read(&open_dir(dir.path())).unwrap().unwrap();
    assert_eq!(left, Marked { folder: DIRECTORY_ID, upto: 1 });
    for content in [&bytes[..10], b""] {
        fs::write(&path, content).unwrap();
        assert_eq!(mark::read(&open_dir(dir.path())).unwrap(), None);
        assert!(!scan(&open_dir(dir.path())).unwrap().has_mark);
        assert_eq!(open(dir.path()).unwrap().1, entries);
        let again = mark::read(&open_dir(dir.path())).unwrap().unwrap();
        assert_eq!(again, Marked { folder: DIRECTORY_ID, upto: 10 });
    }
    let theirs = tempfile::tempdir().unwrap();
    let mut log = Log::open(open_dir(theirs.path()), settings(), 0xbeef, |_| {}).unwrap();
    write_and_sync(&mut log, &[record(1, 1)]);
    fs::copy(theirs.path().join(MARK), &path).unwrap();
    let refused = open(dir.path()).map(drop).unwrap_err().to_string();
    assert!(refused.contains("`mark` belongs to journal 000000000000beef"), "{refused}");
    fs::remove_file(&path).unwrap();
    assert_eq!(open(dir.path()).unwrap().1, entries);
}

#[test]
fn mark_without_segments_reports_all_batches_missing() {
    let dir = tempfile::tempdir().unwrap();
    write_journal(dir.path(), 3);
    fs::remove_file(dir.path().join(name_of(1))).unwrap();
    assert!(log::exists(&Directory::open(dir.path()).unwrap()).unwrap());
    let (found, damage) = open_corrupt(dir.path());
    assert_eq!((found, damage), (vec![], vec![Damage::Missing { batches: 1..=1, near: None }]));
}

/// Overwrites a page with zeros.
fn zero_page(path: &Path, segment: u32, at: u64) {
    use std::os::unix::fs::FileExt as _;
    let file = fs::OpenOptions::new().write(true).open(path.join(name_of(segment))).unwrap();
    file.write_all_at(&[0; PAGE], at).unwrap();
}

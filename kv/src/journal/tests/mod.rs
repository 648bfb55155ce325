//! Tests of the journal on real files: recovery and corruption detection.

mod compaction;

use std::{collections::BTreeMap, fs, path::Path};

use proptest::prelude::*;

use super::{
    Error, Tidied,
    corruption::{Damage, name_of},
    directory::Folder,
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

const FOLDER: u64 = 0xf01d;
const SEGMENT_PAGES: u64 = 8;

fn settings() -> Settings {
    Settings { segment_bytes: SEGMENT_PAGES * PAGE as u64 }
}

fn record(key: u64, time: u64) -> Entry {
    let version = Version { timestamp: Timestamp(time), node: NodeId(1) };
    let value = Some(Value::trusted(&format!("value {time} of {key}")));
    Entry::Record(Key::trusted(&format!("key {key}")), Record { version, value })
}

fn open(path: &Path) -> Result<(Log<Folder>, Vec<Entry>), Error> {
    let mut entries = Vec::new();
    let folder = Folder::open(path).unwrap();
    let log = Log::open(folder, settings(), FOLDER, |entry| entries.push(entry))?;
    Ok((log, entries))
}

/// Opens a journal that must be corrupt. Returns the readable entries and the corruption.
fn open_damaged(path: &Path) -> (Vec<Entry>, Vec<Damage>) {
    let mut entries = Vec::new();
    let folder = Folder::open(path).unwrap();
    match Log::open(folder, settings(), FOLDER, |entry| entries.push(entry)) {
        Err(Error::Damaged(damage)) => (entries, damage),
        Err(other) => panic!("{other}"),
        Ok(_) => panic!("corruption was not detected; {} entries were read", entries.len()),
    }
}

fn write(log: &mut Log<Folder>, entries: &[Entry]) {
    let mut pending = Pending::default();
    entries.iter().for_each(|entry| pending.push(entry));
    log.write(&mut pending).unwrap();
    assert!(pending.is_empty());
}

fn write_and_sync(log: &mut Log<Folder>, entries: &[Entry]) {
    write(log, entries);
    log.sync().unwrap();
}

/// Writes a journal of `batches` batches with one record each.
fn written(path: &Path, batches: u64) -> Vec<Entry> {
    let (mut log, _) = open(path).unwrap();
    let entries: Vec<Entry> = (0..batches).map(|batch| record(batch, batch)).collect();
    entries.iter().for_each(|entry| write_and_sync(&mut log, std::slice::from_ref(entry)));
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
fn place_of(batch: u64) -> (u32, u64) {
    let (segment, page) = ((batch - 1) / (SEGMENT_PAGES - 1), (batch - 1) % (SEGMENT_PAGES - 1));
    (u32::try_from(segment + 1).unwrap(), (page + 1) * PAGE as u64)
}

#[test]
fn what_was_written_is_read_as_often_as_it_is_opened() {
    let folder = tempfile::tempdir().unwrap();
    let mut all = Vec::new();
    for round in 0..5_u64 {
        let (mut log, entries) = open(folder.path()).unwrap();
        assert_eq!(entries, all);
        assert_eq!((log.opening(), log.folder()), (round + 1, FOLDER));
        for batch in 0..9 {
            let some: Vec<Entry> = (0..batch).map(|n| record(n, round * 100 + batch)).collect();
            write_and_sync(&mut log, &some);
            all.extend(some);
        }
    }
    assert_eq!(open(folder.path()).unwrap().1, all);
}

#[test]
fn an_entry_longer_than_a_segment_and_more_than_a_batch_holds_are_written() {
    let folder = tempfile::tempdir().unwrap();
    let (mut log, _) = open(folder.path()).unwrap();
    let keys = |count: u64| (0..count).map(|n| Key::trusted(&format!("key {n}"))).collect();
    let long = Entry::Dropped(Slot(3), keys(20_000));
    let many: Vec<Entry> = (0..60_000).map(|n| record(n, n)).collect();
    write_and_sync(&mut log, std::slice::from_ref(&long));
    write_and_sync(&mut log, &many);
    let (_, entries) = open(folder.path()).unwrap();
    assert_eq!(entries.len(), 60_001);
    assert!(entries[0] == long && entries[1..] == many);
}

#[test]
fn what_was_not_synced_may_be_missing_and_the_rest_is_read() {
    let folder = tempfile::tempdir().unwrap();
    let entries = written(folder.path(), 20);
    // Tear the last batch. Nothing records it as durable.
    let (segment, at) = place_of(20);
    flip(folder.path(), segment, at + 90);
    let (mut log, found) = open(folder.path()).unwrap();
    assert_eq!(found, entries[..19]);
    // Its number is reused, and its remains never reappear.
    write_and_sync(&mut log, &[record(77, 77)]);
    drop(log);
    let (_, found) = open(folder.path()).unwrap();
    assert_eq!((&found[..19], &found[19..]), (&entries[..19], &[record(77, 77)][..]));
}

#[test]
fn later_batches_that_came_to_the_disk_first_do_not_count() {
    let folder = tempfile::tempdir().unwrap();
    let entries = written(folder.path(), 3);
    let (mut log, _) = open(folder.path()).unwrap();
    let not_safe: Vec<Entry> = (10..13).map(|n| record(n, n)).collect();
    not_safe.iter().for_each(|entry| write(&mut log, std::slice::from_ref(entry)));
    drop(log);
    flip(folder.path(), 1, place_of(4).1 + 90);
    let (mut log, found) = open(folder.path()).unwrap();
    assert_eq!(found, entries);
    // A new batch 4 replaces the torn one. The old batches 5 and 6 are intact, but from an earlier opening.
    write_and_sync(&mut log, &[record(77, 77)]);
    drop(log);
    let (_, found) = open(folder.path()).unwrap();
    assert_eq!(found[3..], [record(77, 77)]);
}

#[test]
fn what_was_safe_once_and_is_damaged_is_told_and_nothing_is_changed() {
    for (byte, is_of_entry) in [(0, false), (50, false), (80, true), (95, true)] {
        let folder = tempfile::tempdir().unwrap();
        let entries = written(folder.path(), 20);
        let (segment, at) = place_of(5);
        flip(folder.path(), segment, at + byte);
        let before = contents(folder.path());
        for _ in 0..2 {
            let (found, damage) = open_damaged(folder.path());
            assert_eq!(
                found,
                [&entries[..4], &entries[5..]].concat(),
                "all readable entries are returned"
            );
            let wanted = match is_of_entry {
                true => {
                    let page = u32::try_from(at / PAGE as u64).unwrap();
                    Damage::Entries { batch: 5, at: (segment, page), entries: 1 }
                }
                false => Damage::Missing { batches: 5..=5, near: Some(segment) },
            };
            assert_eq!(damage, [wanted]);
        }
        assert!(contents(folder.path()) == before, "the journal was modified");
    }
}

fn contents(path: &Path) -> BTreeMap<String, Vec<u8>> {
    let files = fs::read_dir(path).unwrap().map(|entry| entry.unwrap());
    let name = |entry: &fs::DirEntry| entry.file_name().into_string().unwrap();
    files.map(|entry| (name(&entry), fs::read(entry.path()).unwrap())).collect()
}

#[test]
fn a_segment_that_is_gone_is_missed() {
    let folder = tempfile::tempdir().unwrap();
    written(folder.path(), 20);
    fs::remove_file(folder.path().join(name_of(2))).unwrap();
    let (found, damage) = open_damaged(folder.path());
    assert_eq!(found.len(), 13);
    assert_eq!(damage, [Damage::Missing { batches: 8..=14, near: Some(3) }]);
}

/// A lost write can leave a batch header from an earlier use of the segment. Skipping its pages would hide the later
/// batches, and the journal would appear intact.
#[test]
fn what_a_disk_still_has_of_before_hides_nothing() {
    let [before, folder] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let long = |number: u64, pages: usize| {
        let version = Version { timestamp: Timestamp(number), node: NodeId(1) };
        let value = Some(Value::trusted(&"v".repeat(pages * PAGE - PAGE / 2)));
        Entry::Record(Key::trusted("k"), Record { version, value })
    };
    let (mut log, _) = open(before.path()).unwrap();
    for (number, pages) in [(1, 7), (2, 1), (3, 5)] {
        write_and_sync(&mut log, &[long(number, pages)]);
    }
    written(folder.path(), 13);
    let [old, new] = [&before, &folder].map(|folder| folder.path().join(name_of(2)));
    let (old, mut bytes) = (fs::read(old).unwrap(), fs::read(&new).unwrap());
    bytes[2 * PAGE..3 * PAGE].copy_from_slice(&old[2 * PAGE..3 * PAGE]);
    fs::write(new, bytes).unwrap();
    fs::remove_file(folder.path().join(MARK)).unwrap();
    assert!(!open_damaged(folder.path()).1.is_empty());
}

/// A client can write a value that looks like a batch header of another journal. That must not get the journal rejected
/// as foreign.
#[test]
fn what_clients_wrote_does_not_say_whose_a_journal_is() {
    let [theirs, ours] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let theirs_of = Folder::open(theirs.path()).unwrap();
    let mut other = Log::open(theirs_of, settings(), FOLDER + 1, |_| {}).unwrap();
    (0..5).for_each(|number| write_and_sync(&mut other, &[record(number, number)]));
    let (mut log, _) = open(ours.path()).unwrap();
    let version = Version { timestamp: Timestamp(1), node: NodeId(1) };
    let value = Some(Value::trusted(&"v".repeat(5 * PAGE)));
    write_and_sync(&mut log, &[Entry::Record(Key::trusted("k"), Record { version, value })]);
    write_and_sync(&mut log, &[record(1, 1)]);
    let [from, to] = [&theirs, &ours].map(|folder| folder.path().join(name_of(1)));
    let (from, mut bytes) = (fs::read(from).unwrap(), fs::read(&to).unwrap());
    bytes[3 * PAGE..4 * PAGE].copy_from_slice(&from[3 * PAGE..4 * PAGE]);
    fs::write(to, bytes).unwrap();
    assert!(!open_damaged(ours.path()).1.is_empty(), "the overwritten value is corrupt");
}

#[test]
fn damage_of_the_last_batch_is_told_when_the_journal_rested_after_it() {
    let folder = tempfile::tempdir().unwrap();
    written(folder.path(), 3);
    let (mut log, _) = open(folder.path()).unwrap();
    write_and_sync(&mut log, &[record(9, 9)]);
    write_and_sync(&mut log, &[]);
    drop(log);
    flip(folder.path(), 1, place_of(4).1 + 90);
    let (_, damage) = open_damaged(folder.path());
    assert_eq!(damage, [Damage::Entries { batch: 4, at: (1, 4), entries: 1 }]);
}

#[test]
fn segments_of_others_and_of_later_versions_are_refused() {
    let (ours, theirs) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    written(ours.path(), 20);
    let folder = Folder::open(theirs.path()).unwrap();
    let mut log = Log::open(folder, settings(), 0xbeef, |_| {}).unwrap();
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
        folder: FOLDER,
        segment: 9,
    };
    fs::write(ours.path().join(name_of(9)), super::format::segment_head(head)).unwrap();
    assert!(refused(ours.path()).contains("has format version 5"));
    fs::remove_file(ours.path().join(name_of(9))).unwrap();
    open(ours.path()).unwrap();
    // No segment is readable.
    let nonsense = tempfile::tempdir().unwrap();
    fs::write(nonsense.path().join(name_of(1)), b"nonsense").unwrap();
    assert!(refused(nonsense.path()).contains("segment-00000001 is not a journal segment"));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, failure_persistence: None, ..ProptestConfig::default() })]

    /// After any corruption of a cleanly closed journal, recovery either returns every entry, or reports corruption and
    /// returns only entries that were written.
    #[test]
    fn no_damage_passes(
        batches in 1_u64..30,
        damage in proptest::collection::vec((0_u32..5, any::<prop::sample::Index>(), 1_u8..), 1..4),
    ) {
        let folder = tempfile::tempdir().unwrap();
        let entries = written(folder.path(), batches);
        let (mut log, _) = open(folder.path()).unwrap();
        write_and_sync(&mut log, &[record(100, 100)]);
        write_and_sync(&mut log, &[]);
        drop(log);
        let whole = [&entries[..], &[record(100, 100)]].concat();
        for (segment, at, bits) in damage {
            let path = folder.path().join(name_of(segment));
            let Ok(mut bytes) = fs::read(&path) else { continue };
            let at = at.index(bytes.len());
            bytes[at] ^= bits;
            fs::write(&path, bytes).unwrap();
        }
        let mut found = Vec::new();
        let folder = Folder::open(folder.path()).unwrap();
        match Log::open(folder, settings(), FOLDER, |entry| found.push(entry)) {
            Ok(_) => prop_assert!(found == whole),
            Err(Error::Damaged(_) | Error::Unreadable { .. }) => {
                let mut wanted = whole.iter();
                prop_assert!(found.iter().all(|entry| wanted.any(|other| other == entry)));
            }
            Err(other) => prop_assert!(false, "{other}"),
        }
    }
}

/// Truncation removes the last batches together with the evidence that they were durable.
#[test]
fn a_segment_that_was_cut_off_is_told_wherever_that_was() {
    for pages in 0..settings().segment_bytes / PAGE as u64 {
        let folder = tempfile::tempdir().unwrap();
        written(folder.path(), 3);
        let path = folder.path().join(name_of(1));
        fs::OpenOptions::new()
            .write(true)
            .open(path)
            .unwrap()
            .set_len(pages * PAGE as u64)
            .unwrap();
        match open(folder.path()) {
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
    let folder = tempfile::tempdir().unwrap();
    written(folder.path(), 20);
    let before = contents(folder.path());
    let found = scan(&Folder::open(folder.path()).unwrap()).unwrap();
    assert_eq!((found.batches.len(), found.synced, found.cut), (20, 19, 0));
    assert!(contents(folder.path()) == before);
}

/// Without the mark, the journal would appear intact, and the node would serve without its last writes.
#[test]
fn the_end_of_a_journal_that_was_closed_well_is_missed() {
    for lost_pages in 1..=10 {
        let folder = tempfile::tempdir().unwrap();
        let entries = written(folder.path(), 10);
        let (mut log, _) = open(folder.path()).unwrap();
        write_and_sync(&mut log, &[]);
        drop(log);
        for batch in 11 - lost_pages..=10 {
            let (segment, at) = place_of(batch);
            zero_page(folder.path(), segment, at);
        }
        let kept = 10 - lost_pages;
        let (found, damage) = open_damaged(folder.path());
        assert_eq!(found, entries[..usize::try_from(kept).unwrap()]);
        let near = (kept > 0).then(|| place_of(kept).0);
        assert_eq!(damage, [Damage::Missing { batches: kept + 1..=10, near }]);
    }
}

#[test]
fn a_last_segment_that_is_gone_is_missed_wherever_the_process_ended() {
    for batches in 1..=20 {
        let folder = tempfile::tempdir().unwrap();
        written(folder.path(), batches);
        let (last, _) = place_of(batches);
        fs::remove_file(folder.path().join(name_of(last))).unwrap();
        let (found, damage) = open_damaged(folder.path());
        let kept = u64::from(last - 1) * (SEGMENT_PAGES - 1);
        assert_eq!(found.len() as u64, kept);
        let [Damage::Missing { batches: missing, .. }] = &damage[..] else { panic!("{damage:?}") };
        assert_eq!(*missing.start(), kept + 1);
    }
}

#[test]
fn a_mark_that_is_damaged_or_gone_is_no_damage_and_one_of_another_folder_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let entries = written(folder.path(), 10);
    let path = folder.path().join(MARK);
    // Tear one page. The other still holds the previous value.
    let mut bytes = fs::read(&path).unwrap();
    let earlier = mark::read(&Folder::open(folder.path()).unwrap()).unwrap().unwrap();
    assert_eq!(earlier, Marked { folder: FOLDER, upto: 8 });
    bytes[PAGE + 20] ^= 1;
    fs::write(&path, &bytes).unwrap();
    let folder_of = |path: &Path| Folder::open(path).unwrap();
    let left = mark::read(&folder_of(folder.path())).unwrap().unwrap();
    assert_eq!(left, Marked { folder: FOLDER, upto: 1 });
    for content in [&bytes[..10], b""] {
        fs::write(&path, content).unwrap();
        assert_eq!(mark::read(&folder_of(folder.path())).unwrap(), None);
        assert!(!scan(&folder_of(folder.path())).unwrap().has_mark);
        assert_eq!(open(folder.path()).unwrap().1, entries);
        let again = mark::read(&folder_of(folder.path())).unwrap().unwrap();
        assert_eq!(again, Marked { folder: FOLDER, upto: 10 });
    }
    let theirs = tempfile::tempdir().unwrap();
    let mut log = Log::open(folder_of(theirs.path()), settings(), 0xbeef, |_| {}).unwrap();
    write_and_sync(&mut log, &[record(1, 1)]);
    fs::copy(theirs.path().join(MARK), &path).unwrap();
    let refused = open(folder.path()).map(drop).unwrap_err().to_string();
    assert!(refused.contains("`mark` belongs to journal 000000000000beef"), "{refused}");
    fs::remove_file(&path).unwrap();
    assert_eq!(open(folder.path()).unwrap().1, entries);
}

#[test]
fn where_only_the_mark_is_left_all_is_missing() {
    let folder = tempfile::tempdir().unwrap();
    written(folder.path(), 3);
    fs::remove_file(folder.path().join(name_of(1))).unwrap();
    assert!(log::is_there(&Folder::open(folder.path()).unwrap()).unwrap());
    let (found, damage) = open_damaged(folder.path());
    assert_eq!((found, damage), (vec![], vec![Damage::Missing { batches: 1..=1, near: None }]));
}

/// Overwrites a page with zeros.
fn zero_page(path: &Path, segment: u32, at: u64) {
    use std::os::unix::fs::FileExt as _;
    let file = fs::OpenOptions::new().write(true).open(path.join(name_of(segment))).unwrap();
    file.write_all_at(&[0; PAGE], at).unwrap();
}

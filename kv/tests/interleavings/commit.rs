//! Group commit: nobody is told before the sync that covers it, nobody waits for ever, and a sync that fails lets
//! nobody through.

use std::{future::poll_fn, sync::Arc};

use loom::{future::block_on, thread};

use super::explore;
use kv::{
    core::{env::Entry, time::Timestamp},
    journal::format::Pending,
    node::{
        Position,
        durability::group_commit::{Commit, Taken, Wait},
        sync::locks::atomic::{AtomicU64, Ordering::SeqCst},
    },
};

fn entry(number: u64) -> Entry {
    Entry::ClockFloor(Timestamp::from_micros(number))
}

/// How many entries are safe on a disk.
type Disk = AtomicU64;

/// The writer: writes, syncs and tells until nothing will come any more, or until a sync fails. Says how many syncs
/// there were.
fn write(commit: &Commit, disk: &Disk, fails_at: Option<u64>) -> u64 {
    let (mut pending, mut written, mut syncs) = (Pending::default(), 0, 0);
    loop {
        match commit.take(&mut pending, Wait::ForEver) {
            Taken::Upto(upto) => {
                written += pending.len() as u64;
                pending.clear();
                syncs += 1;
                if fails_at == Some(syncs) {
                    return syncs;
                }
                disk.store(written, SeqCst);
                commit.synced(upto);
            }
            Taken::Nothing => panic!("it waits for ever"),
            Taken::Closed => return syncs,
        }
    }
}

/// Appends an entry, and looks: whatever is durable is on the disk.
fn append(commit: &Commit, disk: &Disk, number: u64) -> Position {
    let position = commit.append(&entry(number));
    let Position(durable) = commit.durable();
    assert!(durable <= disk.load(SeqCst), "it is told before it is safe");
    position
}

#[test]
fn loom_what_is_appended_is_safe_before_it_is_told_and_the_writer_always_wakes() {
    explore("commit, two machines and the writer", || {
        let (commit, disk) = (Arc::new(Commit::default()), Arc::new(Disk::default()));
        let shared = (commit.clone(), disk.clone());
        let writer = thread::spawn(move || write(&shared.0, &shared.1, None));
        let shared = commit.clone();
        // One of them looks: which one does not matter, for each of them is the first in some interleavings.
        let other = thread::spawn(move || shared.append(&entry(1)));
        let mine = append(&commit, &disk, 2);
        let other = other.join().unwrap();
        assert_eq!(mine.0 + other.0, 3, "each has a place of its own");
        commit.close();
        let syncs = writer.join().unwrap();
        assert!((1..=2).contains(&syncs), "{syncs} syncs");
        assert_eq!(commit.durable(), Position(2), "all of it is safe when the writer ends");
        assert_eq!(disk.load(SeqCst), 2);
    });
}

#[test]
fn loom_a_sync_that_fails_lets_nobody_through() {
    explore("commit, a sync that fails", || {
        let (commit, disk) = (Arc::new(Commit::default()), Arc::new(Disk::default()));
        let shared = (commit.clone(), disk.clone());
        let writer = thread::spawn(move || write(&shared.0, &shared.1, Some(1)));
        let shared = (commit.clone(), disk.clone());
        let other = thread::spawn(move || append(&shared.0, &shared.1, 1));
        append(&commit, &disk, 2);
        other.join().unwrap();
        writer.join().unwrap();
        assert_eq!(commit.durable(), Position(0));
        assert_eq!(append(&commit, &disk, 3), Position(3), "nobody hangs");
    });
}

/// A thread that gathers until nothing will come any more.
fn gather(commit: &Arc<Commit>) -> thread::JoinHandle<()> {
    let commit = commit.clone();
    thread::spawn(move || {
        while block_on(poll_fn(|cx| commit.poll_appended(cx))) {
            commit.gathered();
        }
    })
}

/// The next entries, whenever they are due: up to where.
fn taken(commit: &Commit) -> Position {
    let mut pending = Pending::default();
    match commit.take(&mut pending, Wait::ForEver) {
        Taken::Upto(upto) => upto,
        Taken::Nothing | Taken::Closed => panic!("there are entries"),
    }
}

#[test]
fn loom_each_entry_is_gathered_though_none_follows_it() {
    explore("commit, entries one after the other and who gathers", || {
        let commit = Arc::new(Commit::default());
        let gatherer = gather(&commit);
        for number in 1..=2 {
            let position = commit.append(&entry(number));
            assert_eq!(taken(&commit), position);
        }
        commit.close();
        gatherer.join().unwrap();
    });
}

#[test]
fn loom_a_writer_that_waits_is_woken_by_who_gathers() {
    explore("commit, an entry, the writer, and who gathers", || {
        let commit = Arc::new(Commit::default());
        let gatherer = gather(&commit);
        let writing = commit.clone();
        let writer = thread::spawn(move || taken(&writing));
        let position = commit.append(&entry(1));
        assert_eq!(writer.join().unwrap(), position);
        commit.close();
        gatherer.join().unwrap();
    });
}

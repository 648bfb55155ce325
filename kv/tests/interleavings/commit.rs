//! Group commit: an entry is reported durable only after its fsync, no thread waits forever, and a failed fsync
//! releases nothing.

use std::{
    future::poll_fn,
    sync::Arc,
    task::{Context, Waker},
};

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

/// The number of entries that are fsynced.
type Disk = AtomicU64;

/// Runs the writer until the buffer is closed or fsync number `fails_at` fails. Returns the number of fsyncs.
fn write(commit: &Commit, disk: &Disk, fails_at: Option<u64>) -> u64 {
    let mut pending = Pending::default();
    let mut written = 0;
    let mut syncs = 0;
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
            Taken::Nothing => panic!("an unbounded wait returned nothing"),
            Taken::Closed => return syncs,
        }
    }
}

/// Appends an entry, and checks that everything reported durable is on the disk.
fn append(commit: &Commit, disk: &Disk, number: u64) -> Position {
    let position = commit.append(&entry(number));
    let Position(durable) = commit.durable();
    assert!(durable <= disk.load(SeqCst), "reported durable before the fsync");
    position
}

#[test]
fn loom_commit_reports_durable_after_fsync_and_wakes_writer() {
    explore("commit, two machines and the writer", || {
        let commit = Arc::new(Commit::default());
        let disk = Arc::new(Disk::default());
        let shared = (commit.clone(), disk.clone());
        let writer = thread::spawn(move || write(&shared.0, &shared.1, None));
        let shared = commit.clone();
        // Only one appender checks. That suffices, because either one is first in some interleaving.
        let other = thread::spawn(move || shared.append(&entry(1)));
        let mine = append(&commit, &disk, 2);
        let other = other.join().unwrap();
        assert_eq!(mine.0 + other.0, 3, "positions are distinct");
        commit.close();
        let syncs = writer.join().unwrap();
        assert!((1..=2).contains(&syncs), "{syncs} syncs");
        assert_eq!(commit.durable(), Position(2), "all entries are durable when the writer exits");
        assert_eq!(disk.load(SeqCst), 2);
    });
}

#[test]
fn loom_failed_fsync_releases_nothing() {
    explore("commit, failed fsync", || {
        let commit = Arc::new(Commit::default());
        let disk = Arc::new(Disk::default());
        let shared = (commit.clone(), disk.clone());
        let writer = thread::spawn(move || write(&shared.0, &shared.1, Some(1)));
        let shared = (commit.clone(), disk.clone());
        let other = thread::spawn(move || append(&shared.0, &shared.1, 1));
        append(&commit, &disk, 2);
        other.join().unwrap();
        writer.join().unwrap();
        assert_eq!(commit.durable(), Position(0));
        assert_eq!(append(&commit, &disk, 3), Position(3), "appending does not block");
    });
}

/// Spawns a gatherer that runs until the buffer is closed.
fn gather(commit: &Arc<Commit>) -> thread::JoinHandle<()> {
    let commit = commit.clone();
    thread::spawn(move || {
        while block_on(poll_fn(|cx| commit.poll_appended(cx))) {
            commit.gathered();
        }
    })
}

/// Waits until entries are due, takes them, and returns the last position.
fn take_due(commit: &Commit) -> Position {
    let mut pending = Pending::default();
    match commit.take(&mut pending, Wait::ForEver) {
        Taken::Upto(upto) => upto,
        Taken::Nothing | Taken::Closed => panic!("expected entries"),
    }
}

#[test]
fn loom_gatherer_makes_a_lone_entry_due() {
    explore("commit, consecutive entries and the gatherer", || {
        let commit = Arc::new(Commit::default());
        let gatherer = gather(&commit);
        for number in 1..=2 {
            let position = commit.append(&entry(number));
            assert_eq!(take_due(&commit), position);
        }
        commit.close();
        gatherer.join().unwrap();
    });
}

#[test]
fn loom_gatherer_wakes_a_waiting_writer() {
    explore("commit, an entry, the writer, and the gatherer", || {
        let commit = Arc::new(Commit::default());
        let gatherer = gather(&commit);
        let writing = commit.clone();
        let writer = thread::spawn(move || take_due(&writing));
        let position = commit.append(&entry(1));
        assert_eq!(writer.join().unwrap(), position);
        commit.close();
        gatherer.join().unwrap();
    });
}

fn check_commit_buffer<const HAS_GATHERER: bool>() {
    linearizable!(
        "commit buffer",
        {
            let commit = Commit::default();
            commit.append(&Entry::Member(crate::ME));
            take_due(&commit);
            if HAS_GATHERER {
                let _ = commit.poll_appended(&mut Context::from_waker(Waker::noop()));
                commit.append(&entry(0));
            }
            commit
        },
        |commit, _| [
            commit.vital(),
            commit.is_closed(),
            poll_fn(|cx| commit.poll_due(cx)).await,
            poll_fn(|cx| commit.poll_appended(cx)).await,
            {
                let mut pending = Pending::default();
                (commit.take(&mut pending, Wait::Not), pending.len())
            },
            commit.take(&mut Pending::default(), Wait::TakeAll),
            commit.append(&entry(1)),
            commit.append(&Entry::Member(crate::ME)),
            commit.gathered(),
            commit.vital_synced(Position(1)),
            commit.close(),
        ]
    );
}

#[test]
fn loom_commit_buffer_is_atomic() {
    check_commit_buffer::<false>();
    check_commit_buffer::<true>();
}

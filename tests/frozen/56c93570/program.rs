//! A user's program for release 56c93570. It is frozen: if it fails, fix the library.

#![allow(deprecated, reason = "it uses the names of its release")]

use std::{collections::BTreeMap, ffi::OsString, fs, io, path::Path, sync::Arc, time::Duration};

use harness::{
    Violation,
    arguments::Invocation,
    guest::{BaseInode, BaseTree, InodeKind, LoneMachine, Owner, Volume, WaitLoops},
    interrupt::{self, Signal, SignalGuard},
    low_level::{
        property::HasProperties,
        run::Verdict,
        shard::Identity,
        sweep::{Failed, Sweep},
    },
    sharding::{ShardEnd, ShardRun, distinct_failures},
};

const ROOT: u32 = 0;
const MOTD: u32 = 1;
const TEXT: &[u8] = b"hello";
const OWNER: Owner = (7, 8);

/// A directory whose only file is `motd`.
struct Image;

impl BaseTree for Image {
    fn inode(&self, number: u32) -> BaseInode {
        if number == ROOT {
            return BaseInode::new(InodeKind::Directory, 0o755);
        }
        let mut file = BaseInode::new(InodeKind::File, 0o644);
        file.length = TEXT.len() as u64;
        file.owner = OWNER;
        file
    }

    fn entry(&self, _: u32, name: &str) -> Option<u32> {
        (name == "motd").then_some(MOTD)
    }

    fn names(&self, _: u32) -> Vec<String> {
        vec!["motd".into()]
    }

    fn read_at(&self, _: u32, at: u64, buffer: &mut [u8]) -> io::Result<()> {
        buffer.copy_from_slice(&TEXT[at as usize..][..buffer.len()]);
        Ok(())
    }
}

fn empty_volume() -> Volume {
    LoneMachine::new("node", 0).machine().volume().clone()
}

#[test]
fn base_serves_a_file_until_its_first_change() {
    let volume = empty_volume();
    volume.install_base(Arc::new(Image), ROOT);
    let file = volume.open("motd").unwrap();
    assert_eq!(file.base_file(), Some(MOTD));
    assert_eq!(volume.owner(&file.status().unwrap()), Some(OWNER));

    file.write_at(0, b"j").unwrap();
    let mut text = [0; 5];
    assert_eq!(file.read_at(0, &mut text).unwrap(), 5);
    assert_eq!(&text, b"jello");
    assert_eq!(file.base_file(), None);
    assert!(volume.unsynced_paths().contains(&"motd".to_owned()));

    volume.install_removal("motd").unwrap();
    assert!(volume.status("motd").is_err());
}

#[test]
fn quota_counts_data_and_not_holes() {
    let volume = empty_volume();
    volume.set_quota(1 << 20, "/data");
    let file = volume.create("sparse", InodeKind::File).unwrap();

    file.write_at(1 << 30, b".").unwrap();
    let error = file.write_at(0, &vec![1; 2 << 20]).unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::QuotaExceeded);
}

#[test]
fn attempt_repeats_until_it_learns_no_loop() {
    let loops = WaitLoops::default();
    let mut attempts = 0;

    let has_learned = loops.attempt(|| {
        attempts += 1;
        loops.learn("spin".into())
    });
    assert!(!has_learned);
    assert_eq!(attempts, 2);
    assert_eq!(loops.lines(), ["spin"]);
}

#[test]
fn distinct_failures_have_their_first_seed_and_their_count() {
    let failed = [(3, "lost write"), (5, "stale read"), (8, "lost write")]
        .map(|(seed, property)| Failed { seed, violation: Violation::new(property, "it broke") });

    let groups = distinct_failures(&failed);
    let counts = Vec::from_iter(groups.iter().map(|(first, count)| (first.seed, *count)));
    assert_eq!(counts, [(3, 2), (5, 1)]);
}

#[test]
fn shard_resumes_without_a_file_but_not_from_a_damaged_one() {
    let path = Path::new(concat!(env!("CARGO_TARGET_TMPDIR"), "/program-56c93570/shard.json"));
    let _ = fs::remove_file(path);
    let sweep = Sweep { from: 0, seeds: 10, jobs: 1, logs: None, stop_at_first: false };
    let identity = Identity { build: "frozen".into(), settings: BTreeMap::new() };
    let budget = Some(Duration::from_secs(60));
    let shard = || ShardRun::new(path, "2/2".parse().unwrap(), &sweep, &identity, budget).unwrap();

    let resumed = shard().resume().unwrap();
    assert_eq!(resumed.part().seeds, 5);
    assert!(resumed.finished().is_none());

    fs::write(path, "{").unwrap();
    assert!(shard().resume().is_err());
}

#[allow(dead_code, reason = "that it compiles is the test")]
fn exit_code_of_a_shard<S: HasProperties>(shard: &ShardRun) -> io::Result<u8> {
    let _guard: SignalGuard = interrupt::catch_signals();
    let (_, end) = shard.sweep(|_, _| Verdict::<S>::default(), |_| {})?;

    Ok(match end {
        ShardEnd::Complete | ShardEnd::OutOfTime => 0,
        ShardEnd::Interrupted(signal) => signal.exit_code(),
        _ => interrupt::received().map_or(2, Signal::exit_code),
    })
}

#[allow(dead_code, reason = "that it compiles is the test")]
fn words_of(invocation: Invocation) -> Vec<OsString> {
    invocation.words
}

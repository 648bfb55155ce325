//! Pauses: one thread is stopped while it holds a request, and the others resume first.

use std::sync::Arc;

use loom::thread;

use super::{PEER, Setup, explore, put};
use kv::{
    core::{
        env::{Failure, Reply},
        message::KeyRequest,
        quorum::Level,
        record::{Record, Version},
        time::{Micros, Timestamp},
        types::{RequestId, Value},
    },
    node::{
        pause::detector::PauseDetector,
        sync::locks::atomic::{AtomicU64, Ordering::AcqRel},
    },
};

/// Longer than the request timeout.
const PAUSE_US: u64 = 2_000_000;

#[test]
fn loom_a_request_of_before_a_pause_never_beats_what_came_after_it() {
    let setup = Setup::new(2, 1);
    explore("pause, a stale request and a later write", move || {
        let node = setup.node();
        let key = setup.key(0);
        let client = node.clone();
        let request = put(&key, Level::One);
        let era = node.era();
        let client = thread::spawn(move || {
            let mut batch = client.batch();
            batch.set_era(era);
            client.request(&mut batch, RequestId(1), request);
            client.run_and_flush(&mut batch);
        });
        // The pause ends, and a write that other nodes acknowledged during it arrives.
        node.ports().clock.fetch_add(PAUSE_US, AcqRel);
        let version = Version { timestamp: Timestamp::from_micros(PAUSE_US), node: PEER };
        let record = Record { version, value: Some(Value::trusted("during the pause")) };
        node.receive(
            1,
            KeyRequest::Write {
                op: setup.first_op(0),
                again: false,
                key: key.clone(),
                record,
                sure_upto: Timestamp(0),
            },
        );
        client.join().unwrap();
        assert!(node.era() > era, "the pause was detected");
        let answers = node.log(|log| log.replies.clone());
        match answers.as_slice() {
            [(_, Reply::Failed(Failure::Paused))] => {}
            [(_, Reply::Written(old))] => assert!(*old < version, "{old} supersedes {version}"),
            other => panic!("{other:?}"),
        }
        let held = node.inspect_key(&key, |shard| shard.version(key.as_bytes()));
        assert_eq!(held, Some(version));
    });
}

#[test]
fn loom_clock_readings_agree_although_a_thread_stalls_between_them() {
    explore("pause, a stall between two clock reads", || {
        let detector = PauseDetector::new(Micros(PAUSE_US), (Timestamp(0), Micros(0)));
        let shared = Arc::new((detector, AtomicU64::new(0)));
        let check = |(detector, clock): &(PauseDetector, AtomicU64)| {
            let now = || clock.fetch_add(0, AcqRel);
            let read = || (Timestamp::from_micros(now()), Micros(now()));
            let (wall, uptime) = detector.check(read, |_| panic!("not a pause"));
            assert_eq!(wall.micros(), uptime.0, "the wall clock seems to have jumped");
        };
        let other = shared.clone();
        let other = thread::spawn(move || check(&other));
        shared.1.fetch_add(PAUSE_US / 2, AcqRel);
        check(&shared);
        other.join().unwrap();
    });
}

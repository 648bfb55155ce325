//! Ring publication racing with requests in flight.

use std::sync::Arc;

use loom::thread;

use super::{Setup, TestNode, explore, next, put};
use kv::core::{
    env::Counter,
    message::{Body, KeyAnswer, KeyRequest, ShardBody},
    quorum::Level,
    shard::Shard,
    types::{Epoch, Limits, OpId},
};

/// Returns the epochs of the matching messages, in the order sent.
fn epochs(node: &TestNode, filter: impl Fn(&Body) -> bool) -> Vec<u64> {
    let sent = |log: &super::Log| -> Vec<u64> {
        log.messages
            .iter()
            .filter(|(_, message)| filter(&message.body))
            .map(|(_, message)| message.epoch.0)
            .collect()
    };
    node.log(sent)
}

fn is_write(body: &Body) -> bool {
    matches!(body, Body::KeyRequest(KeyRequest::Write { .. }))
}

#[test]
fn loom_old_epoch_ack_never_counts_on_new_ring() {
    let setup = Setup::new(2, 1);
    explore("ring, a request and an old answer", move || {
        let node = setup.node();
        let op = setup.first_op(0);
        let client = node.clone();
        let request = put(&setup.key(0), Level::All);
        let client = thread::spawn(move || client.submit_request(1, request));
        let installer = node.clone();
        let ring = setup.next_ring();
        let installer = thread::spawn(move || installer.install(ring));
        node.receive(1, KeyAnswer::Written { op, again: false, newer: None });
        client.join().unwrap();
        installer.join().unwrap();
        let rounds = epochs(&node, is_write);
        let restarted = node.log(|log| log.notes.contains(&Counter::Restarted));
        match node.answered().as_slice() {
            [1] => assert!(rounds == [1] && !restarted, "answered on {rounds:?}"),
            [] => finish(&node, op, &rounds, restarted),
            more => panic!("{more:?}"),
        }
    });
}

/// Checks that a pending request was sent to the other replica at the new epoch, and completes it.
fn finish(node: &TestNode, op: OpId, rounds: &[u64], restarted: bool) {
    let mut rounds = rounds.to_vec();
    // Two threads flushed, so the messages may be sent in any order. Each carries its shard's epoch.
    rounds.sort_unstable();
    assert_eq!(rounds, if restarted { vec![1, 2] } else { vec![2] });
    node.receive(2, KeyAnswer::Written { op, again: false, newer: None });
    assert_eq!(node.answered(), [1]);
}

#[test]
fn loom_epochs_never_go_backwards() {
    let setup = Setup::new(2, 2);
    explore("ring, two installed", move || {
        let node = setup.node();
        let second = setup.next_ring();
        let third = next(&second);
        let installers = [second, third].map(|ring| {
            let node = node.clone();
            thread::spawn(move || node.install(ring))
        });
        let before = node.inspect(1, Shard::epoch);
        let after = node.inspect(1, Shard::epoch);
        assert!(before <= after, "{before:?}, {after:?}");
        for installer in installers {
            installer.join().unwrap();
        }
        assert_eq!((node.ring().epoch(), node.oldest_epoch()), (Epoch(3), Epoch(3)));
    });
}

#[test]
fn loom_next_epoch_message_is_handled_only_at_that_epoch() {
    let from = Setup::new(2, 1);
    let to = Setup::new(2, 1);
    explore("ring, a message ahead of it", move || {
        let node = to.node();
        let peer = from.node();
        peer.install(from.next_ring());
        peer.submit_request(1, put(&from.key(0), Level::One));
        let write = peer.log(|log| log.messages[0].1.body.clone());
        let deliverer = node.clone();
        let deliverer = thread::spawn(move || deliverer.receive(2, write));
        let installer = node.clone();
        let ring = to.next_ring();
        let installer = thread::spawn(move || installer.install(ring));
        node.submit_request(2, put(&to.key(0), Level::All));
        deliverer.join().unwrap();
        installer.join().unwrap();
        let acknowledged = epochs(&node, |body| {
            matches!(body, Body::Shard(ShardBody::KeyAnswer(KeyAnswer::Written { .. })))
        });
        let behind = node.log(|log| log.notes.contains(&Counter::Behind));
        assert_eq!(acknowledged, if behind { vec![] } else { vec![2] });
        assert_eq!(node.oldest_epoch(), Epoch(2));
    });
}

#[test]
fn loom_limit_bounds_enclose_the_limits_of_every_shard() {
    let setup = Setup::new(2, 1);
    explore("ring, raised limits", move || {
        let node = setup.node();
        let raised = Arc::new(node.ring().with_raised_limits(Limits::MAX).unwrap().unwrap());
        let installers = [next(&raised), raised].map(|ring| {
            let node = node.clone();
            thread::spawn(move || node.install(ring))
        });
        let is_raised = |limits| limits == Limits::MAX;
        let lower = is_raised(node.limits());
        let in_shard = node.inspect(0, Shard::epoch) > Epoch(1);
        let upper = is_raised(node.newest_limits());
        assert!([lower, in_shard, upper].is_sorted(), "{lower} {in_shard} {upper}");
        for installer in installers {
            installer.join().unwrap();
        }
        assert_eq!([node.limits(), node.newest_limits()], [Limits::MAX; 2]);
    });
}

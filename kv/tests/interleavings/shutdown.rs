//! Shutdown: each session is signaled, receives its outstanding replies, and closes.

use std::{collections::BTreeMap, sync::Arc};

use loom::thread;

use super::{EVERYTHING, ME, Session, Setup, TestNode, explore_large, put};
use kv::core::{message::KeyAnswer, quorum::Level};

fn drain(node: &Arc<TestNode>) -> thread::JoinHandle<()> {
    let node = node.clone();
    thread::spawn(move || node.sessions().drain())
}

#[test]
fn loom_request_racing_with_shutdown_gets_its_reply() {
    let setup = Setup::new(1, 1).serving();
    explore_large("shutdown, a request", move || {
        let node = setup.slow_node();
        let drainer = drain(&node);
        let syncer = node.clone();
        let syncer = thread::spawn(move || syncer.advance_durable(EVERYTHING));
        let session = Session::open(&node);
        session.submit_request(&node, 1, put(&setup.key(0), Level::One));
        syncer.join().unwrap();
        assert_eq!(session.serve(&node, 1), [1]);
        drainer.join().unwrap();
        assert_eq!(node.sessions().counts(), (0, 1));
    });
}

#[test]
fn loom_ack_racing_with_shutdown_reaches_its_session() {
    let setup = Setup::new(2, 1).serving();
    explore_large("shutdown, a delivery", move || {
        let node = setup.node();
        let op = setup.first_op(0);
        let session = Session::open(&node);
        session.submit_request(&node, 1, put(&setup.key(0), Level::All));
        let drainer = drain(&node);
        let deliverer = node.clone();
        let deliverer = thread::spawn(move || {
            deliverer.receive(1, KeyAnswer::Written { op, again: false, newer: None })
        });
        assert_eq!(session.serve(&node, 1), [1]);
        drainer.join().unwrap();
        deliverer.join().unwrap();
        // A late acknowledgement finds no session.
        node.receive(1, KeyAnswer::Written { op, again: false, newer: None });
        assert_eq!(node.sessions().counts(), (0, 1));
    });
}

#[test]
fn loom_ring_change_during_shutdown_completes_waiting_request() {
    let setup = Setup::new(2, 1).serving();
    let alone: BTreeMap<_, _> =
        setup.ring.members().clone().into_iter().filter(|(id, _)| *id == ME).collect();
    let alone = Arc::new(setup.ring.next(alone).expect("a good ring"));
    explore_large("shutdown, a ring change", move || {
        let node = setup.node();
        let session = Session::open(&node);
        session.submit_request(&node, 1, put(&setup.key(0), Level::All));
        let drainer = drain(&node);
        let installer = node.clone();
        let ring = alone.clone();
        let installer = thread::spawn(move || installer.install(ring));
        assert_eq!(session.serve(&node, 1), [1]);
        drainer.join().unwrap();
        installer.join().unwrap();
        assert_eq!(node.sessions().counts(), (0, 1));
    });
}

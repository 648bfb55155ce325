//! Golden bytes of the SWIM messages inside `Body::Swim`. The foca crate encodes them, so an upgrade of foca can change them.

use std::{collections::BTreeSet, sync::Arc};

use kv::core::{
    detector::{Advise, Detector, DetectorConfig, DetectorInput},
    env::{Clock, Counter, DetectorTimer, Network, Timers, Trace},
    message::{Body, Message},
    ring::{RING_SIZE, Ring},
    time::{Micros, Timestamp},
    types::{Incarnation, NodeId},
};

use crate::golden::{hex, unhex};

/// An environment that records what a detector sends.
#[derive(Default)]
struct Recorder(Vec<String>);

impl Clock for Recorder {
    fn now(&self) -> Timestamp {
        Timestamp::from_micros(1)
    }

    fn uptime(&self) -> Micros {
        Micros(1)
    }
}

impl Timers<DetectorTimer> for Recorder {
    fn set_timer(&mut self, _: DetectorTimer, _: Micros) {}
}

impl Network for Recorder {
    fn send(&mut self, to: NodeId, message: Message) {
        let Body::Swim(bytes) = message.body else { panic!("{message:?} is not gossip") };
        self.0.push(format!("{to} {}", hex(&bytes)));
    }
}

impl Trace for Recorder {
    fn note(&mut self, note: Counter) {
        assert_ne!(note, Counter::GossipRefused);
    }
}

impl Advise for Recorder {
    fn silent(&mut self, _: BTreeSet<NodeId>) {}

    fn gone(&mut self, _: BTreeSet<NodeId>) {}
}

/// Returns the messages that a new detector on n2 sends in reply to these from n1.
fn replies(messages: &[&str]) -> Vec<String> {
    /// The sender's id, incarnation, revivals and SWIM incarnation, then the receiver's id, incarnation and revivals.
    const HEADER: &str = "01 05 06 07  02 08 00";
    let ring = Ring::form(&["a:1", "b:1", "c:1"].map(String::from), 3, RING_SIZE).unwrap();
    let period = Micros(1_000_000);
    let evict_after = Micros(0);
    let config = DetectorConfig { node: NodeId(2), seed: 1, period, evict_after };
    let mut detector = Detector::new(config, Arc::new(ring), Incarnation(8));
    let mut recorder = Recorder::default();
    for message in messages {
        let bytes = unhex(&format!("{HEADER}{message}"));
        detector.handle(DetectorInput::Gossip(NodeId(1), bytes), &mut recorder);
    }
    recorder.0
}

#[test]
fn swim_requests_get_their_released_replies() {
    let cases: [(&str, &[&str], &[&str]); 7] = [
        ("ping, ack", &["00 2a"], &["n1 02080000010506012a00010105060700"]),
        (
            "ping request for n3, indirect ping",
            &["02 030900 2a"],
            &["n3 02080000030900030105062a00010105060700"],
        ),
        (
            "indirect ping from n3, indirect ack",
            &["03 030900 2a"],
            &["n1 02080000010506040309002a00010105060700"],
        ),
        (
            "indirect ack for n3, forwarded ack",
            &["04 030900 2a"],
            &["n3 02080000030900050105062a00010105060700"],
        ),
        ("announce, feed", &["06"], &["n1 02080000010506070000"]),
        (
            "gossip that suspects n2, refutation",
            &["08 0001 020800 00 01"],
            &["n1 020800010105060800010105060700"],
        ),
        (
            "gossip that n1 is down, notice to n1",
            &["08 0001 010506 07 02", "00 2a"],
            &["n1 020800000105060a"],
        ),
    ];
    for (name, received, sent) in cases {
        assert_eq!(replies(received), sent, "{name}");
    }
}

//! Pipelines of conditional commands on distinct slots: their bundles, and their cost beside that of plain requests.
//!
//! A *bundle* is one peer message that carries several register messages.

use super::*;
use crate::core::{
    conditional::{Command, Mode, Operation, RegisterBody},
    message::MessageTag,
    types::Slot,
};

/// The number of requests in a pipeline.
const PIPELINE: u64 = 16;

/// The cost of one pipeline, summed over the nodes.
#[derive(Debug, PartialEq, Eq)]
struct Cost {
    messages: usize,
    journal_entries: usize,
    locks: usize,
}

/// Starts one of three members, with conditional writes and a journal that is always durable.
fn start(id: u32, ports: &FakePorts) -> Node<&FakePorts> {
    let config = NodeConfig { shards: 1, max_clock_drift: Micros(0), ..NodeConfig::default() };
    let addresses = ["a:1", "b:1", "c:1"].map(String::from);
    let ring = Ring::form(&addresses, 3, RING_SIZE).unwrap().with_conditional_writes();
    ports.durable.set(u64::MAX);
    ports.now.set(1_000_000_000);
    Node::start(NodeId(id), &config, Arc::new(ring), Recovered::default(), ports)
}

/// Delivers messages until none is left, to each node all of its own at once. Returns their number.
fn settle(nodes: &[Node<&FakePorts>]) -> usize {
    let mut total = 0;
    loop {
        let mut sent = Vec::new();
        for node in nodes {
            for (to, message) in node.ports().messages.take() {
                sent.push((node.id(), to, message));
            }
        }
        if sent.is_empty() {
            return total;
        }
        total += sent.len();

        let mut batches = Vec::from_iter(nodes.iter().map(Node::batch));
        for (from, to, message) in sent {
            // Node ids start at 1.
            let index = to.0 as usize - 1;
            nodes[index].message(&mut batches[index], from, message);
        }
        for (node, batch) in nodes.iter().zip(&mut batches) {
            node.run_and_flush(batch);
        }
    }
}

/// A function that adds one request for a key to a batch.
type AddRequest = fn(&Node<&FakePorts>, &mut Batch, RequestId, Key);

fn set(node: &Node<&FakePorts>, batch: &mut Batch, id: RequestId, key: Key) {
    let put = Request::Put { key, value: Some(Value::trusted("v")), level: Level::All };
    node.request(batch, id, put);
}

/// Adds a plain delete.
fn unlink(node: &Node<&FakePorts>, batch: &mut Batch, id: RequestId, key: Key) {
    node.request(batch, id, Request::Put { key, value: None, level: Level::Quorum });
}

/// Adds a conditional delete, which goes through the slot's register.
fn del(node: &Node<&FakePorts>, batch: &mut Batch, id: RequestId, key: Key) {
    let operations = [Operation::Delete].into();
    node.command(batch, id, Command { key, operations, mode: Mode::Presence });
}

/// Runs a pipeline through the first node, and checks that each request succeeds.
fn run_pipeline(nodes: &[Node<&FakePorts>], add: AddRequest) -> Cost {
    let entries = || nodes.iter().map(|node| node.ports().entries.borrow().len()).sum::<usize>();
    let entries_before = entries();
    LOCKS.set(0);

    let mut batch = nodes[0].batch();
    for number in 0..PIPELINE {
        add(&nodes[0], &mut batch, RequestId(number), Key::trusted(&format!("key {number}")));
    }
    nodes[0].run_and_flush(&mut batch);
    let messages = settle(nodes);

    let replies = nodes[0].ports().replies.take();
    let succeeded = replies.iter().filter(|(_, reply)| !matches!(reply, Reply::Failed(_)));
    assert_eq!(succeeded.count() as u64, PIPELINE, "{replies:?}");
    Cost { messages, journal_entries: entries() - entries_before, locks: LOCKS.get() }
}

#[test]
fn pipeline_of_deletes_keeps_its_cost() {
    let ports: [FakePorts; 3] = Default::default();
    let nodes = Vec::from_iter((1..).zip(&ports).map(|(id, ports)| start(id, ports)));
    settle(&nodes);

    // Returns the cost of the deletes, and their number of allocations.
    let delete_existing_keys = |add| {
        run_pipeline(&nodes, set);
        let mut cost = None;
        let allocations = allocation_counter::measure(|| cost = Some(run_pipeline(&nodes, add)));
        (cost.unwrap(), allocations.count_total)
    };

    let (plain, plain_allocations) = delete_existing_keys(unlink);
    let (first, _) = delete_existing_keys(del);
    let (with_ballots, allocations) = delete_existing_keys(del);

    assert_eq!(plain, Cost { messages: 4, journal_entries: 48, locks: 4 });
    assert_eq!(first, Cost { messages: 44, journal_entries: 144, locks: 68 });
    assert_eq!(with_ballots, Cost { messages: 34, journal_entries: 96, locks: 60 });

    // These depend on the standard library too, so they have a margin of a tenth.
    assert!(plain_allocations <= 97, "{plain_allocations}");
    assert!(allocations <= 1_250, "{allocations}");
}

/// Encodes a register message that pulls a slot.
fn pull(slot: u16) -> Vec<u8> {
    postcard::to_stdvec(&RegisterBody::Pull(Slot(slot))).unwrap()
}

/// Returns the inputs that result when node 2 sends these encoded messages in one bundle.
fn bundle(node: &Node<&FakePorts>, messages: &[Vec<u8>]) -> Batch {
    let body = Body::tagged(MessageTag::RegisterBundle, &messages);
    let mut batch = node.batch();
    node.message(&mut batch, NodeId(2), Message { epoch: node.epoch(), body });
    batch
}

#[test]
fn bundle_with_a_malformed_message_is_rejected_whole() {
    let ports = FakePorts::default();
    let node = start(1, &ports);
    assert_eq!(bundle(&node, &[pull(1), pull(2)]).len(), 2);

    let malformed = vec![99];
    assert_eq!(bundle(&node, &[pull(1), malformed, pull(2)]).len(), 0);
}

#[test]
fn held_message_joins_no_bundle_of_an_earlier_step() {
    let ports = FakePorts::default();
    let node = start(1, &ports);
    let mut outbox = Outbox::default();
    node.run(&mut bundle(&node, &[pull(1), pull(2)]), &mut outbox);
    let ready = outbox.messages.clone();
    assert_eq!(ready.len(), 1);

    // Encode a prepare, whose promise must wait for the journal. Each field fits in one byte.
    let prepare_tag = 2;
    let slot = 1;
    let epoch = node.epoch().0 as u8;
    let ballot_number = 5;
    let proposer = 2;
    let incarnation = 1;
    let prepare = vec![prepare_tag, slot, epoch, ballot_number, proposer, incarnation];

    ports.durable.set(ports.entries.borrow().len() as u64);
    node.run(&mut bundle(&node, &[prepare]), &mut outbox);
    assert_eq!(outbox.messages, ready);

    ports.messages.take();
    ports.durable.set(u64::MAX);
    node.durable();
    assert_eq!(ports.messages.borrow().len(), 1, "the promise leaves after the fsync");
}

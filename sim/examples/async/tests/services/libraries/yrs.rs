//! A text of yrs on each node. The network reorders the updates and loses none, so the texts must converge.

use std::{collections::BTreeMap, time::Duration};

use harness::{
    FaultName, Input, Io, Node, NodeId, Sim,
    specs::{Counter, CounterRequest},
};
use yrs::{
    Doc, GetString as _, ReadTxn as _, Text as _, TextRef, Transact as _, Update,
    updates::decoder::Decode as _,
};

use crate::{minimal_failure, requests};

/// Makes a node hold each update back until it has applied all that the author had applied.
const CAUSAL_DELIVERY: &str = "causal delivery";

/// A document with one text.
struct Document {
    doc: Doc,
    text: TextRef,
}

impl Document {
    fn new(client: u64) -> Self {
        let doc = Doc::with_client_id(client);
        let text = doc.get_or_insert_text("text");
        Self { doc, text }
    }

    /// Inserts at position 0, and returns the update for the other documents.
    fn prepend(&self, chunk: &str) -> Vec<u8> {
        let mut transaction = self.doc.transact_mut();
        self.text.insert(&mut transaction, 0, chunk);
        transaction.encode_update_v1()
    }

    fn apply(&self, update: &[u8]) {
        self.doc.transact_mut().apply_update(Update::decode_v1(update).unwrap()).unwrap();
    }

    fn contents(&self) -> String {
        self.text.get_string(&self.doc.transact())
    }

    fn has_pending_update(&self) -> bool {
        self.doc.transact().has_missing_updates()
    }
}

/// The number of each node's updates that a node has handed to yrs.
type VersionVector = BTreeMap<NodeId, u64>;

#[derive(Clone, Debug)]
struct Edit {
    author: NodeId,
    /// What the author had applied before this edit.
    dependencies: VersionVector,
    update: Vec<u8>,
}

/// Serves `Increment` by inserting a letter, and answers with the length of the text.
struct Replica {
    document: Document,
    applied: VersionVector,
    /// The edits that causal delivery holds back.
    inbox: Vec<Edit>,
    delivers_causally: bool,
}

impl Replica {
    fn edit(&mut self, io: &mut Io<Self>) {
        // The letter names the author, so that texts in different orders differ.
        let author = io.id();
        let letter = char::from(b'a' + author as u8 - 1);
        let update = self.document.prepend(&letter.to_string());

        io.broadcast(Edit { author, dependencies: self.applied.clone(), update });
        *self.applied.entry(author).or_default() += 1;
    }

    fn receive(&mut self, edit: Edit, io: &mut Io<Self>) {
        io.sometimes("an update overtakes one that it depends on", !self.is_causally_ready(&edit));
        self.inbox.push(edit);

        while let Some(index) = self.inbox.iter().position(|edit| self.can_deliver(edit)) {
            let edit = self.inbox.remove(index);
            self.document.apply(&edit.update);
            *self.applied.entry(edit.author).or_default() += 1;
        }
    }

    fn can_deliver(&self, edit: &Edit) -> bool {
        !self.delivers_causally || self.is_causally_ready(edit)
    }

    fn is_causally_ready(&self, edit: &Edit) -> bool {
        edit.dependencies.iter().all(|(node, count)| self.applied.get(node) >= Some(count))
    }
}

impl Node for Replica {
    type Message = Edit;
    type Record = ();
    type Spec = Counter;

    fn start(io: &mut Io<Self>, _: Vec<()>) -> Self {
        Self {
            document: Document::new(io.id().into()),
            applied: VersionVector::new(),
            inbox: Vec::new(),
            delivers_causally: io.has_flag(CAUSAL_DELIVERY),
        }
    }

    fn step(&mut self, input: Input<Self>, io: &mut Io<Self>) {
        match input {
            Input::Request(id, request) => {
                if request == CounterRequest::Increment {
                    self.edit(io);
                }
                io.reply(id, self.document.contents().len() as u64);
            }
            // A broadcast also reaches its sender, which has applied the edit already.
            Input::Message(from, edit) if from != io.id() => self.receive(edit, io),
            _ => {}
        }
    }

    fn status(&self) -> Option<String> {
        let pending =
            if self.document.has_pending_update() { ", an update is pending" } else { "" };
        Some(format!("{:?}{pending}", self.document.contents()))
    }
}

fn sim() -> Sim<Replica> {
    // Each update is sent once and kept in memory, so only the faults that delay messages stay on.
    let sim = Sim::<Replica>::new()
        .without_crashes()
        .without(FaultName::Partition)
        .without(FaultName::OneWay)
        .without(FaultName::Flapping)
        .message_loss(false)
        .message_duplication(false)
        .aimed_runs(0);

    sim.requests(30)
        .duration(Duration::from_millis(500))
        .linearizability_budget(None)
        .converges(|node| node.document.contents())
}

#[test]
fn reordered_updates_leave_replicas_diverged() {
    let failure = minimal_failure(sim().seeds(2_000));

    assert_eq!(failure.violation.property, "convergence", "{failure}");
    assert!(requests(&failure) <= 5, "{failure}");
    let story = failure.story.as_ref().expect("the failure has a story");
    let is_stuck = |line: &str| line.contains("final state") && line.contains("pending");
    assert!(story.lines().any(is_stuck), "{failure}");
}

#[test]
fn causal_delivery_converges() {
    sim().flag(CAUSAL_DELIVERY).check();
}

/// The bug without the harness.
#[test]
fn pending_update_is_not_retried_when_its_dependencies_arrive() {
    let first = Document::new(1);
    let second = Document::new(2);
    let a = first.prepend("a");
    let b = first.prepend("b");
    second.apply(&a);
    second.apply(&b);
    let c = second.prepend("c");
    first.apply(&c);
    let d = first.prepend("d");

    let replica_after = |updates: [&[u8]; 4]| {
        let replica = Document::new(3);
        for update in updates {
            replica.apply(update);
        }
        replica
    };
    let ordered = replica_after([&a, &b, &c, &d]);
    let reversed = replica_after([&d, &c, &b, &a]);
    let stuck = replica_after([&d, &c, &a, &b]);

    assert_eq!(ordered.contents(), "dcba");
    assert_eq!(reversed.contents(), "dcba");
    assert_eq!(stuck.contents(), "ba");
    assert!(stuck.has_pending_update());

    // Nothing is lost: a second copy of c releases d too.
    stuck.apply(&c);
    assert_eq!(stuck.contents(), "dcba");
}

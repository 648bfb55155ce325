//! What nodes do, remembered: a node in one state to which one thing happens always does the same. In most steps of a
//! model it has done so before, while other nodes were in other states.

use std::{
    hash::{DefaultHasher, Hash, Hasher},
    ops::Deref,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use kv::{
    core::{
        env::{Reply, Request},
        record::{Record, Version},
        types::{RequestId, Value},
    },
    node::Alarm,
};
use rustc_hash::FxHashMap;
use stateright::semantics::{
    ConsistencyTester as _, LinearizabilityTester,
    register::{Register, RegisterOp, RegisterRet},
};

use super::{
    envelope::{Envelope, Hashed},
    setup::KEY,
};
use crate::actor::State;

/// Parts of the memory, each with a lock of its own.
const PARTS: usize = 64;

/// The state of a node, with what it holds of the key.
#[derive(Clone, Debug)]
pub struct NodeState {
    pub(super) state: State,
    /// What it holds.
    pub record: Option<Record>,
}

impl NodeState {
    pub(super) fn new(state: State) -> Self {
        let record = state.shard.record(KEY);
        Self { state, record }
    }

    /// The version that it holds.
    pub fn version(&self) -> Option<Version> {
        self.record.as_ref().map(|record| record.version)
    }
}

impl Deref for NodeState {
    type Target = State;

    fn deref(&self) -> &State {
        &self.state
    }
}

impl PartialEq for NodeState {
    fn eq(&self, other: &Self) -> bool {
        self.state == other.state
    }
}

impl Hash for NodeState {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.state.hash(hasher);
    }
}

/// Something that happens to a node.
#[derive(Debug, Hash)]
pub(super) enum Happening<'a> {
    /// A client asks.
    Asked(RequestId, &'a Request),
    /// A message arrives.
    Arrives(&'a Hashed<Envelope>),
    /// A timer fires.
    Fires(Alarm),
    /// It crashes, and starts again from its journal.
    Crashes,
    /// The same, and its disk did not have all of it yet.
    LosesPower,
    /// It learns of this ring of the setup's list.
    Learns(usize),
    /// Somebody asks it for this change of the setup's list.
    Changes(usize),
}

/// What a node does then.
pub(super) struct Reaction {
    /// Its state afterwards. None: one of the core's invariants does not hold.
    pub(super) after: Option<Hashed<NodeState>>,
    /// What others notice of it.
    pub(super) effects: Vec<Effect>,
    /// It says nothing, and waits for nothing.
    pub(super) is_silent: bool,
    /// Its state is as before; or at least its shard's.
    pub(super) is_same: bool,
    pub(super) is_same_shard: bool,
    /// It holds an older version of the key, or none any more, though no tombstone of it was collected.
    pub(super) goes_back: bool,
}

/// What others notice.
pub(super) enum Effect {
    /// It sends a message.
    Sends(Hashed<Envelope>),
    /// It answers a client.
    Answers(RequestId, Reply),
    /// It arms a timer.
    Arms(Alarm),
}

/// What judges the history of the clients. An operation is named by its client and its number.
pub(super) type Tester = LinearizabilityTester<(usize, usize), Register<Option<Value>>>;

/// What is added to a history.
#[derive(Hash)]
pub(super) enum Told {
    /// An operation begins.
    Invoked(RegisterOp<Option<Value>>),
    /// It ends.
    Returned(RegisterRet<Option<Value>>),
}

/// What was found out so far.
#[derive(Default)]
pub(super) struct Reactions(Vec<Mutex<Part>>);

/// A part of it.
#[derive(Default)]
pub(super) struct Part {
    /// By the hashes of a state and of what happens.
    pub(super) reactions: FxHashMap<(u64, u64), Arc<Reaction>>,
    /// By their hashes: equal states are one.
    states: FxHashMap<u64, Hashed<NodeState>>,
    /// By the hashes of a history and of what is added to it: the longer history, and whether it is linearizable.
    histories: FxHashMap<(u64, u64), (Hashed<Tester>, bool)>,
}

impl Reactions {
    pub(super) fn new() -> Self {
        Self((0..PARTS).map(|_| Mutex::default()).collect())
    }

    /// What is known of a state, by its hash.
    pub(super) fn part(&self, hash: u64) -> MutexGuard<'_, Part> {
        let place = usize::try_from(hash % PARTS as u64).expect("there are few");
        self.0[place].lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A history with something added, and whether it is linearizable. There are far fewer histories than states.
    pub(super) fn tell(
        &self,
        before: &Hashed<Tester>,
        op: (usize, usize),
        told: &Told,
    ) -> (Hashed<Tester>, bool) {
        let mut hasher = DefaultHasher::new();
        (op, told).hash(&mut hasher);
        let key = (before.fingerprint(), hasher.finish());
        let judge = || {
            let mut tester = (**before).clone();
            match told {
                Told::Invoked(what) => tester.on_invoke(op, what.clone()),
                Told::Returned(answer) => tester.on_return(op, answer.clone()),
            }
            .expect("a client asks one thing at a time, and is answered once");
            let is_consistent = tester.is_consistent();
            (Hashed::new(tester), is_consistent)
        };
        self.part(key.0).histories.entry(key).or_insert_with(judge).clone()
    }

    /// The same state as others have it.
    pub(super) fn share(&self, state: Hashed<NodeState>) -> Hashed<NodeState> {
        let hash = state.fingerprint();
        self.part(hash).states.entry(hash).or_insert(state).clone()
    }
}

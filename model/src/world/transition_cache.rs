//! The cache of node transitions. A node's reaction depends only on its state and the stimulus, and most steps of a
//! model repeat a pair that was already seen with the other nodes in different states.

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

/// The number of cache partitions, each with its own lock.
const PARTS: usize = 64;

/// The state of a node, with its record of the key cached.
#[derive(Clone, Debug)]
pub struct NodeState {
    pub(super) state: State,
    /// The node's record of the key.
    pub record: Option<Record>,
}

impl NodeState {
    pub(super) fn new(state: State) -> Self {
        let record = state.shard.record(KEY);
        Self { state, record }
    }

    /// Returns the node's version of the key.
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

/// A stimulus: an event to which a node reacts.
#[derive(Debug, Hash)]
pub(super) enum Happening<'a> {
    /// A client submits a request.
    Asked(RequestId, &'a Request),
    /// A message arrives.
    Arrives(&'a Hashed<Envelope>),
    /// A timer fires.
    Fires(Alarm),
    /// The node crashes and restarts from its journal.
    Crashes,
    /// The node crashes and restarts without its unsynced records.
    LosesPower,
    /// The node learns of the setup's ring with this index.
    Learns(usize),
    /// An operator requests the setup's change with this index.
    Changes(usize),
}

/// A node's reaction to a stimulus.
pub(super) struct Reaction {
    /// The next state, or `None` if one of the core's invariants failed.
    pub(super) after: Option<Hashed<NodeState>>,
    /// The externally visible effects.
    pub(super) effects: Vec<Effect>,
    /// Whether the node sent nothing and armed no timer.
    pub(super) is_silent: bool,
    /// Whether the node's state is unchanged, and whether its shard's is.
    pub(super) is_same: bool,
    pub(super) is_same_shard: bool,
    /// Whether the key's version decreased, or its record vanished without a purge.
    pub(super) goes_back: bool,
}

/// An externally visible effect of a step.
pub(super) enum Effect {
    /// The node sends a message.
    Sends(Hashed<Envelope>),
    /// The node replies to a client.
    Answers(RequestId, Reply),
    /// The node arms a timer.
    Arms(Alarm),
}

/// The checker of client histories. An operation is identified by its client and sequence number.
pub(super) type Tester = LinearizabilityTester<(usize, usize), Register<Option<Value>>>;

/// An event in a client history.
#[derive(Hash)]
pub(super) enum Told {
    /// An operation begins.
    Invoked(RegisterOp<Option<Value>>),
    /// An operation completes.
    Returned(RegisterRet<Option<Value>>),
}

/// The cache, partitioned by hash.
#[derive(Default)]
pub(super) struct Reactions(Vec<Mutex<Part>>);

/// One partition of the cache.
#[derive(Default)]
pub(super) struct Part {
    /// Reactions, keyed by the hashes of the state and the stimulus.
    pub(super) reactions: FxHashMap<(u64, u64), Arc<Reaction>>,
    /// Interned states, keyed by hash.
    states: FxHashMap<u64, Hashed<NodeState>>,
    /// Extended histories and whether they are linearizable, keyed by the hashes of the history and the new event.
    histories: FxHashMap<(u64, u64), (Hashed<Tester>, bool)>,
}

impl Reactions {
    pub(super) fn new() -> Self {
        Self((0..PARTS).map(|_| Mutex::default()).collect())
    }

    /// Locks the partition for a hash.
    pub(super) fn part(&self, hash: u64) -> MutexGuard<'_, Part> {
        let place = usize::try_from(hash % PARTS as u64).expect("a partition index fits in usize");
        self.0[place].lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a history extended by an event, and whether it is linearizable. The result is cached, since there are
    /// far fewer histories than states.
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
            .expect("each operation is invoked once and returns at most once");
            let is_consistent = tester.is_consistent();
            (Hashed::new(tester), is_consistent)
        };
        self.part(key.0).histories.entry(key).or_insert_with(judge).clone()
    }

    /// Interns a state, so that equal states share one allocation.
    pub(super) fn share(&self, state: Hashed<NodeState>) -> Hashed<NodeState> {
        let hash = state.fingerprint();
        self.part(hash).states.entry(hash).or_insert(state).clone()
    }
}

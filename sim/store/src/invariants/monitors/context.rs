//! What a monitor knows about a step, and the quorum arithmetic that the monitors share.
//!
//! A *step* is one run of a node on its inputs. A *shadow* is the history of a node's state, rebuilt from its
//! journal.

use std::{ops::Deref, sync::Arc};

use kv::{
    core::{
        record::Version,
        ring::{NodeSet, Ring},
        time::Timestamp,
        types::{Epoch, Key, NodeId, Slot},
    },
    node::config::NodeConfig,
};
use rustc_hash::FxHashMap;

use super::shadow::Shadow;
use crate::invariants::{ring_history::Rings, rounds::Rounds};

/// A monitor's finding.
pub(in crate::invariants) struct BrokenRule {
    /// The rule's name in `../README.md`.
    pub rule: &'static str,
    /// A description of the node's offending action.
    pub detail: String,
}

pub(in crate::invariants) type Checked = Result<(), BrokenRule>;

/// Returns a broken rule from the function, unless a condition holds.
macro_rules! require {
    ($holds:expr, $rule:literal, $($detail:tt)+) => {
        let holds: bool = $holds;
        if !holds {
            let detail = format!($($detail)+);
            return Err($crate::invariants::monitors::context::BrokenRule { rule: $rule, detail });
        }
    };
}
pub(super) use require;

/// The node that takes a step.
#[derive(Clone, Copy)]
pub(in crate::invariants) struct Step<'a> {
    pub me: NodeId,
    /// Its wall clock.
    pub now: Timestamp,
    /// The latest hybrid time that it may have. That is its wall clock, unless some clock has been set back.
    pub latest_time: Timestamp,
    /// The simulated time.
    pub at_us: u64,
    pub config: &'a NodeConfig,
    /// The rings that are durable on any node.
    pub rings: &'a Rings,
    /// The requests that this node has sent to its peers, and their responses.
    pub rounds: &'a Rounds,
}

/// A step, with the journals of all nodes.
#[derive(Clone, Copy)]
pub(in crate::invariants) struct Context<'a> {
    step: Step<'a>,
    /// The shadow of the node that takes the step.
    pub(super) own: &'a Shadow,
    shadows: &'a FxHashMap<NodeId, Shadow>,
}

impl<'a> Deref for Context<'a> {
    type Target = Step<'a>;

    fn deref(&self) -> &Step<'a> {
        &self.step
    }
}

impl<'a> Context<'a> {
    pub(super) fn new(step: Step<'a>, shadows: &'a FxHashMap<NodeId, Shadow>) -> Self {
        Self { step, own: &shadows[&step.me], shadows }
    }

    pub(super) fn slot_of(&self, key: &Key) -> Slot {
        self.rings.last().slot_of(key.as_bytes())
    }

    /// Iterates over the rings from an epoch on.
    pub(super) fn rings_from(&self, first: Epoch) -> impl Iterator<Item = &Ring> {
        let epochs = first.0..=self.rings.last().epoch().0;
        epochs.filter_map(|epoch| self.rings.at(Epoch(epoch))).map(Arc::as_ref)
    }

    /// Returns whether any node has ever journaled a version of a key that satisfies a predicate.
    pub(super) fn any_version(&self, key: &Key, predicate: impl Fn(Version) -> bool) -> bool {
        for shadow in self.shadows.values() {
            // Reading up to the last appended entry includes those that are not durable yet.
            let history = shadow.versions.durable(key, shadow.appended);
            if history.flatten().any(|version| predicate(*version)) {
                return true;
            }
        }
        false
    }

    /// Returns whether a version, or something that supersedes it, is durable on a quorum of this ring or a later one.
    pub(super) fn is_replicated(&self, epoch: Epoch, key: &Key, version: Version) -> bool {
        let slot = self.slot_of(key);
        let has = |node| self.shadows.get(&node).is_some_and(|it| it.covers(slot, key, version));
        self.rings_from(epoch).any(|ring| is_quorum(ring, slot, has))
    }
}

/// Returns whether the nodes that `counts` selects are a majority of a slot's old replicas, and of its new ones.
pub(super) fn is_quorum(ring: &Ring, slot: Slot, counts: impl Fn(NodeId) -> bool) -> bool {
    let owners = ring.owners(slot);
    let has_majority = |set: NodeSet| {
        let votes = owners.members(set).filter(|id| counts(*id)).count();
        2 * votes > set.len()
    };
    has_majority(owners.old()) && has_majority(owners.new_set())
}

/// Returns the proposals on which a Paxos proposer may build: each that is the highest in some quorum of its promises.
///
/// A promise is an acceptor with the id of the proposal that it had accepted, if any. `None` in the result means that a
/// whole quorum had accepted nothing. `is_quorum` decides whether the nodes that a predicate selects form a quorum.
pub(super) fn adoptable<R: Copy + Ord>(
    promises: &[(NodeId, Option<R>)],
    is_quorum: impl Fn(&dyn Fn(NodeId) -> bool) -> bool,
) -> Vec<Option<R>> {
    let mut proposals = Vec::new();
    for &(_, candidate) in promises {
        // A candidate is the highest in a quorum if the acceptors that report nothing higher form one.
        let reports_no_higher = |node: NodeId| {
            promises.iter().any(|&(from, accepted)| from == node && accepted <= candidate)
        };
        if is_quorum(&reports_no_higher) {
            proposals.push(candidate);
        }
    }
    proposals
}

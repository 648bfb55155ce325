//! Acceptor invariant: a node keeps the promises that it has sent in Paxos, also across restarts.
//!
//! A broken promise does harm only if a rival's message arrives at the wrong moment, which is rare. So the check compares
//! each vote, and each journaled acceptor state, with the earlier votes of the same epoch.

use std::collections::BTreeMap;

use kv::core::types::Epoch;

use crate::adapter::exchange::{Ballots, Exchange};

/// The highest ballots in the votes of one node, by epoch.
#[derive(Default)]
pub(super) struct Votes {
    by_epoch: BTreeMap<Epoch, Ballots>,
}

impl Votes {
    /// Follows an exchange. Returns a description if it violates the invariant.
    pub(super) fn check(&mut self, exchange: &Exchange) -> Option<String> {
        let Exchange::Acceptor { epoch, ballots, is_vote } = *exchange else { return None };
        let voted = self.by_epoch.entry(epoch).or_default();

        let keeps_promise = ballots.promised >= ballots.accepted.max(voted.promised);
        let keeps_vote = ballots.accepted >= voted.accepted;
        if !keeps_promise || !keeps_vote {
            return Some(format!("has {ballots:?} at {epoch}, after votes with {voted:?}"));
        }

        // Only what the node has sent binds it: a crash may undo a journaled state.
        if is_vote {
            *voted = ballots;
        }
        None
    }
}

//! The rule that bounds the memory of registers: a proposer drops the replies to a batch within seconds, by the simulated
//! time, whatever the clocks have read.

use std::collections::BTreeMap;

use kv::core::{
    time::Timestamp,
    types::{NodeId, Slot},
};

use super::contents::batch_lifetime_us;
use crate::invariants::monitors::{
    context::{Checked, Context, require},
    register_format::{Contents, Process},
};

/// A batch id may be ahead of the proposer's time by a batch's lifetime, and that time may run slow.
const MAX_LIFETIMES: u64 = 3;
/// A wall clock whose offset changes by more than this has been set.
const MAX_OFFSET_CHANGE_US: u64 = 1_000_000;

/// A batch in a register, as one proposer has seen it.
type Entry = (NodeId, Slot, Process, Timestamp);

/// The first round in which a proposer has kept a batch.
#[derive(Clone, Copy)]
struct FirstRound {
    at_us: u64,
    /// Its wall clock minus the simulated time.
    offset_us: u64,
}

/// The batches that the running proposers have kept.
#[derive(Default)]
pub(super) struct Retention {
    first_rounds: BTreeMap<Entry, FirstRound>,
}

impl Retention {
    pub(super) fn restarted(&mut self, node: NodeId) {
        self.first_rounds.retain(|(proposer, ..), _| *proposer != node);
    }

    /// Checks a new proposal.
    pub(super) fn proposed(&mut self, cx: Context<'_>, slot: Slot, contents: &Contents) -> Checked {
        let this = FirstRound { at_us: cx.at_us, offset_us: cx.now.micros() - cx.at_us };

        for (coordinator, batch) in &contents.applied {
            let entry = (cx.me, slot, *coordinator, batch.id);
            let first = self.first_rounds.entry(entry).or_insert(this);
            if first.offset_us.abs_diff(this.offset_us) > MAX_OFFSET_CHANGE_US {
                *first = this;
            }

            let age_us = this.at_us - first.at_us;
            require!(
                age_us <= MAX_LIFETIMES * batch_lifetime_us(cx),
                "replies kept",
                "still keeps the batch {} in {slot:?} after {} ms",
                batch.id,
                age_us / 1_000
            );
        }
        Ok(())
    }
}

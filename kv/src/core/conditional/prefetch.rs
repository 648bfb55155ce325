//! Prefetching for the register machine.
//!
//! The registers and proposers of all slots do not fit in the CPU's cache, and a message follows several pointers to
//! reach those of its slot. Loading them for all inputs of a step first lets the cache misses overlap.

use std::hint::black_box;

use super::{contents::Contents, env::RegisterInput, message::RegisterBody, state::Registers};

impl Registers {
    /// Loads the state that these inputs will need into the CPU's cache.
    pub(crate) fn prefetch(&self, inputs: &[RegisterInput]) {
        if inputs.len() < 2 {
            return;
        }

        let mut sum = 0;
        for input in inputs {
            let RegisterInput::Message(_, message) = input else { continue };
            if let RegisterBody::Accept(slot, _) | RegisterBody::Submit(slot, _) = &message.body {
                let contents = self.registers.get(slot).and_then(|register| register.contents());
                sum ^= contents.map_or(0, touch);
                sum ^= self.occupied.get(slot).map_or(0, |since| since.0);
            }
            if let RegisterBody::Submit(slot, _) | RegisterBody::Accepted(slot, _) = &message.body
                && let Some(proposer) = self.proposers.get(slot)
            {
                sum ^= proposer.round.number ^ proposer.since.0 ^ proposer.chosen.len() as u64;
                sum ^= proposer.writes.first().map_or(0, |(_, write)| write.version.timestamp.0);
            }
        }
        black_box(sum);
    }
}

/// Reads a word from each allocation of typical contents.
fn touch(contents: &Contents) -> u64 {
    let pending = contents.pending.first().map_or(0, |(_, record)| record.version.timestamp.0);
    let applied = contents.applied.first().map_or(0, |(_, (id, _))| id.0);
    pending ^ applied
}

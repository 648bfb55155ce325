//! The rules of CASPaxos. A node's messages to itself are not visible, so its own promise or vote counts once it is durable.
//!
//! Each slot has a *register*. A coordinator submits a *batch* of conditional commands to a proposer, which runs
//! them in a *round*. The records that they write are *results*, and may be stored once a quorum has *chosen* the
//! round.

mod acceptor;
mod contents;
mod proposer;
mod retention;

use kv::core::{
    conditional::Command,
    env::Entry,
    message::{Body, KeyRequest, Message},
    record::Record,
    time::Timestamp,
    types::{Key, NodeId, Slot},
};
use sim_engine::low_level::monitor::{Agreement, Monotonic};

use self::{
    acceptor::Acceptors,
    proposer::{BatchId, Proposers},
};
use super::{
    context::{Checked, Context, require},
    register_format::{Process, Register, RegisterBody, is_result},
};

/// The monitor of all registers.
#[derive(Default)]
pub(super) struct Registers {
    acceptors: Acceptors,
    proposers: Proposers,
    /// The commands that were first submitted under each id.
    batches: Agreement<BatchId, Vec<Command>>,
    /// The highest batch id that each coordinator has used for a slot.
    batch_ids: Monotonic<(Slot, Process), Timestamp>,
    /// The results that a slot's only replica has computed without a round.
    direct: Vec<(Key, Record)>,
}

impl Registers {
    pub(super) fn restarted(&mut self, node: NodeId) {
        self.proposers.restarted(node);
    }

    /// Counts the node's votes again, because an fsync may have made its own durable.
    pub(super) fn synced(&mut self, cx: Context<'_>) -> Checked {
        self.proposers.count_votes(cx)
    }

    /// Records what the receiver of a register message learns.
    pub(super) fn received(&mut self, cx: Context<'_>, from: NodeId, message: &Message) -> Checked {
        match RegisterBody::of(message) {
            Some(RegisterBody::Promise { slot, ballot, accepted }) => {
                let accepted_round = accepted.map(|(round, _)| round);
                self.proposers.promised(cx, from, slot, ballot, accepted_round);
            }
            Some(RegisterBody::Accepted { slot, round }) => {
                self.proposers.voted(cx, from, slot, round)?
            }
            Some(RegisterBody::Submit { slot, coordinator, id, commands }) => {
                let keys = commands.into_iter().map(|command| command.key).collect();
                self.proposers.submitted(cx, BatchId { slot, coordinator, id }, keys);
            }
            Some(RegisterBody::Pulled(page)) => self.acceptors.pulled(cx, &page),
            _ => {}
        }
        Ok(())
    }

    /// Checks a register message, or a write that may carry a result.
    pub(super) fn sent(&mut self, cx: Context<'_>, message: &Message) -> Checked {
        if let Body::KeyRequest(KeyRequest::Write { key, record, .. }) = &message.body {
            require!(
                self.may_be_stored(key, record),
                "unchosen result",
                "sent {key:?} = {record}, which no round has chosen"
            );
        }

        let Some(body) = RegisterBody::of(message) else { return Ok(()) };
        let epoch = message.epoch;
        let is_enabled = cx.rings.at(epoch).is_none_or(|ring| ring.has_conditional_writes());
        require!(
            is_enabled,
            "premature feature",
            "sent a register message at {epoch}, which has no conditional writes"
        );
        acceptor::check_sent(cx, epoch, &body)?;

        match body {
            RegisterBody::Submit { slot, coordinator, id, commands } if !commands.is_empty() => {
                self.check_batch_id(BatchId { slot, coordinator, id }, commands)?;
                self.proposers.check_process(cx, coordinator)
            }
            RegisterBody::Prepare { ballot, .. } => {
                self.proposers.check_process(cx, ballot.proposer)
            }
            RegisterBody::Accept { slot, proposal } => self.proposers.proposed(cx, slot, proposal),
            RegisterBody::Answer { slot, coordinator, id, replies } => {
                self.proposers.check_answer(cx, BatchId { slot, coordinator, id }, &replies)
            }
            _ => Ok(()),
        }
    }

    /// Checks that an id stands for one batch, and that a coordinator's ids for a slot ascend.
    fn check_batch_id(&mut self, batch: BatchId, commands: Vec<Command>) -> Checked {
        let BatchId { slot, coordinator, id } = batch;
        let is_resent = self.batches.get(&batch).is_some();
        let is_unique = self.batches.observe(batch, commands).is_ok();
        // Only a new id is recorded as the coordinator's latest, and must be its highest.
        let is_ascending = is_resent || self.batch_ids.observe((slot, coordinator), id).is_ok();

        require!(
            is_unique && is_ascending,
            "reused batch id",
            "submitted a new batch for {slot:?} under the id {id}"
        );
        Ok(())
    }

    /// Checks a journal entry that stores a result or changes a register.
    pub(super) fn appended(&mut self, cx: Context<'_>, entry: &Entry) -> Checked {
        // An undecided result is legal only if the node has computed it as the slot's single replica.
        if let Entry::Record(key, record) = entry
            && !self.may_be_stored(key, record)
        {
            contents::check_direct(cx, key, record)?;
            self.direct.push((key.clone(), record.clone()));
        }

        let Some((slot, register)) = Register::of(entry) else { return Ok(()) };
        self.acceptors.check_change(cx, slot, &register)?;
        let Some(proposal) = register.accepted else { return Ok(()) };
        self.proposers.proposed(cx, slot, proposal)
    }

    /// Returns whether a record is a plain write, or a result that has been decided. It may have expired since.
    fn may_be_stored(&self, key: &Key, record: &Record) -> bool {
        if !is_result(record.version) {
            return true;
        }

        if let Some(chosen) = self.proposers.result(key, record.version)
            && is_copy_of(record, chosen)
        {
            return true;
        }
        self.direct.iter().rev().any(|(other, result)| other == key && is_copy_of(record, result))
    }
}

/// Returns whether a record is a result, or the tombstone that the result becomes when it expires.
fn is_copy_of(record: &Record, result: &Record) -> bool {
    if record == result {
        return true;
    }

    let end_of_time = Timestamp(u64::MAX);
    let expired = result.clone().at(end_of_time);
    *record == expired
}

//! A proposer's rules: it builds on what a quorum has promised or chosen, reads after that, and answers only once its round is
//! chosen and its results are on a majority.

use std::collections::{BTreeMap, BTreeSet};

use harness::low_level::monitor::Agreement;
use kv::core::{
    env::Reply,
    record::{Record, Version},
    time::Timestamp,
    types::{Key, NodeId, Slot},
};

use super::contents::check_extends;
use crate::invariants::monitors::{
    context::{Checked, Context, adoptable, is_quorum, require},
    register_format::{Ballot, Contents, Process, Proposal, Round},
};

type BatchId = (Process, Timestamp);

/// What the proposer of a ballot has received.
#[derive(Default)]
struct Promises {
    /// Each acceptor, with the round that it had accepted.
    received: Vec<(NodeId, Option<Round>)>,
    /// The number of rounds of reads and writes that the node had begun before it could have a quorum.
    reads_from: Option<usize>,
}

#[derive(Default)]
pub(super) struct Proposers {
    promises: BTreeMap<(Slot, Ballot), Promises>,
    proposals: Agreement<(Slot, Round), Contents>,
    /// Each proposer's latest round with the peers that have voted for it, until it is chosen.
    open: BTreeMap<(NodeId, Slot), (Round, Vec<NodeId>)>,
    chosen: BTreeSet<(Slot, Round)>,
    results: Agreement<(Key, Version), Record>,
    /// The processes that ballots and batches have named, and whether each is still running.
    processes: BTreeMap<Process, bool>,
    /// The keys of each batch that a proposer has received, and the number of rounds that it had begun by then.
    batches: BTreeMap<(NodeId, Slot, BatchId), (Vec<Key>, usize)>,
}

impl Proposers {
    pub(super) fn restarted(&mut self, node: NodeId) {
        self.batches.retain(|(proposer, ..), _| *proposer != node);
        for (process, is_running) in self.processes.iter_mut() {
            *is_running &= process.0 != node;
        }
    }

    /// Returns the result with this version, if a round has chosen it.
    pub(super) fn result(&self, key: &Key, version: Version) -> Option<&Record> {
        self.results.get(&(key.clone(), version))
    }

    /// Checks that a ballot or a batch names this start of the node.
    pub(super) fn check_process(&mut self, cx: Context<'_>, process: Process) -> Checked {
        let is_running = *self.processes.entry(process).or_insert(true);
        require!(is_running && process.0 == cx.me, "reused process id", "acts as {process:?}");
        Ok(())
    }

    pub(super) fn submitted(&mut self, cx: Context<'_>, slot: Slot, id: BatchId, keys: Vec<Key>) {
        self.batches.entry((cx.me, slot, id)).or_insert((keys, cx.rounds.begun()));
    }

    pub(super) fn promised(
        &mut self,
        cx: Context<'_>,
        from: NodeId,
        (slot, ballot): (Slot, Ballot),
        accepted: Option<Round>,
    ) {
        let Promises { received, reads_from } = self.promises.entry((slot, ballot)).or_default();
        received.push((from, accepted));
        let counts = |node| node == cx.me || received.iter().any(|(from, _)| *from == node);
        if cx.rings.at(ballot.epoch).is_some_and(|ring| is_quorum(ring, slot, counts)) {
            reads_from.get_or_insert(cx.rounds.begun());
        }
    }

    pub(super) fn voted(
        &mut self,
        cx: Context<'_>,
        from: NodeId,
        slot: Slot,
        round: Round,
    ) -> Checked {
        if let Some((_, voters)) =
            self.open.get_mut(&(cx.me, slot)).filter(|(open, _)| *open == round)
        {
            voters.push(from);
        }
        self.count_votes(cx)
    }

    /// Marks this node's rounds that have a quorum as chosen.
    pub(super) fn count_votes(&mut self, cx: Context<'_>) -> Checked {
        let is_chosen = |(_, slot): &(NodeId, Slot), (round, voters): &mut (Round, Vec<NodeId>)| {
            let has_voted = || {
                cx.own.registers.durable(slot, cx.own.durable).any(|it| it.round() == Some(*round))
            };
            let counts = |node| voters.contains(&node) || node == cx.me && has_voted();
            cx.rings.at(round.ballot.epoch).is_some_and(|ring| is_quorum(ring, *slot, counts))
        };
        for ((_, slot), (round, _)) in
            self.open.extract_if((cx.me, Slot(0))..=(cx.me, Slot(u16::MAX)), is_chosen)
        {
            self.chosen.insert((slot, round));
            for (key, record) in
                self.proposals.get(&(slot, round)).iter().flat_map(|it| &it.pending)
            {
                let other =
                    self.results.observe((key.clone(), record.version), record.clone()).err();
                require!(
                    other.is_none(),
                    "two successors",
                    "had {key:?} = {record} chosen, but another round has chosen {other:?}"
                );
            }
        }
        Ok(())
    }

    /// Checks a proposal that is sent or journaled. Its proposer is the first to do either.
    pub(super) fn proposed(
        &mut self,
        cx: Context<'_>,
        slot: Slot,
        (round, contents): Proposal,
    ) -> Checked {
        if self.proposals.get(&(slot, round)).is_none() {
            self.check_process(cx, round.ballot.proposer)?;
            self.check_proposal(cx, slot, round, &contents)?;
            self.open.insert((cx.me, slot), (round, Vec::new()));
        }
        let is_same = self.proposals.observe((slot, round), contents).is_ok();
        require!(is_same, "two proposals", "has other contents for {round:?} of {slot:?}");
        Ok(())
    }

    fn check_proposal(
        &mut self,
        cx: Context<'_>,
        slot: Slot,
        round: Round,
        contents: &Contents,
    ) -> Checked {
        let Round { ballot, number } = round;
        let Some(ring) = cx.rings.at(ballot.epoch) else { return Ok(()) };
        let promises = self.promises.entry((slot, ballot)).or_default();
        let previous = Round { ballot, number: number.saturating_sub(1) };
        let bases = if self.proposals.get(&(slot, previous)).is_some() {
            Vec::from_iter(self.chosen.contains(&(slot, previous)).then_some(Some(previous)))
        } else {
            let own = cx
                .own
                .registers
                .durable(&slot, cx.own.durable)
                .filter(|it| it.promised == Some(ballot));
            promises.received.extend(own.map(|it| (cx.me, it.round())));
            adoptable(&promises.received, |counts| is_quorum(ring, slot, counts))
        };
        let empty = Contents::default();
        let check = |base: Option<Round>| {
            let base = base.and_then(|base| self.proposals.get(&(slot, base))).unwrap_or(&empty);
            check_extends(cx, ballot.epoch, base, contents)?;
            let results =
                contents.pending.iter().filter(|(key, it)| base.pending.get(*key) != Some(it));
            let batches = (contents.applied.iter())
                .filter(|(from, (id, _))| base.applied.get(*from).is_none_or(|(old, _)| old != id))
                .filter_map(|(from, (id, _))| self.batches.get(&(cx.me, slot, (*from, *id))))
                .flat_map(|(keys, arrival)| keys.iter().map(|key| (key, *arrival)));
            for (key, arrival) in results.map(|(key, _)| (key, 0)).chain(batches) {
                let since = (ballot.epoch, promises.reads_from.unwrap_or(0).max(arrival));
                require!(
                    cx.rounds.has_read(cx.me, cx.rings, key, since),
                    "unread key",
                    "ran a command on {key:?} without a quorum read after its promises and the command's arrival"
                );
            }
            Ok(())
        };
        let unjustified = || {
            Err((
                "unsafe proposal",
                format!(
                    "proposed {round:?} of {slot:?} without a quorum of promises, or of votes for the round before"
                ),
            ))
        };
        bases.into_iter().map(check).reduce(Result::or).unwrap_or_else(unjustified)
    }

    pub(super) fn check_answer(
        &self,
        cx: Context<'_>,
        slot: Slot,
        (coordinator, id): BatchId,
        replies: &[Reply],
    ) -> Checked {
        let mut own = self
            .chosen
            .iter()
            .rev()
            .filter(|(of, round)| *of == slot && round.ballot.proposer.0 == cx.me);
        let is_justified = own.any(|chosen| {
            let Contents { applied, pending, .. } =
                self.proposals.get(chosen).expect("it was proposed");
            applied.get(&coordinator).is_some_and(|(ran, kept)| {
                *ran == id && kept.as_ref().is_none_or(|kept| kept == replies)
            }) && pending
                .iter()
                .all(|(key, it)| cx.is_replicated(chosen.1.ballot.epoch, key, it.version))
        });
        require!(
            is_justified,
            "premature answer",
            "answered the batch {id} of {} without a chosen round whose results are on a majority",
            coordinator.0
        );
        Ok(())
    }
}

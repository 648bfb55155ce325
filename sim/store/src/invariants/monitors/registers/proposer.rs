//! A proposer's rules: it builds on what a quorum has promised or chosen, reads after that, and answers only once its round is
//! chosen and its results are on a majority.
//!
//! A proposer gathers promises for a *ballot*, and then proposes a slot's contents in numbered *rounds*. A round
//! runs *batches* of commands, whose records are its *results*. It is *chosen* once a quorum has voted for it.
//!
//! `cx.rounds` is about another kind of round: the node's plain reads and writes. Their count, `cx.rounds.begun()`,
//! serves as a clock here, to decide whether a read began after some event.

use std::collections::{BTreeMap, BTreeSet};

use kv::core::{
    env::Reply,
    record::{Record, Version},
    ring::Ring,
    time::Timestamp,
    types::{Key, NodeId, Slot},
};
use sim_engine::low_level::monitor::Agreement;

use super::{contents::check_extends, retention::Retention};
use crate::invariants::{
    monitors::{
        context::{BrokenRule, Checked, Context, adoptable, is_quorum, require},
        register_format::{Ballot, Contents, Process, Proposal, Round},
    },
    rounds::Since,
};

/// The cluster-wide identity of a batch.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct BatchId {
    pub slot: Slot,
    pub coordinator: Process,
    pub id: Timestamp,
}

/// A batch that a proposer has received.
struct ReceivedBatch {
    keys: Vec<Key>,
    /// The number of rounds of reads and writes that the proposer had begun by then.
    arrival: usize,
}

/// A round that is not chosen yet.
struct OpenRound {
    round: Round,
    /// The peers that have voted for it.
    voters: Vec<NodeId>,
}

impl OpenRound {
    /// Returns whether a quorum has voted. The proposer's own vote counts once it is durable.
    fn is_chosen(&self, cx: Context<'_>, slot: Slot) -> bool {
        let has_voted = || {
            let mut states = cx.own.registers.durable(&slot, cx.own.durable);
            states.any(|state| state.round() == Some(self.round))
        };
        let counts = |node| self.voters.contains(&node) || (node == cx.me && has_voted());
        cx.rings.at(self.round.ballot.epoch).is_some_and(|ring| is_quorum(ring, slot, counts))
    }
}

/// What the proposer of a ballot has received.
#[derive(Default)]
struct Promises {
    /// Each acceptor, with the round that it had accepted.
    received: Vec<(NodeId, Option<Round>)>,
    /// The number of rounds of reads and writes that the node had begun before it could have a quorum.
    reads_from: Option<usize>,
}

/// The monitor of all proposers.
#[derive(Default)]
pub(super) struct Proposers {
    promises: BTreeMap<(Slot, Ballot), Promises>,
    /// The contents with which each round was first proposed.
    proposals: Agreement<(Slot, Round), Contents>,
    /// Each proposer's latest round, until it is chosen.
    open: BTreeMap<(NodeId, Slot), OpenRound>,
    chosen: BTreeSet<(Slot, Round)>,
    /// The results of the chosen rounds. A version of a key may have only one.
    results: Agreement<(Key, Version), Record>,
    /// The processes that ballots and batches have named, and whether each is still running.
    processes: BTreeMap<Process, bool>,
    /// The batches that each proposer has received since its start.
    batches: BTreeMap<(NodeId, BatchId), ReceivedBatch>,
    retention: Retention,
}

impl Proposers {
    /// Ends a node's earlier processes, and drops the batches that they had received.
    pub(super) fn restarted(&mut self, node: NodeId) {
        self.batches.retain(|(proposer, _), _| *proposer != node);
        self.retention.restarted(node);
        for ((other, _), is_running) in &mut self.processes {
            if *other == node {
                *is_running = false;
            }
        }
    }

    /// Returns the result with this version, if a round has chosen it.
    pub(super) fn result(&self, key: &Key, version: Version) -> Option<&Record> {
        self.results.get(&(key.clone(), version))
    }

    /// Checks that a ballot or a batch names this start of the node.
    pub(super) fn check_process(&mut self, cx: Context<'_>, process: Process) -> Checked {
        let is_running = *self.processes.entry(process).or_insert(true);
        let (node, _) = process;
        require!(is_running && node == cx.me, "reused process id", "acts as {process:?}");
        Ok(())
    }

    /// Notes the arrival of a batch. A resend keeps the time of the first arrival.
    pub(super) fn submitted(&mut self, cx: Context<'_>, batch: BatchId, keys: Vec<Key>) {
        let arrival = cx.rounds.begun();
        self.batches.entry((cx.me, batch)).or_insert(ReceivedBatch { keys, arrival });
    }

    /// Records an acceptor's promise, with the round that it had accepted.
    pub(super) fn promised(
        &mut self,
        cx: Context<'_>,
        from: NodeId,
        slot: Slot,
        ballot: Ballot,
        accepted: Option<Round>,
    ) {
        let Promises { received, reads_from } = self.promises.entry((slot, ballot)).or_default();
        received.push((from, accepted));

        // Only reads that begin after a quorum has promised count. The proposer's own promise is assumed.
        let counts = |node| node == cx.me || received.iter().any(|(acceptor, _)| *acceptor == node);
        if cx.rings.at(ballot.epoch).is_some_and(|ring| is_quorum(ring, slot, counts)) {
            reads_from.get_or_insert(cx.rounds.begun());
        }
    }

    /// Records an acceptor's vote, if it is for the node's open round.
    pub(super) fn voted(
        &mut self,
        cx: Context<'_>,
        from: NodeId,
        slot: Slot,
        round: Round,
    ) -> Checked {
        if let Some(open) = self.open.get_mut(&(cx.me, slot))
            && open.round == round
        {
            open.voters.push(from);
        }
        self.count_votes(cx)
    }

    /// Marks this node's rounds that have a quorum as chosen.
    pub(super) fn count_votes(&mut self, cx: Context<'_>) -> Checked {
        // Open rounds are ordered by proposer and then by slot, so this range holds all of this node's.
        let own_rounds = (cx.me, Slot(0))..=(cx.me, Slot(u16::MAX));
        let chosen: Vec<_> =
            self.open.extract_if(own_rounds, |(_, slot), open| open.is_chosen(cx, *slot)).collect();

        for ((_proposer, slot), open) in chosen {
            self.chosen.insert((slot, open.round));
            self.check_results(slot, open.round)?;
        }
        Ok(())
    }

    /// Records the results of a chosen round. No other chosen round may have given a key's version a different record.
    fn check_results(&mut self, slot: Slot, round: Round) -> Checked {
        let Some(contents) = self.proposals.get(&(slot, round)) else { return Ok(()) };

        for (key, record) in &contents.pending {
            // `observe` fails with the earlier record of this version, if that differs.
            let key_version = (key.clone(), record.version);
            let conflicting = self.results.observe(key_version, record.clone()).err();
            require!(
                conflicting.is_none(),
                "two successors",
                "had {key:?} = {record} chosen, but another round has chosen {conflicting:?}"
            );
        }
        Ok(())
    }

    /// Checks a proposal that is sent or journaled. Its proposer is the first to do either.
    pub(super) fn proposed(&mut self, cx: Context<'_>, slot: Slot, proposal: Proposal) -> Checked {
        let (round, contents) = proposal;
        if self.proposals.get(&(slot, round)).is_none() {
            self.check_process(cx, round.ballot.proposer)?;
            self.check_proposal(cx, slot, round, &contents)?;
            self.retention.proposed(cx, slot, &contents)?;
            self.open.insert((cx.me, slot), OpenRound { round, voters: Vec::new() });
        }

        let is_same = self.proposals.observe((slot, round), contents).is_ok();
        require!(is_same, "two proposals", "has other contents for {round:?} of {slot:?}");
        Ok(())
    }

    /// Checks that a new proposal follows from at least one of the rounds on which it may build.
    fn check_proposal(
        &mut self,
        cx: Context<'_>,
        slot: Slot,
        round: Round,
        contents: &Contents,
    ) -> Checked {
        let Some(ring) = cx.rings.at(round.ballot.epoch) else { return Ok(()) };
        let bases = self.bases(cx, ring, slot, round);

        // The messages do not show which quorum of promises the proposer has used, so any base may justify
        // it.
        let empty = Contents::default();
        let mut is_justified = false;
        let mut last_failure = None;
        for base_round in bases {
            let proposed = base_round.and_then(|earlier| self.proposals.get(&(slot, earlier)));
            let base = proposed.unwrap_or(&empty);
            let checked = check_extends(cx, round.ballot.epoch, base, contents)
                .and_then(|()| self.check_reads(cx, slot, round.ballot, base, contents));
            match checked {
                Ok(()) => is_justified = true,
                Err(broken) => last_failure = Some(broken),
            }
        }

        if is_justified {
            return Ok(());
        }
        if let Some(broken) = last_failure {
            return Err(broken);
        }

        // There was no round to build on.
        let detail = format!(
            "proposed {round:?} of {slot:?} without a quorum of promises, or of votes for the round before"
        );
        Err(BrokenRule { rule: "unsafe proposal", detail })
    }

    /// Returns the rounds on which a round may build. `None` stands for an empty register.
    fn bases(
        &mut self,
        cx: Context<'_>,
        ring: &Ring,
        slot: Slot,
        round: Round,
    ) -> Vec<Option<Round>> {
        let Round { ballot, number } = round;
        let promises = self.promises.entry((slot, ballot)).or_default();

        // A ballot's later rounds each build on the one before, once that is chosen.
        let previous = Round { ballot, number: number.saturating_sub(1) };
        if self.proposals.get(&(slot, previous)).is_some() {
            let is_chosen = self.chosen.contains(&(slot, previous));
            return if is_chosen { vec![Some(previous)] } else { Vec::new() };
        }

        // Its first round builds on the promises. The proposer's own is only in its journal.
        for state in cx.own.registers.durable(&slot, cx.own.durable) {
            if state.promised == Some(ballot) {
                promises.received.push((cx.me, state.round()));
            }
        }
        adoptable(&promises.received, |counts| is_quorum(ring, slot, counts))
    }

    /// Checks that the proposer has read the keys of the results and batches that `next` adds to `base`.
    fn check_reads(
        &self,
        cx: Context<'_>,
        slot: Slot,
        ballot: Ballot,
        base: &Contents,
        next: &Contents,
    ) -> Checked {
        // A proposer that is a quorum by itself receives no promise, so all its reads count.
        let reads_from = self.promises[&(slot, ballot)].reads_from.unwrap_or(0);
        let check_read = |key: &Key, begun: usize| {
            require!(
                cx.rounds.has_read(cx.me, cx.rings, key, Since { epoch: ballot.epoch, begun }),
                "unread key",
                "ran a command on {key:?} without a quorum read after its promises and the command's arrival"
            );
            Ok(())
        };

        for (key, result) in &next.pending {
            if base.pending.get(key) != Some(result) {
                check_read(key, reads_from)?;
            }
        }

        // A new batch must also have read its keys after its arrival, even if it left no result.
        for (&coordinator, applied) in &next.applied {
            let is_new = base.applied.get(&coordinator).is_none_or(|old| old.id != applied.id);
            let batch = BatchId { slot, coordinator, id: applied.id };
            if is_new && let Some(received) = self.batches.get(&(cx.me, batch)) {
                for key in &received.keys {
                    check_read(key, reads_from.max(received.arrival))?;
                }
            }
        }
        Ok(())
    }

    /// Checks that a chosen round of this node has run the batch with these replies, and that its results are on a majority.
    pub(super) fn check_answer(
        &self,
        cx: Context<'_>,
        batch: BatchId,
        replies: &[Reply],
    ) -> Checked {
        let BatchId { slot, coordinator, id } = batch;
        // Search this node's chosen rounds of the slot, the newest first.
        for &(chosen_slot, round) in self.chosen.iter().rev() {
            let epoch = round.ballot.epoch;
            let (proposer, _) = round.ballot.proposer;
            if chosen_slot != slot || proposer != cx.me {
                continue;
            }

            let contents = self.proposals.get(&(slot, round)).expect("it was proposed");
            let Some(applied) = contents.applied.get(&coordinator) else { continue };
            let has_other_replies = applied.replies.as_ref().is_some_and(|kept| kept != replies);
            if applied.id != id || has_other_replies {
                continue;
            }

            let mut results = contents.pending.iter();
            if results.all(|(key, result)| cx.is_replicated(epoch, key, result.version)) {
                return Ok(());
            }
        }

        let (node, _) = coordinator;
        let detail = format!(
            "answered the batch {id} of {node} without a chosen round whose results are on a majority"
        );
        Err(BrokenRule { rule: "premature answer", detail })
    }
}

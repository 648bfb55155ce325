//! Terms and leader election.

use std::{collections::BTreeSet, ops::Range, time::Duration};

use harness::{Io, node::NodeId};

use super::{
    Raft, Role,
    log::{Index, Record, Term},
    message::Message,
    peers,
};

const ELECTION_TIMEOUT_MS: Range<u64> = 150..300;

impl Raft {
    pub(super) fn reset_election_timer(&mut self, io: &mut Io<Self>) {
        let timeout = Duration::from_millis(io.random().random_range(ELECTION_TIMEOUT_MS));
        self.reset_timer(timeout, io);
    }

    pub(super) fn step_down(&mut self, term: Term, io: &mut Io<Self>) {
        // Other roles keep their timer, so that a candidate that cannot win does not delay them.
        if self.is_leader() {
            self.reset_election_timer(io);
        }
        self.role = Role::Follower;
        self.set_term_and_vote(term, None, io);
    }

    pub(super) fn start_election(&mut self, io: &mut Io<Self>) {
        self.role = Role::Candidate { votes: BTreeSet::new() };
        self.set_term_and_vote(self.term + 1, Some(io.id()), io);
        self.reset_election_timer(io);

        let last_index = self.log.last_index();
        let last_term = self.log.last_term();
        for peer in peers(io) {
            io.send_after_sync(
                peer,
                Message::RequestVote { term: self.term, last_index, last_term },
            );
        }

        self.count_vote(io.id(), io);
    }

    pub(super) fn on_request_vote(
        &mut self,
        candidate: NodeId,
        term: Term,
        last_index: Index,
        last_term: Term,
        io: &mut Io<Self>,
    ) {
        let is_up_to_date = if self.flags.vote_by_log_length {
            last_index >= self.log.last_index()
        } else {
            (last_term, last_index) >= (self.log.last_term(), self.log.last_index())
        };
        let can_vote = self.voted_for.is_none_or(|node| node == candidate);
        let is_granted = term == self.term && can_vote && is_up_to_date;

        if is_granted {
            self.set_term_and_vote(term, Some(candidate), io);
            self.reset_election_timer(io);
        }
        io.send_after_sync(candidate, Message::Vote { term: self.term, is_granted });
    }

    pub(super) fn count_vote(&mut self, voter: NodeId, io: &mut Io<Self>) {
        let Role::Candidate { votes } = &mut self.role else { return };
        votes.insert(voter);
        if votes.len() >= io.majority() {
            self.become_leader(io);
        }
    }

    fn set_term_and_vote(&mut self, term: Term, voted_for: Option<NodeId>, io: &mut Io<Self>) {
        self.term = term;
        self.voted_for = voted_for;
        let voted_for = if self.flags.vote_not_persisted { None } else { voted_for };
        io.append(Record::Term { term, voted_for });
    }
}

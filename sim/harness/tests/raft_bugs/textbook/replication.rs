//! Log replication and commitment.

use std::time::Duration;

use harness::{Io, node::NodeId};

use super::{
    Raft, Role,
    log::{Entry, Index, Record},
    message::{AppendEntries, Message},
    peers,
};

const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(50);
const MAX_ENTRIES_PER_MESSAGE: usize = 8;

/// What a leader knows about the log of one node, which may be itself.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Progress {
    next_index: Index,
    match_index: Index,
}

impl Raft {
    pub(super) fn become_leader(&mut self, io: &mut Io<Self>) {
        let initial = Progress { next_index: self.log.last_index() + 1, match_index: 0 };
        self.role = Role::Leader { progress: io.nodes().map(|node| (node, initial)).collect() };
        self.acknowledge_own_log(io);
        self.heartbeat(io);
    }

    pub(super) fn heartbeat(&mut self, io: &mut Io<Self>) {
        self.replicate(io);
        self.reset_timer(HEARTBEAT_INTERVAL, io);
    }

    pub(super) fn propose(&mut self, entry: Entry, io: &mut Io<Self>) {
        self.append_entry(entry, io);
        self.acknowledge_own_log(io);
        self.replicate(io);
    }

    /// Counts the leader's own log toward the quorum, once it is durable.
    fn acknowledge_own_log(&self, io: &mut Io<Self>) {
        let term = self.term;
        let match_index = self.log.last_index();
        io.send_after_sync(io.id(), Message::Accepted { term, match_index, is_heartbeat: false });
    }

    fn replicate(&self, io: &mut Io<Self>) {
        for peer in peers(io) {
            self.replicate_to(peer, io);
        }
    }

    fn replicate_to(&self, peer: NodeId, io: &mut Io<Self>) {
        let Role::Leader { progress } = &self.role else { return };
        let prev_index = progress[&peer].next_index - 1;
        let Some(prev_term) = self.log.term_at(prev_index) else { return };

        let append = AppendEntries {
            term: self.term,
            prev_index,
            prev_term,
            entries: self.log.entries_after(prev_index, MAX_ENTRIES_PER_MESSAGE),
            commit_index: self.commit_index,
        };
        io.send_after_sync(peer, Message::AppendEntries(append));
    }

    pub(super) fn on_append_entries(
        &mut self,
        leader: NodeId,
        append: AppendEntries,
        io: &mut Io<Self>,
    ) {
        let AppendEntries { term, prev_index, prev_term, entries, commit_index } = append;
        if term < self.term {
            return self.reject_entries(leader, prev_index, io);
        }

        self.role = Role::Follower;
        self.reset_election_timer(io);

        let is_heartbeat = entries.is_empty();
        let skips_check = self.flags.heartbeat_skips_log_check && is_heartbeat;
        if !skips_check && self.log.term_at(prev_index) != Some(prev_term) {
            return self.reject_entries(leader, prev_index, io);
        }
        let match_index = prev_index + entries.len();
        self.merge_entries(prev_index, entries, io);

        let limit = if self.flags.commit_past_batch { self.log.last_index() } else { match_index };
        self.commit_index = self.commit_index.max(commit_index.min(limit));

        let reply = Message::Accepted { term, match_index, is_heartbeat };
        if self.flags.ack_before_fsync {
            io.send(leader, reply);
        } else {
            io.send_after_sync(leader, reply);
        }
    }

    fn reject_entries(&self, leader: NodeId, prev_index: Index, io: &mut Io<Self>) {
        let hint = self.log.conflict_hint(prev_index);
        io.send_after_sync(leader, Message::Rejected { term: self.term, hint });
    }

    fn merge_entries(&mut self, prev_index: Index, entries: Vec<Entry>, io: &mut Io<Self>) {
        if self.flags.always_truncate {
            self.truncate_log(prev_index, io);
        }
        for (index, entry) in (prev_index + 1..).zip(entries) {
            if self.log.term_at(index) != Some(entry.term) {
                self.truncate_log(index - 1, io);
                self.append_entry(entry, io);
            }
        }
    }

    pub(super) fn on_accepted(&mut self, from: NodeId, index: Index, io: &mut Io<Self>) {
        let Role::Leader { progress } = &mut self.role else { return };
        let Some(node) = progress.get_mut(&from) else { return };

        let is_peer = from != io.id();
        let last_index = self.log.last_index();
        let matched = if self.flags.match_entire_log && is_peer { last_index } else { index };
        let has_advanced = index >= node.next_index;
        node.match_index = node.match_index.max(matched);
        node.next_index = node.next_index.max(index + 1);

        self.advance_commit_index(io);
        // Only progress triggers the next batch, so that duplicate replies do not multiply messages.
        if is_peer && has_advanced && index < last_index {
            self.replicate_to(from, io);
        }
    }

    pub(super) fn on_rejected(&mut self, from: NodeId, hint: Index, io: &mut Io<Self>) {
        let Role::Leader { progress } = &mut self.role else { return };
        let Some(node) = progress.get_mut(&from) else { return };
        if hint < node.next_index {
            node.next_index = hint;
            self.replicate_to(from, io);
        }
    }

    fn advance_commit_index(&mut self, io: &Io<Self>) {
        let Role::Leader { progress } = &self.role else { return };

        let mut matched: Vec<_> = progress.values().map(|node| node.match_index).collect();
        matched.sort_unstable();
        let quorum = if self.flags.unanimous_commit { matched.len() } else { io.majority() };
        let index = matched[matched.len() - quorum];

        if self.log.term_at(index) == Some(self.term) || self.flags.commit_old_term {
            self.commit_index = self.commit_index.max(index);
        }
    }

    fn append_entry(&mut self, entry: Entry, io: &mut Io<Self>) {
        io.append(Record::Entry(entry.clone()));
        self.log.push(entry);
    }

    fn truncate_log(&mut self, after: Index, io: &mut Io<Self>) {
        if after < self.log.last_index() {
            io.append(Record::Truncate { after });
            self.log.truncate(after);
        }
    }
}

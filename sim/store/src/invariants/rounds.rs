//! Round invariant: a response counts only for the round that asked for it.
//!
//! The check tallies the responses to each round from the messages alone. Whenever a node decides something, by replying
//! to a client, proposing, adopting or confirming a ring, or purging a tombstone, that tally must justify it. A response
//! from an earlier epoch or to an earlier incarnation's pull must store nothing, and no round id may recur after a
//! restart. Anti-entropy merges late responses on purpose; P11 covers what they may contain.
//!
//! A *round* is one request that a node sends to its peers under one id, with their responses. An *incarnation*
//! lasts from one start of a node to the next. The checks return the description of a violation, so `None` means
//! success, and `?` skips a check whose ring or request is unknown.

use std::collections::BTreeSet;

use kv::core::{
    env::Request,
    quorum::Level,
    record::Version,
    ring::{NodeSet, Ring, slot_of},
    types::{Epoch, Key, NodeId, Slot},
};
use rustc_hash::{FxHashMap, FxHashSet};

use super::ring_history::Rings;
use crate::adapter::exchange::{Exchange, Round, Subject, Tombstones};
use crate::checklist::{OperationKind, Rule};

/// A round, at the epoch at which it was sent.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct RoundAt {
    epoch: Epoch,
    round: Round,
}

impl RoundAt {
    /// Returns the part of the id that must never recur. Only ballots start again in each epoch.
    fn identity(self) -> Self {
        let is_ballot = matches!(self.round, Round::Prepare(_) | Round::Accept(_));
        if is_ballot { self } else { Self { epoch: Epoch(0), ..self } }
    }
}

/// The work of a client's request at the replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Work {
    Read(Key),
    Write(Key, Version),
    Scan(Slot),
}

/// A point in an incarnation. Rounds from before it do not count.
#[derive(Clone, Copy)]
pub(super) struct Since {
    pub(super) epoch: Epoch,
    /// The number of rounds of reads, writes and scans that the node had begun.
    pub(super) begun: usize,
}

/// A client's request: a read or write of a key, or a page of a scan.
enum ClientRequest {
    Key(Request),
    Scan(Slot),
}

/// A client's request that has no reply yet.
struct Pending {
    request: ClientRequest,
    since: Since,
}

/// The contents of a successful reply.
#[derive(Clone, Copy, Default)]
struct Reported {
    written: Option<Version>,
    found: Option<Version>,
    /// Where a scan continues.
    next: Option<u32>,
}

/// A reply that a quorum must justify.
struct Claim {
    me: NodeId,
    slot: Slot,
    level: Level,
    since: Since,
    reported: Reported,
}

/// A GC query for one slot.
struct GcQuery {
    round: RoundAt,
    tombstones: Vec<(Key, Version)>,
    is_answered: bool,
}

/// The rounds of one node.
#[derive(Default)]
pub(super) struct Rounds {
    /// The round ids of earlier incarnations.
    retired: FxHashSet<RoundAt>,
    /// The peers that have responded to each round.
    votes: FxHashMap<RoundAt, Vec<NodeId>>,
    /// The end of each peer's first page in a scan, unless that is the end of the slot.
    page_ends: FxHashMap<(RoundAt, NodeId), u32>,
    /// The lowest version that each peer has reported in a round, or `None` if one of its responses had no version.
    held: FxHashMap<(RoundAt, NodeId), Option<Version>>,
    /// The rounds for clients, in the order in which they began.
    work: Vec<(RoundAt, Work)>,
    /// The clients' requests, by ticket.
    pending: FxHashMap<u64, Pending>,
    /// The queries that were sent to each peer about a slot.
    gc_queries: FxHashMap<(NodeId, Slot), Vec<GcQuery>>,
    /// An epoch that the node had reached before its current inputs.
    epoch: Epoch,
    /// The number of inputs, such as messages, that the node is running together.
    input_count: usize,
    /// The sender and the round of an outdated response, if that is the only current input.
    outdated: Option<(NodeId, Round)>,
    /// Whether the node claims a majority for the next ring that it adopts.
    has_decided: bool,
    /// Whether any node has purged a tombstone.
    pub(super) has_purged: bool,
}

impl Rounds {
    /// Begins an incarnation.
    pub(super) fn restart(&mut self) {
        let Self { mut retired, votes, .. } = std::mem::take(self);
        retired.extend(votes.into_keys().map(RoundAt::identity));
        self.retired = retired;
    }

    /// Follows an exchange of node `me`. Returns a description if it violates the invariant.
    pub(super) fn check(
        &mut self,
        me: NodeId,
        rings: &Rings,
        exchange: Exchange,
    ) -> Option<String> {
        match exchange {
            Exchange::Inputs(epoch, count) => {
                self.epoch = epoch;
                self.input_count = count;
                self.outdated = None;
            }

            Exchange::Requested { ticket, request, .. } => {
                self.begin(ticket, ClientRequest::Key(request))
            }
            Exchange::ScanRequested { ticket, slot } => {
                self.begin(ticket, ClientRequest::Scan(slot))
            }
            Exchange::Replied { ticket, is_ok, written, found, next } => {
                let pending = self.pending.remove(&ticket)?;
                let reported = Reported { written, found, next };
                // A failure needs no quorum.
                if is_ok
                    && let Some(work) = self.phase_without_quorum(me, rings, &pending, reported)
                {
                    return Some(format!("replied to op {ticket} without a quorum for its {work}"));
                }
            }

            Exchange::Sent { to, epoch, round, subject } => {
                return self.sent(me, rings, to, RoundAt { epoch, round }, subject);
            }
            Exchange::Received { from, epoch, round, slots, next, held } => {
                let id = RoundAt { epoch, round };
                // A peer may respond more than once, and the node may have acted on any of the responses. The
                // lowest version demands the least of the reply.
                let lowest = self.held.entry((id, from)).or_insert(held);
                *lowest = held.min(*lowest);
                self.received(from, id, &slots, next);
            }
            Exchange::Purge { to, tombstones } => return self.unconfirmed(to, &tombstones),
            Exchange::Stored(..) => {
                if let Some((from, round)) = self.outdated {
                    return Some(format!("stored a record from {from}'s response to {round:?}"));
                }
            }

            Exchange::Decided => self.has_decided = true,
            // A ring that the node has only learned from a peer needs no tally.
            Exchange::Adopted(epoch) if self.has_decided => {
                self.has_decided = false;
                let before = rings.at(Epoch(epoch.0 - 1))?;
                if !self.has_chosen_successor(me, before) {
                    return Some(format!("decided {epoch} without a majority"));
                }
            }
            Exchange::Confirmed { era, epoch } => {
                let voters = self.voters(me, RoundAt { epoch, round: Round::Confirm(era) });
                if !rings.at(epoch)?.is_majority(&voters) {
                    return Some(format!("confirmed {epoch} without a majority"));
                }
            }

            Exchange::Adopted(_)
            | Exchange::Commanded { .. }
            | Exchange::Resumed { .. }
            | Exchange::Acceptor { .. }
            | Exchange::Incoming(..)
            | Exchange::Outgoing(..)
            | Exchange::Appended(..) => {}
        }
        None
    }

    /// Ends a step. Compaction may append records before the next inputs.
    pub(super) fn end_step(&mut self) {
        self.outdated = None;
    }

    /// Returns an epoch that the node had reached before its current inputs.
    pub(super) fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// Returns the number of rounds of reads, writes and scans that this incarnation has begun.
    pub(super) fn begun(&self) -> usize {
        self.work.len()
    }

    /// Returns whether a quorum has answered a read of a key that began after a point.
    pub(super) fn has_read(&self, me: NodeId, rings: &Rings, key: &Key, since: Since) -> bool {
        let read = Request::Get { key: key.clone(), level: Level::Quorum, at_least: None };
        let pending = Pending { request: ClientRequest::Key(read), since };
        self.phase_without_quorum(me, rings, &pending, Reported::default()).is_none()
    }

    /// Records a client's request. Only the rounds that begin from now on count for it.
    fn begin(&mut self, ticket: u64, request: ClientRequest) {
        let since = Since { epoch: self.epoch, begun: self.begun() };
        self.pending.insert(ticket, Pending { request, since });
    }

    /// Returns this node and the peers that have responded to a round.
    fn voters(&self, me: NodeId, id: RoundAt) -> BTreeSet<NodeId> {
        self.votes.get(&id).into_iter().flatten().copied().chain([me]).collect()
    }

    /// Returns whether a majority of a ring has accepted one of this node's proposals for the next.
    fn has_chosen_successor(&self, me: NodeId, ring: &Ring) -> bool {
        let is_accept =
            |id: &&RoundAt| id.epoch == ring.epoch() && matches!(id.round, Round::Accept(_));
        let mut ballots = self.votes.keys().filter(is_accept);

        let decides_alone = ring.is_majority(&BTreeSet::from([me]));
        decides_alone || ballots.any(|id| ring.is_majority(&self.voters(me, *id)))
    }

    /// Records a request to a peer. Returns a description if its round may not begin.
    fn sent(
        &mut self,
        me: NodeId,
        rings: &Rings,
        to: NodeId,
        id: RoundAt,
        subject: Subject,
    ) -> Option<String> {
        let work = match subject {
            Subject::Key(key) => Some(Work::Read(key)),
            Subject::Record(key, record) => Some(Work::Write(key, record.version)),
            Subject::Slot(slot) => Some(Work::Scan(slot)),
            Subject::Tombstones(slots) => {
                for (slot, tombstones) in slots {
                    let query = GcQuery { round: id, tombstones, is_answered: false };
                    self.gc_queries.entry((to, slot)).or_default().push(query);
                }
                None
            }
            Subject::None => None,
        };

        // Only a round's first message begins it.
        if self.votes.contains_key(&id) {
            return None;
        }
        self.votes.insert(id, Vec::new());
        if let Some(work) = work {
            self.work.push((id, work));
        }

        if self.retired.contains(&id.identity()) {
            return Some(format!("reuses {:?} from before its restart", id.round));
        }

        // A Paxos proposal also needs a majority of promises for its ballot.
        let Round::Accept(ballot) = id.round else { return None };
        let promised = self.voters(me, RoundAt { round: Round::Prepare(ballot), ..id });
        if rings.at(id.epoch)?.is_majority(&promised) {
            return None;
        }
        Some(format!("proposed under ballot {ballot} without a majority of promises"))
    }

    /// Tallies a peer's response, and notes whether it is outdated. `slots` are those that a response to a GC query
    /// covers, and `next` is where a scan continues.
    fn received(&mut self, from: NodeId, id: RoundAt, slots: &[Slot], next: Option<u32>) {
        if let Some(votes) = self.votes.get_mut(&id)
            && !votes.contains(&from)
        {
            votes.push(from);
            if let Some(end) = next {
                self.page_ends.insert((id, from), end);
            }
        }

        for slot in slots {
            let queries = self.gc_queries.get_mut(&(from, *slot)).into_iter().flatten();
            for query in queries {
                query.is_answered |= query.round == id;
            }
        }

        // Among several inputs, a stored record cannot be attributed to this response.
        let is_retired_pull =
            matches!(id.round, Round::Pull(..)) && self.retired.contains(&id.identity());
        let is_outdated = is_retired_pull || id.epoch < self.epoch;
        if is_outdated && self.input_count == 1 {
            self.outdated = Some((from, id.round));
        }
    }

    /// Describes a tombstone that a peer is instructed to purge, but has not confirmed.
    fn unconfirmed(&self, peer: NodeId, slots: &Tombstones) -> Option<String> {
        for (slot, tombstones) in slots {
            for tombstone in tombstones {
                if !self.has_confirmed(peer, *slot, tombstone) {
                    let (key, _) = tombstone;
                    return Some(format!(
                        "purged the tombstone of {key:?} without {peer}'s response to its query"
                    ));
                }
            }
        }
        None
    }

    /// Returns whether a peer has answered a GC query that listed a tombstone.
    fn has_confirmed(&self, peer: NodeId, slot: Slot, tombstone: &(Key, Version)) -> bool {
        let Some(queries) = self.gc_queries.get(&(peer, slot)) else { return false };
        queries.iter().rev().any(|query| query.is_answered && query.tombstones.contains(tombstone))
    }

    /// Returns the phase of a successful request that no round of its own has completed at its level.
    fn phase_without_quorum(
        &self,
        me: NodeId,
        rings: &Rings,
        pending: &Pending,
        reported: Reported,
    ) -> Option<&'static str> {
        let since = pending.since;
        let request = match pending.request {
            ClientRequest::Key(ref request) => request,
            ClientRequest::Scan(slot) => {
                Rule::QuorumRound.checked(OperationKind::Scan);
                let claim = Claim { me, slot, level: Level::Quorum, since, reported };
                let is_met = self.is_met(rings, &claim, Work::Scan(slot));
                return if is_met { None } else { Some("scan") };
            }
        };

        let level = request.level();
        if !level.is_majority() {
            return None;
        }
        Rule::QuorumRound.checked(OperationKind::of_request(request));

        let key = request.key();
        let slot = slot_of(key.as_bytes(), rings.last().size());
        let claim = Claim { me, slot, level, since, reported };
        if let Some(version) = reported.written
            && !self.is_met(rings, &claim, Work::Write(key.clone(), version))
        {
            return Some("write");
        }

        // A write at LINEARIZABLE reads the replicas' versions first.
        let must_read = reported.written.is_none() || level == Level::Linearizable;
        if must_read && !self.is_met(rings, &claim, Work::Read(key.clone())) {
            return Some("read");
        }
        None
    }

    /// Returns whether a quorum has done some work since a claim's request arrived.
    fn is_met(&self, rings: &Rings, claim: &Claim, wanted: Work) -> bool {
        let Claim { me, slot, level, since, .. } = *claim;
        let meets = |epoch: Epoch, peers: &[NodeId]| {
            rings.at(epoch).is_some_and(|ring| has_quorum(ring, slot, level, me, peers))
        };

        for (id, _) in self.work[since.begun..].iter().filter(|(_, work)| *work == wanted) {
            let mut peers = self.votes[id].clone();
            peers.retain(|peer| self.supports(rings, claim, *id, *peer));
            if meets(id.epoch, &peers) {
                return true;
            }
        }

        // A node that is a quorum by itself needs no round.
        (since.epoch.0..=rings.last().epoch().0).any(|epoch| meets(Epoch(epoch), &[]))
    }

    /// Returns whether a peer's response to a round counts toward a claim.
    fn supports(&self, rings: &Rings, claim: &Claim, id: RoundAt, peer: NodeId) -> bool {
        let Claim { me, slot, level, reported, .. } = *claim;

        // A page of a scan vouches for no key beyond its end.
        if let Some(end) = self.page_ends.get(&(id, peer))
            && reported.next.is_none_or(|next| next > *end)
        {
            return false;
        }

        // A write that is never reissued stands, whatever the peer holds.
        if let Round::Write(..) = id.round
            && (level == Level::Linearizable || sees_all_writes(rings, id.epoch, slot, me))
        {
            return true;
        }

        // Otherwise the reply must be no older than the peer's version. After a purge, reads are exempt: a purged
        // tombstone may have deleted that version.
        let held = self.held[&(id, peer)];
        match (reported.written, reported.found) {
            (Some(written), _) => held <= Some(written),
            (None, Some(found)) => self.has_purged || held <= Some(found),
            (None, None) => true,
        }
    }
}

/// Returns whether a node and some peers meet a level in the old and in the new replicas of a slot.
fn has_quorum(ring: &Ring, slot: Slot, level: Level, me: NodeId, peers: &[NodeId]) -> bool {
    let owners = ring.owners(slot);
    let is_enough = |set: NodeSet| {
        let votes = owners.members(set).filter(|id| *id == me || peers.contains(id)).count();
        if level == Level::All { votes == set.len() } else { 2 * votes > set.len() }
    };
    is_enough(owners.old()) && is_enough(owners.new_set())
}

/// Returns whether a node is a slot's only old replica, so that no write is acknowledged without it.
fn sees_all_writes(rings: &Rings, epoch: Epoch, slot: Slot, node: NodeId) -> bool {
    let Some(ring) = rings.at(epoch) else { return false };
    let owners = ring.owners(slot);
    owners.members(owners.old()).eq([node])
}

//! Round invariant: a response counts only for the round that asked for it.
//!
//! The check tallies the responses to each round from the messages alone. Whenever a node decides something, by replying
//! to a client, proposing, adopting or confirming a ring, or purging a tombstone, that tally must justify it. A response
//! from an earlier epoch or to an earlier incarnation's pull must store nothing, and no round id may recur after a
//! restart. Anti-entropy merges late responses on purpose; P11 covers what they may contain.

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
type RoundAt = (Epoch, Round);

/// The work of a client's request at the replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Work {
    Read(Key),
    Write(Key, Version),
    Scan(Slot),
}

/// A client's request that has no reply yet.
struct Pending {
    /// The request, or the slot of a scan.
    request: Result<Request, Slot>,
    /// The node's epoch, and the length of `work`, when the request arrived.
    since: (Epoch, usize),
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
    /// The lowest version that each peer has reported in a round.
    held: FxHashMap<(RoundAt, NodeId), Option<Version>>,
    /// The rounds for clients, in the order in which they began.
    work: Vec<(RoundAt, Work)>,
    pending: FxHashMap<u64, Pending>,
    gc_queries: FxHashMap<(NodeId, Slot), Vec<GcQuery>>,
    /// The epoch and the number of the current inputs, and the outdated response if that is the only one.
    inputs: (Epoch, usize),
    outdated: Option<(NodeId, Round)>,
    has_decided: bool,
    /// Whether any node has purged a tombstone.
    pub(super) has_purged: bool,
}

/// Returns the part of a round's id that must never recur. Only ballots start again in each epoch.
fn identity((epoch, round): RoundAt) -> RoundAt {
    let is_ballot = matches!(round, Round::Prepare(_) | Round::Accept(_));
    (if is_ballot { epoch } else { Epoch(0) }, round)
}

impl Rounds {
    /// Begins an incarnation.
    pub(super) fn restart(&mut self) {
        let Self { mut retired, votes, .. } = std::mem::take(self);
        retired.extend(votes.into_keys().map(identity));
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
            Exchange::Inputs(epoch, count) => (self.inputs, self.outdated) = ((epoch, count), None),
            Exchange::Requested { ticket, request, .. } => self.begin(ticket, Ok(request)),
            Exchange::ScanRequested { ticket, slot } => self.begin(ticket, Err(slot)),
            Exchange::Replied { ticket, is_ok, written, found, next } => {
                let pending = self.pending.remove(&ticket).filter(|_| is_ok)?;
                let work = self.unmet(me, rings, &pending, (written, found, next))?;
                return Some(format!("replied to op {ticket} without a quorum for its {work}"));
            }
            Exchange::Sent { to, epoch, round, subject } => {
                return self.sent(me, rings, to, (epoch, round), subject);
            }
            Exchange::Received { from, epoch, round, slots, next, held } => {
                let lowest = self.held.entry(((epoch, round), from)).or_insert(held);
                *lowest = held.min(*lowest);
                self.received(from, (epoch, round), &slots, next);
            }
            Exchange::Purge { to, tombstones } => return self.unconfirmed(to, &tombstones),
            Exchange::Stored(..) => {
                let (from, round) = self.outdated?;
                return Some(format!("stored a record from {from}'s response to {round:?}"));
            }
            Exchange::Decided => self.has_decided = true,
            Exchange::Adopted(epoch) if std::mem::take(&mut self.has_decided) => {
                let before = rings.at(Epoch(epoch.0 - 1))?;
                let is_accept = |(at, round): &&RoundAt| {
                    *at == before.epoch() && matches!(round, Round::Accept(_))
                };
                let mut ballots = self.votes.keys().filter(is_accept);
                let is_chosen = before.is_majority(&BTreeSet::from([me]))
                    || ballots.any(|round| before.is_majority(&self.voters(me, round)));
                return (!is_chosen).then(|| format!("decided {epoch} without a majority"));
            }
            Exchange::Confirmed { era, epoch } => {
                let voters = self.voters(me, &(epoch, Round::Confirm(era)));
                let is_confirmed = rings.at(epoch)?.is_majority(&voters);
                return (!is_confirmed).then(|| format!("confirmed {epoch} without a majority"));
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
        self.inputs.0
    }

    /// Returns the number of rounds of reads, writes and scans that this incarnation has begun.
    pub(super) fn begun(&self) -> usize {
        self.work.len()
    }

    /// Returns whether a quorum has answered a read of a key since an epoch, and since this many rounds were begun.
    pub(super) fn has_read(
        &self,
        me: NodeId,
        rings: &Rings,
        key: &Key,
        since: (Epoch, usize),
    ) -> bool {
        let request = Ok(Request::Get { key: key.clone(), level: Level::Quorum, at_least: None });
        self.unmet(me, rings, &Pending { request, since }, (None, None, None)).is_none()
    }

    fn begin(&mut self, ticket: u64, request: Result<Request, Slot>) {
        self.pending.insert(ticket, Pending { request, since: (self.inputs.0, self.work.len()) });
    }

    /// Returns this node and the peers that have responded to a round.
    fn voters(&self, me: NodeId, round: &RoundAt) -> BTreeSet<NodeId> {
        self.votes.get(round).into_iter().flatten().copied().chain([me]).collect()
    }

    fn sent(
        &mut self,
        me: NodeId,
        rings: &Rings,
        to: NodeId,
        (epoch, round): RoundAt,
        subject: Subject,
    ) -> Option<String> {
        let work = match subject {
            Subject::Key(key) => Some(Work::Read(key)),
            Subject::Record(key, record) => Some(Work::Write(key, record.version)),
            Subject::Slot(slot) => Some(Work::Scan(slot)),
            Subject::Tombstones(slots) => {
                for (slot, tombstones) in slots {
                    let query = GcQuery { round: (epoch, round), tombstones, is_answered: false };
                    self.gc_queries.entry((to, slot)).or_default().push(query);
                }
                None
            }
            Subject::None => None,
        };
        if self.votes.contains_key(&(epoch, round)) {
            return None;
        }
        self.votes.insert((epoch, round), Vec::new());
        self.work.extend(work.map(|work| ((epoch, round), work)));
        if self.retired.contains(&identity((epoch, round))) {
            return Some(format!("reuses {round:?} from before its restart"));
        }
        let Round::Accept(ballot) = round else { return None };
        let promised = self.voters(me, &(epoch, Round::Prepare(ballot)));
        (!rings.at(epoch)?.is_majority(&promised))
            .then(|| format!("proposed under ballot {ballot} without a majority of promises"))
    }

    fn received(
        &mut self,
        from: NodeId,
        (epoch, round): RoundAt,
        slots: &[Slot],
        next: Option<u32>,
    ) {
        if let Some(votes) =
            self.votes.get_mut(&(epoch, round)).filter(|votes| !votes.contains(&from))
        {
            votes.push(from);
            self.page_ends.extend(next.map(|end| (((epoch, round), from), end)));
        }
        for slot in slots {
            let queries = self.gc_queries.get_mut(&(from, *slot)).into_iter().flatten();
            for query in queries {
                query.is_answered |= query.round == (epoch, round);
            }
        }
        let is_outdated =
            matches!(round, Round::Pull(..)) && self.retired.contains(&identity((epoch, round)));
        if self.inputs.1 == 1 && (is_outdated || epoch < self.inputs.0) {
            self.outdated = Some((from, round));
        }
    }

    /// Describes a tombstone that a peer is instructed to purge, but has not confirmed.
    fn unconfirmed(&self, peer: NodeId, slots: &Tombstones) -> Option<String> {
        slots.iter().find_map(|(slot, tombstones)| {
            let queries = self.gc_queries.get(&(peer, *slot)).map_or(&[][..], Vec::as_slice);
            let is_confirmed = |tombstone| {
                let mut answered = queries.iter().rev().filter(|query| query.is_answered);
                answered.any(|query| query.tombstones.contains(tombstone))
            };
            let (key, _) = tombstones.iter().find(|tombstone| !is_confirmed(tombstone))?;
            Some(format!("purged the tombstone of {key:?} without {peer}'s response to its query"))
        })
    }

    /// Returns the phase of a successful request that no round of its own has completed at its level.
    fn unmet(
        &self,
        me: NodeId,
        rings: &Rings,
        Pending { request, since: (first_epoch, first_work) }: &Pending,
        (written, found, next): (Option<Version>, Option<Version>, Option<u32>),
    ) -> Option<&'static str> {
        let level = request.as_ref().map_or(Level::Quorum, Request::level);
        let size = rings.last().size();
        let slot =
            request.as_ref().map_or_else(|slot| *slot, |it| slot_of(it.key().as_bytes(), size));
        let meets = |epoch: Epoch, peers: &[NodeId]| {
            rings.at(epoch).is_some_and(|ring| has_quorum(ring, slot, level, me, peers))
        };
        // A page of a scan vouches for no key beyond its end.
        let voters = |round: &RoundAt| {
            let covers = |peer: &NodeId| {
                let end = self.page_ends.get(&(*round, *peer));
                // Nor does a response justify an older version than its own, unless a purged tombstone may have deleted
                // that one, or the write is never reissued.
                let is_final = matches!(round.1, Round::Write(..))
                    && (level == Level::Linearizable || sees_all_writes(rings, round.0, slot, me));
                let version = written.or(found.filter(|_| !self.has_purged));
                end.is_none_or(|end| next.is_some_and(|next| next <= *end))
                    && (version.is_none() || is_final || self.held[&(*round, *peer)] <= version)
            };
            self.votes[round].iter().copied().filter(covers).collect::<Vec<_>>()
        };
        let is_met = |wanted: Work| {
            let mut own = self.work[*first_work..].iter().filter(|(_, work)| *work == wanted);
            own.any(|(round, _)| meets(round.0, &voters(round)))
                || (first_epoch.0..=rings.last().epoch().0).any(|epoch| meets(Epoch(epoch), &[]))
        };
        if !level.is_majority() {
            return None;
        }
        Rule::QuorumRound
            .checked(request.as_ref().map_or(OperationKind::Scan, OperationKind::of_request));
        let Ok(key) = request.as_ref().map(Request::key) else {
            return (!is_met(Work::Scan(slot))).then_some("scan");
        };
        if written.is_some_and(|version| !is_met(Work::Write(key.clone(), version))) {
            return Some("write");
        }
        let must_read = written.is_none() || level == Level::Linearizable;
        (must_read && !is_met(Work::Read(key.clone()))).then_some("read")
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
    let owners = rings.at(epoch).map(|ring| ring.owners(slot));
    owners.is_some_and(|it| it.members(it.old()).eq([node]))
}

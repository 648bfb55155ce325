//! Exchanges: the requests, responses and decisions of a node, in the order in which they happen. The step invariants
//! use them to follow each round of each protocol from the outside.
//!
//! A *round* is a request to some peers, together with their responses. A *ticket* identifies a client's
//! request. An *era* is the period between two pauses of a node. A *vote* is a Paxos acceptor's promise or
//! acceptance.

use kv::core::{
    env::{Entry, Reply, Request},
    message::{
        Body, KeyAnswer, KeyRequest, Message, Paxos, ShardBody, SlotsAnswer, SlotsRequest,
        TopologyBody,
    },
    record::{Record, Version},
    time::Timestamp,
    types::{Ballot, Epoch, Key, NodeId, OpId, Slot},
};

/// The index of the shard that sent a request.
type RequestingShard = u16;

/// The id by which a protocol matches responses with a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Round {
    /// A read of a key.
    Read(OpId),
    /// A write, and whether it is the last attempt.
    Write(OpId, bool),
    /// A scan of a slot.
    Scan(OpId),
    /// A pass of anti-entropy, by its number.
    AntiEntropy(RequestingShard, u64),
    /// A round of tombstone GC, by its number.
    TombstoneGc(RequestingShard, u64),
    /// A new replica's pull of slots, by its attempt number. A message has one such number for each slot, and they
    /// may differ. The invariants ask only whether a pull dates from before a restart, so one number stands for all.
    Pull(RequestingShard, u32),
    /// The first phase of Paxos, which decides the next ring.
    Prepare(Ballot),
    /// The second phase of Paxos.
    Accept(Ballot),
    /// The confirmation of the ring after the pause that began this era.
    Confirm(u64),
}

/// Tombstones, by slot.
pub(crate) type Tombstones = Vec<(Slot, Vec<(Key, Version)>)>;

/// The part of a request that the invariants need besides its round.
#[derive(Debug)]
pub(crate) enum Subject {
    None,
    /// The key to read.
    Key(Key),
    /// The record to write.
    Record(Key, Record),
    /// The slot to scan.
    Slot(Slot),
    /// The tombstones that the node wants to purge.
    Tombstones(Tombstones),
}

/// The ballots of an acceptor.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Ballots {
    pub(crate) promised: Option<Ballot>,
    pub(crate) accepted: Option<Ballot>,
}

/// An event of a node.
#[derive(Debug)]
pub(crate) enum Exchange {
    /// The node, whose shards are at this epoch or a later one, begins to run this number of inputs. The exchanges that
    /// describe them follow.
    Inputs(Epoch, usize),
    /// A client's request for a key of this shard.
    Requested { ticket: u64, shard: usize, request: Request },
    /// A client's conditional command.
    Commanded { ticket: u64, key: Key },
    /// A client's request to scan a slot.
    ScanRequested { ticket: u64, slot: Slot },
    /// A reply: whether it is a success, the version that it acknowledges or returns, and where a scan continues.
    Replied {
        ticket: u64,
        is_ok: bool,
        written: Option<Version>,
        found: Option<Version>,
        next: Option<u32>,
    },
    /// A request to a peer.
    Sent { to: NodeId, epoch: Epoch, round: Round, subject: Subject },
    /// A peer's response.
    Received {
        from: NodeId,
        epoch: Epoch,
        round: Round,
        /// The slots that a response of tombstone GC covers.
        slots: Vec<Slot>,
        /// The position at which a scan continues.
        next: Option<u32>,
        /// The version that a read found, or a newer one for which a write must be reissued.
        held: Option<Version>,
    },
    /// The state of the acceptor, as a vote reports it or as it was appended to the journal.
    Acceptor { epoch: Epoch, ballots: Ballots, is_vote: bool },
    /// A message for the protocol monitors, with its sender.
    Incoming(NodeId, Box<Message>),
    /// A message for the protocol monitors, with its receiver.
    Outgoing(NodeId, Box<Message>),
    /// An entry was appended to the journal, at this position.
    Appended(u64, Box<Entry>),
    /// An instruction to a peer to purge tombstones.
    Purge { to: NodeId, tombstones: Tombstones },
    /// A record was appended to the journal.
    Stored(Key, Record),
    /// The node counted a majority for the next ring that it adopts.
    Decided,
    /// The ring of this epoch was appended to the journal.
    Adopted(Epoch),
    /// The node considers its ring confirmed in this era.
    Confirmed { era: u64, epoch: Epoch },
    /// The process resumed after a pause. Clients had sent the requests up to `last_ticket` by then, and each shard
    /// had seen the timestamps up to its entry in `clocks`.
    Resumed { last_ticket: Option<u64>, clocks: Vec<Timestamp> },
}

/// Returns copies for the protocol monitors: of the message itself, or of each message in a bundle. Returns nothing for
/// background traffic, on which no monitor has a rule.
pub(crate) fn monitored(message: &Message) -> impl Iterator<Item = Box<Message>> {
    let mut bundled = Vec::new();
    let mut single = None;
    if let Body::RegisterBundle(_) = &message.body {
        bundled = message.unbatched().expect("a node's bundle is valid");
    } else if !is_background(message) {
        single = Some(message.clone());
    }

    bundled.into_iter().chain(single).map(Box::new)
}

/// Returns whether a message only probes a peer, or compares what two nodes hold.
fn is_background(message: &Message) -> bool {
    match &message.body {
        Body::Swim(_) | Body::Shard(ShardBody::Probe { .. } | ShardBody::ProbeReply { .. }) => true,
        Body::Shard(ShardBody::SlotsRequest { request, .. }) => matches!(
            request,
            SlotsRequest::Compare { .. } | SlotsRequest::Groups { .. } | SlotsRequest::Offer { .. }
        ),
        Body::Shard(ShardBody::SlotsAnswer { answer, .. }) => matches!(
            answer,
            SlotsAnswer::Digest { .. } | SlotsAnswer::Differ { .. } | SlotsAnswer::Wanted { .. }
        ),
        _ => false,
    }
}

impl Exchange {
    /// Describes a reply to a client.
    pub(super) fn of_reply(ticket: u64, reply: &Reply) -> Self {
        Self::Replied {
            ticket,
            is_ok: !matches!(reply, Reply::Failed(_)),
            written: if let Reply::Written(version) = reply { Some(*version) } else { None },
            found: if let Reply::Found(Some(record)) = reply { Some(record.version) } else { None },
            next: if let Reply::Listed(_, next) = reply { *next } else { None },
        }
    }

    /// Describes an outgoing message, if it is a request or a vote.
    pub(crate) fn of_sent(to: NodeId, message: &Message) -> Option<Self> {
        Self::of_request(to, message).or_else(|| Self::of_vote(message))
    }

    /// Describes the acceptor's state that a message reports, if it is a vote.
    fn of_vote(Message { epoch, body }: &Message) -> Option<Self> {
        let (promised, accepted) = match body {
            Body::Topology(TopologyBody::Paxos(Paxos::Promise { ballot, accepted })) => {
                (*ballot, accepted.as_ref().map(|(ballot, _)| *ballot))
            }
            Body::Topology(TopologyBody::Paxos(Paxos::Accepted { ballot })) => {
                (*ballot, Some(*ballot))
            }
            _ => return None,
        };

        let ballots = Ballots { promised: Some(promised), accepted };
        Some(Self::Acceptor { epoch: *epoch, ballots, is_vote: true })
    }

    /// Describes an outgoing message, if it is a request that the invariants follow.
    fn of_request(to: NodeId, Message { epoch, body }: &Message) -> Option<Self> {
        let (round, subject) = match body {
            Body::KeyRequest(KeyRequest::Read { op, key }) => {
                (Round::Read(*op), Subject::Key(key.clone()))
            }
            Body::KeyRequest(KeyRequest::Write { op, again, key, record, .. }) => {
                (Round::Write(*op, *again), Subject::Record(key.clone(), record.clone()))
            }

            Body::Shard(ShardBody::SlotsRequest { shard, request }) => match request {
                SlotsRequest::List { op, slot, .. } => (Round::Scan(*op), Subject::Slot(*slot)),
                SlotsRequest::Compare { pass, .. }
                | SlotsRequest::Groups { pass, .. }
                | SlotsRequest::Versions { pass, .. } => {
                    (Round::AntiEntropy(*shard, *pass), Subject::None)
                }
                SlotsRequest::Tombstones { round, slots } => {
                    (Round::TombstoneGc(*shard, *round), Subject::Tombstones(slots.clone()))
                }
                SlotsRequest::Pull { lacks } => {
                    // No slot may reuse an attempt number from before a restart, so the oldest is the one to
                    // check.
                    let first_attempt = lacks.iter().map(|lack| lack.begun).min()?;
                    (Round::Pull(*shard, first_attempt), Subject::None)
                }
                // An instruction to purge is not a round.
                SlotsRequest::Collect { slots } => {
                    return Some(Self::Purge { to, tombstones: slots.clone() });
                }
                // Their responses echo the records, and other invariants check each hint and record that is dropped.
                SlotsRequest::Offer { .. } | SlotsRequest::Hints { .. } => return None,
            },

            Body::Topology(TopologyBody::Paxos(Paxos::Prepare { ballot })) => {
                (Round::Prepare(*ballot), Subject::None)
            }
            Body::Topology(TopologyBody::Paxos(Paxos::Accept { ballot, .. })) => {
                (Round::Accept(*ballot), Subject::None)
            }
            Body::Topology(TopologyBody::IsNewest { era }) => (Round::Confirm(*era), Subject::None),
            _ => return None,
        };

        Some(Self::Sent { to, epoch: *epoch, round, subject })
    }

    /// Describes an incoming message, if it is a response.
    pub(crate) fn of_received(from: NodeId, Message { epoch, body }: &Message) -> Option<Self> {
        let mut slots = Vec::new();
        let mut next = None;
        let mut held = None;

        let round = match body {
            Body::Shard(ShardBody::KeyAnswer(KeyAnswer::Found { op, record, .. })) => {
                held = record.as_ref().map(|record| record.version);
                Round::Read(*op)
            }
            Body::Shard(ShardBody::KeyAnswer(KeyAnswer::Written { op, again, newer })) => {
                // The last attempt is not reissued, whatever the replica holds.
                held = if *again { None } else { *newer };
                Round::Write(*op, *again)
            }

            Body::Shard(ShardBody::SlotsAnswer { shard, answer }) => match answer {
                SlotsAnswer::Listed { op, listed } => {
                    next = listed.next;
                    Round::Scan(*op)
                }
                SlotsAnswer::Digest { pass, .. }
                | SlotsAnswer::Differ { pass, .. }
                | SlotsAnswer::Newer { pass, .. } => Round::AntiEntropy(*shard, *pass),
                SlotsAnswer::Held { round, slots: covered } => {
                    slots.extend(covered.iter().map(|(slot, _)| *slot));
                    Round::TombstoneGc(*shard, *round)
                }
                SlotsAnswer::Pulled { parts, .. } => {
                    // The response is outdated only if all of its parts are, so the newest is the one to
                    // check.
                    let last_attempt = parts.iter().map(|part| part.begun).max()?;
                    Round::Pull(*shard, last_attempt)
                }
                // These respond to offers and hints, which `of_request` skips too.
                SlotsAnswer::Wanted { .. } | SlotsAnswer::Taken { .. } => return None,
            },

            Body::Topology(TopologyBody::Paxos(Paxos::Promise { ballot, .. })) => {
                Round::Prepare(*ballot)
            }
            Body::Topology(TopologyBody::Paxos(Paxos::Accepted { ballot })) => {
                Round::Accept(*ballot)
            }
            Body::Topology(TopologyBody::Newest { era }) => Round::Confirm(*era),
            _ => return None,
        };

        Some(Self::Received { from, epoch: *epoch, round, slots, next, held })
    }
}

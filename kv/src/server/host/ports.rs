//! The server's [`Ports`]: connect a node to the system clocks, the journal, the peer links and the sessions.

use std::{
    sync::Arc,
    time::{Duration, Instant, UNIX_EPOCH},
};

use strum::VariantArray as _;
use tracing::{info, warn};

use super::timers::Timers;
use crate::{
    core::{
        env::{Entry, Note},
        record::RecordRef,
        ring::{Member, MemberState, Ring},
        time::{Micros, Seconds, Timestamp},
        types::{Epoch, NodeId},
    },
    node::{
        Alarm, Era, Node, Outbox, Pause, Ports, Position,
        durability::group_commit::Commit,
        io::delivery::{Delivery, Directory, Sessions},
        sync::locks::{
            Mutex,
            atomic::{AtomicU64, Ordering},
        },
    },
    server::{
        config::settings::Durability,
        platform::{self, watch},
    },
};

/// Capacity of each peer's send queue, in messages. The excess is dropped; every protocol tolerates loss.
const PEER_QUEUE: usize = 16_384;

/// The newest ring, and this node's state in it.
#[derive(Clone, Debug)]
pub struct Standing {
    pub ring: Arc<Ring>,
    /// The node's state in the last ring that contained it. A joiner that missed the ring just before its removal may
    /// have been active in that ring, so it counts as evicted.
    pub last: MemberState,
    pub is_member: bool,
}

/// Reads the wall clock, and the monotonic time since `started`.
pub fn clocks(started: Instant) -> (Timestamp, Micros) {
    let uptime = u64::try_from(started.elapsed().as_micros()).unwrap_or(u64::MAX);
    (Timestamp::from_micros(wall_us()), Micros(uptime))
}

/// Reads the wall clock, in microseconds since the Unix epoch.
fn wall_us() -> u64 {
    let since = platform::wall_clock().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_micros()).unwrap_or(u64::MAX >> 10)
}

/// Statistics of this node's pauses.
#[derive(Clone, Copy, Debug, Default)]
pub struct Pauses {
    /// Client connections closed because of a pause.
    pub connections_closed: u64,
    /// The length of the last pause.
    pub last: Micros,
    /// When the last pause was detected, until a majority confirms the ring.
    since: Option<Instant>,
}

/// A node on the server's ports.
pub type ServerNode = Node<ServerPorts>;

/// The environment of a node in a server.
pub struct ServerPorts {
    me: NodeId,
    standing: watch::Sender<Standing>,
    started: Instant,
    timers: Arc<Timers>,
    delivery: Delivery,
    /// `None` if the node has no journal.
    commit: Option<Arc<Commit>>,
    /// Whether all outputs wait for the journal's fsync.
    waits: bool,
    /// Milliseconds added to the wall clock, to test clock skew.
    clock_offset_ms: i64,
    pauses: Mutex<Pauses>,
    notes: [AtomicU64; Note::VARIANTS.len()],
}

impl ServerPorts {
    /// Creates the ports of a node that starts on `ring`. `was_evicted` matters only if the node is not in that ring.
    pub fn new(
        me: NodeId,
        ring: Arc<Ring>,
        timers: Arc<Timers>,
        clock_offset_ms: i64,
        journal: Option<(Arc<Commit>, Durability)>,
        was_evicted: bool,
    ) -> Self {
        let waits =
            journal.as_ref().is_some_and(|(_, durability)| *durability == Durability::Always);
        let is_member = ring.members().contains_key(&me);
        let last = match is_member {
            true => MemberState::Joining,
            // A former member that restarts must first hand over its records.
            false if was_evicted => MemberState::Evicted,
            false => MemberState::Leaving,
        };
        let standing = Standing { ring, last, is_member };
        Self {
            me,
            standing: watch::Sender::new(standing),
            started: Instant::now(),
            timers,
            delivery: Delivery::new(me, PEER_QUEUE),
            commit: journal.map(|(commit, _)| commit),
            waits,
            clock_offset_ms,
            pauses: Mutex::default(),
            notes: std::array::from_fn(|_| AtomicU64::new(0)),
        }
    }

    /// Returns the table of peers.
    pub fn directory(&self) -> &Directory {
        &self.delivery.directory
    }

    /// Subscribes to ring changes.
    pub fn standing(&self) -> watch::Receiver<Standing> {
        self.standing.subscribe()
    }

    /// Returns the table of client sessions.
    pub fn sessions(&self) -> &Sessions {
        &self.delivery.sessions
    }

    /// Returns the pause statistics.
    pub fn pauses(&self) -> Pauses {
        *self.pauses.lock()
    }

    /// Returns the count of each protocol event.
    pub fn notes(&self) -> impl Iterator<Item = (Note, u64)> + '_ {
        Note::VARIANTS.iter().zip(&self.notes).map(|(n, count)| (*n, count.load(Ordering::Relaxed)))
    }
}

impl Ports for ServerPorts {
    type Lock<T> = crate::node::sync::locks::Mutex<T>;

    fn now(&self) -> Timestamp {
        Timestamp::from_micros(wall_us().saturating_add_signed(self.clock_offset_ms * 1_000))
    }

    fn uptime(&self) -> Micros {
        Micros(u64::try_from(self.started.elapsed().as_micros()).unwrap_or(u64::MAX))
    }

    fn set_timer(&self, alarm: Alarm, after: Micros) {
        self.timers.set(alarm, after);
    }

    /// Without a journal, acknowledged writes are only in memory. Peers then reject the process if it restarts.
    fn append(&self, entry: Entry) -> Position {
        if let Entry::Record(key, record) = &entry {
            platform::appended(&RecordRef::of(key.as_bytes(), record));
        }
        self.commit.as_ref().map_or(Position(0), |commit| commit.append(&entry))
    }

    fn append_record(&self, record: &RecordRef<'_>) -> Position {
        platform::appended(record);
        self.commit.as_ref().map_or(Position(0), |commit| commit.append(&Entry::from(record)))
    }

    fn durable(&self) -> Position {
        match &self.commit {
            Some(commit) if self.waits => commit.durable(),
            Some(commit) => commit.vital(),
            None => Position(u64::MAX),
        }
    }

    fn note(&self, note: Note) {
        let index =
            Note::VARIANTS.iter().position(|n| *n == note).expect("VARIANTS lists every counter");
        self.notes[index].fetch_add(1, Ordering::Relaxed);
    }

    fn adopted(&self, ring: &Arc<Ring>) {
        self.delivery.directory.adopt(ring);
        self.standing.send_if_modified(|standing| {
            let is_older = ring.epoch() < standing.ring.epoch();
            if !is_older {
                let member = ring.members().get(&self.me);
                let is_next = ring.epoch().0 <= standing.ring.epoch().0 + 1;
                standing.last = match (member, standing.last) {
                    // A leaving node still exits, even if the others evicted it instead of waiting.
                    (Some(Member { state: MemberState::Evicted, .. }), MemberState::Leaving) => {
                        MemberState::Leaving
                    }
                    (Some(member), _) => member.state,
                    // Only removal in the very next ring proves that the join was cancelled.
                    (None, MemberState::Joining) if standing.is_member && !is_next => {
                        MemberState::Evicted
                    }
                    (None, last) => last,
                };
                standing.is_member = member.is_some();
                standing.ring = ring.clone();
            }
            !is_older
        });
    }

    fn send(&self, outbox: &mut Outbox) {
        self.delivery.send(outbox);
    }

    fn paused(&self, pause: Pause) {
        let closed = self.sessions().end_all();
        {
            let mut pauses = self.pauses.lock();
            pauses.connections_closed += closed as u64;
            pauses.last = pause.length;
            pauses.since = Some(Instant::now());
        }
        warn!(
            node = %self.me,
            duration = %Seconds(pause.length.0),
            connections_closed = closed,
            "process was paused; rejecting requests until a majority confirms the ring"
        );
    }

    fn confirmed(&self, _era: Era, epoch: Epoch) {
        let since = self.pauses.lock().since.take();
        let after = since.map_or(Duration::ZERO, |since| since.elapsed());
        let micros = u64::try_from(after.as_micros()).unwrap_or(u64::MAX);
        info!(
            node = %self.me,
            epoch = epoch.0,
            elapsed = %Seconds(micros),
            "ring confirmed after the pause; accepting requests"
        );
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::core::ring::{Change, Joiner, RING_SIZE};

    const ME: NodeId = NodeId(2);

    /// Returns the rings of a one-member cluster through the join and the eviction of a second node.
    fn rings() -> Vec<Arc<Ring>> {
        let nothing = BTreeSet::new();
        let join = Change::Join(Joiner::new("h2:1", 7));
        let mut rings = vec![Ring::form(&["h1:1".into()], 1, RING_SIZE).unwrap()];
        for (changes, is_synced) in [
            (BTreeSet::from([join]), false),
            (nothing.clone(), true),
            (BTreeSet::from([Change::Evict(ME)]), false),
            (nothing, true),
        ] {
            rings.push(rings.last().unwrap().after(&changes, is_synced).unwrap());
        }
        rings.into_iter().map(Arc::new).collect()
    }

    fn standing(first: &Arc<Ring>, then: &[&Arc<Ring>]) -> (MemberState, bool) {
        let ports = ServerPorts::new(ME, first.clone(), Arc::default(), 0, None, false);
        for ring in [first].into_iter().chain(then.iter().copied()) {
            ports.adopted(ring);
        }
        let standing = ports.standing().borrow().clone();
        (standing.last, standing.is_member)
    }

    #[test]
    fn a_join_is_given_up_by_the_next_ring_only_and_who_missed_rings_was_evicted() {
        let rings = rings();
        let [_, joint, with_it, leaving_it_out, without_it] = &rings[..] else { unreachable!() };
        let cancel = BTreeSet::from([Change::Cancel(joint.epoch())]);
        let cancelled = Arc::new(joint.after(&cancel, false).unwrap());
        assert_eq!(standing(joint, &[]), (MemberState::Joining, true));
        assert_eq!(standing(joint, &[&cancelled]), (MemberState::Joining, false));
        assert_eq!(standing(joint, &[without_it]), (MemberState::Evicted, false));
        assert_eq!(standing(joint, &[with_it, without_it]), (MemberState::Active, false));
        let all = standing(joint, &[with_it, leaving_it_out, without_it]);
        assert_eq!(all, (MemberState::Evicted, false));
        // Later rings do not change the outcome.
        let later = Arc::new(without_it.next(without_it.members().clone()).unwrap());
        let later = Arc::new(later.next(later.members().clone()).unwrap());
        assert_eq!(standing(joint, &[&cancelled, &later]), (MemberState::Joining, false));
    }
}

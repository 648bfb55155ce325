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
        env::{Counter, Entry},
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
pub struct Membership {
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
    unconfirmed_since: Option<Instant>,
}

/// A node on the server's ports.
pub type ServerNode = Node<ServerPorts>;

/// The environment of a node in a server.
pub struct ServerPorts {
    me: NodeId,
    membership: watch::Sender<Membership>,
    started: Instant,
    timers: Arc<Timers>,
    delivery: Delivery,
    /// `None` if the node has no journal.
    commit: Option<Arc<Commit>>,
    /// Whether all outputs wait for the journal's fsync.
    waits_for_fsync: bool,
    /// Milliseconds added to the wall clock, to test clock skew.
    clock_offset_ms: i64,
    pauses: Mutex<Pauses>,
    notes: [AtomicU64; Counter::VARIANTS.len()],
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
        let waits_for_fsync =
            journal.as_ref().is_some_and(|(_, durability)| *durability == Durability::Always);
        let is_member = ring.members().contains_key(&me);
        let last = match is_member {
            true => MemberState::Joining,
            // A former member that restarts must first hand over its records.
            false if was_evicted => MemberState::Evicted,
            false => MemberState::Leaving,
        };
        let membership = Membership { ring, last, is_member };
        Self {
            me,
            membership: watch::Sender::new(membership),
            started: Instant::now(),
            timers,
            delivery: Delivery::new(me, knob!(PEER_QUEUE)),
            commit: journal.map(|(commit, _)| commit),
            waits_for_fsync,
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
    pub fn membership(&self) -> watch::Receiver<Membership> {
        self.membership.subscribe()
    }

    /// Returns the table of client sessions.
    pub fn sessions(&self) -> &Sessions {
        &self.delivery.sessions
    }

    /// Returns whether the node has a journal.
    pub(crate) fn has_journal(&self) -> bool {
        self.commit.is_some()
    }

    /// Returns the pause statistics.
    pub fn pauses(&self) -> Pauses {
        *self.pauses.lock()
    }

    /// Returns the count of each protocol event.
    pub fn notes(&self) -> impl Iterator<Item = (Counter, u64)> + '_ {
        Counter::VARIANTS
            .iter()
            .zip(&self.notes)
            .map(|(n, count)| (*n, count.load(Ordering::Relaxed)))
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

    fn defers_batches(&self) -> bool {
        true
    }

    /// Without a journal, acknowledged writes are only in memory. Peers then reject the process if it restarts.
    fn append(&self, entry: Entry) -> Position {
        if let Entry::Record(key, record) = &entry {
            platform::on_append(&RecordRef::of(key.as_bytes(), record));
        }
        self.commit.as_ref().map_or(Position(0), |commit| commit.append(&entry))
    }

    fn append_record(&self, record: &RecordRef<'_>) -> Position {
        platform::on_append(record);
        self.commit.as_ref().map_or(Position(0), |commit| commit.append(&Entry::from(record)))
    }

    fn durable(&self) -> Position {
        match &self.commit {
            Some(commit) if self.waits_for_fsync => commit.durable(),
            Some(commit) => commit.vital(),
            None => Position(u64::MAX),
        }
    }

    fn note(&self, note: Counter) {
        let index = Counter::VARIANTS
            .iter()
            .position(|n| *n == note)
            .expect("VARIANTS lists every counter");
        self.notes[index].fetch_add(1, Ordering::Relaxed);
    }

    fn adopted(&self, ring: &Arc<Ring>) {
        self.delivery.directory.adopt(ring);
        self.membership.send_if_modified(|membership| {
            let is_older = ring.epoch() < membership.ring.epoch();
            if !is_older {
                let member = ring.members().get(&self.me);
                let is_next = ring.epoch().0 <= membership.ring.epoch().0 + 1;
                membership.last = match (member, membership.last) {
                    // A leaving node still exits, even if the others evicted it instead of waiting.
                    (Some(Member { state: MemberState::Evicted, .. }), MemberState::Leaving) => {
                        MemberState::Leaving
                    }
                    (Some(member), _) => member.state,
                    // Only removal in the very next ring proves that the join was cancelled.
                    (None, MemberState::Joining) if membership.is_member && !is_next => {
                        MemberState::Evicted
                    }
                    (None, last) => last,
                };
                membership.is_member = member.is_some();
                membership.ring = ring.clone();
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
            pauses.unconfirmed_since = Some(Instant::now());
        }
        warn!(
            node = %self.me,
            duration = %Seconds(pause.length.0),
            connections_closed = closed,
            "process was paused; rejecting requests until a majority confirms the ring"
        );
    }

    fn confirmed(&self, _era: Era, epoch: Epoch) {
        let since = self.pauses.lock().unconfirmed_since.take();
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

    fn membership(first: &Arc<Ring>, then: &[&Arc<Ring>]) -> (MemberState, bool) {
        let ports = ServerPorts::new(ME, first.clone(), Arc::default(), 0, None, false);
        for ring in [first].into_iter().chain(then.iter().copied()) {
            ports.adopted(ring);
        }
        let membership = ports.membership().borrow().clone();
        (membership.last, membership.is_member)
    }

    #[test]
    fn join_counts_as_cancelled_only_in_the_next_ring() {
        let rings = rings();
        let [_, joint, joined, evicting, evicted] = &rings[..] else { unreachable!() };
        let cancel = BTreeSet::from([Change::Cancel(joint.epoch())]);
        let cancelled = Arc::new(joint.after(&cancel, false).unwrap());
        assert_eq!(membership(joint, &[]), (MemberState::Joining, true));
        assert_eq!(membership(joint, &[&cancelled]), (MemberState::Joining, false));
        assert_eq!(membership(joint, &[evicted]), (MemberState::Evicted, false));
        assert_eq!(membership(joint, &[joined, evicted]), (MemberState::Active, false));
        let all = membership(joint, &[joined, evicting, evicted]);
        assert_eq!(all, (MemberState::Evicted, false));
        // Later rings do not change the outcome.
        let later = Arc::new(evicted.next(evicted.members().clone()).unwrap());
        let later = Arc::new(later.next(later.members().clone()).unwrap());
        assert_eq!(membership(joint, &[&cancelled, &later]), (MemberState::Joining, false));
    }
}

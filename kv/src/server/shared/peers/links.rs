//! The state of the peer links: which are up, and which processes claim each member id.
//!
//! An *instance* id names a member's data, and a *lineage* the starts from that data. A process that connects to us
//! *claims* to be a member. The peer's *dialer*, the task that connects to its address, verifies the claim
//! (`duplicates.rs`). A *move* is a member's change of address.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use super::{
    duplicates::{Claimants, Claims, Fenced},
    lineage::Lineage,
    moves::Moves,
};
use crate::{
    core::{
        ring::{ClusterId, Ring},
        types::{Epoch, NodeId},
    },
    node::sync::{
        atomic::{
            AtomicBool,
            Ordering::{Acquire, Release},
        },
        ordered::{OrderedMutex, Rank},
    },
    server::shared::{
        signal::Signal,
        status::{Pressure, Profile, Status, Vitals},
    },
    wire::{Hello, Refusal},
};

/// The state of this node's links to its peers.
#[derive(Debug)]
pub struct Links {
    /// This node's handshake.
    pub(super) hello: Hello,
    lineage: Lineage,
    pub(super) inner: OrderedMutex<Inner>,
    /// Held while instances are written to the disk.
    pub(super) saving: OrderedMutex<()>,
    /// Whether a connected peer is above its memory limit. Every write reads this, so it is outside the lock.
    is_any_full: AtomicBool,
    /// Whether a connected peer has another grace period of tombstones. Every conditional command reads this.
    has_other_gc_grace: AtomicBool,
}

/// The state that is under the lock.
#[derive(Debug, Default)]
pub(super) struct Inner {
    /// The first instance seen for each id whose instance the ring does not record.
    pub(super) instances: BTreeMap<NodeId, u64>,
    /// The instances that are not on disk yet.
    pub(super) unsaved: Vec<(NodeId, u64)>,
    /// The outgoing links that are up.
    connected: BTreeMap<NodeId, Connected>,
    /// When a link last came up while no other was.
    first_link_at: Option<Instant>,
    /// Peers whose machines refused the last dial: their processes are down, not merely cut off.
    stopped: BTreeSet<NodeId>,
    /// The processes that claim each peer's id.
    processes: BTreeMap<NodeId, Processes>,
    /// Members that connected with another instance id than the known one.
    pub(super) restarted: BTreeSet<NodeId>,
    /// The client addresses that the peers advertise.
    clients: BTreeMap<NodeId, String>,
    moves: Moves,
    /// The epoch of the newest ring that a caller has passed.
    epoch: Epoch,
}

/// An outgoing link that is up, and what its peer has last reported.
#[derive(Debug)]
struct Connected {
    /// The version of the peer protocol.
    version: u16,
    status: Status,
    /// The peer's load and lag, once it has reported them.
    vitals: Option<Vitals>,
    has_other_gc_grace: bool,
    /// The peer's options, once it has reported them.
    profile: Option<Profile>,
    /// Since when the peer has been unresponsive on this link without interruption.
    unresponsive_since: Option<Instant>,
}

/// The processes that have run as one instance of a peer.
#[derive(Debug, Default)]
struct Processes {
    instance: u64,
    claimants: Claimants,
    /// Wakes the peer's dialer when there is a claim to verify.
    claimed: Arc<Signal>,
}

impl Inner {
    /// Drops the addresses of former members. Returns false, and drops nothing, if the ring is outdated: callers read it
    /// before they take the lock, so it may lack a new member.
    fn prune(&mut self, ring: &Ring) -> bool {
        if ring.epoch() < self.epoch {
            return false;
        }

        self.epoch = ring.epoch();
        self.clients.retain(|id, _| ring.has(*id));
        self.moves.prune(ring);
        true
    }

    /// Returns the processes of a peer. A new instance starts without any: it has another data directory, so its starts
    /// cannot be compared with the earlier ones.
    fn processes_of(&mut self, peer: NodeId, instance: u64) -> &mut Processes {
        let processes = self.processes.entry(peer).or_default();
        if processes.instance != instance {
            processes.instance = instance;
            processes.claimants = Claimants::default();
        }
        processes
    }
}

impl Links {
    /// Creates the state of a process without links. `instances` are those that earlier starts have saved.
    pub fn new(hello: Hello, lineage: Lineage, instances: BTreeMap<NodeId, u64>) -> Self {
        let inner = OrderedMutex::new(Inner { instances, ..Inner::default() });
        Self {
            hello,
            lineage,
            inner,
            saving: OrderedMutex::with_rank(Rank::Server, ()),
            is_any_full: AtomicBool::new(false),
            has_other_gc_grace: AtomicBool::new(false),
        }
    }

    /// Returns the starts that led to this process.
    pub fn lineage(&self) -> &Lineage {
        &self.lineage
    }

    /// Checks that `cluster` is this node's cluster.
    pub fn check_cluster(&self, cluster: ClusterId) -> Result<(), Refusal> {
        if cluster == self.hello.cluster {
            Ok(())
        } else {
            Err(Refusal::Cluster(self.hello.cluster))
        }
    }

    /// Returns this node's advertised peer address.
    pub fn address(&self) -> &str {
        &self.hello.address
    }

    /// Returns the instance id, which distinguishes this process and its data from others that use the same member id.
    pub fn instance(&self) -> u64 {
        self.hello.instance
    }

    /// Returns this node's handshake for a peer.
    pub fn hello(&self, to: NodeId) -> Hello {
        Hello { to, ..self.hello.clone() }
    }

    /// Returns whether the outgoing link to a peer is up.
    pub fn is_up(&self, peer: NodeId) -> bool {
        self.inner.lock().connected.contains_key(&peer)
    }

    /// Returns the members that connected with another instance id than the known one.
    pub fn restarted(&self) -> Vec<String> {
        self.inner.lock().restarted.iter().map(NodeId::to_string).collect()
    }

    /// Returns the state of a link, as INFO shows it.
    pub fn state(&self, peer: NodeId) -> &'static str {
        if self.is_up(peer) { "up" } else { "down" }
    }

    /// Returns the number of reachable voters for the next ring, including this node, and the number of all voters.
    /// Joining members do not count, because they may never connect.
    pub fn voter_counts(&self, ring: &Ring) -> (usize, usize) {
        let inner = self.inner.lock();
        let mut reachable = 0;
        let mut voters = 0;
        for (id, member) in ring.members() {
            // The voters are the members of the old replica sets: those before the change in progress, if any.
            if !member.state.is_old() {
                continue;
            }

            voters += 1;
            if *id == self.hello.from || inner.connected.contains_key(id) {
                reachable += 1;
            }
        }
        (reachable, voters)
    }

    /// Returns the client address that each member advertises, including this node.
    pub fn clients(&self, ring: &Ring) -> BTreeMap<NodeId, String> {
        let mut clients = self.inner.lock().clients.clone();
        clients.insert(self.hello.from, self.hello.client.clone());
        clients.retain(|id, _| ring.members().contains_key(id));
        clients
    }

    /// Records that the link to a peer is up.
    pub fn connected(&self, peer: NodeId, version: u16, status: Status) {
        self.update(|inner| {
            inner.stopped.remove(&peer);
            if inner.connected.is_empty() {
                inner.first_link_at = Some(Instant::now());
            }

            let link = Connected {
                version,
                status,
                vitals: None,
                has_other_gc_grace: false,
                profile: None,
                unresponsive_since: None,
            };
            inner.connected.insert(peer, link);
        });
    }

    /// Records that the link to a peer is down. Its status goes with it: a full member that dies must not block writes.
    pub fn disconnected(&self, peer: NodeId) {
        self.update(|inner| {
            inner.connected.remove(&peer);
        });
    }

    /// Returns the time since a link last came up while no other was, or `None` if none has come up.
    pub fn since_first_link(&self) -> Option<Duration> {
        self.inner.lock().first_link_at.map(|at| at.elapsed())
    }

    /// Records the complete set of peers that are unresponsive now. Those without a link are ignored.
    pub fn set_unresponsive(&self, peers: &BTreeSet<NodeId>) {
        for (peer, link) in &mut self.inner.lock().connected {
            if peers.contains(peer) {
                link.unresponsive_since.get_or_insert_with(Instant::now);
            } else {
                link.unresponsive_since = None;
            }
        }
    }

    /// Returns for how long a peer has been unresponsive on its current link, or `None` if it is not.
    pub fn unresponsive_for(&self, peer: NodeId) -> Option<Duration> {
        Some(self.inner.lock().connected.get(&peer)?.unresponsive_since?.elapsed())
    }

    /// Records a new status of a connected peer.
    pub fn reported(&self, peer: NodeId, status: Status, vitals: Vitals, has_other_gc_grace: bool) {
        self.update(|inner| {
            if let Some(link) = inner.connected.get_mut(&peer) {
                link.status = status;
                link.vitals = Some(vitals);
                link.has_other_gc_grace = has_other_gc_grace;
            }
        });
    }

    /// Applies a change, and recomputes the flags that are read without the lock.
    fn update(&self, change: impl FnOnce(&mut Inner)) {
        let mut inner = self.inner.lock();
        change(&mut inner);

        let is_any_full = inner.connected.values().any(|link| link.status.memory >= Pressure::Full);
        let has_other_gc_grace = inner.connected.values().any(|link| link.has_other_gc_grace);
        self.is_any_full.store(is_any_full, Release);
        self.has_other_gc_grace.store(has_other_gc_grace, Release);
    }

    /// Records a failed dial, and whether the peer's machine refused the connection.
    pub fn dial_failed(&self, peer: NodeId, is_refused: bool) {
        let stopped = &mut self.inner.lock().stopped;
        if is_refused {
            stopped.insert(peer);
        } else {
            stopped.remove(&peer);
        }
    }

    /// Drops the state of a peer that is no longer dialed, unless it is a member at another address.
    pub fn forget(&self, peer: NodeId, ring: &Ring) {
        let mut inner = self.inner.lock();
        let is_ring_current = inner.prune(ring);
        if is_ring_current && !ring.has(peer) {
            inner.stopped.remove(&peer);
            inner.processes.remove(&peer);
        }
    }

    /// Returns the last status of a peer, if the link to it is up.
    pub fn status(&self, peer: NodeId) -> Option<Status> {
        self.inner.lock().connected.get(&peer).map(|link| link.status)
    }

    /// Returns the last vitals of a peer, if the link to it is up and it has reported them.
    pub fn vitals(&self, peer: NodeId) -> Option<Vitals> {
        self.inner.lock().connected.get(&peer)?.vitals
    }

    /// Records the options of a peer, if the link to it is up.
    pub fn set_profile(&self, peer: NodeId, profile: Profile) {
        self.update(|inner| {
            if let Some(link) = inner.connected.get_mut(&peer) {
                link.profile = Some(profile);
            }
        });
    }

    /// Returns the options of a peer, if the link to it is up and it has reported them.
    pub fn profile(&self, peer: NodeId) -> Option<Profile> {
        self.inner.lock().connected.get(&peer)?.profile.clone()
    }

    /// Returns the current address of a peer, given the one in the ring.
    pub fn address_of(&self, peer: NodeId, in_ring: &str) -> String {
        self.inner.lock().moves.address(peer, in_ring).into()
    }

    /// Returns whether a handshake comes from a member, with its data, at a new address.
    pub fn is_move(&self, ring: &Ring, hello: &Hello) -> bool {
        let Some(member) = ring.members().get(&hello.from) else { return false };
        hello.cluster == self.hello.cluster
            && hello.from != self.hello.from
            && hello.address != self.address_of(hello.from, &member.address)
            && !self.is_another(ring, hello.from, hello.instance)
    }

    /// Records that a member claims to have moved. Fails if the process is a duplicate.
    pub fn claim_move(&self, ring: &Ring, hello: &Hello, lineage: &Lineage) -> Result<(), Fenced> {
        self.claim_with(hello, lineage, |inner| {
            inner.prune(ring);
            inner.moves.claim(hello.from, &hello.address);
        })
    }

    /// See [`Moves::follow_claim`].
    pub fn follow_move(&self, peer: NodeId, in_ring: &str) -> Option<String> {
        self.inner.lock().moves.follow_claim(peer, in_ring)
    }

    /// Drops the claim of a peer that has answered at its current address.
    pub fn drop_move(&self, peer: NodeId) {
        self.inner.lock().moves.drop_claim(peer);
    }

    /// Returns the protocol version of the link to a peer, if it is up.
    pub fn version(&self, peer: NodeId) -> Option<u16> {
        self.inner.lock().connected.get(&peer).map(|link| link.version)
    }

    /// Returns whether a peer's machine is reachable and no process listens there.
    pub fn is_stopped(&self, peer: NodeId) -> bool {
        self.inner.lock().stopped.contains(&peer)
    }

    /// Returns whether a connected peer is above its memory limit.
    #[inline]
    pub fn is_any_full(&self) -> bool {
        self.is_any_full.load(Acquire)
    }

    /// Returns whether a connected peer has another grace period of tombstones than this node.
    #[inline]
    pub fn has_other_gc_grace(&self) -> bool {
        self.has_other_gc_grace.load(Acquire)
    }

    /// Returns the peers to which a link is up.
    pub fn connected_peers(&self) -> Vec<NodeId> {
        self.inner.lock().connected.keys().copied().collect()
    }

    /// Returns the connected peers under at least this memory pressure.
    pub fn peers_at(&self, pressure: Pressure) -> Vec<NodeId> {
        let inner = self.inner.lock();
        let found = inner.connected.iter().filter(|(_, link)| link.status.memory >= pressure);
        found.map(|(peer, _)| *peer).collect()
    }

    /// Records that a process connected to us as a peer. See [`Claimants::claim`].
    pub fn claim(&self, hello: &Hello, lineage: &Lineage) -> Result<(), Fenced> {
        self.claim_with(hello, lineage, |_| {})
    }

    /// Records a claim, and wakes the dialer. `record` runs under the same lock, so the dialer sees its changes together
    /// with the claim.
    fn claim_with(
        &self,
        hello: &Hello,
        lineage: &Lineage,
        record: impl FnOnce(&mut Inner),
    ) -> Result<(), Fenced> {
        let mut inner = self.inner.lock();
        let processes = inner.processes_of(hello.from, hello.instance);
        processes.claimants.claim(lineage)?;
        let claimed = processes.claimed.clone();
        record(&mut inner);
        drop(inner);

        claimed.raise();
        Ok(())
    }

    /// Returns the claims that a dial which begins now will decide.
    pub fn claims(&self, peer: NodeId) -> Claims {
        let inner = self.inner.lock();
        inner.processes.get(&peer).map(|process| process.claimants.claims()).unwrap_or_default()
    }

    /// Waits until a process connects as this peer that is not the one at its address.
    pub async fn claimed(&self, peer: NodeId) {
        loop {
            // The signal is cloned, so that the lock is not held during the wait.
            let claimed = {
                let mut inner = self.inner.lock();
                let processes = inner.processes.entry(peer).or_default();
                if processes.claimants.has_claims() {
                    return;
                }
                processes.claimed.clone()
            };
            claimed.wait().await;
        }
    }

    /// Records that a process answered at a peer's address. See [`Claimants::answered`].
    pub fn answered(
        &self,
        peer: NodeId,
        instance: u64,
        lineage: &Lineage,
        before: Claims,
    ) -> Result<(), Fenced> {
        self.inner.lock().processes_of(peer, instance).claimants.answered(lineage, before)
    }

    /// Records where clients reach a member, once its process is known to be the one at the member's address. A
    /// duplicate's address must not get into the ring. Returns whether it was recorded.
    pub fn learn_client(&self, ring: &Ring, hello: &Hello, lineage: &Lineage) -> bool {
        let mut inner = self.inner.lock();
        let processes = inner.processes.get(&hello.from);
        let is_verified = processes.is_some_and(|known| known.claimants.is_verified(lineage));
        if !is_verified || !ring.members().contains_key(&hello.from) {
            return false;
        }

        inner.prune(ring);
        inner.clients.insert(hello.from, hello.client.clone());
        true
    }

    /// Returns whether a process that connected to us may still act as this peer.
    pub fn is_current(&self, peer: NodeId, lineage: &Lineage) -> bool {
        let inner = self.inner.lock();
        inner.processes.get(&peer).is_none_or(|process| process.claimants.check(lineage).is_ok())
    }
}

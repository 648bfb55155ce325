//! Failure detection by SWIM, using the `foca` crate on the node's own clock and network.
//!
//! The detector only advises, and safety never depends on it. A member that stays down is evicted by consensus, and a
//! wrong suspicion breaks no guarantee. The detector's messages do not wait for the journal.
//!
//! Source: Das, Gupta, Motivala, "SWIM: Scalable Weakly-consistent Infection-style Process Group Membership Protocol"
//! (2002).

mod joiners;
mod suspects;
mod swim;
mod zones;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use foca::{Foca, Identity as _, Member, PostcardCodec, State};
use rand::SeedableRng as _;
use rand_chacha::ChaCha8Rng;
use serde::{Deserialize, Serialize};

use self::{
    suspects::SuspectIndex,
    swim::{Effects, Swim, SwimIdentity, addressee_and_updates, suspicion_periods, swim_config},
};
use crate::core::{
    env::{Clock, Counter, DetectorTimer, Network, Timers, Trace},
    message::{Body, Message},
    ring::{MemberState, Ring},
    time::Micros,
    types::{Incarnation, NodeId},
};

/// The number of detector ticks per probe period.
const TICKS_PER_PERIOD: u64 = 5;
/// A joiner is evicted after `evict_after` divided by this, unless `joiners.rs` has had it dropped sooner.
const JOINER_EVICT_DIVISOR: u64 = 4;
/// The number of down members to which this node announces itself in each period.
const ANNOUNCE_FANOUT: usize = 3;

/// The immutable configuration of a failure detector.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct DetectorConfig {
    /// This node.
    pub node: NodeId,
    /// The seed for the probe order.
    pub seed: u64,
    /// The interval between probes. Zero disables failure detection.
    pub period: Micros,
    /// How long a member must be down before it is evicted. Zero disables eviction. Dead joiners are dropped in either
    /// case.
    pub evict_after: Micros,
}

/// An input to the failure detector.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum DetectorInput {
    /// A peer sent a SWIM message.
    Gossip(NodeId, Vec<u8>),
    /// The timer fired.
    Timer,
    /// A newer ring was adopted.
    Ring(Arc<Ring>),
    /// The transport reports that the link to a peer is down (`true`) or restored (`false`).
    Cut(NodeId, bool),
}

/// The channel from the failure detector to the node's other state machines.
pub trait Advise {
    /// Reports the complete set of members that are currently unresponsive.
    fn silent(&mut self, members: BTreeSet<NodeId>);

    /// Reports the complete set of members that appear permanently down.
    fn gone(&mut self, members: BTreeSet<NodeId>);

    /// Reports the complete set of joiners that appear dead. The default implementation ignores it.
    fn dead_joiners(&mut self, joiners: BTreeSet<NodeId>) {
        let _ = joiners;
    }
}

/// The complete environment of a failure detector.
pub trait DetectorEnv: Clock + Timers<DetectorTimer> + Network + Trace + Advise {}

impl<T: Clock + Timers<DetectorTimer> + Network + Trace + Advise> DetectorEnv for T {}

/// A member's liveness, as the failure detector reports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Health {
    /// The member responds.
    Alive,
    /// The member has missed recent probes.
    Suspect,
    /// The member has long been silent, or did not appear within the startup grace period.
    Down,
    /// The member or this node is new, and nothing has been heard of the member yet.
    Unknown,
}

impl Health {
    /// Returns the lowercase name.
    pub fn name(self) -> &'static str {
        match self {
            Health::Alive => "alive",
            Health::Suspect => "suspect",
            Health::Down => "down",
            Health::Unknown => "unknown",
        }
    }
}

/// SWIM's timers, ordered by their monotonic due time and then by sequence number.
type SwimTimers = BTreeMap<(Micros, u64), foca::Timer<SwimIdentity>>;

/// The failure detector's state machine.
pub struct Detector {
    config: DetectorConfig,
    pub(crate) ring: Arc<Ring>,
    swim: Swim,
    suspects: SuspectIndex,
    due: SwimTimers,
    /// The number of timers ever armed, which orders those that are due at the same time.
    timer_sequence: u64,
    /// The time of the last tick.
    last_tick: Micros,
    /// When each suspect was first suspected; `down_since` is the same for down members.
    suspect_since: BTreeMap<NodeId, Micros>,
    down_since: BTreeMap<NodeId, Micros>,
    /// The members that SWIM has not heard of, and since when they have been expected.
    expected: BTreeMap<NodeId, Micros>,
    /// When each member's latest message arrived, if the ring has zones.
    last_heard: BTreeMap<NodeId, Micros>,
    /// The members whose links are down.
    cut: BTreeSet<NodeId>,
    /// The unresponsive members, as last reported to the shards.
    pub(crate) silent: BTreeSet<NodeId>,
    /// The members to evict, as last reported to the topology.
    pub(crate) gone: BTreeSet<NodeId>,
    /// For how many ticks each joiner has been failing.
    failing_joiners: BTreeMap<NodeId, u64>,
    /// The joiners that were last reported as dead.
    pub(crate) dead_joiners: BTreeSet<NodeId>,
    /// The tick count, which selects the down members to announce to.
    tick_count: usize,
}

impl Detector {
    /// Creates a detector that has not heard from any peer.
    pub fn new(config: DetectorConfig, ring: Arc<Ring>, incarnation: Incarnation) -> Self {
        let id = SwimIdentity { node: config.node, incarnation: incarnation.0, revivals: 0 };
        let seed = config.seed ^ u64::from(config.node.0) << 32 ^ u64::from(incarnation.0);
        let random = ChaCha8Rng::seed_from_u64(seed);
        let swim = Foca::new(id, swim_config(config.period, &ring), random, PostcardCodec);
        let mut suspects = SuspectIndex::default();
        suspects.rebuild(&ring, config.node);
        Self {
            config,
            ring,
            swim,
            suspects,
            due: BTreeMap::new(),
            timer_sequence: 0,
            last_tick: Micros(0),
            suspect_since: BTreeMap::new(),
            down_since: BTreeMap::new(),
            expected: BTreeMap::new(),
            last_heard: BTreeMap::new(),
            cut: BTreeSet::new(),
            silent: BTreeSet::new(),
            gone: BTreeSet::new(),
            failing_joiners: BTreeMap::new(),
            dead_joiners: BTreeSet::new(),
            tick_count: 0,
        }
    }

    /// Returns the liveness of each other member.
    pub fn health(&self) -> BTreeMap<NodeId, Health> {
        self.others().map(|node| (node, self.liveness(node))).collect()
    }

    fn liveness(&self, node: NodeId) -> Health {
        match self.health_of(node) {
            Health::Down if self.swim_state(node).is_none() && self.is_in_grace_period(node) => {
                Health::Unknown
            }
            health => health,
        }
    }

    /// Returns whether a member that SWIM has not heard of is too new for its silence to mean anything.
    fn is_in_grace_period(&self, node: NodeId) -> bool {
        let timeout = 2 * suspicion_periods(&self.ring) * self.config.period.0;
        let since = self.expected.get(&node);
        since.is_none_or(|since| self.last_tick.0.saturating_sub(since.0) <= timeout)
    }

    fn others(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.ring.members().keys().copied().filter(|node| *node != self.config.node)
    }

    fn swim_state(&self, node: NodeId) -> Option<State> {
        self.suspects.state(node)
    }

    fn health_of(&self, node: NodeId) -> Health {
        match self.swim_state(node) {
            Some(State::Alive) => Health::Alive,
            Some(State::Suspect) => Health::Suspect,
            Some(State::Down) | None => Health::Down,
        }
    }

    /// Returns whether failure detection is enabled.
    pub fn is_on(&self) -> bool {
        self.config.period.0 > 0
    }

    /// Starts the state machine.
    pub fn start(&mut self, env: &mut impl DetectorEnv) {
        if self.is_on() {
            self.last_tick = env.uptime();
            env.set_timer(DetectorTimer, self.tick_interval());
        }
    }

    fn tick_interval(&self) -> Micros {
        Micros((self.config.period.0 / TICKS_PER_PERIOD).max(1))
    }

    /// Handles one input.
    pub fn handle(&mut self, input: DetectorInput, env: &mut impl DetectorEnv) {
        if !self.is_on() {
            return;
        }
        match input {
            DetectorInput::Gossip(from, bytes) => self.gossip(from, &bytes, env),
            DetectorInput::Timer => self.on_tick(env),
            // Two threads may deliver rings out of order.
            DetectorInput::Ring(ring) if ring.epoch() <= self.ring.epoch() => {}
            DetectorInput::Ring(ring) => {
                self.ring = ring;
                let ring = &self.ring;
                // Only settings that foca allows to change at runtime depend on the ring.
                let changed = self.swim.set_config(swim_config(self.config.period, ring));
                debug_assert!(changed.is_ok(), "the periodic settings do not change");
                self.suspects.rebuild(ring, self.config.node);
                self.down_since.retain(|node, _| ring.members().contains_key(node));
                self.last_heard.retain(|node, _| ring.members().contains_key(node));
                self.gone.retain(|node| ring.members().contains_key(node));
                self.cut.retain(|node| ring.members().contains_key(node));
            }
            DetectorInput::Cut(peer, is_cut) => {
                let changed = if is_cut && self.ring.members().contains_key(&peer) {
                    self.cut.insert(peer)
                } else {
                    self.cut.remove(&peer)
                };
                if changed {
                    self.report_silent(env);
                }
            }
        }
    }

    fn gossip(&mut self, from: NodeId, bytes: &[u8], env: &mut impl DetectorEnv) {
        // Ignore non-members. They learn of this node's epoch by other means.
        if !self.ring.has(from) {
            return;
        }
        let Some((to, _)) = addressee_and_updates(bytes) else {
            return env.note(Counter::GossipRefused);
        };

        if self.ring.has_zones() {
            self.last_heard.insert(from, env.uptime());
        }
        self.renew_if_superseded(to, env);
        self.drive(env, |swim, runtime| swim.handle_data(bytes, runtime));
    }

    /// Renews this node's identity if a message is addressed to a later one, because peers ignore earlier identities.
    /// This happens after a restore from a snapshot, or when a peer has wrong information.
    fn renew_if_superseded(&mut self, to: SwimIdentity, env: &mut impl DetectorEnv) {
        let ours = *self.swim.identity();
        if to.node == ours.node && to.win_addr_conflict(&ours) {
            env.note(Counter::TakenForDead);
            let later = to.renew().expect("renewing an identity cannot fail");
            self.drive(env, |swim, runtime| swim.change_identity(later, runtime));
        }
    }

    /// Handles a tick: fires SWIM's due timers, and checks for members that have been silent too long.
    fn on_tick(&mut self, env: &mut impl DetectorEnv) {
        let now = env.uptime();
        self.notice_own_pause(now, env);
        self.last_tick = now;
        while let Some(entry) = self.due.first_entry()
            && entry.key().0 <= now
        {
            let timer = entry.remove();
            self.drive(env, |swim, runtime| swim::fire(swim, timer, runtime));
        }
        if self.is_all_alive() {
            self.tick_count = self.tick_count.wrapping_add(1);
            return env.set_timer(DetectorTimer, self.tick_interval());
        }
        self.track_unseen(now);
        self.announce_to_down(env);
        self.end_suspicions(now, env);
        self.report_silent(env);
        self.report_gone(now, env);
        self.report_dead_joiners(env);
        env.set_timer(DetectorTimer, self.tick_interval());
    }

    /// Returns whether all members are alive, as they were at the last tick. In this common case a tick has nothing to
    /// do.
    fn is_all_alive(&self) -> bool {
        self.suspects.members().next().is_none()
            && !self.suspects.has_suspects()
            && [&self.expected, &self.suspect_since, &self.down_since]
                .iter()
                .all(|members| members.is_empty())
            && [&self.cut, &self.silent, &self.gone].iter().all(|members| members.is_empty())
            && self.failing_joiners.is_empty()
    }

    /// Records since when each member that SWIM has not heard of has been expected.
    fn track_unseen(&mut self, now: Micros) {
        let others: Vec<NodeId> =
            self.suspects.members().filter(|id| self.swim_state(*id).is_none()).collect();
        self.expected.retain(|node, _| others.contains(node));
        for node in others {
            // A member that SWIM dropped after a long downtime gets no new grace period.
            let since = self.down_since.get(&node).copied().unwrap_or(now);
            self.expected.entry(node).or_insert(since);
        }
    }

    /// Detects a pause of this node, and postpones all timers by its length. A paused node hears nothing, which must
    /// not count against its peers.
    fn notice_own_pause(&mut self, now: Micros, env: &mut impl DetectorEnv) {
        let late = now.0.saturating_sub(self.last_tick.0 + self.tick_interval().0);
        if late < self.config.period.0 {
            return;
        }
        env.note(Counter::OwnPauseNoticed);
        let postpone = |at: Micros| Micros(at.0 + late);
        let due = std::mem::take(&mut self.due);
        self.due = due.into_iter().map(|((at, n), timer)| ((postpone(at), n), timer)).collect();
        let since = self.down_since.values_mut().chain(self.suspect_since.values_mut());
        let since = since.chain(self.expected.values_mut());
        for since in since {
            *since = postpone(*since);
        }
    }

    /// Announces this node, once per period, to a few members that SWIM considers dead or does not know. Otherwise
    /// members that all consider each other dead would stay silent forever.
    fn announce_to_down(&mut self, env: &mut impl DetectorEnv) {
        let tick_count = self.tick_count;
        self.tick_count = tick_count.wrapping_add(1);
        let ticks = usize::try_from(TICKS_PER_PERIOD).unwrap_or(1);
        let fanout = knob!(ANNOUNCE_FANOUT);
        if !tick_count.is_multiple_of(ticks) {
            return;
        }
        let is_down = |node: &NodeId| self.health_of(*node) == Health::Down;
        let down: Vec<NodeId> = self.suspects.members().filter(is_down).collect();
        for offset in 0..fanout.min(down.len()) {
            let node = down[(tick_count / ticks * fanout + offset) % down.len()];
            let identity = SwimIdentity { node, incarnation: 0, revivals: 0 };
            self.drive(env, |swim, runtime| swim.announce(identity, runtime));
        }
    }

    /// Marks overdue suspects as down. SWIM loses its suspicion timers when this node is declared dead, so a suspicion
    /// might otherwise never end. A live member learns that it was marked down, and refutes it.
    fn end_suspicions(&mut self, now: Micros, env: &mut impl DetectorEnv) {
        let suspects: Vec<Member<SwimIdentity>> = (self.swim.iter_membership_state())
            .filter(|member| member.state() == State::Suspect)
            .cloned()
            .collect();
        let timeout = 2 * suspicion_periods(&self.ring) * self.config.period.0;
        let is_suspect = |node: &NodeId| suspects.iter().any(|member| member.id().node == *node);
        self.suspect_since.retain(|node, _| is_suspect(node));
        for suspect in suspects {
            let since = *self.suspect_since.entry(suspect.id().node).or_insert(now);
            if now.0.saturating_sub(since.0) > timeout {
                let down = Member::new(*suspect.id(), suspect.incarnation(), State::Down);
                self.drive(env, |swim, runtime| swim.apply_many([down].into_iter(), true, runtime));
            }
        }
    }

    /// Reports the unresponsive members to the shards when the set changes. A member whose link is down counts at once,
    /// without waiting for probes.
    fn report_silent(&mut self, env: &mut impl DetectorEnv) {
        let is_silent =
            |node: &NodeId| matches!(self.liveness(*node), Health::Suspect | Health::Down);
        let mut silent = self.cut.clone();
        silent.extend(self.suspects.members().filter(is_silent));
        if silent != self.silent {
            self.silent.clone_from(&silent);
            env.silent(silent);
        }
    }

    /// Updates `down_since`, and returns the members that are down.
    fn track_down(&mut self, now: Micros) -> BTreeSet<NodeId> {
        let down: BTreeSet<NodeId> =
            self.suspects.members().filter(|node| self.health_of(*node) == Health::Down).collect();
        self.down_since.retain(|node, _| down.contains(node));
        for node in &down {
            self.down_since.entry(*node).or_insert(now);
        }
        // If no majority is up, this node may be the one that is partitioned, so the others' downtime does not count.
        let is_voter = |node: &&NodeId| self.ring.members()[*node].state.is_old();
        if 2 * down.iter().filter(is_voter).count() >= self.ring.old_members() {
            for since in self.down_since.values_mut() {
                *since = now;
            }
        }
        // Nor does the downtime of a zone. Its members fail and return one by one, so those that are merely silent count.
        if self.ring.has_zones() && !down.is_empty() {
            let in_outage = self.ring.members_in_outage(&(&down | &self.silent));
            self.down_since.extend(in_outage.intersection(&down).map(|node| (*node, now)));
        }
        down
    }

    /// Reports the members that have been down too long to the topology, when the set changes.
    fn report_gone(&mut self, now: Micros, env: &mut impl DetectorEnv) {
        let down = self.track_down(now);
        let Micros(timeout) = self.config.evict_after;
        if timeout == 0 || self.down_since.is_empty() && self.gone.is_empty() {
            return;
        }
        // Stagger by rank, so that two members seldom propose the same eviction at once.
        let before = self.ring.members().range(..self.config.node);
        let rank = before.filter(|(node, _)| !down.contains(node));
        let stagger = rank.count() as u64 * (self.config.period.0 / 4);
        let members = self.ring.members();
        let is_gone = |(node, since): &(&NodeId, &Micros)| {
            let is_joining = members[*node].state == MemberState::Joining;
            let timeout = if is_joining { timeout / JOINER_EVICT_DIVISOR } else { timeout };
            // However short the timeout, a member that has not been heard of yet gets the time to connect.
            now.0.saturating_sub(since.0) >= timeout + stagger
                && self.liveness(**node) == Health::Down
                && !self.may_be_in_zone_outage(**node, **since)
        };
        let gone: BTreeSet<NodeId> =
            self.down_since.iter().filter(is_gone).map(|(node, _)| *node).collect();
        if gone != self.gone {
            self.gone.clone_from(&gone);
            env.gone(gone);
        }
    }

    /// Runs a SWIM operation and applies its effects. Malformed or unexpected input is counted and ignored.
    fn drive(
        &mut self,
        env: &mut impl DetectorEnv,
        act: impl FnOnce(&mut Swim, &mut Effects) -> Result<(), foca::Error>,
    ) {
        let mut effects = Effects::default();
        if swim::run(&mut self.swim, &mut effects, act).is_err() {
            env.note(Counter::GossipRefused);
        }
        self.suspects.refresh(self.swim.iter_membership_state(), (&self.ring, self.config.node));
        let now = env.uptime();
        for (timer, after) in effects.timers {
            self.timer_sequence += 1;
            let after = u64::try_from(after.as_micros()).unwrap_or(u64::MAX / 2);
            self.due.insert((Micros(now.0 + after), self.timer_sequence), timer);
        }
        for note in effects.notes {
            env.note(note);
        }
        for (to, bytes) in effects.sent {
            env.send(to, Message { epoch: self.ring.epoch(), body: Body::Swim(bytes) });
        }
    }
}

#[cfg(test)]
mod tests;

//! Who seems alive: failure detection by SWIM, as the crate `foca` has it, driven through the same clock
//! and network as the rest of a node.
//!
//! It advises, and nothing rests on it: whoever is silent for long is to be evicted by agreement, and if
//! that was wrong, no promise is broken. Its messages do not wait for the journal.
//!
//! Source: Das, Gupta, Motivala, "SWIM: Scalable Weakly-consistent Infection-style Process Group
//! Membership Protocol" (2002).

mod joiners;
mod suspects;
mod swim;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use foca::{Foca, Identity as _, Member, NoCustomBroadcast, PostcardCodec, State};
use rand::SeedableRng as _;
use rand_chacha::ChaCha8Rng;
use serde::{Deserialize, Serialize};

use self::{
    suspects::Doubts,
    swim::{Effects, Life, addressee_and_updates, suspicion, swim_config},
};
use crate::core::{
    env::{Clock, DetectorTimer, Network, Note, Timers, Trace},
    message::{Body, Message},
    ring::{MemberState, Ring},
    time::Micros,
    types::{Incarnation, NodeId},
};

/// The detector looks at its timers so many times in a period.
const TICKS: u64 = 5;
/// A joiner is gone after a fourth of `evict_after`, unless `joiners.rs` has had it dropped before.
const JOINERS_SHARE: u64 = 4;
/// Members that seem down are greeted: so many in a period.
const GREETED: usize = 3;

/// What a detector is told when it is made, and never changes.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct DetectorConfig {
    /// This node.
    pub node: NodeId,
    /// Decides who is probed when.
    pub seed: u64,
    /// Between two probes. Zero: nobody is watched.
    pub period: Micros,
    /// Who seemed dead for so long is to be evicted. Zero: nobody is. Dead joiners are dropped in either case.
    pub evict_after: Micros,
}

/// What the detector reacts to.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum DetectorInput {
    /// A peer says something.
    Gossip(NodeId, Vec<u8>),
    /// Its timer fired.
    Timer,
    /// There is a newer ring.
    Ring(Arc<Ring>),
    /// The way to a peer is cut, or is not any more, as the world says that carries the messages.
    Cut(NodeId, bool),
}

/// The way from a detector to the other machines of its node.
pub trait Advise {
    /// These members, and no others, did not answer lately.
    fn silent(&mut self, members: BTreeSet<NodeId>);

    /// These members, and no others, seem to be gone for good.
    fn gone(&mut self, members: BTreeSet<NodeId>);

    /// These joiners, and no others, seem dead. By default the advice is ignored.
    fn dead_joiners(&mut self, joiners: BTreeSet<NodeId>) {
        let _ = joiners;
    }
}

/// All that a detector needs of its world.
pub trait DetectorEnv: Clock + Timers<DetectorTimer> + Network + Trace + Advise {}

impl<T: Clock + Timers<DetectorTimer> + Network + Trace + Advise> DetectorEnv for T {}

/// How a member seems.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Health {
    /// It answers.
    Alive,
    /// It did not answer lately.
    Suspect,
    /// It was silent for long, or for long was never heard of.
    Down,
    /// It is new here, or this node is, and nobody has heard of it yet.
    Unknown,
}

impl Health {
    /// A word for it.
    pub fn name(self) -> &'static str {
        match self {
            Health::Alive => "alive",
            Health::Suspect => "suspect",
            Health::Down => "down",
            Health::Unknown => "unknown",
        }
    }
}

type Swim = Foca<Life, PostcardCodec, ChaCha8Rng, NoCustomBroadcast>;

/// Timers of the protocol: when each is due, by the monotonic clock, in order.
type Due = BTreeMap<(Micros, u64), foca::Timer<Life>>;

/// The machine that says who seems alive.
pub struct Detector {
    config: DetectorConfig,
    ring: Arc<Ring>,
    swim: Swim,
    doubts: Doubts,
    due: Due,
    /// Timers that were ever armed.
    armed: u64,
    /// When it looked last.
    looked: Micros,
    /// Since when members are suspected, and since when they seem to be down.
    suspect_since: BTreeMap<NodeId, Micros>,
    down_since: BTreeMap<NodeId, Micros>,
    /// Members of which nobody was heard yet, and since when they are expected.
    expected: BTreeMap<NodeId, Micros>,
    /// Members to which the way is cut.
    cut: BTreeSet<NodeId>,
    /// Who did not answer lately, as the shards were told.
    silent: BTreeSet<NodeId>,
    /// Who is to be evicted, as the topology was told.
    gone: BTreeSet<NodeId>,
    /// For how many ticks each joiner has been failing.
    failing_joiners: BTreeMap<NodeId, u64>,
    /// The joiners that were last reported as dead.
    dead_joiners: BTreeSet<NodeId>,
    /// Whom to greet next.
    turn: usize,
}

impl Detector {
    /// A detector of a node that knows nobody yet.
    pub fn new(config: DetectorConfig, ring: Arc<Ring>, incarnation: Incarnation) -> Self {
        let id = Life { node: config.node, incarnation: incarnation.0, revivals: 0 };
        let seed = config.seed ^ u64::from(config.node.0) << 32 ^ u64::from(incarnation.0);
        let random = ChaCha8Rng::seed_from_u64(seed);
        let swim = Foca::new(id, swim_config(config.period, &ring), random, PostcardCodec);
        let mut doubts = Doubts::default();
        doubts.adopt(&ring, config.node);
        Self {
            config,
            ring,
            swim,
            doubts,
            due: BTreeMap::new(),
            armed: 0,
            looked: Micros(0),
            suspect_since: BTreeMap::new(),
            down_since: BTreeMap::new(),
            expected: BTreeMap::new(),
            cut: BTreeSet::new(),
            silent: BTreeSet::new(),
            gone: BTreeSet::new(),
            failing_joiners: BTreeMap::new(),
            dead_joiners: BTreeSet::new(),
            turn: 0,
        }
    }

    /// How each other member seems.
    pub fn health(&self) -> BTreeMap<NodeId, Health> {
        self.others().map(|node| (node, self.seems(node))).collect()
    }

    fn seems(&self, node: NodeId) -> Health {
        match self.health_of(node) {
            Health::Down if self.known(node).is_none() && self.may_still_come(node) => {
                Health::Unknown
            }
            health => health,
        }
    }

    /// Whether a member of which nobody was heard is so new that this says nothing of it.
    fn may_still_come(&self, node: NodeId) -> bool {
        let patience = 2 * suspicion(&self.ring) * self.config.period.0;
        let since = self.expected.get(&node);
        since.is_none_or(|since| self.looked.0.saturating_sub(since.0) <= patience)
    }

    fn others(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.ring.members().keys().copied().filter(|node| *node != self.config.node)
    }

    fn known(&self, node: NodeId) -> Option<State> {
        self.doubts.state(node)
    }

    fn health_of(&self, node: NodeId) -> Health {
        match self.known(node) {
            Some(State::Alive) => Health::Alive,
            Some(State::Suspect) => Health::Suspect,
            Some(State::Down) | None => Health::Down,
        }
    }

    /// Whether anybody is watched.
    pub fn is_on(&self) -> bool {
        self.config.period.0 > 0
    }

    /// The first step.
    pub fn start(&mut self, env: &mut impl DetectorEnv) {
        if self.is_on() {
            self.looked = env.uptime();
            env.set_timer(DetectorTimer, self.tick());
        }
    }

    fn tick(&self) -> Micros {
        Micros((self.config.period.0 / TICKS).max(1))
    }

    /// One step.
    pub fn handle(&mut self, input: DetectorInput, env: &mut impl DetectorEnv) {
        if !self.is_on() {
            return;
        }
        match input {
            DetectorInput::Gossip(from, bytes) => self.gossip(from, &bytes, env),
            DetectorInput::Timer => self.look(env),
            // Two threads may bring rings in the other order.
            DetectorInput::Ring(ring) if ring.epoch() <= self.ring.epoch() => {}
            DetectorInput::Ring(ring) => {
                self.ring = ring;
                let ring = &self.ring;
                // What may change while it runs does, and no more does.
                let changed = self.swim.set_config(swim_config(self.config.period, ring));
                debug_assert!(changed.is_ok(), "the periods stay");
                self.doubts.adopt(ring, self.config.node);
                self.down_since.retain(|node, _| ring.members().contains_key(node));
                self.gone.retain(|node| ring.members().contains_key(node));
                self.cut.retain(|node| ring.members().contains_key(node));
            }
            DetectorInput::Cut(peer, is_cut) => {
                let changed = match is_cut && self.ring.members().contains_key(&peer) {
                    true => self.cut.insert(peer),
                    false => self.cut.remove(&peer),
                };
                if changed {
                    self.tell_silent(env);
                }
            }
        }
    }

    fn gossip(&mut self, from: NodeId, bytes: &[u8], env: &mut impl DetectorEnv) {
        // Whoever is no member is told by others, at our epoch.
        if !self.ring.has(from) {
            return;
        }
        let Some((to, _)) = addressee_and_updates(bytes) else {
            return env.note(Note::GossipRefused);
        };
        self.catch_up(to, env);
        self.drive(env, |swim, runtime| swim.handle_data(bytes, runtime));
    }

    /// If a message is for a later life of this node, this life takes a number above that one: peers ignore what
    /// earlier lives say. That happens when a machine was restored from a snapshot, or when the peer heard something
    /// wrong.
    fn catch_up(&mut self, to: Life, env: &mut impl DetectorEnv) {
        let ours = *self.swim.identity();
        if to.node == ours.node && to.win_addr_conflict(&ours) {
            env.note(Note::TakenForDead);
            let later = to.renew().expect("there is always a later one");
            self.drive(env, |swim, runtime| swim.change_identity(later, runtime));
        }
    }

    /// Looks at what is due, and at who is silent for too long.
    fn look(&mut self, env: &mut impl DetectorEnv) {
        let now = env.uptime();
        self.notice_own_pause(now, env);
        self.looked = now;
        while let Some(entry) = self.due.first_entry()
            && entry.key().0 <= now
        {
            let timer = entry.remove();
            self.drive(env, |swim, runtime| swim.handle_timer(timer, runtime));
        }
        if self.is_all_well() {
            self.turn = self.turn.wrapping_add(1);
            return env.set_timer(DetectorTimer, self.tick());
        }
        self.expect(now);
        self.greet(env);
        self.end_suspicions(now, env);
        self.tell_silent(env);
        self.judge(now, env);
        self.judge_joiners(env);
        env.set_timer(DetectorTimer, self.tick());
    }

    /// Whether all members seem alive, as they did at the last look. That is the usual case, and there is nothing to do.
    fn is_all_well(&self) -> bool {
        self.doubts.members().next().is_none()
            && !self.doubts.has_suspects()
            && [&self.expected, &self.suspect_since, &self.down_since]
                .iter()
                .all(|of| of.is_empty())
            && [&self.cut, &self.silent, &self.gone].iter().all(|of| of.is_empty())
            && self.failing_joiners.is_empty()
    }

    /// Notes since when members are expected that were never heard of.
    fn expect(&mut self, now: Micros) {
        let others: Vec<NodeId> =
            self.doubts.members().filter(|id| self.known(*id).is_none()).collect();
        self.expected.retain(|node, _| others.contains(node));
        for node in others {
            // One that SWIM forgot, because it has been down for very long, is none that may still come.
            let since = self.down_since.get(&node).copied().unwrap_or(now);
            self.expected.entry(node).or_insert(since);
        }
    }

    /// Who did nothing for a while has heard nobody, and must not hold that against them: all that was
    /// due is put off by as long.
    fn notice_own_pause(&mut self, now: Micros, env: &mut impl DetectorEnv) {
        let late = now.0.saturating_sub(self.looked.0 + self.tick().0);
        if late < self.config.period.0 {
            return;
        }
        env.note(Note::OwnPauseNoticed);
        let put_off = |at: Micros| Micros(at.0 + late);
        let due = std::mem::take(&mut self.due);
        self.due = due.into_iter().map(|((at, n), timer)| ((put_off(at), n), timer)).collect();
        let since = self.down_since.values_mut().chain(self.suspect_since.values_mut());
        let since = since.chain(self.expected.values_mut());
        since.for_each(|since| *since = put_off(*since));
    }

    /// Tells members that SWIM does not know of, or takes for dead, that this node is there: once in a
    /// period, a few of them. Members that all take each other for dead would be silent for ever.
    fn greet(&mut self, env: &mut impl DetectorEnv) {
        let turn = self.turn;
        self.turn = turn.wrapping_add(1);
        let (ticks, greeted) = (usize::try_from(TICKS).unwrap_or(1), GREETED);
        if !turn.is_multiple_of(ticks) {
            return;
        }
        let is_down = |node: &NodeId| self.health_of(*node) == Health::Down;
        let down: Vec<NodeId> = self.doubts.members().filter(is_down).collect();
        for place in 0..greeted.min(down.len()) {
            let node = down[(turn / ticks * greeted + place) % down.len()];
            let life = Life { node, incarnation: 0, revivals: 0 };
            self.drive(env, |swim, runtime| swim.announce(life, runtime));
        }
    }

    /// A suspicion ends: it is refuted, or its member seems down. SWIM forgets its timer for that when this
    /// node was taken for dead meanwhile; a member that is alive learns that it seems down, and tells.
    fn end_suspicions(&mut self, now: Micros, env: &mut impl DetectorEnv) {
        let suspects: Vec<Member<Life>> = (self.swim.iter_membership_state())
            .filter(|member| member.state() == State::Suspect)
            .cloned()
            .collect();
        let patience = 2 * suspicion(&self.ring) * self.config.period.0;
        let is_suspect = |node: &NodeId| suspects.iter().any(|member| member.id().node == *node);
        self.suspect_since.retain(|node, _| is_suspect(node));
        for suspect in suspects {
            let since = *self.suspect_since.entry(suspect.id().node).or_insert(now);
            if now.0.saturating_sub(since.0) > patience {
                let down = Member::new(*suspect.id(), suspect.incarnation(), State::Down);
                self.drive(env, |swim, runtime| swim.apply_many([down].into_iter(), true, runtime));
            }
        }
    }

    /// Tells the shards who does not answer, when that changes. Nobody waits for probes of one that cannot be reached.
    fn tell_silent(&mut self, env: &mut impl DetectorEnv) {
        let is_silent = |node: &NodeId| matches!(self.seems(*node), Health::Suspect | Health::Down);
        let mut silent = self.cut.clone();
        silent.extend(self.doubts.members().filter(is_silent));
        if silent != self.silent {
            self.silent.clone_from(&silent);
            env.silent(silent);
        }
    }

    /// Notes since when members seem down: those that do now.
    fn note_down(&mut self, now: Micros) -> BTreeSet<NodeId> {
        let down: BTreeSet<NodeId> =
            self.doubts.members().filter(|node| self.health_of(*node) == Health::Down).collect();
        self.down_since.retain(|node, _| down.contains(node));
        for node in &down {
            self.down_since.entry(*node).or_insert(now);
        }
        // If no majority seems up, this node may be the one that is cut off. Then the silence of the others does not count.
        let decides = |node: &&NodeId| self.ring.members()[*node].state.is_old();
        if 2 * down.iter().filter(decides).count() >= self.ring.old_members() {
            self.down_since.values_mut().for_each(|since| *since = now);
        }
        down
    }

    /// Tells the topology who is silent for too long, when that changes.
    fn judge(&mut self, now: Micros, env: &mut impl DetectorEnv) {
        let down = self.note_down(now);
        let Micros(patience) = self.config.evict_after;
        if patience == 0 || self.down_since.is_empty() && self.gone.is_empty() {
            return;
        }
        // One after the other, so that seldom two propose the same at a time.
        let before = self.ring.members().range(..self.config.node);
        let rank = before.filter(|(node, _)| !down.contains(node));
        let turn = rank.count() as u64 * (self.config.period.0 / 4);
        let members = self.ring.members();
        let is_gone = |(node, since): &(&NodeId, &Micros)| {
            let is_joining = members[*node].state == MemberState::Joining;
            let patience = if is_joining { patience / JOINERS_SHARE } else { patience };
            now.0.saturating_sub(since.0) >= patience + turn
        };
        let gone: BTreeSet<NodeId> =
            self.down_since.iter().filter(is_gone).map(|(node, _)| *node).collect();
        if gone != self.gone {
            self.gone.clone_from(&gone);
            env.gone(gone);
        }
    }

    /// Lets SWIM act. What it cannot read or does not expect, it leaves alone.
    fn drive(
        &mut self,
        env: &mut impl DetectorEnv,
        act: impl FnOnce(&mut Swim, &mut Effects) -> Result<(), foca::Error>,
    ) {
        let mut effects = Effects::default();
        if act(&mut self.swim, &mut effects).is_err() {
            env.note(Note::GossipRefused);
        }
        self.doubts.look(self.swim.iter_membership_state(), (&self.ring, self.config.node));
        let now = env.uptime();
        for (timer, after) in effects.timers {
            self.armed += 1;
            let after = u64::try_from(after.as_micros()).unwrap_or(u64::MAX / 2);
            self.due.insert((Micros(now.0 + after), self.armed), timer);
        }
        for note in effects.notes {
            env.note(note);
        }
        for (to, bytes) in effects.sent {
            env.send(to, Message { epoch: self.ring.epoch(), body: Body::Gossip(bytes) });
        }
    }
}

#[cfg(test)]
mod tests;

//! Aimed faults: those that hit a node right after a step of a rare kind, such as a vote, an election or a commit.
//!
//! Faults at random times seldom fall into the short window after such a step. The kind of a step is a hash of the
//! variant names in its input, messages and journal entries, so the system need not say which steps matter. A segment
//! of a stream counts by its port, direction, size and first bytes.
//!
//! A run may also hold copies of the messages of rare steps, and deliver them right after a later rare step of their
//! receiver. A reply from an earlier term then meets the next election.

use std::{
    collections::BTreeMap,
    fmt::{Debug, Write as _},
    hash::{BuildHasher as _, Hash, Hasher as _},
    ops::Range,
};

use rustc_hash::{FxBuildHasher, FxHashMap, FxHasher};

use crate::{
    input::{
        fault::{FaultKind, FaultName},
        plan::{AimScope, Aiming, PlannedFault},
    },
    interface::system::System,
    util::{random::Random, variants},
    world::copies::CopyKey,
};

/// The number of names that identify a value. Later ones describe its payload.
const NAMES: usize = 2;
/// The share of a run's steps up to which a kind is rare.
const RARE_SHARE: f64 = 0.04;
/// The steps that a run is assumed to have taken before it starts, so that a kind is rare on its first occurrence.
const PRIOR_STEPS: u64 = 20;
/// The least weight of a crash with unsynced entries, relative to a fault at a rare step.
const UNSYNCED_WEIGHT: f64 = 0.1;
/// The duration of a restart, short enough to meet messages in flight, and of other faults, in microseconds.
const RESTART_US: Range<u64> = 1..2_000;
const OUTAGE_US: Range<u64> = 150_000..400_000;
/// The time for which requests go to a node that has gathered a quorum, in microseconds.
const HOT_SPOT_US: u64 = 1_000_000;
/// The number of faults that may come in quick succession.
const BURST: u64 = 5;
/// The least age of a late duplicate, in microseconds. The network itself makes earlier ones.
const MIN_AGE_US: u64 = 50_000;
/// Late duplicates are on average at least this far apart, in microseconds.
const DUPLICATE_INTERVAL_US: u64 = 20_000;
/// The maximum number of messages that a run holds.
const MAX_COPIES: u32 = 2_000;
/// The least chance that a message is held. The last heartbeat of a term is rare in hindsight.
const MIN_COPY_WEIGHT: f64 = 0.25;

/// The choice of aimed faults in one run.
pub(crate) struct Aim {
    random: Random,
    aiming: Aiming,
    scope: AimScope,
    /// A buffer for `Debug` output.
    text: String,
    /// The hashes that make up the kind of the current step.
    features: Vec<u64>,
    /// Whether the current step has received a message, and how many it sends.
    has_received: bool,
    sent: u32,
    kinds: FxHashMap<u64, KindStats>,
    /// The numbers of steps observed, and of faults aimed.
    steps: u64,
    faults: u64,
    duplicates: Duplicates,
    /// The messages of the current step of which the world must keep a copy.
    pub(super) wanted_copies: Vec<CopyKey>,
    /// The faults that the run has yet to schedule.
    pub(crate) chosen: Vec<PlannedFault>,
}

/// What a run knows of one kind of step.
struct KindStats {
    /// The number of steps of this kind so far.
    count: u64,
    /// Whether this run aims at the kind. It is drawn at the first such step.
    is_target: bool,
}

/// The choice of late duplicates.
struct Duplicates {
    random: Random,
    /// The kind of the current step's last message to each receiver.
    sent: BTreeMap<u32, u64>,
    /// For each receiver and kind of message, the send time of the copy from each sender.
    held: BTreeMap<(u32, u64), BTreeMap<u32, u64>>,
    copied: u32,
    delivered: u64,
}

impl Aim {
    pub(crate) fn new(seed: u64, nodes: u32, aiming: &Aiming) -> Option<Self> {
        if !aiming.is_active() {
            return None;
        }

        let all_nodes = AimScope { servers: u32::MAX, group: 1..=nodes, clients: 0..0 };
        let duplicates = Duplicates {
            random: Random::new(seed, "late duplicates"),
            sent: BTreeMap::new(),
            held: BTreeMap::new(),
            copied: 0,
            delivered: 0,
        };

        Some(Self {
            random: Random::new(seed, "aim"),
            aiming: aiming.clone(),
            scope: aiming.scope.clone().unwrap_or(all_nodes),
            text: String::new(),
            features: Vec::new(),
            has_received: false,
            sent: 0,
            kinds: FxHashMap::default(),
            steps: 0,
            faults: 0,
            duplicates,
            wanted_copies: Vec::new(),
            chosen: Vec::new(),
        })
    }

    /// Adds the variant names of a value to the kind of the current step. `role` distinguishes inputs from outputs.
    /// Returns the kind of the value.
    pub(super) fn observe(&mut self, role: &str, value: &dyn Debug) -> u64 {
        self.text.clear();
        let _ = write!(self.text, "{value:?}");

        let mut hasher = FxHasher::default();
        role.hash(&mut hasher);
        for name in variants::names(&self.text).take(NAMES) {
            name.hash(&mut hasher);
        }

        self.features.push(hasher.finish());
        hasher.finish()
    }

    /// Like [`observe`](Self::observe), for a message. A stream's acknowledgements and probes have no kind.
    fn observe_message<S: System>(&mut self, role: &str, message: &S::Message) -> Option<u64> {
        let Some(segment) = S::summarize_segment(message) else {
            return Some(self.observe(role, message));
        };
        if segment.is_control {
            return None;
        }
        self.features.push(FxBuildHasher.hash_one((role, segment.kind)));
        Some(segment.kind)
    }

    /// Observes the message that causes the current step.
    pub(super) fn observe_received<S: System>(&mut self, message: &S::Message) {
        self.has_received = self.observe_message::<S>("received", message).is_some();
    }

    /// Observes a message that the current step sends, and returns whether it has a kind.
    pub(super) fn observe_sent<S: System>(&mut self, to: u32, message: &S::Message) -> bool {
        let Some(kind) = self.observe_message::<S>("sent", message) else { return false };
        self.sent += 1;
        // A stream discards duplicates.
        if self.aiming.duplicate_percent > 0 && S::summarize_segment(message).is_none() {
            self.duplicates.sent.insert(to, kind);
        }
        true
    }

    /// Adds a name to the kind of the current step.
    pub(super) fn mark(&mut self, name: &str) {
        self.features.push(FxBuildHasher.hash_one(name));
    }

    /// Ends a step of `node` at the time `at`, and may aim a fault at it.
    pub(super) fn end_step(&mut self, at: u64, node: u32, has_effect: bool, is_unsynced: bool) {
        // A message that makes a node send to the rest of its group has probably completed a quorum.
        let group = &self.scope.group;
        let is_broadcast = self.has_received && self.sent + group.start() >= *group.end();
        self.has_received = false;
        self.sent = 0;

        if node > self.scope.servers || at < self.aiming.from_us {
            self.features.clear();
            self.duplicates.sent.clear();
            return;
        }

        // The kind depends on the set of features, and not on their order or on how often each occurs.
        self.features.sort_unstable();
        self.features.dedup();
        let kind = FxBuildHasher.hash_one(&self.features);
        self.features.clear();
        self.steps += 1;

        let stats = self.kinds.entry(kind).or_insert_with(|| KindStats {
            count: 0,
            is_target: self.random.random_range(0..100) < self.aiming.target_percent,
        });
        stats.count += 1;
        let is_target = if self.aiming.targets_broadcasts { is_broadcast } else { stats.is_target };
        if !has_effect {
            return;
        }

        // The weight falls steeply, so that heartbeats attract next to nothing. `powi` may differ between platforms.
        let rarity = ((self.steps + PRIOR_STEPS) as f64 * RARE_SHARE / stats.count as f64).min(1.0);
        let weight = rarity * rarity * rarity * rarity;

        if self.aiming.duplicate_percent > 0 {
            if is_broadcast || !self.aiming.targets_broadcasts {
                self.deliver_copies(at, node, weight);
            }
            self.hold_copies(at, node, weight);
        }
        if is_broadcast && self.aiming.has_hot_spots && self.random.random_bool(weight) {
            self.chosen.push(PlannedFault::new(at + 1, HOT_SPOT_US, FaultKind::HotSpot(node)));
        }
        if is_target && !self.aiming.faults.is_empty() {
            self.hit_node(at, node, weight, is_unsynced);
        }
    }

    /// May crash, pause or isolate a node after its step.
    fn hit_node(&mut self, at: u64, node: u32, weight: f64, is_unsynced: bool) {
        let Aiming { faults, hit_percent, interval_us, .. } = &self.aiming;
        // Beyond an initial burst, the run earns one fault for each interval.
        if self.faults >= BURST + at / interval_us {
            return;
        }

        let name = faults[self.random.random_range(0..faults.len())];
        let min_weight =
            if is_unsynced && name == FaultName::Crash { UNSYNCED_WEIGHT } else { 0.0 };
        if !self.random.random_bool(weight.max(min_weight) * f64::from(*hit_percent) / 100.0) {
            return;
        }

        let (kind, duration) = match name {
            FaultName::Crash if self.random.random_bool(0.85) => {
                (FaultKind::Crash(vec![node]), RESTART_US)
            }
            FaultName::Crash => (FaultKind::Crash(vec![node]), OUTAGE_US),
            FaultName::Pause => (FaultKind::Pause(node), OUTAGE_US),
            _ => (FaultKind::Partition(self.with_companions(node)), OUTAGE_US),
        };
        self.faults += 1;
        self.chosen.push(PlannedFault::new(at + 1, self.random.random_range(duration), kind));
    }

    /// Returns whether the run may cut the power after the current step, which replies to a client.
    pub(super) fn wants_power_cut(&self, at: u64) -> bool {
        self.aiming.cuts_power
            && at >= self.aiming.from_us
            && self.faults < at / self.aiming.interval_us
    }

    /// May crash the nodes that have `unsynced` entries after a reply of `node`, and isolate that node. The reply is
    /// then wrong if it has relied on an entry that is lost.
    pub(super) fn cut_power(&mut self, at: u64, node: u32, unsynced: Vec<u32>) {
        if unsynced.is_empty() || !self.random.random_bool(0.5) {
            return;
        }

        self.faults += 1;
        let for_us = self.random.random_range(RESTART_US);
        self.chosen.push(PlannedFault::new(at + 1, for_us, FaultKind::Crash(unsynced)));
        if self.aiming.faults.contains(&FaultName::Partition) && self.random.random_bool(0.7) {
            let for_us = self.random.random_range(OUTAGE_US);
            self.chosen.push(PlannedFault::new(at + 1, for_us, FaultKind::Partition(vec![node])));
        }
    }

    /// Returns the side of a partition that isolates `node`.
    fn with_companions(&mut self, node: u32) -> Vec<u32> {
        let mut side = vec![node];
        while side.len() <= self.aiming.companions as usize {
            let companion = self.random.random_range(self.scope.group.clone());
            if !side.contains(&companion) {
                side.push(companion);
            }
        }

        // A deposed leader does harm only if some clients still reach it.
        if !self.scope.clients.is_empty() && self.random.random_bool(0.5) {
            side.extend(self.scope.clients.clone().filter(|_| self.random.random_bool(0.5)));
        }
        side.sort_unstable();
        side
    }

    /// May hold copies of the messages of a step. Each replaces an earlier one of its kind.
    fn hold_copies(&mut self, at: u64, from: u32, weight: f64) {
        let Duplicates { random, sent, held, copied, .. } = &mut self.duplicates;
        for (to, kind) in std::mem::take(sent) {
            let chance =
                if self.aiming.targets_broadcasts { 1.0 } else { weight.max(MIN_COPY_WEIGHT) };
            if *copied < MAX_COPIES && random.random_bool(chance) {
                *copied += 1;
                held.entry((to, kind)).or_default().insert(from, at);
                self.wanted_copies.push(CopyKey { from, to, sent_us: at });
            }
        }
    }

    /// May deliver held copies to a node after its step. Those of one kind come together, as the votes of a quorum do.
    fn deliver_copies(&mut self, at: u64, to: u32, weight: f64) {
        let Duplicates { random, held, delivered, .. } = &mut self.duplicates;
        let chance = weight * f64::from(self.aiming.duplicate_percent) / 100.0;

        for (_, senders) in held.range((to, 0)..=(to, u64::MAX)) {
            if *delivered >= at / DUPLICATE_INTERVAL_US || !random.random_bool(chance) {
                continue;
            }

            let old_enough = senders.iter().filter(|(_, sent_us)| **sent_us + MIN_AGE_US <= at);
            for (&from, &sent_us) in old_enough {
                *delivered += 1;
                let kind = FaultKind::LateDuplicate { from, to, sent_us };
                self.chosen.push(PlannedFault::new(at + 1, 0, kind));
            }
        }
    }
}

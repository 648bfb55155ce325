//! The simulated network: each message may be lost, duplicated, reordered, or dropped by a partition.
//!
//! Links do not preserve order, unless the plan asks for that.

use std::collections::BTreeMap;

use rustc_hash::FxHashMap;

use super::schedule::{Schedule, indexed};
pub use crate::input::network::{Fate, Link, MessageCounter, Network, Sent};
use crate::util::random::Random;

/// The maximum factor by which a long tail multiplies a latency.
const MAX_TAIL_FACTOR: u64 = 1_024;
/// The maximum delay that a long tail adds, in microseconds.
const MAX_TAIL_US: u64 = 5_000_000;

/// A node's end of its connection to a peer, if links are ordered.
#[derive(Default)]
pub(super) struct Endpoint {
    /// The number of resets, and the number of which the node has been notified.
    pub(super) resets: u64,
    pub(super) notified: u64,
    /// The id of the last message before the latest reset.
    pub(super) dropped_upto: u64,
    /// The time at which the node's latest message arrives.
    pub(super) last_arrival_us: u64,
}

/// The rates that faults add to those of every link, in thousandths.
#[derive(Clone, Copy, Debug, Default)]
struct ExtraRates {
    loss: u32,
    duplicate: u32,
    reorder: u32,
}

/// The state of the simulated network, including its active faults.
#[derive(Debug)]
pub struct SimNetwork {
    default_link: Link,
    links: FxHashMap<(u32, u32), Link>,
    /// The number of active faults that cut each link.
    cuts: BTreeMap<(u32, u32), u32>,
    /// Groups of nodes that are partitioned from all others.
    islands: Vec<Vec<u32>>,
    /// The extra latency of each slow node, in microseconds.
    slow: BTreeMap<u32, u64>,
    extra_rates: ExtraRates,
    /// The number of active long-tail faults.
    long_tails: u32,
    /// Whether the network has healed, after which no message is lost.
    is_healed: bool,
    /// Whether no message takes longer than its link's latency after that.
    pub(super) bounds_healed_latency: bool,
    /// Whether the audit has begun, after which requests must succeed.
    is_audited: bool,
    random: Random,
    schedule: Schedule,
    /// The fate of the latest message, if the replayed schedule decided it.
    scheduled_fate: Option<Fate>,
}

impl SimNetwork {
    /// Creates a network with no active faults.
    pub fn new(spec: &Network, random: Random) -> Self {
        Self {
            default_link: spec.usual,
            links: spec.links.iter().map(|(from, to, link)| ((*from, *to), *link)).collect(),
            cuts: BTreeMap::new(),
            islands: Vec::new(),
            slow: BTreeMap::new(),
            extra_rates: ExtraRates::default(),
            long_tails: 0,
            is_healed: false,
            bounds_healed_latency: false,
            is_audited: false,
            random,
            schedule: Schedule::new(spec.schedule.as_deref()),
            scheduled_fate: None,
        }
    }

    /// Replaces the random fates of these messages, until the network heals.
    pub(crate) fn with_fates(mut self, fates: &[Sent]) -> Self {
        self.schedule.overrides = indexed(fates);
        self
    }

    /// Replaces the source of the fates, and the default link.
    pub(super) fn reseed(&mut self, random: Random, link: Link) {
        self.random = random;
        self.default_link = Link { loss: if self.is_healed { 0 } else { link.loss }, ..link };
    }

    /// Starts recording the fate of each message.
    pub(crate) fn record_fates(&mut self) {
        self.schedule.recorded = Some(Vec::new());
    }

    /// Takes the recorded fates, if any.
    pub(crate) fn take_fates(&mut self) -> Vec<Sent> {
        self.schedule.recorded.take().unwrap_or_default()
    }

    /// Adds (`on`) or removes one cut of the link from `from` to `to`. The link is down while any cut remains.
    pub fn cut(&mut self, from: u32, to: u32, on: bool) {
        let cuts = self.cuts.entry((from, to)).or_default();
        *cuts = if on { *cuts + 1 } else { cuts.saturating_sub(1) };
        // Keep the map small, because every message consults it.
        if *cuts == 0 {
            self.cuts.remove(&(from, to));
        }
    }

    /// Starts (`on`) or ends a partition between `island` and all other nodes, including those that join later.
    pub fn isolate(&mut self, island: &[u32], on: bool) {
        if on {
            self.islands.push(island.to_vec());
        } else if let Some(at) = self.islands.iter().position(|other| other == island) {
            self.islands.remove(at);
        }
    }

    /// Adds `by_us`, which may be negative, to the latency of messages to and from a node.
    pub(crate) fn slow_down(&mut self, node: u32, by_us: i64) {
        let slow = self.slow.entry(node).or_default();
        *slow = slow.saturating_add_signed(by_us);
        if *slow == 0 {
            self.slow.remove(&node);
        }
    }

    /// Adjusts the loss, duplication and reordering rates of every link by these amounts, in thousandths.
    pub fn storm(&mut self, loss: i64, duplicate: i64, reorder: i64) {
        let add = |to: u32, by: i64| u32::try_from((i64::from(to) + by).max(0)).unwrap_or(1_000);
        let rates = &mut self.extra_rates;
        rates.loss = add(rates.loss, loss);
        rates.duplicate = add(rates.duplicate, duplicate);
        rates.reorder = add(rates.reorder, reorder);
    }

    /// Adds (`on`) or removes one long-tail latency fault.
    pub(crate) fn lengthen_tail(&mut self, on: bool) {
        self.long_tails = if on { self.long_tails + 1 } else { self.long_tails.saturating_sub(1) };
    }

    /// Ends all faults. Links return to their baseline, but with no loss, because convergence is promised only once
    /// messages are delivered.
    pub fn heal(&mut self) {
        self.cuts.clear();
        self.schedule.overrides.clear();
        self.islands.clear();
        self.slow.clear();
        self.extra_rates = ExtraRates::default();
        self.long_tails = 0;

        self.default_link.loss = 0;
        for link in self.links.values_mut() {
            link.loss = 0;
        }
        self.is_healed = true;
    }

    /// Returns the highest latency of a link without faults, in microseconds.
    pub(crate) fn max_latency_us(&self) -> u64 {
        let links = self.links.values().chain([&self.default_link]);
        links.map(|&Link { latency_us: (_, max), .. }| max).max().unwrap_or(0)
    }

    /// Marks the start of the audit, whose requests must succeed. From now on, scheduled delays that only a fault could
    /// cause are ignored: shrinking may have removed or shortened that fault.
    pub(crate) fn begin_audit(&mut self) {
        self.is_audited = true;
    }

    /// Decides the fate of the next message on a link.
    pub fn fate(&mut self, from: u32, to: u32) -> Fate {
        let fate = self.unbounded_fate(from, to);
        if !(self.is_healed && self.bounds_healed_latency) {
            return fate;
        }

        let (_, max) = self.links.get(&(from, to)).unwrap_or(&self.default_link).latency_us;
        match fate {
            Fate::Arrives(after) | Fate::HeldBack(after) => Fate::Arrives(after.min(max)),
            Fate::Twice(first, second) => Fate::Twice(first.min(max), second.min(max)),
            Fate::Lost | Fate::Cut | Fate::Waits => fate,
        }
    }

    /// Decides a fate without regard to `bounds_healed_latency`.
    fn unbounded_fate(&mut self, from: u32, to: u32) -> Fate {
        let separates = |island: &Vec<u32>| island.contains(&from) != island.contains(&to);
        let is_cut = self.cuts.contains_key(&(from, to)) || self.islands.iter().any(separates);

        let link = self.links.get(&(from, to)).copied().unwrap_or(self.default_link);
        let slow = |node| self.slow.get(&node).copied().unwrap_or(0);
        let extra_us = slow(from) + slow(to);
        let extra_rates = self.extra_rates;
        let has_tail = self.long_tails > 0;

        // The draw is lazy: a message that is cut, or whose schedule is replayed, takes no random number.
        let random = &mut self.random;
        let mut draw = || {
            let tail = if has_tail { tail_us(link, random) } else { 0 };
            by_chance(link, extra_rates, extra_us + tail, random)
        };
        if self.schedule.is_unused() {
            return if is_cut { Fate::Cut } else { draw() };
        }

        let fate = self.schedule.next(from, to, is_cut, draw);
        // A shrunk run may heal earlier than the run in which this message was lost.
        let fate = fate.filter(|fate| !(self.is_healed && *fate == Fate::Lost));
        let fate = fate.filter(|fate| !self.is_audited || needs_no_fault(*fate, link));
        self.scheduled_fate = fate.filter(|_| !is_cut && self.schedule.is_replayed());

        // A message without a fate in the schedule arrives once, as early as it can.
        let (min, _) = link.latency_us;
        fate.unwrap_or(Fate::Arrives(extra_us + min))
    }

    /// Takes the fate of the latest message, if the replayed schedule decided it.
    pub(crate) fn take_scheduled_fate(&mut self) -> Option<Fate> {
        self.scheduled_fate.take()
    }
}

/// Returns whether [`by_chance`] can produce this delay on a link without faults.
fn needs_no_fault(fate: Fate, link: Link) -> bool {
    let (_, max) = link.latency_us;
    match fate {
        Fate::Arrives(after) | Fate::Twice(after, _) => after <= max,
        Fate::HeldBack(after) => link.reorder > 0 && after <= 11 * max,
        Fate::Lost | Fate::Cut | Fate::Waits => true,
    }
}

/// Draws the extra latency of a long tail, from a Pareto distribution of shape 1.
fn tail_us(link: Link, random: &mut Random) -> u64 {
    let (_, max) = link.latency_us;
    let times = MAX_TAIL_FACTOR / random.random_range(1..=MAX_TAIL_FACTOR);
    ((times - 1) * max).min(MAX_TAIL_US)
}

/// Draws the fate of one message, given the rates and the latency that faults add.
fn by_chance(link: Link, extra_rates: ExtraRates, extra_us: u64, random: &mut Random) -> Fate {
    let upto_lost = link.loss + extra_rates.loss;
    let upto_twice = upto_lost + link.duplicate + extra_rates.duplicate;
    let upto_held = upto_twice + link.reorder + extra_rates.reorder;

    // One draw selects the fate, and each fate then draws its own latencies.
    let roll = random.random_range(0..1_000);
    let (min, max) = link.latency_us;
    let mut latency = || extra_us + random.random_range(min..=max);
    if roll < upto_lost {
        Fate::Lost
    } else if roll < upto_twice {
        Fate::Twice(latency(), 3 * latency())
    } else if roll < upto_held {
        Fate::HeldBack(latency() + 10 * latency())
    } else {
        Fate::Arrives(latency())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn network(loss: u32) -> SimNetwork {
        let usual = Link { latency_us: (10, 20), loss, duplicate: 0, reorder: 0 };
        SimNetwork::new(&Network::of(usual), Random::new(1, "network"))
    }

    #[test]
    fn planned_fate_replaces_one_draw_until_healing() {
        let fates = [1, 3].map(|after| Sent { from: 1, to: 2, after, fate: Fate::HeldBack(900) });
        let mut plain = network(0);
        let mut planned = network(0).with_fates(&fates);

        for after in 0..4 {
            if after == 3 {
                planned.heal();
            }
            let drawn = plain.fate(1, 2);
            assert_eq!(planned.fate(1, 2), if after == 1 { fates[0].fate } else { drawn });
        }
    }

    /// Otherwise shrinking could turn an audit failure into a different one, caused by a slow node's delay.
    #[test]
    fn audit_ignores_scheduled_delays_of_faults() {
        let usual = Link { latency_us: (10, 20), loss: 0, duplicate: 0, reorder: 0 };
        let fates = [Fate::Arrives(900), Fate::Arrives(900), Fate::HeldBack(90), Fate::Arrives(20)];
        let sent = (0..).zip(fates).map(|(after, fate)| Sent { from: 1, to: 2, after, fate });
        let spec = Network { schedule: Some(sent.collect()), ..Network::of(usual) };
        let mut network = SimNetwork::new(&spec, Random::new(1, "network"));
        assert_eq!(network.fate(1, 2), Fate::Arrives(900));

        network.begin_audit();
        assert_eq!([(); 3].map(|()| network.fate(1, 2)), [10, 10, 20].map(Fate::Arrives));
    }

    #[test]
    fn link_stays_cut_until_every_cut_is_removed() {
        let mut network = network(0);
        network.cut(1, 2, true);
        network.cut(1, 2, true);
        network.cut(1, 2, false);
        assert_eq!(network.fate(1, 2), Fate::Cut);
        assert!(
            matches!(network.fate(2, 1), Fate::Arrives(10..=20)),
            "the reverse direction is not cut"
        );

        network.cut(1, 2, false);
        assert!(matches!(network.fate(1, 2), Fate::Arrives(_)));
    }

    #[test]
    fn partition_drops_only_messages_that_cross_it() {
        let mut network = network(0);
        network.isolate(&[1, 2], true);
        assert_eq!(network.fate(1, 9), Fate::Cut);
        assert_eq!(network.fate(9, 2), Fate::Cut);
        assert!(matches!(network.fate(1, 2), Fate::Arrives(_)));

        network.isolate(&[1, 2], false);
        assert!(matches!(network.fate(1, 9), Fate::Arrives(_)));
    }

    #[test]
    fn slow_node_delays_messages_in_both_directions() {
        let mut network = network(0);
        network.slow_down(1, 1_000);
        assert!(matches!(network.fate(1, 2), Fate::Arrives(1_010..=1_020)));
        assert!(matches!(network.fate(2, 1), Fate::Arrives(1_010..=1_020)));

        network.slow_down(1, -1_000);
        assert!(matches!(network.fate(1, 2), Fate::Arrives(10..=20)));
    }

    #[test]
    fn long_tail_delays_a_tenth_of_messages_tenfold() {
        let mut network = network(0);
        let later_than = |network: &mut SimNetwork, us| {
            let fates = (0..10_000).map(|_| network.fate(1, 2));
            fates.filter(|fate| matches!(fate, Fate::Arrives(after) if *after > us)).count()
        };

        network.lengthen_tail(true);
        network.lengthen_tail(true);
        network.lengthen_tail(false);
        assert!((800..1_100).contains(&later_than(&mut network, 200)));
        assert!((60..140).contains(&later_than(&mut network, 2_000)));

        network.heal();
        assert_eq!(later_than(&mut network, 20), 0);
    }

    #[test]
    fn storm_rates_are_reversible_and_end_on_healing() {
        let mut network = network(100);
        network.storm(900, 0, 0);
        assert_eq!(network.fate(1, 2), Fate::Lost);

        network.storm(-900, 1_000, 0);
        let fates: Vec<Fate> = (0..100).map(|_| network.fate(1, 2)).collect();
        assert!(fates.iter().all(|fate| matches!(fate, Fate::Lost | Fate::Twice(..))));

        network.heal();
        assert!((0..100).all(|_| matches!(network.fate(1, 2), Fate::Arrives(_))));
    }
}

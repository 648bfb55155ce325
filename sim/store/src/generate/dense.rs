//! Dense scenarios: many clients contend for a few keys in short bursts, while the ring changes back to back and nodes
//! restart in the middle of it. Each seed enables a random subset of the features, so that they meet in many combinations.
//!
//! The *contenders* are the clients of conditional commands. Nodes count from 1, with the joiners after the
//! initial members. The rates of a link are in thousandths. A value that is repeated in a `pick` is more
//! likely.

use kv::core::{quorum::Level, time::Micros};
use sim_engine::{
    Random,
    low_level::{
        fault::{Fault, FaultKind},
        swarm::{features, pick, subset},
    },
};
use strum::VariantArray;

use super::{
    clocks,
    conditional::{VALUE_STEP, Workload},
    disk_faults,
    draft::{Clients, Draft, Size},
    fault_budget::is_fair,
    journal, ring_changes, slow_member,
    workload::{Mix, unused_client},
};
use crate::scenario::{
    Action, ChangeAsked, ChangeKind, Operation, Scenario,
    conditional::{ConditionalOp, Op, conditional_key},
};

/// The time of the first burst. By then the nodes have measured their clocks, and most clusters allow conditional writes.
const START_MS: u64 = 300;
/// The number of conditional commands that the contenders share among them.
const CONTENDED_COMMANDS: u64 = 60;
/// The share of the seeds that check P20 slow-minority instead.
const SLOW_MEMBER_SHARE: f64 = 0.03;
/// The shortest grace period of tombstones that allows conditional commands.
const GC_GRACE_MS: u64 = 60_000;
/// The longest duration of a network fault, which can thus span the load.
const MAX_NETWORK_FAULT_MS: u64 = 1_200;
/// The longest pause of a process, which can thus outlast a request.
const MAX_PAUSE_MS: u64 = 1_500;
/// The longest downtime after a power failure. It is brief, because no request makes progress meanwhile.
const MAX_POWER_FAILURE_MS: u64 = 20;

const SIZES: [Size; 11] = [
    // A single replica decides alone.
    Size { nodes: 1, replication: 1 },
    Size { nodes: 2, replication: 1 },
    Size { nodes: 3, replication: 1 },
    // A quorum needs both replicas.
    Size { nodes: 3, replication: 2 },
    // Every coordinator is a replica.
    Size { nodes: 3, replication: 3 },
    Size { nodes: 3, replication: 3 },
    Size { nodes: 3, replication: 3 },
    // Some coordinators are not replicas.
    Size { nodes: 4, replication: 3 },
    Size { nodes: 4, replication: 3 },
    Size { nodes: 5, replication: 3 },
    // The replicas can split evenly.
    Size { nodes: 5, replication: 4 },
];

/// Something that a seed may have, in the order in which it is added.
#[derive(Clone, Copy, PartialEq, Eq, VariantArray)]
enum Feature {
    RingChanges,
    /// Several members propose rings at the same moment.
    DuelingProposers,
    PlainRequests,
    Batching,
    Loss,
    Reordering,
    ClockSkew,
    ClockJump,
    Restarts,
    PowerFailure,
    Partitions,
    SlowNode,
    Pause,
    FaultyDisks,
    FailureDetector,
    Expiry,
    /// The last burst comes after batches, ballots, results or tombstones have outlived their limits.
    Aging,
}

/// Generates the dense scenario of a seed.
pub fn scenario(seed: u64) -> Scenario {
    if Random::new(seed, "has a slow member").random_bool(SLOW_MEMBER_SHARE) {
        return slow_member::scenario(seed);
    }

    let random = &mut Random::new(seed, "dense scenario");
    let mut candidates = std::iter::repeat_with(|| draw(seed, random));
    candidates.find(is_fair).expect("most drafts are within the fault budget")
}

/// Draws a scenario, which may exceed the fault budget.
fn draw(seed: u64, random: &mut Random) -> Scenario {
    let enabled = features(Feature::VARIANTS, random);

    let mut draft = Draft::quiet(seed, random);
    draft.pick_size(&SIZES, random);
    // The minimum and maximum latency of a fast, an ordinary and an erratic network.
    draft.link.latency_us = pick(&[(100, 2_000), (500, 5_000), (100, 15_000)], random);
    draft.cluster.config.hedge_after = Micros::from_millis(20);
    // Zero turns the purging of tombstones off.
    let gc_grace_ms = pick(&[0, GC_GRACE_MS, GC_GRACE_MS, GC_GRACE_MS], random);
    draft.cluster.config.gc_grace = Micros::from_millis(gc_grace_ms);

    for feature in &enabled {
        draft.enable(*feature, random);
    }

    let nodes = draft.nodes();
    let load_ms = draft.load_ms;
    let mut scenario = draft.finish(random);

    // A proposer is passed over only if its silence fits in the timeout.
    let config = &mut scenario.cluster.config;
    let min_timeout = Micros::from_millis(pick(&[150, 400, 1_000], random));
    config.request_timeout = config.request_timeout.max(min_timeout);
    config.pause_after = config.request_timeout;

    add_contenders(&mut scenario, &enabled, nodes, load_ms, random);
    scenario
}

impl Draft {
    /// Adds the settings, faults or clients of a feature.
    fn enable(&mut self, feature: Feature, random: &mut Random) {
        let node = self.node(random);
        let initial_member = node.min(self.cluster.nodes);

        match feature {
            Feature::RingChanges => self.change_ring(random),
            Feature::DuelingProposers => self.duel(random),
            Feature::PlainRequests => self.burst(initial_member, random),
            Feature::Batching => {
                self.cluster.tuning.scheduling.batch_us = pick(&[1_000, 5_000], random)
            }
            Feature::Loss => self.link.loss = random.random_range(50..250),
            Feature::Reordering => {
                self.link.reorder = 300;
                self.link.duplicate = 150;
            }
            Feature::ClockSkew => self.skew_clocks(random),
            Feature::ClockJump => self.jump_clock(initial_member, random),
            Feature::Restarts => self.restart_nodes(random),
            Feature::PowerFailure => self.fault(FaultKind::CrashAll, MAX_POWER_FAILURE_MS, random),
            Feature::Partitions => self.partition(node, random),
            Feature::SlowNode => {
                let delay_us = random.random_range(50_000..400_000);
                self.fault(FaultKind::Slow(node, delay_us), MAX_NETWORK_FAULT_MS, random);
            }
            Feature::Pause => {
                let kind = pick(&[FaultKind::Pause(node), FaultKind::Stall(node)], random);
                self.fault(kind, MAX_PAUSE_MS, random);
            }
            Feature::FaultyDisks => self.use_faulty_disks(random),
            Feature::FailureDetector => self.cluster.config.detect_every = Micros::from_millis(200),
            // `add_contenders` applies these.
            Feature::Expiry | Feature::Aging => {}
        }
    }

    /// Adds ring changes from the first burst on, and sometimes a stale node: one that receives no ring
    /// updates.
    fn change_ring(&mut self, random: &mut Random) {
        (self.changes, self.stale) = ring_changes(&self.cluster, self.load_ms, random);
        // Most dense scenarios have no stale node.
        if self.stale.is_some() && random.random_bool(0.8) {
            self.stale = None;
        }

        for change in &mut self.changes {
            change.at_ms += START_MS;
        }
        // The 32 slots move in several rounds, or in one.
        self.cluster.config.bounds.slots_pulled = pick(&[4, 32], random);
    }

    fn skew_clocks(&mut self, random: &mut Random) {
        let skew_probability = 1.0;
        self.cluster.clocks =
            clocks(self.cluster.nodes, &self.cluster.config, skew_probability, random);
    }

    /// Moves a clock either way: within the drift bound of 1 s, beyond it, or even beyond the grace period of tombstones.
    fn jump_clock(&mut self, node: u32, random: &mut Random) {
        let sign = pick(&[-1, 1], random);
        let distance_us = pick(&[100_000, 3_000_000, 100_000_000], random);
        let max_ms = 600;
        self.fault(FaultKind::ClockJump(node, sign * distance_us), max_ms, random);
    }

    /// Adds several crashes. Most are so brief that messages in flight outlive them.
    fn restart_nodes(&mut self, random: &mut Random) {
        for _ in 0..random.random_range(2..=8) {
            let kind = FaultKind::Crash(vec![self.node(random)]);
            let max_ms = pick(&[4, 4, 400], random);
            self.fault(kind, max_ms, random);
        }
    }

    fn use_faulty_disks(&mut self, random: &mut Random) {
        self.cluster.journal = journal(self.cluster.nodes, random);
        self.faults.extend(disk_faults(&self.cluster, &self.changes, self.load_ms));
        if random.random_bool(0.15) {
            self.stall_disk(random);
        }
    }

    fn partition(&mut self, node: u32, random: &mut Random) {
        // A coordinator that cannot reach the proposer turns to another, which then competes with it.
        let next_node = node % self.nodes() + 1;
        let one_way = FaultKind::OneWay(vec![node], vec![next_node]);
        let isolation = FaultKind::Partition(vec![self.node(random)]);
        for kind in subset(&[one_way, isolation], random) {
            self.fault(kind, MAX_NETWORK_FAULT_MS, random);
        }
    }

    /// Makes all initial members propose a ring at once, each to advertise its client address.
    fn duel(&mut self, random: &mut Random) {
        self.cluster.config.propose_every = Micros::from_millis(pick(&[10, 50], random));
        let at_ms = self.changes.first().map_or(START_MS, |change| change.at_ms);
        let kinds = (1..=self.cluster.nodes).map(ChangeKind::Client);
        self.changes.extend(kinds.map(|kind| ChangeAsked { at_ms, kind }));
    }

    /// Adds plain requests that arrive together, mostly at one node, so that they fill its batches.
    fn burst(&mut self, node: u32, random: &mut Random) {
        let levels = vec![Level::Quorum, pick(&Level::EVERY, random)];
        let keys = pick(&[1, 3, 8], random);
        self.cluster.tuning.scheduling.batch_us = pick(&[0, 2_000, 5_000, 15_000], random);

        let mix = Mix { puts: 4, deletes: 1, gets: 4 };
        let clients = Clients { count: 16, operations: 64, keys, levels, mix };
        let start_us = random.random_range(START_MS..self.load_ms) * 1_000;
        self.add_burst(&clients, node, start_us, random);
    }

    /// Adds clients that start together and never pause. Most of their requests go to `node`, and some reads are scans.
    pub(super) fn add_burst(
        &mut self,
        clients: &Clients,
        node: u32,
        start_us: u64,
        random: &mut Random,
    ) {
        let mut started = Vec::new();
        for operation in self.add(clients, random) {
            // Only the first operation of each client waits.
            operation.after_us = if started.contains(&operation.client) { 0 } else { start_us };
            started.push(operation.client);

            operation.node = pick(&[node, node, node, operation.node], random);
            if !operation.action.is_write() && random.random_bool(0.1) {
                operation.action = Action::List(operation.action.key().into());
            }
        }
    }
}

/// When the contenders send their commands, and to which nodes.
struct Schedule {
    /// The number of commands of each client.
    turns: u64,
    /// The length of the quiet period, or zero if there is none.
    gap_ms: u64,
    /// The longest pause between two other commands of a client.
    max_pause_us: u64,
    /// The initial member that gets the most commands.
    busy_node: u32,
    initial_members: u32,
    /// The number of nodes, including joiners.
    nodes: u32,
}

impl Schedule {
    /// Draws the delay between a client's previous command and that of this turn.
    fn delay_us(&self, turn: u64, random: &mut Random) -> u64 {
        if turn == 0 {
            START_MS * 1_000
        } else if turn == self.turns - 2 {
            // The last two commands follow the quiet period.
            self.gap_ms * 1_000
        } else {
            let is_immediate = pick(&[true, false], random);
            let pause_us = random.random_range(0..self.max_pause_us);
            if is_immediate { 0 } else { pause_us }
        }
    }

    /// Draws the node for a command. Most go to initial members, and many of those to the same one.
    fn node(&self, random: &mut Random) -> u32 {
        let member = random.random_range(1..=self.initial_members);
        let member_or_joiner = random.random_range(1..=self.nodes);
        pick(&[self.busy_node, self.busy_node, member, member, member_or_joiner], random)
    }
}

/// Adds the clients of conditional commands. `nodes` includes the joiners.
fn add_contenders(
    scenario: &mut Scenario,
    enabled: &[Feature],
    nodes: u32,
    load_ms: u64,
    random: &mut Random,
) {
    let keys = contended_keys(random);

    let upgrader = unused_client(&scenario.operations);
    let (first_key, _) = &keys[0];
    add_upgrader(scenario, upgrader, first_key);

    let clients = pick(&[3, 6, 12], random);
    let turns = CONTENDED_COMMANDS / u64::from(clients);
    let gap_ms = if enabled.contains(&Feature::Aging) {
        add_quiet_period(scenario, nodes, load_ms, random)
    } else {
        0
    };
    let initial_members = scenario.cluster.nodes;
    let busy_node = random.random_range(1..=initial_members);
    // The mean pause is a quarter of the longest, so the commands span a quarter of the load or all of it.
    let max_pause_us = pick(&[1, 4], random) * load_ms * 1_000 / turns;
    let schedule = Schedule { turns, gap_ms, max_pause_us, busy_node, initial_members, nodes };

    let has_expiry = enabled.contains(&Feature::Expiry);
    add_commands(&mut scenario.operations, clients, &keys, &schedule, has_expiry, random);

    // Allow twice the load for the commands, which take time beyond their pauses.
    scenario.heal_at_ms = scenario.heal_at_ms.max(START_MS + 2 * load_ms + gap_ms);
}

/// Adds the commands of this many new clients. With `has_expiry`, their plain writes get a short TTL.
fn add_commands(
    operations: &mut Vec<Operation>,
    clients: u32,
    keys: &[(String, Workload)],
    schedule: &Schedule,
    has_expiry: bool,
    random: &mut Random,
) {
    let first_client = unused_client(operations);
    // A value that no other command writes, and the value of the last plain write.
    let mut unique = 0;
    let mut last_set = 0;

    for client in first_client..first_client + clients {
        for turn in 0..schedule.turns {
            unique += VALUE_STEP;
            let (key, workload) = pick(keys, random);
            let (op, level) = workload.draw(unique, &mut last_set, random);
            let action = match op {
                Op::Set(value) if has_expiry => {
                    let ttl_ms = pick(&[20, 200], random);
                    Action::PutFor(key, value.to_string(), ttl_ms, level)
                }
                _ => op.to_action(key, level),
            };

            let after_us = schedule.delay_us(turn, random);
            let node = schedule.node(random);
            operations.push(Operation { client, after_us, node, action });
        }
    }
}

/// Adds a client that sends each initial member its first conditional command. That makes the member propose the upgrade
/// of the cluster that such commands need.
fn add_upgrader(scenario: &mut Scenario, client: u32, key: &str) {
    for node in 1..=scenario.cluster.nodes {
        let action = Action::Conditional(key.to_string(), ConditionalOp::Delete);
        scenario.operations.push(Operation { client, after_us: 20_000, node, action });
    }
}

/// Draws a few keys, each with its workload.
fn contended_keys(random: &mut Random) -> Vec<(String, Workload)> {
    let workloads = [
        Workload::Counter,
        Workload::Counter,
        Workload::Lock,
        Workload::Mixed(Level::Linearizable),
        Workload::Mixed(Level::Quorum),
    ];

    // Keys with one hash tag share a register. The name decides its replicas.
    let name = random.random_range(0..100_u32);
    let plain_prefix = format!("{name}-");
    let hash_tag = format!("{{{name}}}");
    let prefix = pick(&[plain_prefix, hash_tag], random);

    let count = pick(&[1, 1, 2, 4], random);
    (0..count)
        .map(|key| (conditional_key(format!("{prefix}{key}")), pick(&workloads, random)))
        .collect()
}

/// Draws a quiet period, during which a node may be away with what it has accepted. Returns its length in milliseconds.
fn add_quiet_period(scenario: &mut Scenario, nodes: u32, load_ms: u64, random: &mut Random) -> u64 {
    // A batch lives for 5 s, a ballot for 10 s, and a tombstone for 60 s.
    let for_ms = pick(&[0, 0, 5_000, 5_000, 11_000, 35_000, 70_000], random);

    // Fewer probes and resends make the idle time cheaper to simulate.
    let config = &mut scenario.cluster.config;
    config.detect_every = Micros(0);
    config.hedge_after = Micros::from_millis(100);

    // Add no outage beside a ring change, which would retry for all of that time.
    if for_ms > 0 && scenario.changes.is_empty() {
        let node = random.random_range(1..=nodes);
        let kinds = [
            FaultKind::Crash(vec![node]),
            FaultKind::Partition(vec![node]),
            FaultKind::Pause(node),
            FaultKind::CrashAll,
        ];
        let at_ms = random.random_range(START_MS..load_ms);
        scenario.faults.push(Fault { at_ms, for_ms, kind: pick(&kinds, random) });
    }
    for_ms
}

//! All clocks are ahead for some seconds, and are then corrected. The episode follows a scenario's own faults.
//!
//! Busy clients would spread the time with their writes, and so hide a clock that does not advance. So the cluster stays
//! quiet, and each request has a client and a time of its own.

use kv::core::{quorum::Level, time::Micros};
use sim_engine::{
    Random,
    low_level::{
        fault::{Fault, FaultKind},
        swarm::pick,
    },
};

use crate::{
    generate::{
        conditional::{VALUE_STEP, Workload},
        workload::unused_client,
    },
    scenario::{
        Action, ChangeAsked, ChangeKind, Operation, Scenario,
        clock_error::{RETURN_MS, exchange_ms},
        conditional::conditional_key,
    },
};

const HOUR_MS: u64 = 3_600_000;
/// The errors. The smallest is made up within the run.
const ERRORS_MS: [u64; 4] = [3_000, 40_000, HOUR_MS, HOUR_MS];
/// The duration of an error. The members need a probe interval of it to trust their clocks again.
const ERROR_DURATION_MS: u64 = 2_500;
/// The time over which the requests of one group are spread.
const GROUP_MS: u64 = 200;
/// The duration of the partition in which writes time out. It leaves time for those that settle them.
const PARTITION_MS: u64 = 9_000;
/// The downtime of the other members in that partition. If their hybrid time lost it, the earlier writes would win.
const DOWNTIME_MS: u64 = 12_000;
/// The share of the episodes that have this downtime.
const DOWNTIME_SHARE: f64 = 0.3;
/// The time between two conditional commands, which exceeds the longest that a register may keep its replies.
const QUIET_MS: u64 = 16_000;
/// The shortest grace period of tombstones that allows conditional commands.
const SHORT_GRACE: Micros = Micros::from_millis(60_000);
/// The number of keys of each kind.
const KEYS: u32 = 3;

/// Appends the episode to a scenario. Returns `None` if members join or leave, whose clocks would not be wrong.
pub(super) fn add(scenario: &Scenario, random: &mut Random) -> Option<Scenario> {
    let has_fixed_members = scenario.changes.is_empty() && scenario.cut_off.is_empty();
    if !has_fixed_members {
        return None;
    }

    let mut episode = Episode::after(scenario.clone(), random);
    episode.set_clocks();
    episode.restart_or_join();
    episode.settle_timeouts();
    Some(episode.finish())
}

/// A scenario to which the episode is being added.
struct Episode<'a> {
    scenario: Scenario,
    random: &'a mut Random,
    /// The time up to which it has been written.
    now_ms: u64,
    error_ms: u64,
    /// The commands on the conditional key, if the settings allow any, and its last plain write.
    workload: Option<Workload>,
    last_set: i64,
}

impl<'a> Episode<'a> {
    /// Ends the scenario's own faults, and draws the error.
    fn after(mut scenario: Scenario, random: &'a mut Random) -> Self {
        let now_ms = scenario.heal_at_ms;
        scenario.faults.retain(|fault| !matches!(fault.kind, FaultKind::ClockJump(..)));
        scenario.faults.retain(|fault| fault.at_ms < now_ms);
        for fault in &mut scenario.faults {
            fault.for_ms = fault.for_ms.min(now_ms - fault.at_ms);
        }

        // A conditional command that is in flight while the clocks are set is safe only within a quarter of the grace
        // period. The episode's own commands keep clear of those moments.
        let mut error_ms = pick(&ERRORS_MS, random);
        let has_commands = scenario.operations.iter().any(|op| op.action.is_conditional());
        let is_lossless = scenario.network.usual.loss == 0;
        let config = &mut scenario.cluster.config;
        let allows_commands = config.allows_conditional_writes();
        if allows_commands && is_lossless && !has_commands && random.random_bool(0.5) {
            config.gc_grace = SHORT_GRACE;
        } else if allows_commands && config.gc_grace > Micros(0) {
            error_ms = error_ms.min(config.gc_grace.0 / 1_000 / 5);
        }

        let workloads = [Workload::Counter, Workload::Mixed(Level::Quorum)];
        let workload = allows_commands.then(|| pick(&workloads, random));
        Self { scenario, random, now_ms, error_ms, workload, last_set: 0 }
    }

    /// Writes values that the error will expire, sets the clocks ahead, and corrects them.
    fn set_clocks(&mut self) {
        let ttl_ms = self.error_ms / 2;
        for key in 0..KEYS {
            let value = self.unique_value();
            self.request(None, Action::PutFor(format!("ttl {key}"), value, ttl_ms, Level::Quorum));
        }
        self.now_ms += 2 * GROUP_MS;

        let by_us = (self.error_ms * 1_000).cast_signed();
        for node in 1..=self.scenario.cluster.nodes {
            self.fault(FaultKind::ClockJump(node, by_us), ERROR_DURATION_MS);
        }
        // In half of the seeds, one member misses the error.
        if self.random.random_bool(0.5) {
            let absent = vec![self.node()];
            let kinds = [FaultKind::Crash(absent.clone()), FaultKind::Partition(absent)];
            let kind = pick(&kinds, self.random);
            self.fault(kind, ERROR_DURATION_MS + RETURN_MS / 2);
        }

        // The error may leave its time in versions, in registers, in both, or only in what has expired.
        self.now_ms += ERROR_DURATION_MS / 2;
        if self.random.random_bool(0.7) {
            self.write_keys(None);
        }
        if self.random.random_bool(0.7) {
            self.send_commands();
        }

        let probe_every = self.scenario.cluster.config.probe_every;
        self.now_ms += ERROR_DURATION_MS / 2 + RETURN_MS;
        self.read_keys("ttl");
        self.now_ms += exchange_ms(probe_every.0);
    }

    /// In most seeds, restarts one member or all, or adds one.
    fn restart_or_join(&mut self) {
        let one = vec![self.node()];
        let all = (1..=self.scenario.cluster.nodes).collect();
        match self.random.random_range(0..4) {
            0 => self.fault(FaultKind::Crash(one), GROUP_MS),
            1 => self.fault(FaultKind::Crash(all), GROUP_MS),
            2 => {
                let join = ChangeAsked { at_ms: self.now_ms, kind: ChangeKind::Join };
                self.scenario.changes.push(join);
            }
            _ => {}
        }

        // A restarted node accepts writes again after a second.
        self.now_ms += GROUP_MS + 1_500;
        self.read_keys("ttl");
        self.send_commands();
        self.now_ms += GROUP_MS;
    }

    /// Lets writes time out at a member that is cut off, and repeats them through another. In some seeds all the others are
    /// down first.
    fn settle_timeouts(&mut self) {
        let isolated = self.node();
        let other = isolated % self.scenario.cluster.nodes + 1;
        let has_downtime = other != isolated
            && Random::new(self.scenario.seed, "downtime").random_bool(DOWNTIME_SHARE);
        let downtime_ms = if has_downtime { DOWNTIME_MS } else { 0 };

        self.fault(FaultKind::Partition(vec![isolated]), downtime_ms + PARTITION_MS);
        if has_downtime {
            let others = (1..=self.scenario.cluster.nodes).filter(|node| *node != isolated);
            self.fault(FaultKind::Crash(others.collect()), downtime_ms);
            self.now_ms += downtime_ms;
        }

        // A client retries its write, which takes a logical counter further than one write on the other side does.
        for _ in 0..3 {
            self.write_keys(Some(isolated));
        }

        self.now_ms += PARTITION_MS - 4 * GROUP_MS;
        self.write_keys(Some(other));
        self.now_ms += QUIET_MS - PARTITION_MS + 4 * GROUP_MS;
    }

    /// Uses every key once more, and lets the run heal.
    fn finish(mut self) -> Scenario {
        self.read_keys("ttl");
        self.read_keys("plain");
        self.send_commands();

        self.scenario.heal_at_ms = self.now_ms + 2 * GROUP_MS;
        self.scenario
    }

    fn write_keys(&mut self, node: Option<u32>) {
        for key in 0..KEYS {
            let level = pick(&[Level::Quorum, Level::Quorum, Level::Linearizable], self.random);
            let value = self.unique_value();
            self.request(node, Action::Put(format!("plain {key}"), value, level));
        }
    }

    /// Reads each key of a kind twice, so that the reads meet different replicas.
    fn read_keys(&mut self, kind: &str) {
        for key in (0..KEYS).chain(0..KEYS) {
            self.request(None, Action::Get(format!("{kind} {key}"), Level::Quorum));
        }
    }

    /// Sends a few conditional commands, through so few members that the others' replies stay in the register.
    fn send_commands(&mut self) {
        let Some(workload) = self.workload else { return };
        let node = self.node();

        for _ in 0..KEYS {
            let unique = self.scenario.operations.len() as i64 * VALUE_STEP;
            let (op, level) = workload.draw(unique, &mut self.last_set, self.random);
            let coordinator = pick(&[Some(node), Some(node), None], self.random);
            self.request(coordinator, op.to_action(conditional_key("corrected"), level));
        }
    }

    /// Adds a request within the next [`GROUP_MS`], through this node or any.
    fn request(&mut self, node: Option<u32>, action: Action) {
        let node = node.unwrap_or_else(|| self.node());
        let client = unused_client(&self.scenario.operations);
        let after_us = self.now_ms * 1_000 + self.random.random_range(0..GROUP_MS * 1_000);
        self.scenario.operations.push(Operation { client, after_us, node, action });
    }

    fn fault(&mut self, kind: FaultKind, for_ms: u64) {
        self.scenario.faults.push(Fault { at_ms: self.now_ms, for_ms, kind });
    }

    fn node(&mut self) -> u32 {
        self.random.random_range(1..=self.scenario.cluster.nodes)
    }

    fn unique_value(&self) -> String {
        format!("op {}", self.scenario.operations.len())
    }
}

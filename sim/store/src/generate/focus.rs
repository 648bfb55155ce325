//! Focused scenarios: each stresses one or two mechanisms of the store, and leaves the others idle.
//!
//! An ordinary scenario has a little of everything. It spends most of its time on mechanisms that are unrelated to a
//! given bug and often hide it: hints repair what anti-entropy missed, and later writes replace lost ones. A focused
//! scenario starts as a small, quiet cluster, and each focus adds the load and faults that exercise its mechanism.
//!
//! A value that is repeated in a `pick` is more likely. The rates of a link are in thousandths. The number
//! given to `fault` or `cut_off` is a maximum duration in milliseconds.
//!
//! Source: Groce et al., "Swarm Testing" (2012), on features that suppress bugs.

use kv::core::{quorum::Level, time::Micros};
use sim_engine::{
    Random,
    low_level::{
        fault::{Fault, FaultKind},
        swarm::{pick, subset},
    },
};
use strum::VariantArray;

use super::{
    clocks, disk_faults,
    draft::{Clients, Draft, Size},
    fault_budget::is_fair,
    ring_changes,
    workload::{self, Mix},
};
use crate::{
    adapter::journal::JournalSpec,
    scenario::{Action, ChangeAsked, ChangeKind, Operation, Scenario},
};

/// The probability of something that every seed gets.
const ALWAYS: f64 = 1.0;
/// The intervals between the pulls of a ring change: the default, and two that prolong the change.
const PULL_INTERVALS_MS: [u64; 3] = [20, 100, 400];
/// With so few slots in each pull, even a small ring takes several rounds to move.
const FEW_SLOTS_PULLED: usize = 4;
/// The longest downtime after a power failure. It is brief, so that several fit in the load.
const MAX_POWER_FAILURE_MS: u64 = 20;
/// The largest clock jump: ten times the drift bound.
const MAX_CLOCK_JUMP_US: i64 = 10_000_000;
/// The further load after a disk stalls: twice the longest stall.
const STALL_RECOVERY_MS: u64 = 5_000;

/// The clusters whose ring changes. With few replicas, redundancy cannot mask data that a change loses.
const CHANGING_SIZES: [Size; 6] = [
    // A change moves the only copy.
    Size { nodes: 2, replication: 1 },
    Size { nodes: 3, replication: 1 },
    // A quorum needs both replicas.
    Size { nodes: 2, replication: 2 },
    Size { nodes: 3, replication: 2 },
    // A quorum can leave one replica behind.
    Size { nodes: 3, replication: 3 },
    Size { nodes: 4, replication: 3 },
];

/// A mechanism of the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, VariantArray)]
pub enum Focus {
    /// Joins, leaves and evictions. Sorts first, because it determines the number of nodes.
    RingChanges,
    /// Epoch fencing: a coordinator keeps using an outdated ring.
    Fence,
    /// Concurrent writes with skewed clocks.
    Writes,
    /// Reads and scans at all levels, from lagging replicas.
    Reads,
    /// Anti-entropy and hinted handoff.
    Repair,
    /// Deletes and tombstone GC.
    Tombstones,
    /// Repair below the GC horizon: a replica lacks a record that is older than the tombstones that it has purged.
    Horizon,
    /// Restarts while messages of earlier incarnations are in flight.
    Restarts,
    /// Journals on faulty disks.
    Journals,
    /// The failure detector.
    Detector,
    /// Clock jumps, process pauses and disk stalls.
    Time,
}

/// Returns the one or two mechanisms that a seed's scenario stresses.
pub fn of(seed: u64) -> Vec<Focus> {
    let random = &mut Random::new(seed, "focus");
    let mut chosen = vec![pick(Focus::VARIANTS, random)];
    if random.random_bool(0.5) {
        // Favor ring changes, which interact with all other mechanisms.
        let other = pick(Focus::VARIANTS, random);
        chosen.push(pick(&[Focus::RingChanges, other], random));
    }

    chosen.sort_unstable();
    chosen.dedup();
    chosen
}

/// Generates the focused scenario of a seed.
pub fn scenario(seed: u64) -> Scenario {
    let random = &mut Random::new(seed, "focused scenario");

    // Most drafts are within the fault budget.
    loop {
        let mut draft = Draft::quiet(seed, random);
        for focus in of(seed) {
            draft.stress(focus, random);
        }

        let scenario = draft.finish(random);
        if is_fair(&scenario) {
            return scenario;
        }
    }
}

impl Draft {
    /// Adds the settings, faults and clients of a focus.
    fn stress(&mut self, focus: Focus, random: &mut Random) {
        match focus {
            Focus::RingChanges => self.ring_changes(random),
            Focus::Fence => self.fence(random),
            Focus::Writes => self.writes(random),
            Focus::Reads => self.reads(random),
            Focus::Repair => self.repair(random),
            Focus::Tombstones => self.tombstones(random),
            Focus::Horizon => self.horizon(random),
            Focus::Restarts => self.restarts(random),
            Focus::Journals => self.journals(random),
            Focus::Detector => self.detector(random),
            Focus::Time => self.time(random),
        }
    }

    /// Changes the ring under load, while replicas lag.
    fn ring_changes(&mut self, random: &mut Random) {
        self.pick_size(&CHANGING_SIZES, random);
        (self.changes, self.stale) = ring_changes(&self.cluster, self.load_ms, random);
        let max_changes = pick(&[1, 2, 3, usize::MAX], random);
        self.changes.truncate(max_changes);

        // A small ring changes within a few round trips. Slow the change down, or delay messages beyond it.
        let config = &mut self.cluster.config;
        config.pull_every = Micros::from_millis(pick(&PULL_INTERVALS_MS, random));
        config.bounds.slots_pulled = pick(&[FEW_SLOTS_PULLED, config.bounds.slots_pulled], random);
        if random.random_bool(0.5) {
            let node = self.node(random);
            let delay_us = random.random_range(50_000..300_000);
            let kind = FaultKind::Slow(node, delay_us);
            self.fault(kind, 2 * self.load_ms, random);
        }

        // In half of the seeds, the clients go on well beyond the request for the last change.
        self.load_ms *= pick(&[1, 2], random);
        self.lag(random);
        let levels = vec![Level::Quorum, pick(&Level::EVERY, random)];
        let mix = Mix { puts: 3, deletes: 1, gets: 2 };
        self.add(&Clients { count: 6, operations: 60, keys: 8, levels, mix }, random);
    }

    /// Adds a join, and sends at least half of the requests to a stale member: one that receives no ring
    /// updates.
    fn fence(&mut self, random: &mut Random) {
        // A join needs a majority, but does not wait for a member that only loses slots.
        self.cluster.nodes = self.cluster.nodes.max(3);
        self.cluster.replication = pick(&[1, 2, 2, 3], random);
        self.cluster.config.pull_every = Micros::from_millis(pick(&PULL_INTERVALS_MS, random));
        self.changes.insert(0, ChangeAsked { at_ms: 0, kind: ChangeKind::Join });

        let stale = random.random_range(1..=self.cluster.nodes);
        self.stale = Some(stale);

        let levels = vec![Level::Quorum, Level::One];
        let mix = Mix { puts: 4, deletes: 1, gets: 2 };
        let clients = Clients { count: 8, operations: 60, keys: 4, levels, mix };
        for operation in self.add(&clients, random) {
            operation.node = pick(&[stale, operation.node], random);
        }
    }

    /// Lets many clients write a single key.
    fn writes(&mut self, random: &mut Random) {
        self.lag(random);
        let skew_probability = 0.8;
        self.cluster.clocks =
            clocks(self.cluster.nodes, &self.cluster.config, skew_probability, random);

        let level = pick(&[Level::Quorum, Level::Quorum, Level::Linearizable], random);
        let levels = vec![level, pick(&[level, Level::One, Level::All], random)];
        let count = random.random_range(3..=10);
        let mix = Mix { puts: 6, deletes: 1, gets: 1 };
        let clients = Clients { count, operations: 80, keys: 1, levels, mix };

        // A coordinator that is not a replica learns of other writes only from the acks of its own.
        if self.changes.is_empty() {
            self.cluster.replication = pick(&[1, 2, 3], random);
        }

        // Writes through the same coordinator also race.
        let busy = self.node(random);
        let share = pick(&[0.0, 0.7, 0.7], random);
        for operation in self.add(&clients, random) {
            if random.random_bool(share) {
                operation.node = busy;
            }
        }
    }

    /// Adds clients that mostly read. In some seeds they also scan, in pages of a few keys.
    fn reads(&mut self, random: &mut Random) {
        self.lag(random);

        let keys = pick(&[1, 2, 4], random);
        let levels = subset(&Level::EVERY, random);
        let mix = Mix { puts: 1, deletes: 1, gets: 6 };
        let mut clients = Clients { count: 4, operations: 100, keys, levels, mix };
        let scan_share = pick(&[0.0, 0.5], random);

        // Replicas that have different keys in a slot end their pages at different positions.
        let is_paged = scan_share > 0.0 && random.random_bool(0.5);
        if is_paged {
            clients.keys = 12;
            clients.mix.puts = 2;
            self.cluster.config.bounds.keys_listed = pick(&[1, 2, 3], random);
            if self.changes.is_empty() {
                self.cluster.replication = pick(&[2, 3], random);
            }
        }

        let operations = self.add(&clients, random);
        let colocated_share = if is_paged { 1.0 } else { 0.0 };
        workload::colocate_keys(operations, colocated_share, random);
        for Operation { action, .. } in operations {
            if let Action::Get(key, _) = action
                && random.random_bool(scan_share)
            {
                *action = Action::List(std::mem::take(key));
            }
        }
    }

    /// Uses no reads and few overwrites, because either would mask a missed repair.
    fn repair(&mut self, random: &mut Random) {
        // With no hints or few, the lost writes are left to anti-entropy.
        self.cluster.config.max_hints = pick(&[0, 0, 2, 1_024], random);
        self.cluster.config.sync_every = Micros::from_millis(pick(&[200, 1_000], random));
        self.link.loss = random.random_range(100..500);
        self.cut_off(self.load_ms, random);

        let levels = vec![Level::One, pick(&[Level::One, Level::Quorum], random)];
        let mix = Mix { puts: 4, deletes: 1, gets: 0 };
        let clients = Clients { count: 4, operations: 16, keys: 8, levels, mix };
        self.add(&clients, random);
    }

    /// Deletes often and purges early, while one node is cut off.
    fn tombstones(&mut self, random: &mut Random) {
        let config = &mut self.cluster.config;
        config.gc_grace = Micros::from_millis(pick(&[50, 200], random));
        config.sync_every = Micros::from_millis(pick(&[100, 200], random));
        self.cut_off(self.load_ms, random);

        let levels = vec![Level::One, Level::Quorum];
        let mix = Mix { puts: 2, deletes: 3, gets: 1 };
        self.add(&Clients { count: 4, operations: 30, keys: 8, levels, mix }, random);

        // Coordinators that follow a fast clock give simultaneous writes the same timestamp.
        if random.random_bool(0.4) {
            // Replicas miss one write of such a tie, and no hint delivers it.
            self.cluster.config.max_hints = 0;
            self.link.loss = 250;
            self.cluster.clocks = clocks(self.cluster.nodes, &self.cluster.config, ALWAYS, random);
            workload::add_ties(&mut self.operations, self.cluster.nodes, self.load_ms, random);
        }
    }

    /// Puts all keys in one slot, with few overwrites, and purges tombstones as early as possible.
    fn horizon(&mut self, random: &mut Random) {
        let config = &mut self.cluster.config;
        // A hint would deliver the record that a replica is meant to lack.
        config.max_hints = 0;
        config.gc_grace = Micros::from_millis(pick(&[10, 50], random));
        config.sync_every = Micros::from_millis(pick(&[100, 200], random));
        self.lag(random);

        let levels = vec![Level::One, pick(&[Level::One, Level::Quorum], random)];
        let mix = Mix { puts: 1, deletes: 1, gets: 0 };
        let clients = Clients { count: 4, operations: 30, keys: 24, levels, mix };
        let first = self.operations.len();
        self.add(&clients, random);

        if random.random_bool(0.5) {
            self.read_between_repairs(clients, random);
        }
        workload::colocate_keys(&mut self.operations[first..], ALWAYS, random);

        if self.changes.is_empty() && random.random_bool(0.5) {
            self.join_amid_purges(random);
        }
    }

    /// Adds a member that pulls from replicas with different GC horizons, because some have missed a purge.
    fn join_amid_purges(&mut self, random: &mut Random) {
        // Purges need every replica's response, so they are rare if more messages are lost.
        self.link.loss = pick(&[100, 200], random);

        let at_ms = random.random_range(self.load_ms / 3..self.load_ms);
        self.changes.push(ChangeAsked { at_ms, kind: ChangeKind::Join });
    }

    /// Reads and scans the writers' keys between two rounds of anti-entropy, to meet records that a replica still lacks.
    fn read_between_repairs(&mut self, writers: Clients, random: &mut Random) {
        let load_us = self.load_ms * 1_000;
        let round_us = load_us / 2;
        self.cluster.config.sync_every = Micros(round_us);
        self.link.loss = 200;
        self.cut_off(self.load_ms / 4, random);

        // With more clients than reads, most reads are their client's first, whose delay counts from the start.
        let levels = vec![Level::Quorum];
        let mix = Mix { puts: 0, deletes: 0, gets: 1 };
        let readers = Clients { count: 60, levels, mix, ..writers };
        for read in self.add(&readers, random) {
            read.after_us = random.random_range(round_us..2 * round_us);
            let is_scan = random.random_bool(0.2);
            if is_scan {
                read.action = Action::List(read.action.key().into());
            }
        }
    }

    /// Crashes the busiest node repeatedly, and so briefly that delayed messages outlive the crash.
    fn restarts(&mut self, random: &mut Random) {
        self.link.reorder = random.random_range(100..400);

        let node = self.node(random);
        let mut at_ms = 0;
        let crashes = random.random_range(3..=10);
        for _ in 0..crashes {
            // At these intervals, even ten crashes usually fit in the load.
            at_ms += random.random_range(10..self.load_ms / 6);
            let kind = FaultKind::Crash(vec![node]);
            self.faults.push(Fault { at_ms, for_ms: random.random_range(1..=5), kind });
        }

        let levels = vec![Level::Quorum, pick(&Level::EVERY, random)];
        let mix = Mix { puts: 3, deletes: 1, gets: 4 };
        let clients = Clients { count: 6, operations: 80, keys: 3, levels, mix };
        for operation in self.add(&clients, random) {
            operation.node = pick(&[node, node, operation.node], random);
        }
    }

    /// Cuts the power repeatedly, with small segments and failing fsyncs.
    fn journals(&mut self, random: &mut Random) {
        // Journal bugs need no peers, but the operations of an earlier focus may refer to them.
        if self.operations.is_empty() && random.random_bool(0.7) {
            self.cluster.nodes = 1;
        }

        self.cluster.journal = Some(JournalSpec {
            segment_pages: pick(&[3, 6, 12, 24], random),
            sector_bytes: pick(&[512, 4_096], random),
            sync_fails: pick(&[0, 1, 3], random),
            sync_fails_one_in: Some(10),
            cut_starts: pick(&[0, 3], random),
        });
        self.faults.extend(disk_faults(&self.cluster, &self.changes, self.load_ms));

        for _ in 0..random.random_range(2..=8) {
            let crash_of_one = FaultKind::Crash(vec![self.node(random)]);
            let kind = pick(&[FaultKind::CrashAll, crash_of_one], random);
            self.fault(kind, MAX_POWER_FAILURE_MS, random);
        }

        // Only recovery after a power failure reveals what a journal holds.
        let at_ms = self.load_ms + 1_000;
        self.faults.push(Fault { at_ms, for_ms: 1, kind: FaultKind::CrashAll });

        let levels = subset(&Level::EVERY, random);
        let mix = Mix { puts: 6, deletes: 1, gets: 1 };
        self.add(&Clients { count: 4, operations: 50, keys: 4, levels, mix }, random);
    }

    /// Cuts nodes off for several periods of the failure detector, which may get them evicted.
    fn detector(&mut self, random: &mut Random) {
        let period_ms = pick(&[100, 200], random);
        self.cluster.config.detect_every = Micros::from_millis(period_ms);

        // A partition can outlast the short eviction delay, but not the long one. Zero turns evictions off.
        let short_delay_ms = 5 * period_ms;
        let max_partition_ms = 15 * period_ms;
        let long_delay_ms = 20 * period_ms;
        let evict_after_ms = pick(&[0, short_delay_ms, long_delay_ms], random);
        self.cluster.config.evict_after = Micros::from_millis(evict_after_ms);
        for _ in 0..random.random_range(1..=3) {
            self.cut_off(max_partition_ms, random);
        }

        if random.random_bool(0.2) {
            // The joiner dies while it pulls, and the operator leaves its eviction to the members.
            let config = &mut self.cluster.config;
            config.pull_every = Micros::from_millis(200);
            config.bounds.slots_pulled = FEW_SLOTS_PULLED;
            config.evict_after = Micros::from_millis(long_delay_ms);
            let kinds = [ChangeKind::Join, ChangeKind::KillJoiner];
            self.changes.extend(kinds.map(|kind| ChangeAsked { at_ms: 0, kind }));
        }

        // A wrong verdict may appear long after its cause.
        self.calm_ms = pick(&[0, long_delay_ms], random);

        // Write some data that an eviction could lose.
        let levels = vec![Level::One, Level::Quorum];
        let mix = Mix { puts: 1, deletes: 0, gets: 0 };
        self.add(&Clients { count: 2, operations: 8, keys: 8, levels, mix }, random);
    }

    /// Adds a clock jump, a pause or both, and sometimes a stalled disk.
    fn time(&mut self, random: &mut Random) {
        let by_us = pick(&[-1, 1], random) * random.random_range(1..MAX_CLOCK_JUMP_US);
        let kinds =
            [FaultKind::ClockJump(self.node(random), by_us), FaultKind::Stall(self.node(random))];
        for kind in subset(&kinds, random) {
            self.fault(kind, 3_000, random);
        }

        if random.random_bool(0.4) {
            self.stall_disk(random);
        }

        let levels = subset(&Level::EVERY, random);
        let mix = Mix { puts: 4, deletes: 1, gets: 2 };
        self.add(&Clients { count: 3, operations: 20, keys: 2, levels, mix }, random);
    }

    /// Makes one fsync so slow that the node sheds load. Clients go on for long enough to see how it recovers.
    pub(super) fn stall_disk(&mut self, random: &mut Random) {
        // Only a simulated disk can be slow.
        self.cluster.journal.get_or_insert(JournalSpec {
            segment_pages: 24,
            sector_bytes: 4_096,
            sync_fails: 0,
            sync_fails_one_in: None,
            cut_starts: 0,
        });

        let node = self.node(random);
        // A disk counts as stalled after 1 s at the earliest.
        let fsync_delay_us = random.random_range(1_200_000..2_500_000);
        self.fault(FaultKind::SlowDisk(node, fsync_delay_us), 1_000, random);

        self.load_ms += STALL_RECOVERY_MS;
        self.lag(random);
        let levels = vec![Level::Quorum, Level::One];
        let mix = Mix { puts: 4, deletes: 1, gets: 2 };
        self.add(&Clients { count: 6, operations: 60, keys: 8, levels, mix }, random);
    }

    /// Makes replicas miss writes or receive them late.
    fn lag(&mut self, random: &mut Random) {
        let only_loss = (300, 0);
        let only_reordering = (0, 400);
        let both = (150, 200);
        (self.link.loss, self.link.reorder) = pick(&[only_loss, only_reordering, both], random);
    }

    /// Partitions one node from all others.
    fn cut_off(&mut self, max_ms: u64, random: &mut Random) {
        self.fault(FaultKind::Partition(vec![self.node(random)]), max_ms, random);
    }
}

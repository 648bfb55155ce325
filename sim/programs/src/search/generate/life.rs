//! The *life* of a cluster: a few writes, minutes without any, and then writes in bulk.
//!
//! Periodic work follows either the time or the amount of data, so a life has much of both. It is the same for all seeds.

use std::ops::Range;

use harness::policy::plans::{Call, Cluster, RoleOptions};
use sim_engine::{input::scenario::Operation, util::random::Random};

use super::settings::ProgramSettings;

/// The seed of its requests and of its boot. No family has it, because it is no multiple of their size.
pub(super) const LIFE_SEED: u64 = u64::MAX;

/// The least costs that its idle time and its bulk may each have, in system calls. That is about three CPU seconds.
const MIN_BUDGET: u64 = 75_000;
/// The factor by which the idle time may exceed its budget, to reach the work that runs once a minute.
const MAX_EXCESS: u64 = 4;

/// The idle times that reach the work of the commonest periods, which are one and five minutes.
const USUAL_IDLE_US: u64 = 65_000_000;
const MAX_IDLE_US: u64 = 310_000_000;

/// The number of its first writes. Much periodic work is skipped if nothing has changed.
const FIRST_WRITES: u64 = 16;
/// The maximum number of the others, which exceeds the common threshold of a thousand, and their maximum time.
const MAX_BULK_WRITES: u64 = 1_200;
const MAX_BULK_US: u64 = 60_000_000;
/// The least time between two writes, in which a quick server can answer one.
const MIN_SPACING_US: u64 = 10_000;
/// The time after the last write, in which its consequences show.
const TAIL_US: u64 = 2_000_000;
/// The further time that a slow worker may need for each write, if the cluster only queues them.
const DRAIN_US_PER_WRITE: u64 = 1_000_000;

/// The number of draws that may be reads, for each write. A workload may have nothing else.
const MAX_READS_PER_WRITE: u64 = 9;
/// The number of times that its keys rotate. The final reads are a sample, in which they must leave room for those of a run.
const KEY_GENERATIONS: u64 = 12;

/// The unique values of its requests begin above those of any run.
const FIRST_UNIQUE: u64 = 1_001;

pub(super) struct Life {
    /// Its requests, whose times count from the start of the run.
    pub(super) writes: Vec<Operation<Call>>,
    /// The time between the consequences of its first writes and its bulk.
    pub(super) idle_us: Range<u64>,
    pub(super) end_us: u64,
    /// The further time in which a backlog of its writes may drain.
    pub(super) drain_us: u64,
    /// The highest unique value that it has drawn.
    pub(super) last_unique: u64,
}

impl ProgramSettings {
    pub(super) fn life(&self, cluster: &Cluster) -> Life {
        let costs = &self.steering.costs;
        let budget = MIN_BUDGET.max(costs.boot);
        let affordable_us = budget.saturating_mul(1_000_000) / costs.idle_second.max(1);
        let tolerable_us = affordable_us.saturating_mul(MAX_EXCESS);
        let idle_us = affordable_us.clamp(USUAL_IDLE_US.min(tolerable_us), MAX_IDLE_US);

        let spacing_us = MIN_SPACING_US.max(2 * self.steering.latency_us);
        let affordable_writes = budget / costs.request.max(1);
        let bulk = affordable_writes.min(MAX_BULK_WRITES).min(MAX_BULK_US / spacing_us);
        let (mut writes, last_unique) = self.draw_writes(FIRST_WRITES + bulk, cluster);

        let start_us = 1_000 * self.warm_up_ms;
        for (index, write) in (0..).zip(&mut writes) {
            let pause_us = if index < FIRST_WRITES { 0 } else { idle_us };
            write.after_us = start_us + index * spacing_us + pause_us;
        }

        let busy_us = (writes.len() as u64).max(FIRST_WRITES) * spacing_us;
        let pause_from_us = start_us + FIRST_WRITES * spacing_us;
        Life {
            writes,
            idle_us: pause_from_us + TAIL_US..pause_from_us + idle_us,
            end_us: start_us + busy_us + idle_us + TAIL_US,
            drain_us: tolerable_us.min(bulk * DRAIN_US_PER_WRITE),
            last_unique,
        }
    }

    /// Draws up to `count` requests that are no plain reads, without their times. Also returns their highest unique value.
    fn draw_writes(&self, count: u64, cluster: &Cluster) -> (Vec<Operation<Call>>, u64) {
        let spec = cluster.checks.spec();
        let reads = (spec.final_reads)();
        let random = &mut Random::new(LIFE_SEED, "life");

        let mut requests = Vec::new();
        let mut unique = FIRST_UNIQUE;
        for _ in 0..count * (1 + MAX_READS_PER_WRITE) {
            let request = (spec.generate)(&requests, random, unique);
            if !reads.contains(&request) {
                requests.push(request);
                unique += 1;
            }
            if requests.len() as u64 == count {
                break;
            }
        }

        let layout = cluster.layout();
        let hosts = layout.entry_hosts();
        let has_client_hosts = layout.role_of(hosts.start).is_some_and(RoleOptions::is_client);
        let mut writes = Vec::new();
        for (index, mut request) in (0..).zip(requests) {
            let generation = (u64::from(index) * KEY_GENERATIONS / count) as u32;
            if generation > 0 && !self.steering.has_fixed_keys {
                request = (spec.rotate_keys)(&request, generation);
            }

            let client = index % self.clients;
            let turn = if has_client_hosts { client } else { index };
            let node = hosts.start + turn % (hosts.end - hosts.start);
            writes.push(Operation { client, after_us: 0, node, action: Call(request) });
        }
        (writes, unique)
    }
}

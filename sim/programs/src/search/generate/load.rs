//! A load that lasts to the end of a run, and that keeps the evidence of a lost write.

use harness::policy::plans::{Call, Plan, RoleOptions};
use sim_engine::{
    explore::swarm::pick,
    input::fault_table::FaultName,
    util::{random::Random, sort},
};

use super::{settings::ProgramSettings, shape::Shape, style::Load};

/// The numbers of requests after which keys rotate. With the lowest, most keys are written once.
const KEY_PERIODS: [u32; 4] = [2, 4, 8, u32::MAX];

/// The delay of each message of the slow client, in microseconds. An entire request of another fits between two of them.
pub(super) const SLOW_CLIENT_US: u64 = 5_000;

/// The maximum latency of the fastest links, in microseconds. It is too short to change the order of planned requests.
pub(super) const FAST_LATENCY_US: u64 = 500;

/// The generations between two groups of overlapping requests. Keys slide by one in each, so these groups share none.
const FRESH_KEYS: u32 = 3;

/// The longest time by which a request precedes the faults of a round that are meant to interrupt it, in microseconds.
const MAX_LEAD_US: u64 = 40_000;

/// The size of a burst in a light load, whose few requests must still reach every round.
const MAX_LIGHT_BURST: u32 = 3;

/// The place of a request in the load.
struct Slot {
    at_us: u64,
    client: u32,
    key_generation: u32,
}

impl ProgramSettings {
    /// Gives the operations their times, their clients and their keys.
    pub(super) fn pace_load(
        &self,
        plan: &mut Plan,
        load: Load,
        shape: &Shape,
        random: &mut Random,
    ) {
        let cluster = plan.cluster.clone();
        let layout = cluster.layout();
        let hosts = layout.entry_hosts();
        let has_client_hosts = layout.role_of(hosts.start).is_some_and(RoleOptions::is_client);

        let slots = if load == Load::Overlaps {
            self.draw_overlaps(shape, random)
        } else {
            self.draw_bursts(load, shape, random)
        };

        open_with_writes(plan, shape, &slots);

        plan.extension.paced = true;
        for (operation, slot) in plan.operations.iter_mut().zip(slots) {
            operation.after_us = slot.at_us;
            operation.client = slot.client;
            if has_client_hosts {
                operation.node = hosts.start + slot.client % (hosts.end - hosts.start);
            }
            if slot.key_generation > 0 && !self.steering.has_fixed_keys {
                let rotate = &cluster.checks.spec().rotate_keys;
                operation.action = Call(rotate(&operation.action.0, slot.key_generation));
            }
        }
    }

    /// In a burst, all clients send consecutive requests at once, and those mostly share a key.
    fn draw_bursts(&self, load: Load, shape: &Shape, random: &mut Random) -> Vec<Slot> {
        let burst = match load {
            Load::Bursts if shape.openings.is_empty() => self.clients * pick(&[1, 2, 3], random),
            Load::Bursts => self.clients.min(MAX_LIGHT_BURST),
            Load::Thin if shape.openings.is_empty() => {
                pick(&[1, 1, self.clients.min(MAX_LIGHT_BURST)], random)
            }
            Load::Thin | Load::Dense | Load::Overlaps => 1,
        };

        let repeat = |at_us, count: u32| std::iter::repeat_n(at_us, count as usize);
        let mut times: Vec<_> =
            shape.openings.iter().flat_map(|it| repeat(it.at_us, it.requests)).collect();
        let others = shape.requests - times.len() as u32;
        let starts = draw_times(load, shape, others.div_ceil(burst), random);
        times.extend(
            starts.into_iter().flat_map(|at_us| repeat(at_us, burst)).take(others as usize),
        );
        sort::ascending(&mut times);

        // The requests that meet a fault at a site must not have moved on to other keys.
        let periods = if shape.openings.is_empty() { &KEY_PERIODS } else { &KEY_PERIODS[1..] };
        let period = pick(periods, random);
        let slot = |(index, at_us)| Slot {
            at_us,
            client: index % self.clients,
            key_generation: index / period,
        };
        (0..).zip(times).map(slot).collect()
    }

    /// In each group, the slow client starts first, and the others follow during its next round trips.
    fn draw_overlaps(&self, shape: &Shape, random: &mut Random) -> Vec<Slot> {
        let size = pick(&[3, 4], random);
        let groups = shape.requests.div_ceil(size);
        let spacing_us = shape.load_us() / u64::from(groups + 1);
        let delay_us = SLOW_CLIENT_US.min(spacing_us / 10);

        let mut slots = Vec::new();
        for group in 0..groups {
            let start_us = u64::from(group) * spacing_us;
            let key_generation = group * FRESH_KEYS;
            slots.push(Slot { at_us: start_us, client: 0, key_generation });

            let mut at_us = start_us + random.random_range(delay_us..=5 * delay_us);
            for follower in 1..size {
                slots.push(Slot {
                    at_us,
                    client: 1 + follower % (self.clients - 1),
                    key_generation,
                });
                at_us += random.random_range(delay_us / 2..=3 * delay_us / 2);
            }
        }
        slots
    }
}

/// Lets each opening begin with a request that is no plain read, because reads pass few of the sites, and leave nothing to lose.
fn open_with_writes(plan: &mut Plan, shape: &Shape, slots: &[Slot]) {
    let reads = (plan.cluster.checks.spec().final_reads)();
    for opening in shape.openings.iter().filter(|it| it.requests > 0) {
        let first = slots.partition_point(|slot| slot.at_us < opening.at_us);
        let later = plan.operations.get_mut(first..).unwrap_or_default();
        if let Some(write) = later.iter().position(|it| !reads.contains(&it.action.0)) {
            later[..=write].rotate_right(1);
        }
    }
}

/// Draws times. Each round gets its share, mostly in its later part, when the cluster has recovered.
fn draw_times(load: Load, shape: &Shape, count: u32, random: &mut Random) -> Vec<u64> {
    let shares =
        shape.rounds.iter().flat_map(|round| std::iter::repeat_n(round, shape.shares(round)));
    let mut times = Vec::new();
    for (index, round) in shares.cycle().take(count as usize).enumerate() {
        let is_at_edge = load == Load::Dense && index < shape.rounds.len();
        times.push(if is_at_edge {
            let lead_us = random.random_range(0..MAX_LEAD_US) >> random.random_range(0..4_u32);
            round.end.saturating_sub(lead_us + 1)
        } else {
            random.random_range(round.clone()).max(random.random_range(round.clone()))
        });
    }
    times
}

/// Moves most requests away from a node that is out, as a load balancer would. Those that stay with a paused or isolated node
/// can show a stale answer.
pub(super) fn avoid_outages(plan: &mut Plan, random: &mut Random) {
    let hosts = plan.cluster.layout().entry_hosts();
    if !plan.cluster.layout().role_of(hosts.start).is_some_and(RoleOptions::is_under_test) {
        return;
    }

    for fault in &plan.extension.faults {
        let share = match fault.kind.fault_name() {
            FaultName::Crash | FaultName::ProcessCrash => 1.0,
            FaultName::Pause | FaultName::Partition => 0.6,
            _ => continue,
        };
        let out = fault.kind.nodes();
        let others = Vec::from_iter(hosts.clone().filter(|host| !out.contains(host)));

        for operation in &mut plan.scenario.operations {
            let is_hit = out.contains(&operation.node)
                && (fault.at_us..fault.at_us + fault.for_us).contains(&operation.after_us);
            if is_hit && !others.is_empty() && random.random_bool(share) {
                operation.node = pick(&others, random);
            }
        }
    }
}

//! The runs of programs.
//!
//! Real servers need seconds to recover, and many of their bugs need a chain of recoveries. So a run has a steady [`load`] and
//! a series of [`rounds`], each somewhat longer than the recovery that the rehearsal has measured. A seed's aimed runs put
//! their faults at the [`sites`] that the rehearsal and the seed's earlier runs have passed.

mod disturbances;
mod ending;
mod load;
mod nemesis;
mod power_limit;
mod rehearsal;
mod rounds;
mod shape;
mod sites;
mod tasks;

use self::{
    nemesis::Nemesis,
    shape::{Shape, Theme},
};
use super::{
    faults::add_conditions,
    settings::{SYNC_US, Settings, aimed_seed},
};
use crate::{
    explore::swarm::{self, pick},
    input::{fault_table::FaultType, network::Network, plan::PlannedKind},
    node::{checks::Checks, scenario::Plan},
    platform::role_site::RoleSite,
    record::tally::Tally,
    util::random::Random,
};

/// The share of the runs whose links lose and reorder packets.
const LOSSY_SHARE: f64 = 0.1;

/// The maximum loss of such a link, in thousandths. Each loss stops a stream for 200 ms.
const MAX_LOSS: u32 = 5;

/// The share of the runs that start from settled disks. In the others, a power failure can undo the first start.
const SETTLED_SHARE: f64 = 0.9;

/// The share of the runs with coarse timers.
const COARSE_SHARE: f64 = 0.85;

/// The number of consecutive seeds whose runs share a boot.
const FAMILY_SEEDS: u64 = 16;

/// The tick of a kernel with 250 Hz. Some runtimes poll with far shorter sleeps, which can be a third of all their calls.
const COARSE_SLEEP_US: u64 = 4_000;

fn is_coarse(seed: u64) -> bool {
    Random::new(seed, "timers").random_bool(COARSE_SHARE)
}

impl Settings {
    /// Generates one run of a seed of programs. `earlier` has the counters of the seed's earlier runs.
    #[cfg_attr(feature = "lazy-engine", inline)]
    pub(crate) fn program_plan(
        &self,
        seed: u64,
        round: u32,
        earlier: &Tally,
        checks: &Checks,
    ) -> Plan {
        let run_seed = aimed_seed(seed, round);
        let is_aimed = round > 0;
        let random = &mut Random::new(run_seed, "programs");
        let cluster = self.cluster(run_seed, checks);
        let layout = cluster.layout();

        let shape = Shape::draw(self, seed, is_aimed, &layout, random);
        let sized =
            Self { load_ms: shape.load_us() / 1_000, operations: shape.requests, ..self.clone() };
        let network = self.fast_network(run_seed, shape.theme, random);
        let mut plan = Plan::from(sized.load(run_seed, cluster.clone(), network));
        self.draw_disks_and_timers(&mut plan, shape.theme, random);
        plan.cluster.boot_seed = self.shares_boot(&plan).then_some(seed - seed % FAMILY_SEEDS);
        self.pace_load(&mut plan, &shape, random);
        self.add_shared_faults(&mut plan, is_aimed, random);

        let mut nemesis = Nemesis::new(self, &layout, &shape, Random::new(run_seed, "nemesis"));
        nemesis.add_rounds();
        nemesis.expose_corruption(&plan.extension.faults);
        nemesis.add_lost_acks();
        nemesis.add_disturbances(seed, round);
        if is_aimed {
            let learned = RoleSite::all(earlier).map(|(site, _)| site);
            nemesis.add_site_faults(&learned.chain(self.steering.sites.iter().copied()).collect());
        }

        // The generators may propose any fault. The test's limits apply here, once.
        plan.extension.faults.extend(nemesis.faults);
        if let Some(max_nodes) = self.steering.power_failure_nodes {
            power_limit::enforce(&mut plan, max_nodes);
        }
        plan.extension.faults.retain(|fault| match &fault.kind {
            PlannedKind::AtSite(fault) if !self.allows(fault.effect.into()) => false,
            kind => self.allows(kind.fault_type()),
        });

        // In this order, shrinking removes entire rounds first.
        plan.extension.faults.sort_by_key(|fault| fault.at_us);
        load::avoid_outages(&mut plan, random);
        let mut plan = self.with_platform(plan);

        // The shapes of the runs repeat with each family, so each family shifts the turns.
        let turn = seed.wrapping_add(seed / FAMILY_SEEDS + u64::from(round));
        ending::plan_ending(&mut plan, turn);
        plan
    }

    /// Returns whether a run boots as its family does. Those with fine timers test other boots, on their own links and disks.
    fn shares_boot(&self, plan: &Plan) -> bool {
        let has_only_programs = plan.cluster.checks.roles.iter().all(|role| role.program.is_some());
        has_only_programs && !self.is_fault_free && is_coarse(plan.seed)
    }

    /// Draws a network of equal links, with at most a little loss.
    fn fast_network(&self, seed: u64, theme: Theme, random: &mut Random) -> Network {
        let is_lossy = random.random_bool(LOSSY_SHARE);
        let max_latency_us = match theme {
            Theme::Overlap => 500,
            // Slow links widen the window in which a node catches up.
            Theme::BusyOutages => pick(&[2_000, 20_000], random),
            Theme::Contention | Theme::Backlog => pick(&[500, 2_000], random),
            Theme::Outages | Theme::LongOutage | Theme::Sites => {
                pick(&[500, 500, 5_000, 20_000], random)
            }
        };

        let mut usual = swarm::link(&mut Random::new(seed, "links"));
        self.restrict_link(&mut usual);
        usual.latency_us = (self.max_latency_us.min(100), self.max_latency_us.min(max_latency_us));
        usual.loss = if is_lossy { usual.loss.min(MAX_LOSS) } else { 0 };
        usual.reorder *= u32::from(is_lossy);
        usual.duplicate *= u32::from(is_lossy);
        Network { usual, links: Vec::new(), schedule: None }
    }

    fn draw_disks_and_timers(&self, plan: &mut Plan, theme: Theme, random: &mut Random) {
        // With the slower disks, a reply can overtake its fsync.
        plan.cluster.sync_us = match theme {
            Theme::Sites => SYNC_US[1],
            Theme::Overlap => SYNC_US[0],
            _ => pick(&SYNC_US[..2], random),
        };
        plan.cluster.settled_disks = random.random_bool(SETTLED_SHARE);
        plan.cluster.thorough_reads = true;

        if is_coarse(plan.seed) {
            plan.cluster.min_sleep_us = self.coarse_sleep_us();
        }
    }

    /// Returns the least length of a sleep in a run with coarse timers. A late wake-up is a short pause.
    fn coarse_sleep_us(&self) -> u64 {
        if self.is_fault_free || !self.allows(FaultType::Pause) { 0 } else { COARSE_SLEEP_US }
    }

    /// Adds the faults and the final requests that programs share with other kinds of node.
    fn add_shared_faults(&self, plan: &mut Plan, is_aimed: bool, random: &mut Random) {
        let checks = plan.cluster.checks.clone();
        if is_aimed {
            plan.cluster.final_writes_above = Some(plan.operations.len() as u32);
            if checks.tolerated > 0 {
                self.keep_nodes_cut_off(plan, random);
            }

            // These apply to the services beside the programs, if there are any.
            let of_services = [FaultType::TornLog, FaultType::TaskReordering].into_iter();
            add_conditions(plan, of_services.filter(|fault| checks.may_get(*fault)));
        }

        let nodes = plan.cluster.layout().crashable_servers();
        if !nodes.is_empty() {
            self.add_optional_faults(plan, &nodes);
        }
    }
}

//! The runs of programs.
//!
//! Real servers need seconds to recover, and many of their bugs need a chain of recoveries. So a run has a steady [`load`] and a
//! series of rounds, whose number follows from the costs of the programs ([`shape`]). In a seed's first run, their outages begin at
//! planned times ([`rounds`]). In its aimed runs, each round has a fault at a site ([`episodes`]) or in the wake of an action
//! ([`wakes`]). All other choices are independent of each other ([`style`]). The first runs of a stack are simpler
//! ([`single_faults`]), and some seeds have a further run in a cluster that has aged ([`aged`]).

mod aged;
mod author;
mod disturbances;
mod draws;
mod ending;
mod episodes;
mod family;
mod life;
mod load;
mod nemesis;
mod power_limit;
mod rehearsal;
mod rounds;
mod settings;
mod shape;
mod single_faults;
mod sites;
mod style;
mod tasks;
mod wakes;

use harness::{
    guest::TaskKind,
    policy::plans::{
        Checks, Cluster, MAX_FINAL_BURST, Plan, RoleOptions, SYNC_US, add_conditions, aimed_seed,
    },
};
use sim_engine::{
    explore::swarm::{self, pick},
    input::{
        fault::FaultKind, fault_table::FaultName, network::Network, plan::Meanwhile,
        scenario::MAX_CHANGES,
    },
    platform::role_site::RoleSite,
    record::tally::Tally,
    util::{random::Random, sort},
};

pub(crate) use self::{
    aged::{FIRST_AGED_SEED, is_aged_seed},
    settings::ProgramSettings,
    single_faults::SingleFault,
};
use self::{
    author::{Author, Outline},
    family::FAMILY_SEEDS,
    load::FAST_LATENCY_US,
    nemesis::Nemesis,
    shape::Shape,
    style::{Load, Style},
};

/// The share of the runs whose links lose and reorder packets.
const LOSSY_SHARE: f64 = 0.1;

/// The maximum loss of such a link, in thousandths. Each loss stops a stream for 200 ms.
const MAX_LOSS: u32 = 5;

/// The share of the runs that start from settled disks. In the others, a power failure can undo the first start.
const SETTLED_SHARE: f64 = 0.9;

/// The share of the runs with the usual number of clients that end with a burst of reads.
const FINAL_BURST_SHARE: f64 = 0.25;

/// The share of the runs with coarse timers. Each of the others costs a boot, and idles dearly.
const COARSE_SHARE: f64 = 0.93;

/// The tick of a kernel with 250 Hz. Some runtimes poll with far shorter sleeps, which can be a third of all their calls.
const COARSE_SLEEP_US: u64 = 4_000;

fn is_coarse(seed: u64) -> bool {
    Random::new(seed, "timers").random_bool(COARSE_SHARE)
}

impl ProgramSettings {
    /// Generates one run of a seed of programs. `earlier` has the counters of the seed's earlier runs.
    pub(crate) fn program_plan(
        &self,
        seed: u64,
        round: u32,
        earlier: &Tally,
        checks: &Checks,
    ) -> Plan {
        let run_seed = aimed_seed(seed, round);
        let random = &mut Random::new(run_seed, "programs");
        let cluster = self.cluster(run_seed, checks);
        let layout = cluster.layout();

        let style = Style::deal(self, seed, round, &layout);
        let outline = if round > 0 {
            let round_us = self.draw_round_us(&style, random);
            let random = Random::new(run_seed, "episodes");
            let learned = RoleSite::all(earlier).map(|(site, _)| site).collect();
            Author { settings: self, layout: &layout, style: &style, round_us, random }
                .draw(seed, round, &learned)
        } else {
            Shape::draw(self, &style, random).into()
        };
        self.complete_plan(seed, round, &cluster, style, outline, random)
    }

    /// Generates the load, the platform and the faults of a run with an outline.
    fn complete_plan(
        &self,
        seed: u64,
        round: u32,
        cluster: &Cluster,
        mut style: Style,
        Outline { shape, wakes, episodes }: Outline,
        random: &mut Random,
    ) -> Plan {
        let run_seed = aimed_seed(seed, round);
        let is_aimed = round > 0;
        let layout = cluster.layout();

        // Further clients would send the requests that the test has set faster than the server can answer.
        if u64::from(shape.requests) > self.max_backlog() {
            style.clients = self.clients;
        }

        let sized = self.sized(&style, &shape);
        let network = self.fast_network(run_seed, style.load, random);
        let mut plan = Plan::from(sized.load(run_seed, cluster.clone(), network));
        self.draw_disks_and_timers(&mut plan, style.load, is_aimed, random);
        if style.clients > self.clients || random.random_bool(FINAL_BURST_SHARE) {
            plan.cluster.final_burst = self.final_burst(&style, &plan);
        }
        // The runs with fine timers test other boots, on their own links and disks.
        if is_coarse(plan.seed) {
            self.share_boot(&mut plan, seed);
        }
        plan.cluster.traced_lines = self.traces_lines(seed);
        sized.pace_load(&mut plan, style.load, &shape, random);
        self.add_shared_faults(&mut plan, is_aimed, random);

        let mut nemesis = Nemesis::new(self, &layout, &style, &shape, run_seed);
        nemesis.add_rounds();
        nemesis.expose_corruption(&plan.extension.faults);
        nemesis.add_disturbances(seed, round);
        if is_aimed {
            nemesis.add_episodes(episodes);
            for (wake, during) in &wakes {
                nemesis.add_wake_round(wake, during);
            }
        } else if style.has_outages {
            nemesis.add_lost_acks();
        }

        let capacity = MAX_CHANGES.saturating_sub(plan.changes.len());
        plan.changes.extend(nemesis.actions.into_iter().take(capacity));

        // The generators may propose any fault. The test's limits apply here, once.
        plan.extension.faults.extend(nemesis.faults);
        if let Some(max_nodes) = self.steering.power_failure_nodes {
            power_limit::enforce(&mut plan, max_nodes);
        }
        plan.extension.faults.retain(|fault| match &fault.kind {
            FaultKind::AtSite(fault) => [FaultName::AtSite, fault.effect.into()]
                .into_iter()
                .chain(fault.meanwhile.iter().filter_map(Meanwhile::fault_name))
                .all(|part| self.allows(part)),
            kind => self.allows(kind.fault_name()),
        });

        // In this order, shrinking removes entire rounds first.
        sort::by_key(&mut plan.extension.faults, |fault| fault.at_us);
        load::avoid_outages(&mut plan, random);
        let mut plan = self.with_platform(plan);

        // The sizes of the runs repeat within each family, so each family shifts the turns.
        let turn = seed.wrapping_add(seed / FAMILY_SEEDS + u64::from(round));
        ending::plan_ending(&mut plan, turn);
        plan
    }

    /// Adds the settings that all runs share, and the tasks.
    fn with_platform(&self, mut plan: Plan) -> Plan {
        self.add_platform(&mut plan);
        self.add_tasks(&mut plan);
        self.finish(plan)
    }

    /// Returns these settings with the choices of one run.
    fn sized(&self, style: &Style, shape: &Shape) -> Self {
        let mut sized = self.clone();
        sized.load_ms = shape.load_us() / 1_000;
        sized.operations = shape.requests;
        sized.clients = style.clients;
        sized.steering.has_hot_values = style.has_hot_values;
        sized
    }

    /// Returns the number of concurrent reads at the end of a run that wants them. It gets none unless they are cheap.
    fn final_burst(&self, style: &Style, plan: &Plan) -> u64 {
        let layout = plan.cluster.layout();
        let is_server =
            layout.role_of(layout.entry_hosts().start).is_some_and(RoleOptions::is_under_test);
        // A final test command may destroy anything.
        let has_tests =
            plan.cluster.checks.tasks().any(|task| matches!(task.kind, TaskKind::Test(_)));
        let size = u64::from(style.clients).min(MAX_FINAL_BURST);

        let is_possible = is_server && !has_tests && !style.is_calm && size > 1;
        let is_cheap = size * self.steering.costs.request <= self.budget() / 4;
        if is_possible && is_cheap { size } else { 0 }
    }

    /// Draws a network of equal links, with at most a little loss.
    fn fast_network(&self, seed: u64, load: Load, random: &mut Random) -> Network {
        let is_lossy = random.random_bool(LOSSY_SHARE);
        // Slow links widen the window in which a node catches up, but would blur the order of overlaps.
        let max_latency_us = if load == Load::Overlaps {
            FAST_LATENCY_US
        } else {
            pick(&[FAST_LATENCY_US, FAST_LATENCY_US, 2_000, 5_000, 20_000], random)
        };

        let mut usual = swarm::link(&mut Random::new(seed, "links"));
        self.restrict_link(&mut usual);
        usual.latency_us = (self.max_latency_us.min(100), self.max_latency_us.min(max_latency_us));
        usual.loss = if is_lossy { usual.loss.min(MAX_LOSS) } else { 0 };
        usual.reorder *= u32::from(is_lossy);
        usual.duplicate *= u32::from(is_lossy);
        Network { usual, links: Vec::new(), schedule: None }
    }

    fn draw_disks_and_timers(
        &self,
        plan: &mut Plan,
        load: Load,
        is_aimed: bool,
        random: &mut Random,
    ) {
        // With the slower disks, a reply can overtake its fsync.
        let slow_share = match load {
            Load::Overlaps => 0.0,
            _ if is_aimed => 0.75,
            _ => 0.5,
        };
        plan.cluster.sync_us = SYNC_US[usize::from(random.random_bool(slow_share))];
        plan.cluster.settled_disks = random.random_bool(SETTLED_SHARE);
        plan.cluster.thorough_reads = true;

        if is_coarse(plan.seed) {
            plan.cluster.min_sleep_us = self.coarse_sleep_us();
        }
    }

    /// Returns the least length of a sleep in a run with coarse timers. A late wake-up is a short pause.
    fn coarse_sleep_us(&self) -> u64 {
        if self.is_fault_free || !self.allows(FaultName::Pause) { 0 } else { COARSE_SLEEP_US }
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
            let of_services = [FaultName::TornLog, FaultName::TaskReordering].into_iter();
            add_conditions(plan, of_services.filter(|fault| checks.may_get(*fault)));
        }

        let nodes = plan.cluster.layout().crashable_servers();
        if !nodes.is_empty() {
            self.add_optional_faults(plan, &nodes);
        }
    }
}

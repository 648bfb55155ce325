//! What the processes of a run share.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::Rc,
    sync::Arc,
};

use sim_engine::{
    platform::{
        kernel::TimerLengths,
        site::{Site, draw_configs},
        topology::NodeId,
    },
    record::cpu_time::Phase,
    util::random::{Random, derive_seed},
};

use super::{
    context::Context,
    fault_points::FaultPoints,
    link::RunLink,
    membership::Membership,
    scenario::{Cluster, Scenario},
};

/// The state of a run that outlives its processes.
pub struct Shared {
    seed: u64,
    /// One more than the highest request id so far.
    pub(super) issued: Cell<u64>,
    /// The number of restarts so far, and of the processes that have started on each node.
    pub(crate) restarts: Cell<u32>,
    starts_by_node: RefCell<BTreeMap<NodeId, u64>>,
    /// The timers that the nodes have set.
    pub(crate) timers: Cell<TimerLengths>,
    /// The site of each role.
    sites: Vec<Arc<Site>>,
    /// The descriptions of the configuration values that the seed has drawn.
    pub(crate) drawn_configs: Vec<String>,
    pub(crate) link: Rc<RunLink>,
    pub(crate) membership: RefCell<Membership>,
    /// Whether the test's code is taking an administrative step.
    pub(crate) is_admin_busy: Cell<bool>,
    pub(crate) has_running_tasks: Cell<bool>,
}

impl Shared {
    pub(crate) fn new(scenario: &Scenario) -> Rc<Self> {
        let Scenario { seed, cluster, cut_off, .. } = scenario;
        let layout = cluster.layout();

        let mut random = Random::new(*seed, "config");
        let mut drawn_configs = Vec::new();
        let common = draw_configs(&cluster.checks.configs, &mut random, &mut drawn_configs);
        let mut sites = Vec::new();
        for (index, role) in layout.roles.iter().enumerate() {
            let own = draw_configs(&role.configs, &mut random, &mut drawn_configs);
            sites.push(Site::new(layout.topology.clone(), index, [&common[..], &own].concat()));
        }

        let enabled = (!cluster.draws_fault_points).then(|| cluster.fault_points.clone());
        let link =
            RunLink { fault_points: FaultPoints::new(*seed, enabled).into(), ..RunLink::default() };
        Rc::new(Self {
            seed: *seed,
            issued: Cell::default(),
            restarts: Cell::default(),
            starts_by_node: RefCell::default(),
            timers: Cell::default(),
            sites,
            drawn_configs,
            link: Rc::new(link),
            membership: Membership::new(layout.roles, &layout.topology, cut_off.is_empty()).into(),
            is_admin_busy: Cell::default(),
            has_running_tasks: Cell::default(),
        })
    }

    pub(super) fn site_of(&self, node: NodeId) -> &Arc<Site> {
        let role = self.sites[0].topology.role_of(node);
        &self.sites[role.expect("every host has a role")]
    }

    /// Counts the start of a process, and seeds it.
    pub(super) fn seed_process(&self, setup: &Cluster, now_us: u64, context: &mut Context) {
        let mut starts_by_node = self.starts_by_node.borrow_mut();
        let starts = starts_by_node.entry(context.id).or_default();
        *starts += 1;
        self.restarts.update(|restarts| restarts + u32::from(*starts > 1));
        context.incarnation = self.restarts.get();

        if setup.counterexample {
            context.seed_model_process();
        } else {
            context.process_seed = derive_seed([self.seed, context.id.into(), *starts]);
            context.seed = if setup.start_time_seeds {
                self.seed ^ now_us.rotate_left(32)
            } else {
                context.process_seed
            };
        }

        if let Some(boot_seed) = setup.boot_seed
            && self.link.phase.get() == Phase::Boot
        {
            context.seed_after_boot = Some(context.process_seed);
            context.process_seed = derive_seed([boot_seed, context.id.into(), *starts]);
        }
    }
}

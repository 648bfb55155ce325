//! The options of a simulation, apart from the type of its nodes. The other modules here run it.

use std::{any::TypeId, ops::RangeInclusive, path::PathBuf, sync::Arc, time::Duration};

use sim_engine::{
    input::{fault_table::FaultName, scenario::StoryStyle},
    platform::{debugger::Debugger, tcp::capture::CaptureFormat},
    story::timeline::selector::Selector,
};

use super::policy::interface::Policy;
use crate::{
    generate::settings::Settings,
    node::{
        boxed_node::NodeType,
        boxed_spec::SpecType,
        checks::Checks,
        context::NoMessage,
        role::{Purpose, RoleOptions},
    },
    verdict::failure::{Failure, Output},
};

/// The search that a kind of node brings to its cluster, in place of that of state machines and services.
pub struct Search {
    /// Returns a simulation with the settings that it must measure before a sweep.
    pub rehearse: fn(&Simulation) -> Result<Simulation, Box<Failure>>,
    /// Returns the policy of a simulation.
    pub policy: fn(&Simulation) -> Box<dyn Policy + '_>,
    /// Chooses the lines of its stories.
    pub selector: &'static dyn Selector,
}

/// The content of a [`Sim`](crate::Sim).
#[derive(Clone)]
pub struct Simulation {
    /// The search of programs, if a role has one.
    pub(super) search: Option<&'static Search>,
    /// The options from which plans are generated.
    pub settings: Settings,
    /// The settings as the test has given them, if a rehearsal has changed them.
    pub given_settings: Option<Settings>,
    /// A hash of the project's files that the rehearsal and the probe have read.
    pub project_hash: Option<u64>,
    /// The roles, and all that is checked in a run.
    pub checks: Checks,
    /// The places of saved failures and reports.
    pub output: Output,
    /// The file for the page of a sweep, if it gets one.
    pub sweep_page: Option<PathBuf>,
    pub(super) capture_format: Option<CaptureFormat>,
    pub(super) debugger: Option<Debugger>,
    pub(crate) seeds: u64,
    /// The number of aimed runs of each seed, if the test has set it.
    pub aimed_runs: Option<u32>,
    /// The names of the `sometimes` assertions that must be evaluated.
    pub(super) reached: Vec<&'static str>,
    pub(super) shrink_for: Duration,
    /// The number of runs that shrinking may take, if it counts them.
    pub shrink_runs: Option<usize>,
    pub(crate) time_limit: Option<Duration>,
    /// Whether the test has set the warm-up.
    pub has_warm_up: bool,
    /// Whether a sweep goes on after a failure.
    pub(super) keeps_going: bool,
    /// The fault points that the test has declared.
    pub(super) fault_points: Vec<&'static str>,
    /// Whether the test has set the number of requests, and a workload.
    pub(super) has_request_count: bool,
    has_workload: bool,
    /// The first names that `without_fault` and `with_fault` have not accepted.
    pub(super) unknown_fault: Option<String>,
    pub(super) unknown_optional_fault: Option<String>,
    /// The first mistake in the options that later ones would hide.
    pub(super) mistake: Option<String>,
    /// The descriptions of what the user has asked for, and no run has.
    pub(super) omissions: Vec<String>,
}

impl Simulation {
    /// Creates a simulation with the defaults.
    pub(super) fn new(node_type: NodeType) -> Self {
        let mut simulation = Self {
            search: None,
            settings: Settings::default(),
            given_settings: None,
            project_hash: None,
            checks: Checks::new(node_type),
            output: Output::of_current_test(),
            sweep_page: None,
            capture_format: None,
            debugger: None,
            seeds: 200,
            aimed_runs: None,
            reached: Vec::new(),
            shrink_for: Duration::from_secs(20),
            shrink_runs: None,
            time_limit: None,
            has_warm_up: false,
            keeps_going: false,
            fault_points: Vec::new(),
            has_request_count: false,
            has_workload: false,
            unknown_fault: None,
            unknown_optional_fault: None,
            mistake: None,
            omissions: Vec::new(),
        };
        if node_type.message_type == TypeId::of::<NoMessage>() {
            simulation.set_sizes(1..=1);
        }
        simulation
    }

    /// Changes the role of the nodes of `Sim::<N>::new()`, for the option of this name.
    fn change_default_role(&mut self, option: &str, change: impl FnOnce(&mut RoleOptions)) {
        match Arc::make_mut(&mut self.checks.roles).iter_mut().find(|role| role.is_default()) {
            Some(role) => change(role),
            None => {
                self.mistake.get_or_insert(format!(
                    "`Sim::cluster` has no nodes of its own; set `{option}` on a `Role`"
                ));
            }
        }
        self.checks.tolerated = self.total_tolerated();
    }

    fn total_tolerated(&self) -> u32 {
        self.checks.roles.iter().fold(0, |total, role| total.saturating_add(role.tolerated))
    }

    /// Returns the number of seeds that can run in parallel.
    pub(super) fn cores() -> usize {
        std::thread::available_parallelism().map_or(1, usize::from)
    }

    pub(super) fn set_sizes(&mut self, sizes: RangeInclusive<u32>) {
        self.checks.min_nodes = *sizes.start();
        self.settings.nodes = sizes.clone();
        self.change_default_role("nodes", |role| role.sizes = sizes);
    }

    pub(super) fn set_tolerated(&mut self, nodes: u32) {
        self.change_default_role("tolerates", |role| role.tolerated = nodes);
    }

    pub(super) fn set_clients(&mut self, count: u32) {
        self.settings.clients = count;
        for role in Arc::make_mut(&mut self.checks.roles) {
            if role.purpose == Purpose::Client {
                role.sizes = count..=count;
            }
        }
    }

    pub(super) fn story_style(&self) -> StoryStyle {
        self.checks.run_settings().story_style
    }

    pub(super) fn disable_fault(&mut self, name: &str) {
        match FaultName::all().find(|fault| fault.is_named(name)) {
            Some(fault) => self.settings.disabled_faults.push(fault),
            None => _ = self.unknown_fault.get_or_insert(name.into()),
        }
    }

    pub(super) fn enable_fault(&mut self, name: &str) {
        if let Some(fault) = FaultName::optional().find(|fault| fault.is_named(name)) {
            self.settings.disabled_faults.retain(|other| *other != fault);
            self.settings.enabled_faults.push(fault);
        } else {
            self.unknown_optional_fault.get_or_insert(name.into());
        }
    }

    pub(super) fn set_workload(&mut self, spec: SpecType) {
        if std::mem::replace(&mut self.has_workload, true) {
            self.mistake.get_or_insert(
                "a test has one workload, which `workload` or `own_clients` sets".into(),
            );
        }
        self.checks.spec = spec;
    }

    pub(super) fn add_role(&mut self, mut role: RoleOptions) {
        for task in &mut role.duties.tasks {
            task.role =
                self.checks.tasks().any(|other| other.name == task.name).then(|| role.name.clone());
        }

        // Without a workload, the first role that has clients sets the specification.
        if !self.has_workload && !self.checks.has_clients() {
            self.checks.spec = (role.node_type.spec)();
        }

        // The roles stay sorted by purpose, so the hosts of each purpose have consecutive numbers.
        let roles = Arc::make_mut(&mut self.checks.roles);
        let index = roles.partition_point(|other| other.purpose <= role.purpose);
        roles.insert(index, role);

        self.checks.tolerated = self.total_tolerated();
        self.set_clients(self.settings.clients);
    }

    /// Adds a role whose name the test has chosen.
    pub(super) fn add_named_role(&mut self, role: RoleOptions) {
        if role.is_default() {
            self.mistake.get_or_insert(format!(
                "the name {:?} is reserved for the nodes of `Sim::new`",
                role.name
            ));
        }
        self.add_role(role);
    }

    /// Adds the host that takes the administrative steps, unless there is one.
    pub(super) fn add_admin(&mut self, role: fn() -> RoleOptions) {
        if !self.checks.has_role_for(Purpose::Admin) {
            self.add_role(role());
        }
    }

    #[cfg(feature = "async")]
    pub(super) fn add_script(&mut self, role: RoleOptions) {
        if self.checks.has_role_for(Purpose::Script) {
            self.mistake
                .get_or_insert("a test has one script; spawn tasks in it, or add a `host`".into());
        }
        self.add_named_role(role);

        self.aimed_runs = Some(0);
        if !self.has_request_count {
            self.settings.operations = 0;
        }
    }
}

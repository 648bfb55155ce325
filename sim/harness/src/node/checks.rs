//! The checks that both engines apply to a node: the user's invariants, and linearizability.

use std::{sync::Arc, time::Duration};

pub(crate) use sim_engine::run::CONFIGURATION;
use sim_engine::{
    check::{
        known_failure::KnownFailure,
        linearizability::{self, DEFAULT_BUDGET, Operation, Verdict, search::Limits},
        violation::Violation,
    },
    explore::sweep::DETERMINISM,
    input::fault_table::{FaultName, NodeKinds},
    platform::{
        exports::Exports,
        limits::{MAX_EFFECTS, MAX_STEPS},
        site::{Config, ConfigValue, Site},
        topology::{DEFAULT_ROLE, NodeId},
    },
    record::{cpu_time::CpuLedger, live_status::LiveStatus, wait_loops::WaitLoops},
    run::{LIVENESS, RUNAWAY, STEP_LIMIT},
    story::timeline::selector::Selector,
    util::text::{intern, one_line},
    workload::{LINEARIZABILITY, UNDECIDED},
    world::INVARIANT,
};

use super::{
    boxed_node::{Durability, Goal, NodeType, Predicate, RunningNode},
    boxed_spec::{BoxedState, SpecType},
    context::Context,
    role::{Purpose, RoleOptions},
    run_settings::RunSettings,
    task::{RequestWording, Task, Vocabulary},
    watchdog::{Progress, run_callback},
};

/// The name of the goal that compares the replicas.
pub(crate) const REPLICAS_AGREE: &str = "the replicas agree";
/// The time for which the goals must keep holding.
pub(crate) const STABLE_PERIOD: Duration = Duration::from_secs(3);
/// The default time limit for a final request, and for the goals.
const DEFAULT_LIVENESS_LIMIT: Duration = Duration::from_secs(30);
/// The default time limit for a script.
const DEFAULT_SCRIPT_LIMIT: Duration = Duration::from_secs(60);

/// The number of bytes of a user's text that the name of a property keeps. It is a part of file names.
const MAX_PROPERTY_BYTES: usize = 160;

/// Returns the property that a user's check or assertion names. It is none of those that change how a failure is handled.
pub fn own_property(name: &str) -> &'static str {
    let fits = |(at, _): &(usize, char)| *at < MAX_PROPERTY_BYTES;
    let name = String::from_iter(one_line(name).char_indices().take_while(fits).map(|(_, it)| it));

    let is_reserved = ["", CONFIGURATION, DETERMINISM, LIVENESS, RUNAWAY, STEP_LIMIT, UNDECIDED]
        .contains(&name.as_str());
    intern(if is_reserved { format!("{name:?}") } else { name })
}

/// Converts a duration to microseconds, saturating.
pub fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

/// Rounds a test's duration down to one that the simulated clock can represent: whole microseconds that fit in a `u64`.
pub(crate) fn truncate_to_micros(duration: Duration) -> Duration {
    Duration::from_micros(micros(duration))
}

/// Runs the test's predicates after a step of `node`. Their panic is a violation.
pub(crate) fn run_check<T>(node: NodeId, check: impl FnOnce() -> T) -> Result<T, Violation> {
    run_callback(check).map_err(|panic| {
        Violation::new(INVARIANT, format!("a check panicked after a step of n{node}: {panic}"))
    })
}

/// The configured checks, with the other options that belong to the test and not to a scenario file.
#[derive(Clone)]
pub struct Checks {
    /// The roles, in the order of their purposes.
    pub roles: Arc<Vec<RoleOptions>>,
    /// The workload, which is the specification of the first role that has one unless the test names another.
    pub(crate) spec: SpecType,
    /// The configuration of all roles.
    pub(crate) configs: Vec<Config>,
    /// The test's own administrative steps.
    pub(crate) admin_steps: Vec<(&'static str, ConfigValue)>,
    /// The condition for which the load waits.
    pub(crate) readiness: Option<(&'static str, Predicate)>,
    pub(crate) script_limit: Duration,
    pub(crate) always: Vec<(&'static str, Predicate)>,
    pub(crate) sometimes: Vec<(&'static str, Predicate)>,
    /// The checker's budget. `None` turns the check off.
    pub(crate) linearizability: Option<u64>,
    /// The time limit for each final request. `None` turns the check off.
    pub(crate) liveness_limit: Option<Duration>,
    pub(crate) every_node_serves: bool,
    /// The time for which the final reads are repeated while the history fails its check.
    pub(crate) final_reads_limit: Option<Duration>,
    /// Whether a run reports a request and a response of each operation.
    pub(crate) keeps_samples: bool,
    /// The failures past which a sweep goes on.
    pub known_failures: Vec<KnownFailure>,
    pub(crate) goals: Vec<(&'static str, Goal)>,
    /// The time without messages that an idle cluster must reach.
    pub(crate) quiet_period: Option<Duration>,
    /// The number of nodes, of all roles, without which the rest must serve.
    pub tolerated: u32,
    /// The kinds of request that need not succeed.
    pub rejected: Vec<&'static str>,
    pub(crate) keeps_writes: Option<Durability>,
    pub(crate) consistent_replies: bool,
    pub(crate) max_steps: u64,
    pub(crate) step_timeout: Duration,
    /// Each run replaces this with its own.
    pub(crate) progress: Arc<Progress>,
    /// The CPU time that the runs have taken.
    pub cpu_time: CpuLedger,
    /// The loops that the rehearsal has learned, with which each generated plan begins.
    pub wait_loops: WaitLoops,
    /// Where the runs report what they are doing, while that is displayed.
    pub(crate) live_status: Option<LiveStatus>,
    /// Whether runs may share the work of their programs.
    pub has_prefix_cache: bool,
    /// The smallest cluster that shrinking may try.
    pub(crate) min_nodes: u32,
    /// The flags that the nodes can read.
    pub(crate) flags: Vec<&'static str>,
    /// Whether std's clocks and randomness follow the seed, and whether a node may then use the real machine.
    pub(crate) has_hooks: bool,
    pub(crate) allows_real_io: bool,
    /// The files that a replay leaves for the user's own tools, if any.
    pub(crate) exports: Option<Arc<Exports>>,
    /// Whether a file describes the test, so that advice must name its keys.
    pub(crate) is_from_file: bool,
    /// Whether a story of programs has all their events.
    pub(crate) has_full_story: bool,
    /// The selector of the stories, which comes with the first program.
    pub(crate) selector: Option<&'static dyn Selector>,
}

impl Checks {
    /// Returns the default checks of a node type.
    pub(crate) fn new(node_type: NodeType) -> Self {
        Self {
            roles: Arc::new(vec![RoleOptions::new(DEFAULT_ROLE, node_type, 3..=3)]),
            spec: (node_type.spec)(),
            configs: Vec::new(),
            admin_steps: Vec::new(),
            readiness: None,
            script_limit: DEFAULT_SCRIPT_LIMIT,
            always: Vec::new(),
            sometimes: Vec::new(),
            linearizability: Some(DEFAULT_BUDGET),
            liveness_limit: Some(DEFAULT_LIVENESS_LIMIT),
            every_node_serves: false,
            final_reads_limit: None,
            keeps_samples: false,
            known_failures: Vec::new(),
            goals: Vec::new(),
            quiet_period: None,
            tolerated: 0,
            rejected: Vec::new(),
            keeps_writes: None,
            consistent_replies: false,
            max_steps: MAX_STEPS,
            step_timeout: Duration::from_secs(5),
            progress: Arc::default(),
            cpu_time: CpuLedger::default(),
            wait_loops: WaitLoops::default(),
            live_status: None,
            has_prefix_cache: true,
            min_nodes: 3,
            flags: Vec::new(),
            has_hooks: false,
            allows_real_io: false,
            exports: None,
            is_from_file: false,
            has_full_story: false,
            selector: None,
        }
    }

    /// Returns the specification of the requests.
    pub fn spec(&self) -> &SpecType {
        &self.spec
    }

    /// Returns whether the cluster has only the default role.
    pub(crate) fn is_plain(&self) -> bool {
        matches!(&self.roles[..], [role] if role.is_default())
    }

    pub(crate) fn is_async(&self) -> bool {
        self.roles.iter().any(|role| role.node_type.is_async)
    }

    pub(crate) fn has_programs(&self) -> bool {
        self.roles.iter().any(|role| role.program.is_some())
    }

    pub(crate) fn run_settings(&self) -> &'static RunSettings {
        if self.has_programs() { &RunSettings::PROGRAMS } else { &RunSettings::RUST }
    }

    /// Returns whether any node runs tasks.
    pub(crate) fn has_services(&self) -> bool {
        self.roles.iter().any(|role| role.node_type.is_async && role.program.is_none())
    }

    /// Returns whether a fault may apply to the nodes of the test.
    pub fn may_get(&self, fault: FaultName) -> bool {
        match fault.row().nodes {
            // Only a run shows whether the nodes use files or timers.
            NodeKinds::All | NodeKinds::Files | NodeKinds::Timers => true,
            NodeKinds::Rust => !self.has_programs() || self.has_services(),
            NodeKinds::Streams => self.is_async(),
            NodeKinds::Services => self.has_services(),
            NodeKinds::Programs => self.has_programs(),
            NodeKinds::OwnJournal => false,
        }
    }

    /// Returns the name and the fingerprint of each role that runs a program.
    pub(crate) fn fingerprints(&self) -> Vec<(String, String)> {
        let fingerprint = |role: &RoleOptions| {
            Some((role.name.clone(), format!("{:016x}", role.program.as_ref()?.fingerprint)))
        };
        self.roles.iter().filter_map(fingerprint).collect()
    }

    /// Returns the name of each role that runs an image, and the digest of that.
    pub fn images(&self) -> Vec<(String, String)> {
        let image = |role: &RoleOptions| Some((role.name.clone(), role.duties.image.clone()?));
        self.roles.iter().filter_map(image).collect()
    }

    /// Returns whether requests and faults wait until all nodes are ready.
    pub fn has_start_up(&self) -> bool {
        self.roles.iter().any(|role| role.duties.needs_start_up())
    }

    /// Iterates over the tasks of all roles.
    pub fn tasks(&self) -> impl Iterator<Item = &Task> {
        self.roles.iter().flat_map(|role| &role.duties.tasks)
    }

    /// Returns the names of the requests, if a program takes them.
    pub fn vocabulary(&self) -> Option<&dyn Vocabulary> {
        self.roles[self.entry_role()?].duties.vocabulary.as_deref()
    }

    pub(crate) fn wording(&self) -> RequestWording {
        RequestWording(
            self.entry_role().and_then(|role| self.roles[role].duties.vocabulary.clone()),
        )
    }

    /// Returns the name by which the test's author knows an option, where Rust and the file differ.
    pub(crate) fn option(&self, in_rust: &'static str, in_file: &'static str) -> &'static str {
        if self.is_from_file { in_file } else { in_rust }
    }

    /// Returns whether any role has this purpose.
    pub fn has_role_for(&self, purpose: Purpose) -> bool {
        self.roles.iter().any(|role| role.purpose == purpose)
    }

    /// Returns the role that takes the requests: the test's own clients, or else the first that serves the workload.
    pub(crate) fn entry_role(&self) -> Option<usize> {
        if self.is_plain() {
            return Some(0);
        }
        let serves = |role: &RoleOptions| (role.node_type.spec)().types == self.spec.types;
        let clients = self.roles.iter().position(|role| role.purpose == Purpose::Client);
        clients.or_else(|| self.roles.iter().position(serves))
    }

    /// Returns the time within which a client's operation or an administrative step must end once the faults have healed.
    pub fn time_limit_us(&self) -> u64 {
        micros(self.liveness_limit.unwrap_or(DEFAULT_LIVENESS_LIMIT))
    }

    /// Returns whether histories are checked for linearizability.
    pub(crate) fn checks_linearizability(&self) -> bool {
        self.linearizability.is_some() && self.spec.initial_state.is_some()
    }

    /// Returns whether anything checks the responses in a history.
    pub(crate) fn checks_history(&self) -> bool {
        self.checks_linearizability() || self.spec.check_history.is_some()
    }

    /// Returns whether the system serves requests.
    pub fn has_clients(&self) -> bool {
        self.spec().has_clients
    }

    /// Creates the environment of a node.
    pub(crate) fn context(&self, id: NodeId, nodes: u32, site: Arc<Site>) -> Context {
        Context::new(id, nodes, site, &self.flags, self.scaled(MAX_EFFECTS), self.progress.clone())
    }

    /// Raises a limit by as much as the test has raised `max_steps`.
    pub(crate) fn scaled(&self, limit: u64) -> u64 {
        limit.max(limit.saturating_mul(self.max_steps) / MAX_STEPS)
    }

    pub(crate) fn eventually(&mut self, name: &'static str, holds: Predicate) {
        let goal: Goal =
            Arc::new(move |nodes| (!holds(nodes)).then(|| format!("{name:?} is false")));
        self.goals.push((name, goal));
    }

    pub(crate) fn converges(&mut self, agreement: Goal) {
        self.goals.push((REPLICAS_AGREE, agreement));
    }

    pub(crate) fn compares_replicas(&self) -> bool {
        self.goals.iter().any(|(name, _)| *name == REPLICAS_AGREE)
    }

    /// Describes the first goal that these nodes have not reached.
    pub(crate) fn unmet_goal(&self, nodes: &[RunningNode<'_>]) -> Option<String> {
        run_callback(|| self.goals.iter().find_map(|(_, goal)| goal(nodes)))
            .unwrap_or_else(|panic| Some(format!("a goal panicked: {panic}")))
    }

    /// Returns the time in which the cluster must reach its goals, hold them and go quiet, if the test asks for any of it.
    pub(crate) fn convergence_us(&self) -> Option<u64> {
        let period = self.quiet_period.unwrap_or_default().max(STABLE_PERIOD);
        (!self.goals.is_empty() || self.quiet_period.is_some())
            .then(|| self.time_limit_us() + micros(period))
    }

    /// Returns whether the healed cluster gets final requests.
    pub(crate) fn is_audited(&self) -> bool {
        self.has_clients() && self.liveness_limit.is_some()
    }

    /// Describes the properties that are off, each with its option.
    pub fn gaps(&self, has_peers: bool) -> [Option<&'static str>; 5] {
        let has_clients = self.has_clients();
        let sees_peers = has_peers && self.run_settings().sees_state;
        [
            (has_clients && !self.checks_history(), "linearizability (`linearizability_budget`)"),
            (has_clients && self.liveness_limit.is_none(), "liveness (`liveness`)"),
            (
                has_peers && self.tolerated == 0,
                "no progress was required while a node was down (`tolerates`)",
            ),
            (
                sees_peers && !self.compares_replicas(),
                "nothing compared the replicas (`converges`)",
            ),
            (
                sees_peers && self.quiet_period.is_none(),
                "whether an idle cluster stops sending (`goes_quiet`)",
            ),
        ]
        .map(|(is_off, gap)| is_off.then_some(gap))
    }

    /// Describes the checks, so that the shards of a sweep can be compared.
    pub(crate) fn identity(&self) -> String {
        let predicates = self.always.iter().chain(&self.sometimes).map(|(name, _)| *name);
        let names: Vec<_> = predicates.chain(self.goals.iter().map(|(name, _)| *name)).collect();
        let limits = [
            self.linearizability,
            self.liveness_limit.map(micros),
            self.quiet_period.map(micros),
            self.final_reads_limit.map(micros),
        ];
        let switches = [
            self.every_node_serves,
            self.consistent_replies,
            self.keeps_writes.is_some(),
            self.has_hooks,
        ];
        let roles: Vec<_> = self.roles.iter().map(RoleOptions::identity).collect();

        format!(
            "{:?}",
            (
                names,
                limits,
                switches,
                self.tolerated,
                &self.rejected,
                roles,
                self.spec.name,
                &self.known_failures
            )
        )
    }

    /// Fails if a flag has not been read, which catches a misspelling.
    pub(crate) fn check_flags(&self, is_read: impl Fn(&str) -> bool) -> Result<(), String> {
        match self.flags.iter().find(|flag| !is_read(flag)) {
            Some(flag) => Err(format!("the flag {flag:?} is set, but no node has read it")),
            None => Ok(()),
        }
    }

    /// Checks the invariants of the running nodes, after a step of `node`.
    pub(crate) fn check_invariants(
        &self,
        nodes: &[RunningNode<'_>],
        node: NodeId,
    ) -> Result<(), Violation> {
        if self.always.is_empty() {
            return Ok(());
        }

        let violated = run_check(node, || self.always.iter().find(|(_, holds)| !holds(nodes)))?;
        let Some((name, _)) = violated else { return Ok(()) };
        Err(Violation::new(*name, format!("the invariant is false after a step of n{node}")))
    }

    /// Checks a history. `numbers` holds each entry's operation number, by which the violation refers to it.
    pub(crate) fn check_history(
        &self,
        history: &[Operation<'_, BoxedState>],
        numbers: &[usize],
    ) -> Result<(), Violation> {
        let Some((budget, initial_state)) = self.linearizability.zip(self.spec.initial_state)
        else {
            return Ok(());
        };

        match linearizability::check_from(
            &initial_state(),
            history,
            Limits::of_steps(budget),
            &self.wording(),
        ) {
            Verdict::Linearizable => Ok(()),
            Verdict::Violation { key, window, explanation } => {
                let operations: Vec<usize> = window.iter().map(|index| numbers[*index]).collect();
                Err(Violation::new(LINEARIZABILITY, explanation).shown_by(key, &operations))
            }
            Verdict::Undecided { key } => {
                let message = format!(
                    "the checker took {budget} steps without a verdict; use fewer clients or operations, or raise \
                     `linearizability_budget`"
                );
                Err(Violation::new(UNDECIDED, message).about(key))
            }
        }
    }
}

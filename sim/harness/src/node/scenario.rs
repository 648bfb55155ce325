//! The scenarios of a node: their cluster settings and requests.

use std::{cell::RefCell, fmt, ops::Range};

use derive_where::derive_where;
use serde::{Deserialize, Deserializer, Serialize, de::Error as _};
use sim_engine::{
    input::{
        clock::ClockSpec,
        date::{self, DAY_US, Date},
        plan,
        scenario::{
            self, ScenarioError, Setup, StoryStyle,
            validation::{MAX_MS, MAX_US, Validation, invalid_field, within},
        },
    },
    platform::{
        prefix_cache::CacheAccess,
        topology::{RoleSize, Topology},
    },
    record::{
        host_reads::HostReads,
        wait_loops::{self, MAX_WAIT_LOOPS, WaitLoops},
    },
    util::text::count,
};

use super::{
    boxed_spec::BoxedRequest,
    checks::Checks,
    layout::Layout,
    membership::AdminStep,
    revision::{ImpliedSettings, Revision},
    role::{MAX_HOSTS, topology_of},
};

/// The maximum size of the final burst. A server of a test gets no more connections.
pub const MAX_FINAL_BURST: u64 = 64;

/// A scenario of a cluster of nodes.
pub(crate) type Scenario = scenario::Scenario<Cluster, Call, AdminStep>;

/// A plan of a cluster of nodes.
pub type Plan = plan::Plan<Cluster, Call, AdminStep>;

/// What the derived `Deserialize` of a scenario cannot pass down to its parts.
struct Parsing {
    /// The checks of the test, which know the type of its requests.
    checks: Checks,
    /// The extensions that the file enables, which apply to its requests too.
    options: ron::Options,
}

thread_local! {
    static PARSING: RefCell<Option<Parsing>> = const { RefCell::new(None) };
}

/// Parses a scenario file of any revision as one of the current, and gives it the test's checks.
pub(crate) fn parse(text: &str, checks: &Checks) -> Result<Plan, ScenarioError> {
    let extensions = ron::Deserializer::from_str(text).map(|header| header.extensions());
    let options = ron::Options::default().with_default_extension(extensions.unwrap_or_default());

    PARSING.set(Some(Parsing { checks: checks.clone(), options }));
    let plan = Plan::parse(text);
    PARSING.set(None);

    let mut plan = plan?;
    plan.cluster.migrate();
    Ok(plan)
}

fn with_parsing<T>(read: impl FnOnce(&Parsing) -> T) -> T {
    PARSING.with_borrow(|parsing| read(parsing.as_ref().expect("only `parse` reads a plan")))
}

fn parsed_checks() -> Checks {
    with_parsing(|parsing| parsing.checks.clone())
}

/// A request, as a scenario's action.
#[derive(Clone, PartialEq, Hash, Serialize)]
#[serde(transparent)]
pub struct Call(pub BoxedRequest);

impl<'de> Deserialize<'de> for Call {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = Box::<ron::value::RawValue>::deserialize(deserializer)?;
        let request = with_parsing(|it| (it.checks.spec().parse)(&it.options, text.get_ron()));
        request.map(Self).map_err(|error| D::Error::custom(error.code))
    }
}

impl fmt::Debug for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl scenario::Action for Call {
    fn key(&self) -> &str {
        self.0.key()
    }

    fn name(&self) -> &'static str {
        "request"
    }
}

/// The cluster settings of a scenario.
#[derive(Clone, Serialize, Deserialize)]
#[derive_where(Debug, PartialEq)]
#[serde(deny_unknown_fields)]
pub struct Cluster {
    /// The number of hosts, with spares, clients and scripts.
    pub nodes: u32,
    /// The size of each role, unless the cluster has only the default one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub roles: Vec<RoleSize>,
    /// The fault points that are enabled.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) fault_points: Vec<String>,
    /// Whether the seed enables fault points instead. A file lists those that have fired.
    #[serde(skip)]
    pub(crate) draws_fault_points: bool,
    /// The time before which no fault point fires, in milliseconds.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub warm_up_ms: u64,
    /// Always the current one, once the file is parsed.
    #[serde(default)]
    pub(crate) revision: Revision,
    /// Whether the file was saved on an earlier platform, where its run may have differed.
    #[serde(skip)]
    #[derive_where(skip)]
    pub(crate) is_migrated: bool,
    /// Whether the random numbers of a state machine follow from the time of its start, and not from the number of its starts.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) start_time_seeds: bool,
    /// Whether the number of a site depends on each word without a digit: also in a temporary name, in an id, and in the middle of
    /// a long message.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) literal_sites: bool,
    /// The day on which the run starts. Only one of programs has that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub date: Option<Date>,
    /// The time on that day at which it starts, in microseconds since midnight in UTC.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(crate) time_of_day_us: u64,
    /// Whether idle streams send no probes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) without_keepalive: bool,
    /// Whether streams fail after 10 s without a response, as behind a middlebox that drops them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub short_stream_timeout: bool,
    /// Whether files survive a power failure as on ext4, and not only as POSIX promises.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) ordered_disks: bool,
    /// Whether all that the nodes have written by the end of the warm-up is durable, as in a cluster that has run for a while.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub settled_disks: bool,
    /// Whether the final reads go to every node, and cover every key that the operations name.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub thorough_reads: bool,
    /// The number of concurrent reads that the healed cluster must answer at the end, if any.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub final_burst: u64,
    /// The least length of a program's sleep and the tick of its timeouts, in microseconds, as on a kernel with coarse timers.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub min_sleep_us: u64,
    /// Whether programs in Python and Java report their source lines, so that their threads can stall there.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub traced_lines: bool,
    /// The seed of all that happens until the warm-up ends, if other runs share that. Links and disks are fast until then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub boot_seed: Option<u64>,
    /// The test commands, as `ROLE/NAME`, of which the first that may run ends the run. Without any, all final commands run.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub final_commands: Vec<String>,
    /// Whether the test commands that run when the faults heal get their own timeout to end, and not only the liveness limit.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub awaits_tests: bool,
    /// Whether the run has no plan of its own, and measures how long the cluster needs to recover.
    #[serde(skip)]
    pub is_probe: bool,
    /// Whether the run reports when it first passes each site.
    #[serde(skip)]
    pub is_long_probe: bool,
    /// The name and the fingerprint of each role that runs a program.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) programs: Vec<(String, String)>,
    /// The name of each role that runs an image, and the digest of that.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) images: Vec<(String, String)>,
    /// The number of the order in which the threads of programs run. The seed's own is 0.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub thread_order: u64,
    /// The loops in which threads are preempted after some rounds.
    #[serde(default, with = "wait_loops", skip_serializing_if = "WaitLoops::is_empty")]
    #[derive_where(skip)]
    pub wait_loops: WaitLoops,
    /// Where programs record the files of the host that they read. Only the replay of a file needs that.
    #[serde(skip)]
    #[derive_where(skip)]
    pub host_reads: Option<HostReads>,
    #[serde(skip)]
    #[derive_where(skip)]
    pub(crate) prefix_cache: Option<CacheAccess>,
    /// Whether the run has no load, and heals once all nodes are ready.
    #[serde(skip)]
    pub is_rehearsal: bool,
    /// The minimum and maximum fsync latency, in microseconds.
    pub sync_us: (u64, u64),
    pub(crate) client_timeout_us: u64,
    /// Whether the scenario is a model's counterexample, whose nodes must see the model's clocks and random numbers.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) counterexample: bool,
    /// The number of a counterexample's steps before its fair schedule, in which the random numbers vary.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) fair_from: Option<u64>,
    /// Whether every request needs an answer, as in the counterexample of a deadlock.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) requires_answers: bool,
    /// If the final requests include writes, as in an aimed run, the highest unique value that they must avoid.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub final_writes_above: Option<u32>,
    /// The clock of each node. Nodes beyond the end of the list have perfect ones.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub clocks: Vec<ClockSpec>,
    /// The checks are code, so the test supplies them and the file does not.
    #[serde(skip, default = "parsed_checks")]
    #[derive_where(skip)]
    pub checks: Checks,
}

#[allow(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl Cluster {
    pub(crate) fn new(
        nodes: u32,
        sync_us: (u64, u64),
        client_timeout_us: u64,
        checks: &Checks,
    ) -> Self {
        Self {
            nodes,
            roles: Vec::new(),
            fault_points: Vec::new(),
            draws_fault_points: false,
            warm_up_ms: 0,
            revision: Revision::CURRENT,
            is_migrated: false,
            start_time_seeds: false,
            literal_sites: false,
            date: None,
            time_of_day_us: 0,
            without_keepalive: false,
            short_stream_timeout: false,
            ordered_disks: false,
            settled_disks: false,
            thorough_reads: false,
            final_burst: 0,
            min_sleep_us: 0,
            traced_lines: false,
            boot_seed: None,
            final_commands: Vec::new(),
            awaits_tests: false,
            is_probe: false,
            is_long_probe: false,
            programs: checks.fingerprints(),
            images: checks.images(),
            thread_order: 0,
            wait_loops: checks.wait_loops.clone(),
            host_reads: None,
            prefix_cache: None,
            is_rehearsal: false,
            sync_us,
            client_timeout_us,
            counterexample: false,
            fair_from: None,
            requires_answers: false,
            final_writes_above: None,
            clocks: Vec::new(),
            checks: checks.clone(),
        }
    }

    /// Replaces the revision of a file with the settings that it implies.
    fn migrate(&mut self) {
        let ImpliedSettings { start_time_seeds, short_stream_timeout, literal_sites } =
            self.revision.implied_settings();
        self.start_time_seeds |= start_time_seeds;
        self.short_stream_timeout |= short_stream_timeout;
        self.literal_sites |= literal_sites;

        self.is_migrated = self.revision != Revision::CURRENT;
        self.revision = Revision::CURRENT;
    }

    /// Returns the roles with their hosts.
    pub fn layout(&self) -> Layout<'_> {
        let topology = if self.roles.is_empty() {
            Topology::plain(self.nodes)
        } else {
            topology_of(&self.checks.roles, &self.roles)
        };
        Layout { roles: &self.checks.roles, topology, entry_role: self.checks.entry_role() }
    }

    /// Lets the run start on a date, if there is one, at the time of day of a seed.
    pub fn start_on(&mut self, date: Option<Date>, seed: u64) {
        self.date = date;
        self.time_of_day_us = date.map_or(0, |_| date::draw_time_of_day_us(seed));
    }

    fn check_date(&self) -> Validation {
        if self.date.is_none() && self.time_of_day_us > 0 {
            return invalid_field("cluster.time_of_day_us", "cluster.time_of_day_us needs a date");
        }
        within("cluster.time_of_day_us", self.time_of_day_us, 0..=DAY_US - 1)
    }

    /// Checks that the roles are those of the test.
    fn check_roles(&self) -> Validation {
        let in_file: Vec<_> = self.roles.iter().map(|role| &role.name).collect();
        let named_roles = if self.checks.is_plain() { &[] } else { &self.checks.roles[..] };
        let in_test: Vec<_> = named_roles.iter().map(|role| &role.name).collect();
        if in_file != in_test {
            return invalid_field(
                "cluster.roles",
                format!("the scenario has the roles {in_file:?}, but the test has {in_test:?}"),
            );
        }

        for role in &self.roles {
            within("a role's nodes", role.nodes, 1..=MAX_HOSTS)?;
            within("a role's spares", role.spares, 0..=MAX_HOSTS)?;
        }

        let hosts: u32 = self.roles.iter().map(RoleSize::hosts).sum();
        if !self.roles.is_empty() && hosts != self.nodes {
            return invalid_field(
                "cluster.nodes",
                format!("cluster.nodes is {}, but the roles have {hosts}", self.nodes),
            );
        }
        Ok(())
    }
}

impl Setup for Cluster {
    fn nodes(&self) -> u32 {
        self.nodes
    }

    fn clocks(&self) -> &[ClockSpec] {
        &self.clocks
    }

    fn sync_us(&self) -> (u64, u64) {
        self.sync_us
    }

    fn start_us(&self) -> u64 {
        date::start_us(self.date, self.time_of_day_us)
    }

    fn has_strict_disks(&self) -> bool {
        !self.ordered_disks
    }

    fn story_style(&self) -> StoryStyle {
        self.checks.run_settings().story_style
    }

    fn node_names(&self) -> Vec<String> {
        topology_of(&self.checks.roles, &self.roles).names()
    }

    fn client_hosts(&self) -> Range<u32> {
        let layout = self.layout();
        let is_client = layout.entry_role.is_some_and(|role| layout.roles[role].is_client());
        if is_client { layout.entry_hosts() } else { 0..0 }
    }

    fn has_full_story(&self) -> bool {
        self.checks.has_full_story
    }

    fn words(&self) -> String {
        if self.roles.is_empty() {
            return count(self.nodes, "node");
        }
        let sizes: Vec<_> =
            self.roles.iter().map(|role| format!("{} × {}", role.nodes, role.name)).collect();
        sizes.join(", ")
    }

    fn check(&self, changes: usize) -> Validation {
        self.check_date()?;
        within("cluster.warm_up_ms", self.warm_up_ms, 0..=MAX_MS)?;
        within("cluster.min_sleep_us", self.min_sleep_us, 0..=1_000_000)?;
        within("cluster.final_burst", self.final_burst, 0..=MAX_FINAL_BURST)?;
        within("the number of wait loops", self.wait_loops.lines().len(), 0..=MAX_WAIT_LOOPS)?;
        self.check_roles()?;
        if self.roles.is_empty() {
            within("the number of changes", changes, 0..=0)?;
        }
        within("cluster.client_timeout_us", self.client_timeout_us, 1..=MAX_US)
    }
}

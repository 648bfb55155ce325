//! The operator of a cluster of nodes: it waits for the test's goals, and sends the final requests.

use std::{cell::Cell, ops::Range, rc::Rc, time::Duration};

use sim_engine::{
    events::annotation::Annotation,
    input::{
        fault::{FaultKind, FaultName},
        plan::PlannedFault,
    },
    interface::system::{RecordedOperationOf, ScenarioOf},
    record::history::Outcome,
    run::operator::{HasOperator, Operator},
    util::text::{count, length},
    world::World,
};

use super::{
    file_export::export_files,
    observer::status_of,
    requests::{always_changes, final_reads, final_writes, further_reads},
    stats,
};
use crate::node::{
    adapter::{Adapter, process_at, running_nodes},
    boxed_spec::BoxedRequest,
    checks::{STABLE_PERIOD, micros},
    process::ProcessView,
    role::Purpose,
    scenario::{Call, Cluster},
    shared::Shared,
};

/// The event of a run in which a node has set a timer.
pub(crate) const TIMERS: &str = "a node set a timer";

/// The event of a run in which a node has used its files.
pub(crate) const FILES: &str = "a node used files";

/// The interval at which a run with a story polls the goals under faults.
const STORY_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The writes among the final requests.
#[derive(Default)]
struct FinalWrites {
    /// Those for the rest of the cluster, while some nodes are cut off.
    while_cut_off: Vec<BoxedRequest>,
    /// Those for the entire cluster.
    when_healed: Vec<BoxedRequest>,
}

impl FinalWrites {
    fn contains(&self, request: &BoxedRequest) -> bool {
        self.while_cut_off.contains(request) || self.when_healed.contains(request)
    }
}

/// The number of messages that the nodes have sent.
#[derive(Default)]
struct Traffic {
    messages: u64,
    /// The time of the poll that first saw this number.
    since: Duration,
}

/// The operator of one run.
pub struct Auditor {
    seed: u64,
    pub(crate) shared: Rc<Shared>,
    heal_at: Duration,
    /// The time of the next poll of the goals under faults.
    next_poll: Duration,
    cut_off: Vec<u32>,
    /// The hosts that take the requests.
    entry_hosts: Range<u32>,
    /// The longest time for which a fault has stopped or isolated a node.
    longest_outage: Duration,
    /// The time since which a goal has been unmet at every poll.
    unmet_since: Option<Duration>,
    cluster: Cluster,
    operations: u64,
    /// The reads of the keys that the workload's own final reads do not know.
    further_reads: Vec<BoxedRequest>,
    writes: FinalWrites,
    /// Whether the final writes have yet to be read back. Linearizability makes that needless, and a clock jump unsound.
    reads_back: bool,
    /// The index of the first operation of the entire cluster's audit.
    pub(super) audit_from: Cell<usize>,
    /// The time since which the goals have held at every poll of this phase.
    met_since: Option<Duration>,
    /// The goal that was last found unmet.
    last_unmet: String,
    has_relapsed: bool,
    traffic: Traffic,
}

impl HasOperator for Adapter {
    type Operator = Auditor;
}

impl Auditor {
    fn record_outage(&mut self, kind: &FaultKind, start: Duration, planned: Duration) {
        use FaultName::{Crash, CrashAll, Partition, Pause, Stall};
        if matches!(kind.fault_name(), Crash | CrashAll | Partition | Pause | Stall) {
            let outage = planned.min(self.heal_at.saturating_sub(start));
            self.longest_outage = self.longest_outage.max(outage);
        }
    }

    /// Describes the first goal that the nodes outside `cut_off` have not reached.
    fn poll_goals(&mut self, world: &World<Adapter>, cut_off: &[u32]) -> Option<String> {
        let nodes = running_nodes(&world.hosts, world.at(), |id| !cut_off.contains(id));
        let unmet = self.cluster.checks.unmet_goal(&nodes);

        self.unmet_since = unmet.as_ref().map(|_| self.unmet_since.unwrap_or(world.elapsed()));
        unmet
    }

    /// Returns the final requests for the nodes outside `cut_off`. Reads come first, because a write may hide a lost one.
    fn requests(
        &self,
        history: &[RecordedOperationOf<Adapter>],
        cut_off: &[u32],
    ) -> Vec<(u32, Call)> {
        let checks = &self.cluster.checks;
        let is_reachable = |node: &u32| self.may_be_audited(*node) && !cut_off.contains(node);
        let mut nodes: Vec<u32> = self.entry_hosts.clone().filter(is_reachable).collect();
        let Some(&first) = nodes.first().filter(|_| checks.is_audited()) else { return Vec::new() };
        if !checks.every_node_serves {
            nodes.truncate(1);
        }

        let mut reads = final_reads(checks.spec(), self.seed, self.operations, &checks.rejected);
        reads.extend_from_slice(&self.further_reads);
        reads.extend(history.iter().filter_map(|operation| {
            (checks.spec().final_read_after)(&operation.action.0, operation.outcome.answer()?)
        }));
        let reads =
            nodes.iter().flat_map(|node| reads.iter().map(|read| (*node, Call(read.clone()))));
        let mut requests: Vec<_> = reads.collect();

        let writes =
            if cut_off.is_empty() { &self.writes.when_healed } else { &self.writes.while_cut_off };
        for write in writes {
            // The run may have reached a state that the sample has not, such as a full queue.
            let earlier = history
                .iter()
                .filter(|op| !matches!(op.outcome, Outcome::Failed(_)))
                .map(|op| &op.action);
            let earlier = earlier.chain(requests.iter().map(|(_, call)| call));
            if always_changes(checks.spec(), write, earlier.map(|call| &call.0)) {
                requests.push((first, Call(write.clone())));
            }
        }
        requests
    }
}

impl Operator<Adapter> for Auditor {
    const ADDS_NODES: bool = false;
    const PROBES: bool = false;

    fn new(scenario: &ScenarioOf<Adapter>) -> Self {
        let seed = scenario.seed;
        let cluster = scenario.cluster.clone();
        let checks = &cluster.checks;

        let used = cluster.final_writes_above.filter(|_| checks.is_audited());
        let writes = used.map(|used| {
            let first = final_writes(checks.spec(), seed, used.into(), &checks.rejected);
            if scenario.cut_off.is_empty() {
                return FinalWrites { while_cut_off: Vec::new(), when_healed: first };
            }
            let second = final_writes(checks.spec(), seed, u64::from(used) + 1, &checks.rejected);
            FinalWrites { while_cut_off: first, when_healed: second }
        });

        let reads_back = used.is_some()
            && !checks.checks_history()
            && checks.compares_replicas()
            && !cluster.counterexample
            && !scenario.faults.iter().any(|fault| matches!(fault.kind, FaultKind::ClockJump(..)));

        let mut auditor = Self {
            seed,
            shared: Shared::new(scenario),
            next_poll: Duration::ZERO,
            entry_hosts: cluster.layout().entry_hosts(),
            heal_at: Duration::from_millis(scenario.heal_at_ms),
            cut_off: scenario.cut_off.clone(),
            longest_outage: Duration::ZERO,
            unmet_since: None,
            cluster,
            operations: scenario.operations.len() as u64,
            further_reads: further_reads(scenario),
            writes: writes.unwrap_or_default(),
            reads_back,
            audit_from: Cell::new(0),
            met_since: None,
            last_unmet: String::new(),
            has_relapsed: false,
            traffic: Traffic::default(),
        };

        for fault in &scenario.faults {
            let start = Duration::from_millis(fault.at_ms);
            auditor.record_outage(&fault.kind, start, Duration::from_millis(fault.for_ms));
        }
        auditor
    }

    fn birth(&self) -> Rc<Shared> {
        self.shared.clone()
    }

    fn first_look(&self) -> Option<u64> {
        (!self.cluster.checks.goals.is_empty() && !self.cluster.counterexample).then_some(0)
    }

    /// Polls the goals under faults, only so that a failure can say since when they are unmet.
    fn look(&mut self, world: &mut World<Adapter>, _: bool) -> Vec<u32> {
        let has_goals = self.first_look().is_some();
        if has_goals
            && world.log.keeps_text()
            && (self.next_poll..self.heal_at).contains(&world.elapsed())
        {
            // A goal may assume that no node is down.
            if world.hosts.that_go_on().all(|id| world.hosts.node(id).is_some()) {
                self.poll_goals(world, &self.cut_off.clone());
            }
            self.next_poll = world.elapsed() + STORY_POLL_INTERVAL;
            world.wake_operator(micros(self.next_poll));
        }
        Vec::new()
    }

    fn planned_fault_began(&mut self, fault: &PlannedFault) {
        let start = Duration::from_micros(fault.at_us);
        self.record_outage(&fault.kind, start, Duration::from_micros(fault.for_us));
    }

    fn restrict_fault(&self, kind: FaultKind) -> Option<FaultKind> {
        if self.cluster.roles.is_empty() {
            Some(kind)
        } else {
            self.cluster.layout().restrict(kind)
        }
    }

    fn may_be_audited(&self, node: u32) -> bool {
        self.entry_hosts.contains(&node) && self.shared.membership.borrow().is_member(node)
    }

    fn compares_replicas(&self) -> bool {
        self.cluster.checks.compares_replicas()
    }

    fn phase_began(&mut self) {
        self.met_since = None;
        self.has_relapsed = false;
    }

    fn unsettled(&mut self, world: &World<Adapter>) -> Option<String> {
        if self.shared.link.is_starting.get() {
            return Some("the nodes have never all been ready".into());
        }
        if self.shared.has_running_tasks.get() {
            return Some("an action or a test command has not ended".into());
        }
        if self.shared.is_admin_busy.get() {
            return Some("an administrative step has not ended".into());
        }

        let now = world.elapsed();
        if self.traffic.messages != world.sent_by_nodes {
            self.traffic = Traffic { messages: world.sent_by_nodes, since: now };
        }
        let is_too_soon = |period: &Duration| now - self.traffic.since < *period;
        let missed = self.cluster.checks.quiet_period.filter(is_too_soon);

        self.unsettled_without(world, &[]).or_else(|| missed.map(not_quiet))
    }

    fn unsettled_without(&mut self, world: &World<Adapter>, cut_off: &[u32]) -> Option<String> {
        if self.cluster.checks.goals.is_empty() {
            return None;
        }

        // Goals may hold for a moment by chance, so they must hold at every poll for `STABLE_PERIOD`.
        let now = world.elapsed();
        if let Some(unmet) = self.poll_goals(world, cut_off) {
            self.has_relapsed |= self.met_since.take().is_some();
            self.last_unmet = unmet;
        } else if now - *self.met_since.get_or_insert(now) >= STABLE_PERIOD {
            return None;
        }

        let unmet = &self.last_unmet;
        Some(match self.unmet_since {
            Some(since) if !self.has_relapsed => {
                format!(
                    "{unmet}. It has been so at every poll since {} into the run",
                    length(micros(since))
                )
            }
            _ => format!(
                "the cluster is never stable for {}: at times {unmet}",
                length(micros(STABLE_PERIOD))
            ),
        })
    }

    fn audit_without(
        &self,
        history: &[RecordedOperationOf<Adapter>],
        cut_off: &[u32],
    ) -> Vec<(u32, Call)> {
        if cut_off.len() > self.cluster.checks.tolerated as usize {
            return Vec::new();
        }
        self.requests(history, cut_off)
    }

    fn audit(
        &self,
        _: &World<Adapter>,
        history: &[RecordedOperationOf<Adapter>],
    ) -> Vec<(u32, Call)> {
        if self.cluster.counterexample {
            return Vec::new();
        }
        self.audit_from.set(history.len());
        self.requests(history, &[])
    }

    fn follow_up(&mut self, history: &[RecordedOperationOf<Adapter>]) -> Vec<(u32, Call)> {
        let Some(last) = history.last().filter(|_| std::mem::take(&mut self.reads_back)) else {
            return Vec::new();
        };

        // The reads of one node are repeated, at the node that has served the last final request.
        let mut requests = self.requests(history, &[]);
        let first = requests.first().map(|(node, _)| *node);
        requests.retain(|(node, call)| Some(*node) == first && !self.repeats(call));
        requests.into_iter().map(|(_, read)| (last.node, read)).collect()
    }

    fn audit_limit_us(&self) -> Option<u64> {
        self.cluster.checks.liveness_limit.map(micros)
    }

    fn may_redirect(&self, Call(request): &Call) -> bool {
        !self.cluster.checks.every_node_serves || self.writes.contains(request)
    }

    fn repeats(&self, Call(request): &Call) -> bool {
        self.writes.contains(request)
    }

    fn over(&mut self, world: &mut World<Adapter>, _: &[&FaultKind]) {
        let checks = &self.cluster.checks;
        let quiet = checks.quiet_period.map(|_| "the cluster goes quiet");
        for name in checks.goals.iter().map(|(name, _)| *name).chain(quiet) {
            world.tally.add_checks(format!("eventually {name}"), 1);
        }

        if world.hosts.nodes().any(|id| world.hosts.node(id).is_some_and(|host| host.has_timers)) {
            world.tally.sometimes(TIMERS);
        }
        if world.hosts.nodes().any(|id| world.volume(id).is_some_and(|volume| volume.is_used())) {
            world.tally.sometimes(FILES);
        }

        if let Some(exports) = &checks.exports
            && let Some(directory) = &exports.files
        {
            let error = export_files(world, &self.cluster, directory).err();
            exports.collected().file_error = error;
        }

        stats::count_outage(self.longest_outage, &mut world.tally);
        self.shared.link.fault_points.borrow().add_to(&mut world.tally);

        let at = world.at();
        let servers = self.cluster.layout().hosts_for(Purpose::Server);
        for node in servers.filter(|node| self.shared.membership.borrow().is_member(*node)) {
            let text =
                || process_at(&world.hosts, node, at).map_or_else(|| "down".into(), final_state);
            world.log.annotate(at, || Annotation::FinalState { node, text: text() });
        }
    }
}

/// Describes a cluster that has not been without messages for `period`.
pub(crate) fn not_quiet(period: Duration) -> String {
    format!(
        "the idle cluster still sends messages, and is never quiet for {}",
        length(micros(period))
    )
}

/// Describes a node's status, and what it waits for.
fn final_state(process: &dyn ProcessView) -> String {
    let mut parts = vec![status_of(process).unwrap_or_else(|| "running".into())];
    let open = &process.ledger().open;
    if let Some(oldest) = open.first() {
        parts.push(format!("{} unanswered, from op {oldest}", count(open.len(), "request")));
    }
    if process.held_outputs() > 0 {
        parts.push(format!("{} waiting for an fsync", count(process.held_outputs(), "output")));
    }
    parts.join("; ")
}

//! The operator of a cluster of nodes: it waits for the test's goals, and sends the final requests.

use std::{cell::Cell, rc::Rc};

use super::{
    adapter::{Adapter, Shared},
    boxed_spec::BoxedRequest,
    checks::STABLE_US,
    process::ProcessView,
    requests::{always_changes, final_reads, final_writes},
    workload::{Call, Cluster},
};
use crate::{
    events::annotation::Annotation,
    input::fault::FaultKind,
    interface::system::{DoneOf, ScenarioOf},
    record::history::Outcome,
    run::operator::{Operated, Operator},
    util::text::{count, length},
    world::World,
};

/// The event of a run in which a node has set a timer.
pub(crate) const TIMERS: &str = "a node set a timer";

pub(crate) struct Auditor {
    seed: u64,
    cluster: Cluster,
    operations: u64,
    /// The final writes while nodes are cut off, and those for the entire cluster.
    writes: [Vec<BoxedRequest>; 2],
    /// Whether the final writes have yet to be read back. Linearizability makes that needless, and a clock jump unsound.
    reads_back: bool,
    /// The index of the first operation of the entire cluster's audit.
    pub(super) audit_from: Cell<usize>,
    /// The time since which the goals have held at every poll of this phase.
    met_since: Option<u64>,
    /// The goal that was last found unmet.
    last_unmet: String,
    has_relapsed: bool,
    /// The number of messages sent, and the time of the poll that first saw it.
    traffic: (u64, u64),
}

impl Operated for Adapter {
    type Operator = Auditor;
}

impl Auditor {
    /// Returns the final requests for the nodes outside `cut_off`. Reads come first, because a write may hide a lost one.
    fn requests(&self, history: &[DoneOf<Adapter>], cut_off: &[u32]) -> Vec<(u32, Call)> {
        let Cluster { nodes, checks, .. } = &self.cluster;
        let mut nodes: Vec<u32> = (1..=*nodes).filter(|node| !cut_off.contains(node)).collect();
        let Some(&first) = nodes.first().filter(|_| checks.is_audited()) else { return Vec::new() };
        if !checks.every_node_serves {
            nodes.truncate(1);
        }
        let reads = final_reads(checks.spec(), self.seed, self.operations, &checks.rejected);
        let reads =
            nodes.iter().flat_map(|node| reads.iter().map(|read| (*node, Call(read.clone()))));
        let mut requests: Vec<_> = reads.collect();
        for write in &self.writes[usize::from(cut_off.is_empty())] {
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
        let (seed, cluster) = (scenario.seed, scenario.cluster.clone());
        let used = cluster.final_writes_above.filter(|_| cluster.checks.is_audited());
        let checks = &cluster.checks;
        let writes = used.map(|used| {
            let first = final_writes(checks.spec(), seed, used.into(), &checks.rejected);
            if scenario.cut_off.is_empty() {
                return [Vec::new(), first];
            }
            [first, final_writes(checks.spec(), seed, u64::from(used) + 1, &checks.rejected)]
        });
        let reads_back = used.is_some()
            && checks.linearizability.is_none()
            && checks.compares_replicas()
            && !cluster.counterexample
            && !scenario.faults.iter().any(|fault| matches!(fault.kind, FaultKind::ClockJump(..)));
        Self {
            seed,
            cluster,
            operations: scenario.operations.len() as u64,
            writes: writes.unwrap_or_default(),
            reads_back,
            audit_from: Cell::new(0),
            met_since: None,
            last_unmet: String::new(),
            has_relapsed: false,
            traffic: (0, 0),
        }
    }

    fn birth(&self) -> Shared {
        Shared { seed: self.seed, issued: Rc::default(), starts: Rc::default() }
    }

    fn compares_replicas(&self) -> bool {
        self.cluster.checks.compares_replicas()
    }

    fn phase_began(&mut self) {
        (self.met_since, self.has_relapsed) = (None, false);
    }

    fn unsettled(&mut self, world: &World<Adapter>) -> Option<String> {
        if self.traffic.0 != world.sent {
            self.traffic = (world.sent, world.at());
        }
        let missed = self.cluster.checks.quiet_us.filter(|us| world.at() - self.traffic.1 < *us);
        self.unsettled_without(world, &[]).or_else(|| missed.map(not_quiet))
    }

    fn unsettled_without(&mut self, world: &World<Adapter>, cut_off: &[u32]) -> Option<String> {
        if self.cluster.checks.goals.is_empty() {
            return None;
        }
        let ids = world.hosts.nodes().filter(|id| !cut_off.contains(id));
        let nodes: Vec<_> = ids.filter_map(|id| world.hosts.node(id)?.running(id)).collect();
        if let Some(unmet) = self.cluster.checks.unmet_goal(&nodes) {
            self.has_relapsed |= self.met_since.take().is_some();
            self.last_unmet = unmet;
        } else if world.at() - *self.met_since.get_or_insert(world.at()) >= STABLE_US {
            return None;
        }
        Some(if self.has_relapsed || self.met_since.is_some() {
            format!(
                "the cluster is never stable for {}: at times {}",
                length(STABLE_US),
                self.last_unmet
            )
        } else {
            self.last_unmet.clone()
        })
    }

    fn audit_without(&self, history: &[DoneOf<Adapter>], cut_off: &[u32]) -> Vec<(u32, Call)> {
        if cut_off.len() > self.cluster.checks.tolerated as usize {
            return Vec::new();
        }
        self.requests(history, cut_off)
    }

    fn audit(&self, _: &World<Adapter>, history: &[DoneOf<Adapter>]) -> Vec<(u32, Call)> {
        if self.cluster.counterexample {
            return Vec::new();
        }
        self.audit_from.set(history.len());
        self.requests(history, &[])
    }

    fn follow_up(&mut self, history: &[DoneOf<Adapter>]) -> Vec<(u32, Call)> {
        let Some(last) = history.last().filter(|_| std::mem::take(&mut self.reads_back)) else {
            return Vec::new();
        };
        let mut requests = self.requests(history, &[]);
        requests.retain(|(node, call)| *node == 1 && !self.repeats(call));
        requests.into_iter().map(|(_, read)| (last.node, read)).collect()
    }

    fn audit_limit_us(&self) -> Option<u64> {
        self.cluster.checks.liveness_us
    }

    fn may_redirect(&self, Call(request): &Call) -> bool {
        !self.cluster.checks.every_node_serves
            || self.writes.iter().any(|writes| writes.contains(request))
    }

    fn repeats(&self, Call(request): &Call) -> bool {
        self.writes.iter().any(|writes| writes.contains(request))
    }

    fn over(&mut self, world: &mut World<Adapter>, _: &[&FaultKind]) {
        let checks = &self.cluster.checks;
        let quiet = checks.quiet_us.map(|_| "the cluster goes quiet");
        for name in checks.goals.iter().map(|(name, _)| *name).chain(quiet) {
            world.tally.add_checks(format!("eventually {name}"), 1);
        }
        if world.hosts.nodes().any(|id| world.hosts.node(id).is_some_and(|host| host.has_timers)) {
            world.tally.sometimes(TIMERS);
        }
        let at = world.at();
        for node in world.hosts.nodes() {
            let process = world.hosts.node(node).and_then(|host| host.process());
            let text = || process.map_or_else(|| "down".into(), final_state);
            world.log.annotate(at, || Annotation::FinalState { node, text: text() });
        }
    }
}

/// Describes a cluster that has not been without messages for `period_us`.
pub(crate) fn not_quiet(period_us: u64) -> String {
    format!("the idle cluster still sends messages, and is never quiet for {}", length(period_us))
}

/// Describes a node's status, and what it waits for.
fn final_state(process: &dyn ProcessView) -> String {
    // A node that has panicked may be in no state to report.
    let status = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| process.status()));
    let mut parts = vec![status.ok().flatten().unwrap_or_else(|| "running".into())];
    let open = &process.ledger().open;
    if let Some(oldest) = open.first() {
        parts.push(format!("{} unanswered, from op {oldest}", count(open.len(), "request")));
    }
    if process.held_outputs() > 0 {
        parts.push(format!("{} waiting for an fsync", count(process.held_outputs(), "output")));
    }
    parts.join("; ")
}

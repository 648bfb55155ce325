//! The checks of a finished run of a node.

use std::{panic::resume_unwind, time::Duration};

use sim_engine::{
    check::{
        linearizability::{Operation, StateMachine as _},
        violation::Violation,
    },
    interface::system::{RecordedOperationOf, ScenarioOf},
    platform::kernel::Usage,
    record::{
        history::{AUDITOR, Outcome, RecordedOperation},
        tally::{Tally, Topic},
    },
    run::{
        LIVENESS, LOST_WRITE,
        property::{HasProperties, Property},
    },
    workload::{Anomaly, LINEARIZABILITY, UNDECIDED},
    world::{INVARIANT, MISUSE, World},
};
use strum::VariantArray;

use super::{auditor::Auditor, stats};
use crate::node::{
    adapter::{Adapter, process_at},
    boxed_spec::SpecType,
    role::Purpose,
    scenario::Cluster,
    watchdog::run_callback,
};

/// The property that is violated if a script returns an error, or does not end.
pub(crate) const SCRIPT: &str = "script";

/// An aimed run gets a fraction of the checker's budget, so that a few hard histories do not dominate a sweep.
const AIMED_BUDGET_DIVISOR: u64 = 20;

/// Returns the violation of a request that a fault-free cluster leaves unanswered.
pub(crate) fn deadlock(number: usize, node: u32, request: &dyn std::fmt::Debug) -> Violation {
    let message = format!(
        "deadlock: n{node} never answers operation {number}, {request:?}, although no message is lost and no node crashes"
    );
    Violation::new(LIVENESS, message)
}

/// Checks that the final writes, which a converged cluster has acknowledged, have changed each final read that they should.
fn check_read_back(
    spec: &SpecType,
    history: &[RecordedOperationOf<Adapter>],
    audit_from: usize,
) -> Result<(), Violation> {
    let Some(initial_state) = spec.initial_state else { return Ok(()) };
    let reads = (spec.final_reads)();
    let audit = &history[audit_from..];
    if reads.is_empty() || audit.iter().any(|op| matches!(op.outcome, Outcome::Unknown(_))) {
        return Ok(());
    }

    let mut state = initial_state();
    // For each final read, its first response and the one that a sequential run would have given.
    let mut first_results = vec![None; reads.len()];
    for (index, op) in history.iter().enumerate() {
        let Some(response) = op.outcome.answer() else { continue };
        let expected = state.apply(&op.action.0);
        let Some(read) = reads.iter().position(|read| *read == op.action.0 && index >= audit_from)
        else {
            continue;
        };

        // The system need not be linearizable, so a response may differ from the expected one. But if the expected one
        // has changed since the first read, the response must change too, unless it is already that value.
        let (first_response, first_expected) =
            first_results[read].get_or_insert_with(|| (response, expected.clone()));
        if *first_response == response && *first_expected != expected && *response != expected {
            let message = format!(
                "{:?} still returns {response:?} after a write to the healed and converged cluster",
                op.action
            );
            return Err(Violation::new(LOST_WRITE, message));
        }
    }
    Ok(())
}

/// Applies the check of a workload that is not a specification, if the test has one.
pub(crate) fn check_workload(
    cluster: &Cluster,
    history: &[RecordedOperationOf<Adapter>],
) -> Option<Result<(), Anomaly>> {
    let check = cluster.checks.spec().check_history.as_ref()?;
    let clients = cluster.layout().hosts_for(Purpose::Client);

    let mut operations = Vec::with_capacity(history.len());
    for op in history {
        // Shrinking renumbers the plan's clients, but a session belongs to its host.
        let is_own = clients.contains(&op.node) && op.client != AUDITOR;
        operations.push(RecordedOperation {
            client: if is_own { op.node - clients.start } else { op.client },
            node: op.node,
            action: &op.action.0,
            invoked: op.invoked,
            invoked_us: op.invoked_us,
            returned: op.returned,
            returned_us: op.returned_us,
            outcome: op.outcome.map(|response| response),
        });
    }

    let result = run_callback(|| check(&operations)).unwrap_or_else(|panic| {
        Err(Anomaly::new(INVARIANT, format!("the check of the history panicked: {panic}")))
    });
    Some(result.map_err(|anomaly| validated(anomaly, history.len())))
}

/// Returns an anomaly, or a misuse if it names an operation beyond a history of this length.
fn validated(anomaly: Anomaly, length: usize) -> Anomaly {
    let Some(index) = anomaly.operations.iter().find(|index| **index >= length) else {
        return anomaly;
    };
    let message = format!(
        "the anomaly {:?} names operation {index}, but the history has {length}",
        anomaly.name
    );
    Anomaly::new(MISUSE, message)
}

/// Checks that a history is linearizable, if the test asks for that.
fn check_linearizability(
    cluster: &Cluster,
    history: &[RecordedOperationOf<Adapter>],
    tally: &mut Tally,
) -> Result<(), Violation> {
    // A failed operation took no effect. One with an unknown outcome may have, so it stays, without a completion.
    let possible =
        history.iter().enumerate().filter(|(_, op)| !matches!(op.outcome, Outcome::Failed(_)));
    let (numbers, entries): (Vec<usize>, Vec<_>) = possible
        .map(|(number, op)| {
            let completion = op.returned.zip(op.outcome.answer());
            (number, Operation { request: &op.action.0, invoked: op.invoked, completion })
        })
        .unzip();

    let mut checks = cluster.checks.clone();
    let is_aimed = cluster.final_writes_above.is_some();
    if is_aimed && !cluster.thorough_reads {
        checks.linearizability = checks.linearizability.map(|steps| steps / AIMED_BUDGET_DIVISOR);
    }
    let result = checks.check_history(&entries, &numbers);

    // Aimed faults leave more outcomes unknown than the test has budgeted for. The summary counts these runs.
    if (is_aimed || cluster.thorough_reads)
        && result.as_ref().is_err_and(|it| it.property == UNDECIDED)
    {
        tally.add(Topic::Event, UNDECIDED);
        return Ok(());
    }

    if cluster.checks.linearizability.is_some() && cluster.checks.has_clients() {
        let completed = entries.iter().filter(|entry| entry.completion.is_some());
        tally.add_checks(LINEARIZABILITY, completed.count() as u64);
    }
    result
}

/// Applies the check of the workload to a history, or else that of linearizability.
pub(crate) fn check_history(
    cluster: &Cluster,
    history: &[RecordedOperationOf<Adapter>],
    tally: &mut Tally,
) -> Result<(), Violation> {
    let SpecType { name, own_operations, .. } = cluster.checks.spec();
    if !own_operations.is_empty() {
        return Ok(());
    }

    // A workload with a check of its own has no sequential specification.
    let Some(result) = check_workload(cluster, history) else {
        return check_linearizability(cluster, history, tally);
    };

    let completed = history.iter().filter(|op| op.outcome.answer().is_some()).count();
    tally.add_checks(
        format!("the history of {}", name.rsplit("::").next().unwrap_or(name)),
        completed as u64,
    );
    result.map_err(violation_of)
}

fn violation_of(Anomaly { name, explanation, operations, .. }: Anomaly) -> Violation {
    let violation = Violation::new(name, explanation);
    if operations.is_empty() { violation } else { violation.shown_by("", &operations) }
}

/// The only property of a finished run.
#[derive(Clone, Copy, VariantArray)]
pub enum HistoryProperty {
    Linearizability,
}

/// A finished run's history, with the checks to apply.
#[derive(Clone)]
pub struct Evidence {
    history: Vec<RecordedOperationOf<Adapter>>,
    cluster: Cluster,
    /// The time by which every node had restarted.
    restarted: Option<Duration>,
    /// A node that lacks an acknowledged write.
    lost_at: Option<u32>,
    /// The index of the first final request to the entire cluster.
    audit_from: usize,
    usage: Usage,
}

/// Returns what the nodes of a run have used. They must take no step afterwards.
fn final_usage(world: &World<Adapter>, auditor: &Auditor) -> Usage {
    let mut total = Usage { timers: auditor.shared.timers.get(), has_streams: false };
    for id in world.hosts.nodes() {
        let usage = world.hosts.node(id).and_then(|host| host.process()?.final_usage());
        let Usage { timers, has_streams } = usage.unwrap_or_default();
        total.timers = total.timers.union(timers);
        total.has_streams |= has_streams;
    }
    total
}

impl HasProperties for Adapter {
    type Evidence = Evidence;
    type Property = HistoryProperty;
    type Held = ();

    fn evidence(
        scenario: &ScenarioOf<Self>,
        world: &World<Self>,
        auditor: &Auditor,
        history: &[RecordedOperationOf<Self>],
    ) -> Evidence {
        let has_records =
            |node| world.hosts.node(node).is_some_and(|host| host.context().synced > 0);
        let audit_from = auditor.audit_from.get();
        let restarted = world.watch.restarted(has_records);

        let lost_at = scenario.cluster.checks.keeps_writes.as_ref().and_then(|reflects| {
            let succeeded = history.iter().filter(|op| op.outcome.answer().is_some());
            let requests: Vec<_> = succeeded.map(|op| &op.action.0).collect();
            let process = |id| process_at(&world.hosts, id, world.at());
            let has_lost =
                |id: &u32| process(*id).is_some_and(|it| !reflects(it.node(), &requests));
            run_callback(|| world.hosts.nodes().find(has_lost))
                .unwrap_or_else(|panic| resume_unwind(Box::new(panic)))
        });

        Evidence {
            history: history.to_vec(),
            cluster: scenario.cluster.clone(),
            restarted,
            lost_at,
            audit_from,
            usage: final_usage(world, auditor),
        }
    }
}

impl Property<Evidence> for HistoryProperty {
    fn judge(
        self,
        Evidence { history, cluster, restarted, lost_at, audit_from, usage }: &Evidence,
        tally: &mut Tally,
    ) -> Result<(), Violation> {
        let unanswered = history.iter().position(|op| matches!(op.outcome, Outcome::Unknown(_)));
        if let Some(number) = unanswered.filter(|_| cluster.requires_answers) {
            return Err(deadlock(number, history[number].node, &history[number].action));
        }

        if let Some(node) = lost_at {
            return Err(Violation::new(
                LOST_WRITE,
                format!("the final state of n{node} lacks an acknowledged request"),
            ));
        }
        if cluster.checks.keeps_writes.is_some() {
            tally.add_checks("acknowledged writes survive", 1);
        }

        // The check of linearizability would find a lost final write by itself.
        if cluster.checks.linearizability.is_none()
            && cluster.checks.compares_replicas()
            && !cluster.counterexample
        {
            check_read_back(cluster.checks.spec(), history, *audit_from)?;
        }

        stats::count(cluster.checks.spec(), history, *restarted, tally);
        stats::count_usage(*usage, tally);

        check_history(cluster, history, tally)
    }
}

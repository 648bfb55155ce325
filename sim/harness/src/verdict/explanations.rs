//! The finishing touches to a run's violation and its story, such as the nodes' own words.

use std::collections::BTreeMap;

use sim_engine::{
    check::{linearizability::Wording as _, violation::Violation},
    events::{
        annotation::Annotation,
        log::{StoryEvent, StoryEvents},
    },
    platform::topology::NodeId,
    record::history::{AUDITOR, Outcome},
    run::{CONFIGURATION, EXIT, LIVENESS, Verdict},
    workload::Dependency,
};

use super::properties::check_workload;
use crate::node::{adapter::Adapter, checks::Checks, context::RequestId, scenario::Plan};

const REJECTION_ADVICE: &str = ". If the rejection is intended, see `expects_rejection`";

/// Adds the errors of operations to the story.
pub(crate) fn annotate_errors(verdict: &mut Verdict<Adapter>, errors: BTreeMap<RequestId, String>) {
    for (request, text) in errors {
        let error = Annotation::OperationError { operation: request as usize, text };
        verdict.told.push((verdict.simulated_us, error.into_event()));
    }
}

/// Adds the node's own error to a failure of liveness, or else advice if the last final request was always rejected.
pub(crate) fn explain_liveness(
    verdict: &mut Verdict<Adapter>,
    errors: &BTreeMap<RequestId, String>,
    checks: &Checks,
) {
    let Some(violation) = &mut verdict.violation else { return };
    let Some(last) = verdict.history.last() else { return };
    if violation.property != LIVENESS || last.client != AUDITOR {
        return;
    }

    let request = checks.wording().request(&last.action.0);
    violation.what = violation.what.replacen(&format!("{:?}", last.action), &request, 1);

    // The last attempt may have timed out without a word.
    let attempts = || {
        (0..)
            .zip(&verdict.history)
            .filter(|(_, op)| op.client == AUDITOR && op.action == last.action)
    };
    if let Some(error) = attempts().filter_map(|(id, _)| errors.get(&id)).last() {
        violation.what += &format!(". Its last error: {error}");
    } else if attempts().all(|(_, op)| matches!(op.outcome, Outcome::Failed(_))) {
        violation.what += REJECTION_ADVICE;
    }
}

/// Names a node that cannot restart, unless the violation has evidence of its own.
pub(crate) fn explain_failed_restart(
    verdict: &mut Verdict<Adapter>,
    causes: &BTreeMap<NodeId, String>,
) {
    if let Some(violation) = &mut verdict.violation
        && let Some(cause) = causes.values().next()
        && violation.operations.is_empty()
        && violation.property != EXIT
    {
        violation.what =
            format!("{}\nAlso, {cause}", violation.what.trim_end_matches(REJECTION_ADVICE));
    }
}

/// Withdraws the verdict of a failed run in which a limit of the simulation has made a call fail, because that may be the cause.
pub(crate) fn blame_limit(verdict: &mut Verdict<Adapter>, limit: Option<String>) {
    if let Some(violation) = &mut verdict.violation
        && let Some(limit) = limit
    {
        let what =
            format!("{limit}. The run has then failed, perhaps for that reason: {violation}");
        *violation = Violation::new(CONFIGURATION, what);
    }
}

/// Adds the cycle of dependencies to the story of a run, if its workload has found one.
pub(crate) fn annotate_cycle(plan: &Plan, verdict: &mut Verdict<Adapter>) {
    let Some(Err(anomaly)) = check_workload(&plan.cluster, &verdict.history) else { return };
    if verdict.violation.as_ref().is_none_or(|violation| violation.property != anomaly.name) {
        return;
    }

    for Dependency { from, to, kind, .. } in anomaly.cycle {
        let edge = Annotation::Dependency { from, to, kind: kind.into() };
        verdict.told.push((verdict.simulated_us, edge.into_event()));
    }
}

/// Keeps only the first messages of a storm, because its story and report would otherwise take longer than its run.
pub(crate) fn omit_late_messages(events: &mut StoryEvents<Adapter>) {
    const MAX_EVENTS: usize = 10_000;
    let Some((at, _)) = events.get(MAX_EVENTS) else { return };
    let remark = (*at, StoryEvent::Said("phase", "later messages are omitted".into()));

    let mut late = events.split_off(MAX_EVENTS);
    late.retain(|(_, event)| !matches!(event, StoryEvent::Sent(..) | StoryEvent::Arrived(..)));
    events.extend([remark].into_iter().chain(late));
}

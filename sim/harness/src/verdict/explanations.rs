//! The nodes' own words, which a finished run adds to its violation and its story.

use std::collections::BTreeMap;

use crate::{
    check::{linearizability::Wording as _, violation::Violation},
    events::annotation::Annotation,
    node::{adapter::Adapter, checks::Checks, context::RequestId},
    platform::topology::NodeId,
    record::history::{AUDITOR, Outcome},
    run::{CONFIGURATION, EXIT, LIVENESS, Verdict},
};

const REJECTION_ADVICE: &str = ". If the rejection is intended, see `expects_rejection`";

/// Adds the errors of operations to the story.
pub(crate) fn annotate_errors(verdict: &mut Verdict<Adapter>, errors: BTreeMap<RequestId, String>) {
    for (request, text) in errors {
        let error = Annotation::OperationError { operation: request as usize, text };
        verdict.told.push((verdict.simulated_us, error.into_event()));
    }
}

/// Adds the node's own error to a failure of liveness, or else advice if the last final request was always rejected.
#[cfg_attr(feature = "lazy-engine", inline)]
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

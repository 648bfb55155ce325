//! The parts of a plan that have not happened in a run that passes.
//!
//! The plan itself shows some, which are [futile](super::futility). The run records most others as it goes. The rest follow from
//! its history and its story. None of them changes the run or its log.

use std::collections::{BTreeMap, BTreeSet};

use sim_engine::{
    events::annotation::Annotation,
    input::{
        fault::FaultKind,
        fault_table::FaultName,
        scenario::{Setup as _, StoryStyle},
    },
    record::omission::{AFTER_HEALING, Omission, Subject},
    run::Verdict,
    util::{
        names::with_node_names,
        sort,
        text::{count, nodes, one_line, truncated},
    },
};

use super::outcomes::is_skipped;
use crate::node::{
    adapter::Adapter,
    scenario::{Call, Plan},
};

/// Ends the story of a pass with its omissions. `known` has those of the plan, and then those that the run has recorded.
pub(crate) fn annotate(plan: &Plan, mut known: Vec<Omission>, verdict: &mut Verdict<Adapter>) {
    known.extend(missed_stalls(plan, verdict));
    sort::by_key(&mut known, |omission| omission.at_us);

    // A request that the test has lost matters most. The others often only follow from the faults.
    let omissions = [unknown_requests(plan), known, unsent_requests(plan, verdict)];

    let names = plan.cluster.node_names();
    let mut seen = BTreeSet::new();
    for Omission { at_us, subject, reason } in omissions.into_iter().flatten() {
        let what = match &subject {
            Subject::Fault(kind) => describe(kind, plan.cluster.story_style()),
            Subject::Work(text) => truncated(one_line(text)),
        };
        let what = with_node_names(&what, &names);

        // The run may record a futile entry again. The first reason is the more basic one.
        if seen.insert((at_us, what.clone())) {
            if let Subject::Fault(kind) = subject {
                let annotation = Annotation::OmittedFault(kind);
                verdict.told.push((verdict.simulated_us, annotation.into_event()));
            }
            let annotation = Annotation::Omission { at_us, what, reason: reason.into() };
            verdict.told.push((verdict.simulated_us, annotation.into_event()));
        }
    }
}

/// Returns whether a plan has a request that the test's client cannot send.
pub(crate) fn has_unknown_requests(plan: &Plan) -> bool {
    !unknown_requests(plan).is_empty()
}

fn describe(kind: &FaultKind, style: StoryStyle) -> String {
    let title = kind.fault_name().title(style);
    match kind {
        FaultKind::AtSite(fault) => {
            let effect = FaultName::from(fault.effect).title(style);
            format!("{effect} at {} of {}", fault.site, nodes(&fault.nodes))
        }
        FaultKind::ListedStall(node, line) => {
            format!("{title} of n{node} ({})", truncated(one_line(line)))
        }
        // The title would claim a kill.
        FaultKind::ProcessCrash(node) => format!("ProcessCrash of n{node}"),
        _ if kind.nodes().is_empty() => title.into(),
        _ => format!("{title} of {}", nodes(&kind.nodes())),
    }
}

/// Returns the listed stalls that no program has reported in their time.
fn missed_stalls(plan: &Plan, verdict: &Verdict<Adapter>) -> Vec<Omission> {
    let is_listed = |kind: &FaultKind| matches!(kind, FaultKind::ListedStall(..));
    if !plan.extension.faults.iter().any(|fault| is_listed(&fault.kind)) {
        return Vec::new();
    }

    let mut times_us: BTreeMap<(u32, String), Vec<u64>> = BTreeMap::new();
    for (at_us, event) in &verdict.told {
        if let Some(Annotation::ListedStall { node, line }) = Annotation::of(event) {
            times_us.entry((node, line)).or_default().push(*at_us);
        }
    }

    let mut missed = Vec::new();
    for fault in &plan.extension.faults {
        let FaultKind::ListedStall(node, line) = &fault.kind else { continue };
        let span_us = fault.at_us..=fault.at_us + fault.for_us;
        let mut stalls_us = times_us.get(&(*node, line.clone())).into_iter().flatten();
        if !stalls_us.any(|at_us| span_us.contains(at_us)) {
            let subject = Subject::Fault(fault.kind.clone());
            let reason = "no thread reached its place";
            missed.push(Omission { at_us: fault.at_us, subject, reason });
        }
    }
    missed
}

/// Returns the requests that the test's client cannot send, one for each kind of operation.
fn unknown_requests(plan: &Plan) -> Vec<Omission> {
    let Some(vocabulary) = plan.cluster.checks.vocabulary() else { return Vec::new() };

    let mut groups: BTreeMap<String, Vec<_>> = BTreeMap::new();
    for operation in &plan.operations {
        let Call(request) = &operation.action;
        if !vocabulary.can_send(request.as_any()) {
            groups.entry(vocabulary.operation(request.as_any())).or_default().push(operation);
        }
    }

    let mut omissions = Vec::new();
    for group in groups.into_values() {
        let Call(first) = &group[0].action;
        let mut text = vocabulary.request(first.as_any());
        if let others @ 1.. = group.len() - 1 {
            text += &format!(" and {}", count(others, "similar request"));
        }
        let reason = "the test has no such operation, or no such route that works";
        omissions.push(Omission { at_us: group[0].after_us, subject: Subject::Work(text), reason });
    }
    omissions
}

/// Returns the requests that were not due in time, and those that their client has skipped.
fn unsent_requests(plan: &Plan, verdict: &Verdict<Adapter>) -> Vec<Omission> {
    // A script of single steps chooses among the operations.
    if !plan.script.is_empty() {
        return Vec::new();
    }

    // The final reads and the burst have clients of their own.
    let clients = sort::set(plan.operations.iter().map(|operation| operation.client));
    let invoked = || verdict.history.iter().filter(|op| clients.contains(&op.client));
    let describe = |number: usize| {
        Subject::Work(format!("{number} of {}", count(plan.operations.len(), "request")))
    };

    let mut omissions = Vec::new();
    let checks = &plan.cluster.checks;
    let skipped = || invoked().filter(|op| is_skipped(op, checks));
    if let Some(first) = skipped().next() {
        let reason = "an earlier request has failed, or the service is full";
        let subject = describe(skipped().count());
        omissions.push(Omission { at_us: first.invoked_us, subject, reason });
    }
    if let late @ 1.. = plan.operations.len().saturating_sub(invoked().count()) {
        let at_us = plan.heal_at_ms * 1_000;
        omissions.push(Omission { at_us, subject: describe(late), reason: AFTER_HEALING });
    }
    omissions
}

//! One run of a plan, within the limits that stop a runaway.

use sim_engine::{
    check::violation::Violation,
    platform::{
        limits::{LARGEST_MESSAGE, MAX_EFFECTS, TRAFFIC},
        role_site::{RECORDED_US, RoleSite},
    },
    record::{omission::Omission, tally::Topic},
    run::{RUNAWAY, Run, Verdict},
};

use super::director::Director;
use crate::{
    node::{adapter::Adapter, checks::CONFIGURATION, scenario::Plan},
    verdict::{escapes::count_final_gap, explanations, omissions, outcomes, role_faults},
};

/// Returns the violation of a cancelled run. Nothing saves or shrinks one of this property.
pub(crate) fn cancellation() -> Violation {
    Violation::new(CONFIGURATION, "the run was interrupted")
}

/// Runs a plan, and fails it if its traffic or its pending events exceed their limits. `omitted` has its futile entries.
pub(super) fn run_limited(
    plan: &Plan,
    keep_text: bool,
    mut omitted: Vec<Omission>,
    is_cancelled: impl Fn() -> bool,
) -> Verdict<Adapter> {
    let checks = &plan.cluster.checks;
    let nodes = u64::from(plan.cluster.nodes);
    let max_pending = checks.scaled(MAX_EFFECTS + 100 * nodes * nodes);
    let max_traffic = checks.scaled(checks.run_settings().max_traffic * nodes);

    if let Some(status) = &checks.live_status {
        status.begin_run();
    }

    let mut run = Run::of_plan(plan, keep_text);
    run.world_mut().attach_volumes(plan.cluster.boot_seed.unwrap_or(plan.seed));
    run.world_mut().bound_healed_latency();
    let mut director = Director::new(plan, &mut run);
    if !plan.cluster.images.is_empty() {
        run.world_mut().fault_log.get_or_insert_default();
    }
    TRAFFIC.set(0);
    LARGEST_MESSAGE.set(0);

    // The first call starts the nodes, which may give commands at once.
    run.next_at();
    director.direct(&mut run);

    let mut second = 0;
    while let Some(at) = run.next_at() {
        if checks.exports.as_ref().is_some_and(|exports| exports.stops_before(at)) {
            break;
        }

        if is_cancelled() {
            run.fail(cancellation());
            break;
        }

        // The limit on traffic applies to each simulated second.
        if at / 1_000_000 != second {
            second = at / 1_000_000;
            TRAFFIC.set(0);
        }

        director.prepare(&mut run, at);
        run.advance(at);
        director.direct(&mut run);

        let exceeded = if TRAFFIC.get() > max_traffic {
            format!(
                "the nodes sent more than {} MiB in a second; look for a message that grows, or a loop that sends without a pause",
                max_traffic >> 20
            )
        } else if run.pending_events() as u64 > max_pending {
            format!(
                "more than {max_pending} messages and timers are pending; look for traffic that multiplies"
            )
        } else {
            continue;
        };
        let option = checks.option("max_steps", "budget.steps");
        run.fail(Violation::new(RUNAWAY, format!("{exceeded}, or raise `{option}`")));
    }
    if let Some(exports) = &checks.exports {
        exports.end_run();
    }

    let failed_restarts = run.operator_mut().shared.link.failed_restarts.take();
    let reached_limit = run.operator_mut().shared.link.reached_limit.take();
    let errors = run.operator_mut().shared.link.errors.take();
    let end_us = run.world_mut().at();
    let sites = std::mem::take(&mut run.world_mut().sites);
    let final_gaps = run.operator_mut().shared.link.final_gaps.take();
    let fault_log = run.world_mut().fault_log.take();
    omitted.append(&mut run.world_mut().omissions);
    let mut verdict = run.close();
    role_faults::count(fault_log, plan, &mut verdict.tally);
    for gap in final_gaps.values() {
        count_final_gap(gap, &mut verdict.tally);
    }
    if !sites.passed.is_empty() {
        let topology = plan.cluster.layout().topology;
        RoleSite::count(&sites.passed, &topology, &mut verdict.tally);
        if plan.cluster.is_long_probe {
            RoleSite::time(&sites.passed, &topology, &mut verdict.tally);
            verdict.tally.add_many(Topic::Event, RECORDED_US, sites.recorded_until_us(end_us));
        }
    }
    outcomes::count_operations(plan, &verdict.history, &errors, &mut verdict.tally);

    explanations::explain_liveness(&mut verdict, &errors, checks);
    explanations::explain_failed_restart(&mut verdict, &failed_restarts);
    explanations::blame_limit(&mut verdict, reached_limit);
    if keep_text {
        explanations::annotate_errors(&mut verdict, errors);
        if verdict.violation.is_none() {
            omissions::annotate(plan, omitted, &mut verdict);
        }
    }
    verdict
}

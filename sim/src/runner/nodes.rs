//! The node simulation. Each run gets its own madsim runtime, which replaces the C library's clocks and randomness, so
//! that nothing in a node can make a replay diverge.

use harness::{run::Run, sweep::caught};
use kv::core::message::Message;

use crate::{
    properties::{catalog::counted, slow_minority, zone_survival},
    scenario::{Plan, Scenario, TunedScenario, untuned},
    system::{
        Store, Verdict,
        trace::{TraceStep, trace_steps},
    },
};

/// Runs a scenario. `keep_text` retains the event log and the events for a story.
pub fn run(scenario: &TunedScenario, keep_text: bool) -> Verdict {
    run_with(&scenario.clone().into(), keep_text, |_| ())
}

/// Like [`run`], but reports a panic as an invariant violation.
pub fn run_caught(scenario: &TunedScenario, keep_text: bool) -> Verdict {
    caught(|| run(scenario, keep_text))
}

/// Like [`run_caught`], for a plan.
pub(super) fn run_plan(plan: &Plan, keep_text: bool) -> Verdict {
    caught(|| run_with(plan, keep_text, |_| ()))
}

/// Runs a plan with its tuning, after `prepare` has seen the run.
fn run_with(plan: &Plan, keep_text: bool, prepare: impl FnOnce(&mut Run<'_, Store>)) -> Verdict {
    let base = &plan.with_scenario(untuned(plan));
    let run = || {
        let mut run = Run::<Store>::of_plan(base, keep_text);
        run.tune(plan.cluster.tuning.scheduling);
        run.operator_mut().tune(plan);
        prepare(&mut run);
        let mut verdict = drive(base, run);
        if verdict.violation.is_none() {
            let checked = slow_minority::check(plan, &verdict.history);
            verdict.violation = checked.and_then(|()| zone_survival::check(plan, &verdict)).err();
        }
        verdict
    };
    plan.cluster.tuning.with_knobs(|| counted(run))
}

/// Runs a scenario without its tuning, so that each step has one input, and records each node's inputs and effects.
pub fn run_recorded(scenario: &TunedScenario) -> Vec<TraceStep> {
    let base = &untuned(scenario);
    let mut run = Run::<Store>::new(base, false);
    run.record_steps();
    trace_steps(drive(base, run).trace)
}

/// Runs a scenario, and passes each message to `meter` with the time at which it was sent.
pub fn run_metered(
    scenario: &TunedScenario,
    mut meter: impl FnMut(u64, &Message) + 'static,
) -> Verdict {
    run_with(&scenario.clone().into(), false, |run| {
        run.meter(move |at, message| meter(at, message))
    })
}

#[cfg(not(madsim))]
fn drive(_: &Scenario, mut run: Run<'_, Store>) -> Verdict {
    while let Some(at) = run.next_at() {
        run.advance(at);
    }
    run.close()
}

#[cfg(madsim)]
fn drive(scenario: &Scenario, mut run: Run<'_, Store>) -> Verdict {
    use std::time::Duration;

    use madsim::{runtime::Runtime, time::Instant};

    let runtime = Runtime::with_seed_and_config(scenario.seed, madsim::Config::default());
    runtime.block_on(async move {
        let start = Instant::now();
        let mut seconds = 0;
        while let Some(at) = run.next_at() {
            // The event queue defines the time, and each node has its own clocks. Nothing reads the runtime's clock, so
            // it advances only once a second.
            if at / 1_000_000 >= seconds {
                madsim::time::sleep_until(start + Duration::from_micros(at)).await;
                seconds = at / 1_000_000 + 1;
            }
            run.advance(at);
        }
        run.close()
    })
}

//! The node simulation. Each run gets its own madsim runtime, which replaces the C library's clocks and randomness, so
//! that nothing in a node can make a replay diverge.
//!
//! A *plan* is a scenario with further faults. A *story* is the readable account of a run, whose
//! events are in `Verdict::told`, in the order of their times.

use std::rc::Rc;

use kv::core::message::Message;
use sim_engine::{
    Violation,
    low_level::{run::Run, sweep::caught, tally::Topic},
};

use super::guard::guarded;
use crate::{
    checklist::{HEALTHY_LATENCY_EVENT, SETTLED_WITH_LEAD_EVENT},
    properties::{catalog::counted, healthy_latency, settled_writes, slow_minority, zone_survival},
    scenario::{Plan, Scenario, Tuning, World, edge_cases::LostMessages},
    system::{
        Happened, Store, Verdict,
        message_filter::{Delivery, MessageFilter},
        trace::{TraceStep, trace_steps},
    },
};

/// Runs a scenario. `keep_text` retains the event log and the events for a story.
pub fn run(scenario: &Scenario, keep_text: bool) -> Verdict {
    run_with(&scenario.clone().into(), keep_text, |_| ())
}

/// Like [`run`], but reports a panic as an invariant violation.
pub fn run_caught(scenario: &Scenario, keep_text: bool) -> Verdict {
    caught(|| run(scenario, keep_text))
}

/// Like [`run_caught`], for a plan.
pub(super) fn run_plan(plan: &Plan, keep_text: bool) -> Verdict {
    caught(|| run_with(plan, keep_text, |_| ()))
}

/// Runs a plan with its tuning, after `prepare` has seen the run.
fn run_with(plan: &Plan, keep_text: bool, prepare: impl FnOnce(&mut Run<'_, Store>)) -> Verdict {
    // Like any fault, the loss ends when the faults heal.
    let lost = plan.cluster.tuning.lost_messages.map(|lost| {
        let for_ms = lost.for_ms.min(plan.heal_at_ms.saturating_sub(lost.at_ms));
        LostMessages { for_ms, ..lost }
    });
    let filter = Rc::new(MessageFilter::losing(lost));
    let mut verdict = run_filtered(plan, keep_text, &filter, prepare);

    if let Some(lost) = lost
        && filter.has_lost.get()
    {
        verdict.tally.add(Topic::Event, lost.kind.loss_event());
        if keep_text {
            narrate_loss(&mut verdict, lost);
        }
    }
    verdict
}

/// Adds the start and the end of a loss to a run's story.
fn narrate_loss(verdict: &mut Verdict, lost: LostMessages) {
    for (at_ms, text) in [
        (lost.at_ms, format!("{lost} are lost as they arrive")),
        (lost.at_ms + lost.for_ms, format!("{lost} are no longer lost")),
    ] {
        let at_us = at_ms * 1_000;
        if at_us <= verdict.simulated_us {
            let index = verdict.told.partition_point(|(at, _)| *at < at_us);
            verdict.told.insert(index, (at_us, Happened::Said("fault", text)));
        }
    }
}

/// Runs a scenario, and returns the messages that have reached its nodes.
pub(super) fn traffic_of(scenario: &Scenario) -> Vec<Delivery> {
    // A run may depend on the runs before it on its thread, so this one gets a thread of its own.
    let run = || {
        let filter = Rc::new(MessageFilter::recording());
        let keep_text = false;
        caught(|| run_filtered(&scenario.clone().into(), keep_text, &filter, |_| ()));
        filter.deliveries.as_ref().map(|deliveries| deliveries.take()).unwrap_or_default()
    };
    std::thread::scope(|scope| scope.spawn(run).join().expect("panics are caught"))
}

/// Runs a plan whose nodes receive their messages through a filter, and checks it.
fn run_filtered(
    plan: &Plan,
    keep_text: bool,
    filter: &Rc<MessageFilter>,
    prepare: impl FnOnce(&mut Run<'_, Store>),
) -> Verdict {
    let simulate = || {
        let mut run = Run::<Store>::of_plan(plan, keep_text);
        run.tune(filter.clone());
        prepare(&mut run);

        let mut verdict = drive(plan, run, filter);
        if verdict.violation.is_none() {
            verdict.violation = check_with_plan(plan, &mut verdict).err();
        }
        verdict
    };

    let simulate_with_knobs = || plan.cluster.tuning.with_knobs(|| counted(simulate));
    guarded(World::Node, plan, simulate_with_knobs)
}

/// Checks the promises that apply only to some plans.
fn check_with_plan(plan: &Plan, verdict: &mut Verdict) -> Result<(), Violation> {
    if settled_writes::check(plan, &verdict.history)? {
        verdict.tally.add(Topic::Event, SETTLED_WITH_LEAD_EVENT);
    }
    slow_minority::check(plan, &verdict.history)?;
    zone_survival::check(plan, verdict)?;
    if healthy_latency::check(plan, &verdict.history)? {
        verdict.tally.add(Topic::Event, HEALTHY_LATENCY_EVENT);
    }
    Ok(())
}

/// Runs a scenario without its tuning, so that each step has one input, and records each node's inputs and effects.
pub fn run_recorded(scenario: &Scenario) -> Vec<TraceStep> {
    let mut scenario = scenario.clone();
    scenario.cluster.tuning = Tuning::default();

    let keep_text = false;
    let mut run = Run::<Store>::new(&scenario, keep_text);
    run.record_steps();

    let verdict = drive(&scenario, run, &MessageFilter::default());
    trace_steps(verdict.trace)
}

/// Runs a scenario, and passes each message to `meter` with the time at which it was sent.
pub fn run_metered(scenario: &Scenario, mut meter: impl FnMut(u64, &Message) + 'static) -> Verdict {
    let keep_text = false;
    run_with(&scenario.clone().into(), keep_text, |run| {
        run.meter(move |at, message| meter(at, message))
    })
}

/// Runs all events, and keeps the filter's clock at the simulated time.
#[cfg(not(madsim))]
fn drive(_: &Scenario, mut run: Run<'_, Store>, filter: &MessageFilter) -> Verdict {
    while let Some(at) = run.next_at() {
        filter.now_ms.set(at / 1_000);
        run.advance(at);
    }
    run.close()
}

/// Runs all events inside a madsim runtime, and keeps the filter's clock at the simulated time.
#[cfg(madsim)]
fn drive(scenario: &Scenario, mut run: Run<'_, Store>, filter: &MessageFilter) -> Verdict {
    use std::time::Duration;

    use madsim::{runtime::Runtime, time::Instant};

    let runtime = Runtime::with_seed_and_config(scenario.seed, madsim::Config::default());
    runtime.block_on(async move {
        let start = Instant::now();
        let mut next_second = 0;
        while let Some(at) = run.next_at() {
            // The event queue defines the time, and each node has its own clocks. Nothing reads the runtime's clock, so
            // it advances only once a second.
            if at / 1_000_000 >= next_second {
                madsim::time::sleep_until(start + Duration::from_micros(at)).await;
                next_second = at / 1_000_000 + 1;
            }

            filter.now_ms.set(at / 1_000);
            run.advance(at);
        }
        run.close()
    })
}

//! The checks and records that follow each step of a node.

use std::{collections::BTreeMap, rc::Rc, time::Duration};

use sim_engine::{
    check::violation::Violation,
    events::annotation::Annotation,
    record::tally::Topic,
    run::STEP_LIMIT,
    world::invariant::{HasInvariants, Invariant, StepContext},
};

use super::{escapes, outcomes};
use crate::node::{
    adapter::{Adapter, StepReport, running_nodes},
    checks::run_check,
    context::RequestId,
    process::ProcessView,
    scenario::Cluster,
    shared::Shared,
    watchdog::run_callback,
};

/// The prefix under which a tally counts the evaluations of a "sometimes" assertion.
pub(crate) const SOMETIMES: &str = "sometimes ";

/// The prefix under which a tally counts the steps that read a flag.
pub(crate) const FLAG: &str = "flag ";

/// The event, and the optional property, of a second and different reply to a request.
pub(crate) const CONFLICTING_REPLY: &str = "conflicting reply";

/// The observer of each step: it checks the invariants, and records notes, statuses and assertions.
#[derive(Default)]
pub struct Observer {
    steps: u64,
    statuses: BTreeMap<u32, String>,
    /// For each node that has started, the time of its first restart.
    restarts: BTreeMap<u32, Restart>,
}

#[derive(Default)]
struct Restart {
    first: Option<Duration>,
    /// A node that recovers no record cannot detect that it has restarted.
    with_records: Option<Duration>,
}

impl Observer {
    /// Returns the time by which every node had restarted, with records if it has any.
    pub(super) fn restarted(&self, has_records: impl Fn(u32) -> bool) -> Option<Duration> {
        let mut latest = Duration::ZERO;
        for (node, restart) in &self.restarts {
            let at = if has_records(*node) { restart.with_records } else { restart.first };
            latest = latest.max(at?);
        }
        Some(latest)
    }
}

impl HasInvariants for Adapter {
    type Watch = Observer;
}

impl Invariant<Adapter> for Observer {
    fn new(_: &Cluster, _: &Rc<Shared>) -> (Self, Option<Violation>) {
        (Self::default(), None)
    }

    fn started(&mut self, step: &mut StepContext<'_, Adapter>, node: u32) -> Result<(), Violation> {
        self.statuses.remove(&node);

        // The first start only creates the entry.
        let now = Duration::from_micros(step.at_us);
        let record = |restart: &mut Restart| {
            restart.first.get_or_insert(now);
            if step.hosts.node(node).is_some_and(|host| host.context().synced > 0) {
                restart.with_records.get_or_insert(now);
            }
        };
        self.restarts.entry(node).and_modify(record).or_default();

        self.stepped(step, node, 0)
    }

    fn stepped(
        &mut self,
        step: &mut StepContext<'_, Adapter>,
        node: u32,
        _: usize,
    ) -> Result<(), Violation> {
        let hosts = step.hosts;
        let checks = &step.setup.checks;
        let Some(host) = hosts.node(node) else { return Ok(()) };
        let StepReport { notes, mut assertions, conflicts, violation, escapes, guest } =
            host.report.take();
        host.keeps_notes.set(step.log.keeps_text());

        // The step's output is recorded before any check, so that the story of a failing step is complete.
        for (flag, _) in host.context().flags.iter().filter(|(_, is_read)| is_read.take()) {
            step.tally.add_checks(format!("{FLAG}{flag}"), 1);
        }
        if let Some(guest) = guest {
            if let Some(digest) = guest.digest {
                step.log.record_digest(step.at_us, node, digest, &guest.lines);
            }
            for annotation in guest.annotations {
                step.log.annotate(step.at_us, || annotation);
            }
            for (assertion, is_reached) in guest.assertions {
                outcomes::count_assertion(&assertion, is_reached, step.tally);
            }
            for gap in guest.gaps {
                step.tally.add_checks(format!("{}{gap}", escapes::NOT_CHECKED), 1);
            }
        }
        for text in notes {
            step.log.annotate(step.at_us, || Annotation::Note { node, text });
        }

        // With hooks, each hash map that `status` creates changes the order of later ones, so every run must call it.
        if (step.log.keeps_text() || checks.has_hooks)
            && !host.link.volume.has_struck()
            && let Some(text) = host.process().and_then(status_of)
            && self.statuses.insert(node, text.clone()).as_ref() != Some(&text)
        {
            step.log.annotate(step.at_us, || Annotation::Status { node, text });
        }

        escapes::check(node, &escapes, checks.allows_real_io, step.tally)?;
        if let Some(violation) = violation {
            return Err(violation);
        }
        check_replies(step, node, &conflicts)?;

        self.steps += 1;
        if self.steps > checks.max_steps && !is_within_step_rate(self.steps, step) {
            let message = format!(
                "the run exceeded {} steps; look for a storm of messages or timers, or raise `{}`",
                checks.max_steps,
                checks.option("max_steps", "budget.steps")
            );
            return Err(Violation::new(STEP_LIMIT, message));
        }

        if !(checks.always.is_empty() && checks.sometimes.is_empty()) {
            let nodes = running_nodes(hosts, step.at_us, |_| true);
            checks.check_invariants(&nodes, node)?;
            let conditions = checks.sometimes.iter().map(|(name, holds)| (*name, holds(&nodes)));
            run_check(node, || assertions.extend(conditions))?;

            for (name, _) in &checks.always {
                step.tally.add_checks(*name, 1);
            }
        }

        for (name, is_true) in assertions {
            step.tally.add_checks(format!("{SOMETIMES}{name}"), 1);
            step.tally.add_many(Topic::Event, name, u64::from(is_true));
        }
        Ok(())
    }
}

/// Returns whether the limit on steps applies to each period of a run, and the run is within it.
fn is_within_step_rate(steps: u64, step: &StepContext<'_, Adapter>) -> bool {
    let checks = &step.setup.checks;
    let period_us = checks.run_settings().step_limit_period_us;
    period_us.is_some_and(|period| steps <= checks.max_steps.saturating_mul(step.at_us / period))
}

/// Returns a node's status. Only a story asks for it, so a panic must not change the verdict.
pub(super) fn status_of(process: &dyn ProcessView) -> Option<String> {
    run_callback(|| process.status()).unwrap_or_else(|_| Some("`status` panicked".into()))
}

fn check_replies(
    step: &mut StepContext<'_, Adapter>,
    node: u32,
    conflicts: &[RequestId],
) -> Result<(), Violation> {
    let Some(request) = conflicts.first() else { return Ok(()) };
    step.tally.add_many(Topic::Event, CONFLICTING_REPLY, conflicts.len() as u64);
    if step.setup.checks.consistent_replies {
        let message = format!("n{node} gave operation {request} a second, different reply");
        return Err(Violation::new(CONFLICTING_REPLY, message));
    }
    Ok(())
}

//! Fair schedules, which decide whether a state can recover: every message is delivered, and timers fire on time.
//!
//! An exploration has a budget of timers, so its last states need not have converged. Each state is therefore continued by one
//! such schedule, as in MaceMC (Killian et al., "Life, Death, and the Critical Transition", 2007).

use sim_engine::{
    check::violation::Violation,
    platform::topology::NodeId,
    run::{LIVENESS, operator::HasOperator as _},
};

use super::{
    state::{Answer, Event, NodeSet},
    transition::Transition,
};
use crate::{
    node::{
        adapter::Adapter,
        boxed_spec::BoxedRequest,
        checks::{STABLE_PERIOD, micros},
        process::ProcessInput,
    },
    verdict::{
        auditor::not_quiet,
        requests::{always_changes, final_reads, final_writes},
    },
};

/// The time that a message or an fsync takes, and that a client waits for an answer, in microseconds.
const HOP_US: u64 = 1_000;
pub(super) const CLIENT_TIMEOUT_US: u64 = 500_000;
/// The maximum number of steps of one schedule.
const MAX_STEPS: u64 = 20_000;
/// The property that an exploration violates if a limit cuts it short.
pub(super) const INCOMPLETE: &str = "incomplete exploration";
/// The unique values that final writes leave to the model's own requests.
pub(super) const USED_VALUES: u32 = 100;

/// A fair schedule of the nodes outside `down`.
struct Schedule<'a, 'b> {
    transition: &'a mut Transition<'b>,
    down: NodeSet,
    last_message_us: u64,
}

/// A timer that is set.
struct PendingTimer {
    due_us: u64,
    node: NodeId,
    tag: u64,
}

/// Checks that the nodes outside `down` reach the goals and, if any are down, serve.
pub(super) fn settle(transition: &mut Transition<'_>, down: NodeSet) -> Result<(), Violation> {
    transition.fair_steps = Some(0);
    let space = transition.space;
    let checks = &space.checks;
    let mut schedule = Schedule { transition, down, last_message_us: 0 };

    if let Some(limit_us) = checks.convergence_us() {
        schedule.converge(limit_us)?;
    }

    let needs_service = !down.is_empty() && checks.is_audited();
    let Some(limit) = checks.liveness_limit.filter(|_| needs_service) else { return Ok(()) };

    // In a replay, the simulation sends the final requests itself.
    schedule.transition.script = None;
    let read = final_reads(checks.spec(), 0, USED_VALUES.into(), &[]).into_iter().next();
    let write = final_writes(checks.spec(), 0, USED_VALUES.into(), &[]).into_iter().find(|write| {
        always_changes(checks.spec(), write, space.requests.iter().map(|it| &it.request))
    });
    for request in read.into_iter().chain(write) {
        schedule.serve(&request, micros(limit))?;
    }
    Ok(())
}

impl Schedule<'_, '_> {
    fn nodes(&self) -> impl Iterator<Item = NodeId> + Clone + use<> {
        let down = self.down;
        (1..=self.transition.space.nodes).filter(move |node| !down.contains(*node))
    }

    /// Returns the timers of the nodes that are up.
    fn timers(&self) -> impl Iterator<Item = PendingTimer> {
        self.nodes().flat_map(|node| {
            let timers = &self.transition.state.machines[node as usize - 1].timers;
            timers.iter().map(move |(&tag, &due_us)| PendingTimer { due_us, node, tag })
        })
    }

    /// Returns whether the schedule has reached `deadline_us`, or its limit of steps.
    fn has_expired(&self, deadline_us: u64) -> bool {
        self.transition.now_us >= deadline_us || self.transition.fair_steps >= Some(MAX_STEPS)
    }

    fn is_idle(&self) -> bool {
        let state = &self.transition.state;
        state.network.is_empty() && state.unsynced().all(|node| self.down.contains(node))
    }

    /// Advances by one hop or, if the cluster is idle, to the next timer or to `until_us`.
    fn advance(&mut self, until_us: u64) -> Result<(), Violation> {
        let down = self.down;
        self.transition
            .state
            .network
            .retain(|sent| !down.contains(sent.from) && !down.contains(sent.to));

        self.transition.now_us += HOP_US;
        if self.is_idle() {
            let next_us = self.timers().map(|timer| timer.due_us).fold(until_us, u64::min);
            self.transition.now_us = self.transition.now_us.max(next_us);
        }

        // The events are listed before any runs, so what they send waits for the next hop. Each delivery removes the
        // first message, and new ones go to the back.
        let state = &self.transition.state;
        let now_us = self.transition.now_us;
        let mut events = vec![Event::Deliver(0); state.network.len().min(MAX_STEPS as usize)];
        events.extend(state.unsynced().filter(|node| !down.contains(*node)).map(Event::Sync));
        events.extend(
            self.timers()
                .filter(|timer| timer.due_us <= now_us)
                .map(|timer| Event::Fire(timer.node, timer.tag)),
        );

        for event in events {
            self.transition.handle(event)?;
        }
        if !self.transition.state.network.is_empty() {
            self.last_message_us = now_us;
        }
        Ok(())
    }

    /// Advances until the goals have held for some time and, if the test requires it, the network has gone quiet.
    fn converge(&mut self, limit_us: u64) -> Result<(), Violation> {
        let checks = &self.transition.space.checks;
        // Nodes may rightly keep sending to a peer that is down.
        let quiet_period = checks.quiet_period.filter(|_| self.down.is_empty()).unwrap_or_default();

        let mut stable_at = None;
        let mut unmet = String::new();
        loop {
            let now_us = self.transition.now_us;
            let nodes: Vec<_> = self.nodes().map(|id| self.transition.state.running(id)).collect();

            let mut until_us = limit_us;
            if let Some(goal) = checks.unmet_goal(&nodes) {
                stable_at = None;
                unmet = goal;
            } else {
                // The goals must outlast the timers that are set, and a few hops of their messages.
                let last_timer_us =
                    || self.timers().map(|timer| timer.due_us).fold(now_us, u64::max);
                let stable_us = *stable_at.get_or_insert_with(|| {
                    (last_timer_us() + 8 * HOP_US).min(now_us + micros(STABLE_PERIOD))
                });
                until_us = stable_us.max(self.last_message_us + micros(quiet_period));

                if now_us >= until_us {
                    return Ok(());
                } else if self.has_expired(u64::MAX) && self.last_message_us < now_us / 2 {
                    // The nodes have long been silent, so it is the limit of steps that is at fault, and not the
                    // system.
                    let message = format!(
                        "a fair schedule took {MAX_STEPS} steps without a verdict; shorten the period of `goes_quiet`, or lengthen the timers"
                    );
                    return Err(Violation::new(INCOMPLETE, message));
                } else if now_us >= stable_us {
                    unmet = not_quiet(quiet_period);
                }
            }

            if self.has_expired(limit_us) {
                let message = format!("after a fair schedule without faults, {unmet}");
                return Err(Violation::new(Adapter::CONVERGENCE, message));
            }
            self.advance(until_us)?;
        }
    }

    /// Sends a request to the nodes in turn, until it succeeds.
    fn serve(&mut self, request: &BoxedRequest, limit_us: u64) -> Result<(), Violation> {
        let deadline_us = self.transition.now_us + limit_us;
        let last = self.nodes().last();
        for node in self.nodes().cycle() {
            let id = self.transition.state.answers.len();
            let timeout_us = self.transition.now_us + CLIENT_TIMEOUT_US;
            self.transition.state.answers.push(None);
            self.transition.step(node, ProcessInput::Request(id as u64, request.clone()))?;

            loop {
                match self.transition.state.answers[id] {
                    Some(Answer { reply: Some(_), .. }) => return Ok(()),
                    // The client pauses only after every node has rejected it.
                    Some(Answer { reply: None, .. }) if Some(node) != last => break,
                    _ if self.has_expired(timeout_us) => break,
                    _ => self.advance(timeout_us)?,
                }
            }

            if self.has_expired(deadline_us) {
                break;
            }
        }
        Err(Violation::new(LIVENESS, format!("no node served {request:?} while another was down")))
    }
}

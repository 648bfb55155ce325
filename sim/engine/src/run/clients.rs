//! Simulated clients. Each runs its operations sequentially, unless the plan pipelines them.

use std::collections::VecDeque;

use super::{OutcomeCount, Phase, Run};
pub use crate::record::history::AUDITOR;
use crate::{
    check::violation::Violation,
    events::log::{Event, StoryEvent},
    input::scenario::Action as _,
    interface::system::RecordedOperationOf,
    record::history::{Outcome, RecordedOperation, TIMEOUT},
    run::{operator::Operator as _, property::HasProperties},
    util::sort,
    world::{INVARIANT, MISUSE, Wake, invariant::Invariant as _},
};

/// The reason for an unknown outcome when the client times out.
pub const NO_ANSWER: &str = "no answer";

/// The time for which a paced client waits after a request that fails at once, in microseconds.
const BACKOFF_US: u64 = 200_000;

impl<S: HasProperties> Run<'_, S> {
    /// Schedules a client's next operation, if it has one left.
    pub(super) fn schedule(&mut self, client: usize) {
        let Some(&index) = self.clients.get(client).and_then(VecDeque::front) else { return };
        let now = self.world.at();
        let at = if self.is_paced {
            self.due_us(index).max(now + self.backoff_us(client))
        } else {
            now + self.scenario.operations[index].after_us
        };
        self.world.wake(at, Wake::Client(client));
    }

    /// Returns the time at which an operation of a paced plan is due.
    fn due_us(&self, index: usize) -> u64 {
        if index < self.advanced_until { 0 } else { self.scenario.operations[index].after_us }
    }

    /// Makes the next requests of a paced plan due at once. Each still waits for its client's previous one.
    pub(super) fn advance_requests(&mut self) {
        let count = std::mem::take(&mut self.world.sites.wanted_requests) as usize;
        let mut unsent: Vec<_> = self.clients.iter().flatten().copied().collect();
        sort::ascending(&mut unsent);
        let Some(last) = unsent.iter().take(count).next_back().filter(|_| self.is_paced) else {
            return;
        };

        self.advanced_until = self.advanced_until.max(last + 1);
        for client in 0..self.clients.len() {
            if self.is_ready_to_send(client) {
                self.world.wake(self.world.at() + 1, Wake::Client(client));
            }
        }
    }

    /// Returns whether a client of a paced plan is idle, and has an operation that is due.
    fn is_ready_to_send(&self, client: usize) -> bool {
        let is_own = |index: &usize| self.history[*index].client as usize == client;
        let is_due = |index: &usize| self.due_us(*index) <= self.world.at();
        self.clients[client].front().is_some_and(is_due) && !self.pending.iter().any(is_own)
    }

    /// A paced client that is behind would otherwise spend all its overdue requests on a node that is down.
    fn backoff_us(&self, client: usize) -> u64 {
        let last = self.history.last().filter(|op| op.client as usize == client);
        let is_refused = last
            .is_some_and(|op| op.invoked_us == self.world.at() && op.outcome.answer().is_none());
        if is_refused { BACKOFF_US } else { 0 }
    }

    /// Invokes a client's next operation. Operations that are not due before the faults heal never start.
    pub(super) fn invoke_next(&mut self, client: usize) {
        if self.phase != Phase::Load {
            return;
        }
        if let Some(held) = &mut self.control.held_clients {
            return held.push(client);
        }

        // An operation that has been advanced leaves its first wake-up behind.
        if self.advanced_until > 0 && !self.is_ready_to_send(client) {
            return;
        }

        // A fault may send the request to another node than the scenario's.
        let Some(index) = self.clients[client].pop_front() else { return };
        let operation = &self.scenario.operations[index];
        let hot_spot = self.world.hot_spots.last().copied();
        let node = self.diverted[client].take().or(hot_spot).unwrap_or(operation.node);
        self.invoke(operation.client, node, operation.action.clone());
    }

    /// Adds an operation to the history, and delivers its request at once. Its index in the history is its ticket.
    pub fn invoke(&mut self, client: u32, node: u32, action: S::Action) {
        let index = self.history.len();
        let at = self.world.at();
        self.world.record(&Event::Invoked(index, client, node, &action));
        self.logical_time += 1;
        self.operator.asked(&mut self.world, node, &action);

        // Only a running node gets a request. The auditor has no session.
        self.world.refresh_clocks(node);
        let ask = self.world.hosts.node(node).map(|running| {
            let session = self.sessions.get_mut(client as usize);
            S::ask(session, index as u64, &action, running, &mut self.world.tally)
        });

        self.history.push(RecordedOperation {
            client,
            node,
            action,
            invoked: self.logical_time,
            invoked_us: at,
            returned: None,
            returned_us: None,
            outcome: Outcome::Unknown("not answered yet"),
        });
        self.pending.push(index);
        self.answered.push(false);
        self.incarnations.push(self.world.hosts.get(node).map_or(0, |host| host.starts));

        // A node that is down never sees the request, so that failure is definite.
        let Some(ask) = ask else { return self.end(index, Outcome::Failed("node down")) };
        self.world.ask(node, index as u64, ask);

        if !self.control.has_own_clients {
            let pipeline_us = self.pipeline_after_us.filter(|_| client != AUDITOR);
            let special_us = self.control.timeout_us.or(pipeline_us);
            let timeout_us = special_us.unwrap_or_else(|| S::patience_us(&self.scenario.cluster));
            self.world.wake(at + timeout_us, Wake::GiveUp(index));
        }
    }

    /// Passes the nodes' replies to their clients.
    pub(super) fn handle_replies(&mut self) {
        let mut answers = std::mem::take(&mut self.world.answers);
        for (ticket, reply) in answers.drain(..) {
            let Some(index) =
                usize::try_from(ticket).ok().filter(|index| *index < self.history.len())
            else {
                let message =
                    format!("a node replied to ticket {ticket}, which no client has sent");
                return self.fail(Violation::new(MISUSE, message));
            };

            // A reply is late if its operation has already ended, for example by a timeout.
            let is_late = !self.pending.contains(&index);
            if !is_late {
                self.world.record(&Event::Answered(index, &reply));
            }
            let op = &self.history[index];
            if std::mem::replace(&mut self.answered[index], true) && S::ANSWERS_ONCE {
                let message = format!("operation {index} was answered twice");
                self.world.look(|_, _| Err(Violation::new(INVARIANT, message)));
            }

            // The history keeps what the client saw, so a late reply does not change it.
            let session = self.sessions.get(op.client as usize);
            let node = self.world.hosts.node(op.node);
            let outcome = S::outcome(session, op, reply, node);
            if !is_late && let Outcome::Ok(answer) = &outcome {
                self.world.look(|checker, context| checker.answered(context, op, answer));
            }
            if is_late {
                S::came_too_late(&outcome, &mut self.world.tally)
            } else {
                self.end(index, outcome)
            }
        }

        // Reuse the buffer, unless the auditor's next request has already put a reply in the new one.
        if self.world.answers.is_empty() {
            self.world.answers = answers;
        }
    }

    /// Handles the timeout of an operation, unless that has ended. Its outcome is unknown: it may yet take effect.
    pub(super) fn time_out(&mut self, index: usize) {
        if !self.pending.contains(&index) {
            return;
        }

        let client = self.history[index].client;
        if self.pipeline_after_us.is_some() && client != AUDITOR && self.pipelined.insert(index) {
            // A pipelining client moves on, but keeps listening until one timeout after the scenario heals.
            self.schedule(client as usize);
            let deadline =
                self.scenario.heal_at_ms * 1_000 + S::patience_us(&self.scenario.cluster);
            self.world.wake(deadline.max(self.world.at()), Wake::GiveUp(index));
        } else {
            self.end(index, Outcome::Unknown(NO_ANSWER));
        }
    }

    /// Returns a violation if a node never replied to an operation, even late, although it has not stopped since.
    pub(super) fn never_answered(&self) -> Option<Violation> {
        if !S::ANSWERS_ONCE || !self.scenario.script.is_empty() {
            return None;
        }

        let is_match = |(index, op): &(usize, &RecordedOperationOf<S>)| {
            let host = self.world.hosts.get(op.node);
            matches!(op.outcome, Outcome::Unknown(NO_ANSWER))
                && op.client != AUDITOR
                && !self.answered[*index]
                && host.is_some_and(|host| {
                    host.node.is_some() && host.starts == self.incarnations[*index]
                })
        };

        let (index, op) = self.history.iter().enumerate().find(is_match)?;
        let message = format!("n{} never replied to operation {index}", op.node);
        Some(Violation::new(INVARIANT, message))
    }

    /// Completes an operation, and schedules its client's next one.
    pub fn end(&mut self, index: usize, outcome: Outcome<S::Answer>) {
        let at = self.world.at();
        if let Outcome::Failed(reason) | Outcome::Unknown(reason) = &outcome {
            self.world.record(&Event::Unanswered(index, reason));
        }
        self.world.log.tell(at, || StoryEvent::Ended(index));

        self.pending.retain(|waiting| *waiting != index);
        self.logical_time += 1;
        let op = &mut self.history[index];
        op.returned = Some(self.logical_time);
        op.returned_us = Some(at);
        op.outcome = outcome;

        let (action, outcome) = match op.outcome {
            Outcome::Ok(_) => (op.action.name(), "ok"),
            Outcome::Unknown(TIMEOUT) => (op.action.name(), TIMEOUT),
            Outcome::Failed(reason) | Outcome::Unknown(reason) => ("", reason),
        };
        count_outcome(&mut self.outcome_counts, action, outcome);

        if let Some(session) = self.sessions.get_mut(op.client as usize) {
            S::ended(session, index as u64, op);
        }
        match op.client {
            AUDITOR => self.on_audit_result(index),
            // The client of a pipelined operation has already moved on.
            _ if self.pipelined.remove(&index) => {}
            client => self.schedule(client as usize),
        }
    }
}

fn count_outcome(counts: &mut Vec<OutcomeCount>, action: &'static str, outcome: &'static str) {
    // Compare names by address. The tally merges equal names later.
    let is_match = |other: &OutcomeCount| {
        std::ptr::eq(other.action, action) && std::ptr::eq(other.outcome, outcome)
    };
    match counts.iter_mut().find(|other| is_match(other)) {
        Some(found) => found.count += 1,
        None => counts.push(OutcomeCount { action, outcome, count: 1 }),
    }
}

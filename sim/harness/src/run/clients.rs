//! Simulated clients. Each runs its operations sequentially, unless the plan pipelines them.

use super::{Phase, Run};
pub use crate::record::history::AUDITOR;
use crate::{
    check::violation::Violation,
    events::log::{Event, StoryEvent},
    input::scenario::Action as _,
    interface::system::RecordedOperationOf,
    record::history::{Outcome, RecordedOperation, TIMEOUT},
    run::{operator::Operator as _, property::HasProperties},
    world::{INVARIANT, MISUSE, Wake, invariant::Invariant as _},
};

/// The reason for an unknown outcome when the client times out.
const NO_ANSWER: &str = "no answer";

impl<S: HasProperties> Run<'_, S> {
    pub(super) fn schedule(&mut self, client: usize) {
        let next = self.clients.get(client).and_then(|remaining| remaining.front());
        if let Some(operation) = next.map(|index| &self.scenario.operations[*index]) {
            self.world.wake(self.world.at() + operation.after_us, Wake::Client(client));
        }
    }

    pub(super) fn invoke_next(&mut self, client: usize) {
        if self.phase != Phase::Load {
            return;
        }
        if let Some(held) = &mut self.control.held_clients {
            return held.push(client);
        }
        if let Some(index) = self.clients[client].pop_front() {
            let operation = &self.scenario.operations[index];
            let hot_spot = self.world.hot_spots.last().copied();
            let node = self.diverted[client].take().or(hot_spot).unwrap_or(operation.node);
            self.invoke(operation.client, node, operation.action.clone());
        }
    }

    pub(super) fn invoke(&mut self, client: u32, node: u32, action: S::Action) {
        let index = self.history.len();
        let at = self.world.at();
        self.world.record(&Event::Invoked(index, client, node, &action));
        self.logical_time += 1;
        self.operator.asked(&mut self.world, node, &action);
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
        match ask {
            Some(ask) if self.control.has_own_clients => self.world.ask(node, index as u64, ask),
            Some(ask) => {
                self.world.ask(node, index as u64, ask);
                let pipeline_us = self.pipeline_after_us.filter(|_| client != AUDITOR);
                let timeout_us =
                    pipeline_us.unwrap_or_else(|| S::patience_us(&self.scenario.cluster));
                self.world.wake(at + timeout_us, Wake::GiveUp(index));
            }
            None => self.end(index, Outcome::Failed("node down")),
        }
    }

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
            let is_late = !self.pending.contains(&index);
            if !is_late {
                self.world.record(&Event::Answered(index, &reply));
            }
            let op = &self.history[index];
            if std::mem::replace(&mut self.answered[index], true) && S::ANSWERS_ONCE {
                let message = format!("operation {index} was answered twice");
                self.world.look(|_, _| Err(Violation::new(INVARIANT, message)));
            }
            let session = self.sessions.get(op.client as usize);
            let node = self.world.hosts.node(op.node);
            let outcome = S::outcome(session, op, reply, node);
            if let (Outcome::Ok(answer), false) = (&outcome, is_late) {
                self.world.look(|watch, scene| watch.answered(scene, op, answer));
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

    pub(super) fn time_out(&mut self, index: usize) {
        if !self.pending.contains(&index) {
            return;
        }
        let client = self.history[index].client;
        if self.pipeline_after_us.is_some() && client != AUDITOR && self.pipelined.insert(index) {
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
    pub(super) fn end(&mut self, index: usize, outcome: Outcome<S::Answer>) {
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
        let ended = match op.outcome {
            Outcome::Ok(_) => (op.action.name(), "ok"),
            Outcome::Unknown(TIMEOUT) => (op.action.name(), TIMEOUT),
            Outcome::Failed(reason) | Outcome::Unknown(reason) => ("", reason),
        };
        // Compare names by address. The tally merges equal names later.
        let is_match =
            |other: &(&str, &str)| std::ptr::eq(other.0, ended.0) && std::ptr::eq(other.1, ended.1);
        match self.outcome_counts.iter_mut().find(|(other, _)| is_match(other)) {
            Some((_, count)) => *count += 1,
            None => self.outcome_counts.push((ended, 1)),
        }
        if let Some(session) = self.sessions.get_mut(op.client as usize) {
            S::ended(session, index as u64, op);
        }
        match op.client {
            AUDITOR => self.on_audit_result(index),
            _ if self.pipelined.remove(&index) => {}
            client => self.schedule(client as usize),
        }
    }
}

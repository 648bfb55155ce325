//! Simulated clients. Each runs its operations sequentially.

use super::{Phase, Run};
use crate::{
    check::{property::Judged, violation::Violation, watch::Watch as _},
    operator::Operator as _,
    record::{
        history::{Done, Outcome, TIMEOUT},
        log::{Event, Happened},
    },
    scenario::Action as _,
    system::DoneOf,
    world::{INVARIANT, Wake},
};

/// The client number of the auditor, which sends the final requests after convergence.
pub const AUDITOR: u32 = u32::MAX;
/// The reason for an unknown outcome when the client times out.
const NO_ANSWER: &str = "no answer";

impl<S: Judged> Run<'_, S> {
    pub(super) fn schedule(&mut self, client: usize) {
        let next = self.clients.get(client).and_then(|left| left.front());
        if let Some(operation) = next.map(|place| &self.scenario.operations[*place]) {
            self.world.wake(self.world.at() + operation.after_us, Wake::Client(client));
        }
    }

    pub(super) fn go_on(&mut self, client: usize) {
        if self.phase != Phase::Load {
            return;
        }
        if let Some(place) = self.clients[client].pop_front() {
            let operation = &self.scenario.operations[place];
            let node = self.diverted[client].take().unwrap_or(operation.node);
            self.invoke(operation.client, node, operation.action.clone());
        }
    }

    pub(super) fn invoke(&mut self, client: u32, node: u32, action: S::Action) {
        let place = self.history.len();
        let at = self.world.at();
        self.world.record(&Event::Invoked(place, client, node, &action));
        self.moment += 1;
        self.operator.asked(&mut self.world, node, &action);
        self.world.look_at_clocks(node);
        let ask = self.world.hosts.node(node).map(|runs| {
            let memory = self.memories.get_mut(client as usize);
            S::ask(memory, place as u64, &action, runs, &mut self.world.tally)
        });
        self.history.push(Done {
            client,
            node,
            action,
            invoked: self.moment,
            invoked_us: at,
            returned: None,
            returned_us: None,
            outcome: Outcome::Unknown("not answered yet"),
        });
        self.waiting.push(place);
        self.answered.push(false);
        self.starts.push(self.world.hosts.get(node).map_or(0, |host| host.starts));
        match ask {
            Some(ask) => {
                self.world.ask(node, place as u64, ask);
                let patience = S::patience_us(&self.scenario.cluster);
                self.world.wake(at + patience, Wake::GiveUp(place));
            }
            None => self.end(place, Outcome::Failed("node down")),
        }
    }

    pub(super) fn take_answers(&mut self) {
        let mut answers = std::mem::take(&mut self.world.answers);
        for (ticket, reply) in answers.drain(..) {
            let place = usize::try_from(ticket).expect("a ticket is a history index");
            let is_late = !self.waiting.contains(&place);
            if !is_late {
                self.world.record(&Event::Answered(place, &reply));
            }
            let done = &self.history[place];
            if std::mem::replace(&mut self.answered[place], true) && S::ANSWERS_ONCE {
                let what = format!("operation {place} was answered twice");
                self.world.look(|_, _| Err(Violation::new(INVARIANT, what)));
            }
            let (memory, node) =
                (self.memories.get(done.client as usize), self.world.hosts.node(done.node));
            let outcome = S::outcome(memory, done, reply, node);
            if let (Outcome::Ok(answer), false) = (&outcome, is_late) {
                self.world.look(|watch, scene| watch.answered(scene, done, answer));
            }
            match is_late {
                true => S::came_too_late(&outcome, &mut self.world.tally),
                false => self.end(place, outcome),
            }
        }
        // Reuse the buffer, unless the auditor's next request has already put a reply in the new one.
        if self.world.answers.is_empty() {
            self.world.answers = answers;
        }
    }

    pub(super) fn give_up(&mut self, place: usize) {
        if self.waiting.contains(&place) {
            self.end(place, Outcome::Unknown(NO_ANSWER));
        }
    }

    /// Returns a violation if a node never replied to an operation, even late, although it has not stopped since.
    pub(super) fn never_answered(&self) -> Option<Violation> {
        if !S::ANSWERS_ONCE || !self.scenario.script.is_empty() {
            return None;
        }
        let is_it = |(place, done): &(usize, &DoneOf<S>)| {
            let host = self.world.hosts.get(done.node);
            matches!(done.outcome, Outcome::Unknown(NO_ANSWER))
                && done.client != AUDITOR
                && !self.answered[*place]
                && host.is_some_and(|of| of.node.is_some() && of.starts == self.starts[*place])
        };
        let (place, done) = self.history.iter().enumerate().find(is_it)?;
        let what = format!("n{} never replied to operation {place}", done.node);
        Some(Violation::new(INVARIANT, what))
    }

    /// Completes an operation, and schedules its client's next one.
    pub(super) fn end(&mut self, place: usize, outcome: Outcome<S::Answer>) {
        let at = self.world.at();
        if let Outcome::Failed(why) | Outcome::Unknown(why) = &outcome {
            self.world.record(&Event::Unanswered(place, why));
        }
        self.world.log.tell(at, || Happened::Ended(place));
        self.waiting.retain(|waiting| *waiting != place);
        self.moment += 1;
        let done = &mut self.history[place];
        done.returned = Some(self.moment);
        done.returned_us = Some(at);
        done.outcome = outcome;
        let ended = match done.outcome {
            Outcome::Ok(_) => (done.action.name(), "ok"),
            Outcome::Unknown(TIMEOUT) => (done.action.name(), TIMEOUT),
            Outcome::Failed(why) | Outcome::Unknown(why) => ("", why),
        };
        // Compare names by address. The tally merges equal names later.
        let is_it = |of: &(&str, &str)| std::ptr::eq(of.0, ended.0) && std::ptr::eq(of.1, ended.1);
        match self.ended.iter_mut().find(|(of, _)| is_it(of)) {
            Some((_, count)) => *count += 1,
            None => self.ended.push((ended, 1)),
        }
        if let Some(memory) = self.memories.get_mut(done.client as usize) {
            S::ended(memory, place as u64, done);
        }
        match done.client {
            AUDITOR => self.audited(place),
            client => self.schedule(client as usize),
        }
    }
}

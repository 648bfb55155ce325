//! The items that follow a run's last event.

use super::{Builder, EventPosition};
use crate::story::{
    narrator::{HasNarrator, Narrator as _},
    timeline::item::{Item, Kind, Relevance, State},
};

impl<S: HasNarrator> Builder<'_, S> {
    pub(super) fn finish(mut self) -> Vec<Item> {
        // Adding the violation makes it the current event, which the dimming relies on.
        self.add_violation();
        self.dim_surplus_lines();
        self.items
    }

    /// Adds the messages that are still in flight when the run ends, each at the event that sent it.
    pub(super) fn add_undelivered(&mut self) {
        let end = self.now;
        let pending = self.flights.iter().filter(|(_, flight)| flight.copies.is_empty());
        let pending: Vec<_> = pending.map(|(id, flight)| (*id, flight.sent.clone())).collect();

        for (id, sent) in pending {
            self.now = EventPosition { order: sent.order, at: sent.at };
            self.deliver(id, State::Unknown, "still in flight when the run ends");
        }
        self.now = end;
    }

    /// Adds the violation after the last of its operations, or else at the end of the run.
    fn add_violation(&mut self) {
        let Some(violation) = &self.verdict.violation else { return };

        let marked = violation.operations.iter().filter_map(|index| self.operations.get(index));

        // A node that reports a violation in place of its reply ends the run, and leaves that operation without an end.
        let has_end = marked.clone().any(|item| self.items[*item].end.is_some());
        let points = marked.filter(|_| has_end).map(|item| self.items[*item].last_point());
        let last = points.map(|point| EventPosition { order: point.order, at: point.at }).max();
        let last = last.filter(|_| !self.narrator.is_about_the_end(violation.property));
        self.now = last.unwrap_or(self.now);

        let label = S::property_label(violation.property);
        let key = violation.key.as_deref().unwrap_or_default();
        let text = format!("FAILED {label}: {}", self.narrator.named(key, &violation.what));
        let item = self.begin(Kind::Violation, &[], &label, &text);
        self.items[item].relevance = Relevance::Marked;
    }

    /// Dims the lines of each label that the narrator limits, except the last ones before the violation.
    fn dim_surplus_lines(&mut self) {
        for (label, lines) in &self.system_lines {
            let Some(limit) = self.narrator.max_lines(label) else { continue };
            let end = lines.partition_point(|item| self.items[*item].start.order <= self.now.order);
            for item in lines[..end.saturating_sub(limit)].iter().chain(&lines[end..]) {
                self.items[*item].relevance = Relevance::Unrelated;
            }
        }
    }
}

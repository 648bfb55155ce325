//! The command meter of a session, which feeds the command statistics once per turn.
//!
//! A command's latency runs from the start of the turn that parses it to the end of the turn that encodes its reply, so a
//! pipeline costs two clock readings.

use std::{collections::VecDeque, ops::Range, time::Instant};

use super::commands::{CommandLabel, CommandTable, Outcome};

/// Measures the commands of one connection.
#[derive(Debug, Default)]
pub struct CommandMeter {
    /// The commands of this turn that completed at once, with their counts.
    completed: Vec<(CommandLabel, Outcome, u32)>,
    waiting: VecDeque<WaitingCommand>,
}

/// A command in the pipeline. It owns the entries from `number` up to the next command's.
#[derive(Debug)]
struct WaitingCommand {
    number: u64,
    label: CommandLabel,
    outcome: Outcome,
    /// `None` during the turn that parsed it.
    start: Option<Instant>,
}

impl CommandMeter {
    /// Counts commands that completed at once.
    #[inline]
    pub fn complete(&mut self, label: CommandLabel, outcome: Outcome, count: u32) {
        match self.completed.iter_mut().find(|entry| (entry.0, entry.1) == (label, outcome)) {
            Some(entry) => entry.2 += count,
            None if count > 0 => self.completed.push((label, outcome, count)),
            None => {}
        }
    }

    /// Records that a command entered the pipeline under this number.
    pub fn wait(&mut self, label: CommandLabel, number: u64) {
        self.waiting.push_back(WaitingCommand { number, label, outcome: Outcome::Ok, start: None });
    }

    /// Records that a pipeline entry replied with an error.
    pub fn fail(&mut self, number: u64, outcome: Outcome) {
        let next = self.waiting.partition_point(|command| command.number <= number);
        if let Some(index) = next.checked_sub(1) {
            self.waiting[index].outcome = outcome;
        }
    }

    /// Ends a turn, after which the pipeline holds the entries in `pending`.
    pub fn end_turn(
        &mut self,
        turn: Range<Instant>,
        pending: Range<u64>,
        table: &mut CommandTable,
    ) {
        let mut record = |label, outcome, start: Instant, count| {
            table.latencies.entry((label, outcome)).or_default().record(turn.end - start, count);
        };
        for (label, outcome, count) in self.completed.drain(..) {
            record(label, outcome, turn.start, count);
        }
        let is_complete = |waiting: &VecDeque<WaitingCommand>| {
            waiting.get(1).map_or(pending.end, |next| next.number) <= pending.start
        };
        while is_complete(&self.waiting)
            && let Some(command) = self.waiting.pop_front()
        {
            record(command.label, command.outcome, command.start.unwrap_or(turn.start), 1);
        }
        let parsed = self.waiting.iter_mut().rev().take_while(|command| command.start.is_none());
        parsed.for_each(|command| command.start = Some(turn.start));
    }

    /// Shrinks the queue to `capacity`.
    pub fn shrink(&mut self, capacity: usize) {
        self.waiting.shrink_to(capacity);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// FLUSHALL lists keys in one entry, and deletes them in the next.
    #[test]
    fn command_takes_the_outcome_and_the_time_of_its_last_entry() {
        let (mut meter, mut table) = (CommandMeter::default(), CommandTable::default());
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let flush = CommandLabel { name: "flushall", level: None };
        meter.wait(flush, 4);
        meter.end_turn(at(0)..at(1), 4..5, &mut table);
        meter.end_turn(at(5)..at(6), 5..6, &mut table);
        assert!(table.latencies.is_empty());
        meter.fail(5, Outcome::Partial);
        meter.complete(CommandLabel::UNKNOWN, Outcome::Err, 2);
        meter.end_turn(at(8)..at(9), 6..6, &mut table);
        let found: Vec<_> = table
            .latencies
            .iter()
            .map(|(series, of)| (*series, of.count, of.sum.as_millis()))
            .collect();
        assert_eq!(
            found,
            [((flush, Outcome::Partial), 1, 9), ((CommandLabel::UNKNOWN, Outcome::Err), 2, 2)]
        );
    }
}

//! Deadlines: fails the commands that exceed the connection's time limit (CLIENT DEADLINE).
//!
//! A command is identified by the sequence number of its `first` request.

use std::time::{Duration, Instant};

use super::Pipeline;
use crate::core::env::Failure;

impl Pipeline {
    /// Gives a command a deadline, `limit` from now.
    pub(super) fn add_deadline(&mut self, first: u32, limit: Duration) {
        // It is the latest one, unless the client has lowered its limit.
        let due = Instant::now() + limit;
        let later = self.due.iter().rev().take_while(|(_, other)| *other > due).count();
        self.due.insert(self.due.len() - later, (first, due));
    }

    /// Removes a command's deadline. Returns whether it had one.
    #[inline]
    pub(super) fn remove_deadline(&mut self, first: u32) -> bool {
        let Some(index) = self.due.iter().position(|(command, _)| *command == first) else {
            return false;
        };
        self.due.remove(index);
        true
    }

    /// Returns the earliest command deadline.
    pub fn due(&self) -> Option<Instant> {
        self.due.front().map(|(_, due)| *due)
    }

    /// Fails incomplete commands whose deadline has passed. Returns their requests as `(first sequence number, count)`
    /// ranges.
    pub fn expire_overdue(&mut self) -> Vec<(u32, u32)> {
        let mut ranges: Vec<(u32, u32)> = Vec::new();
        while let Some((first, _)) = self.due.pop_front_if(|(_, due)| *due <= Instant::now()) {
            let Some(index) = self.index_of(first) else { continue };
            let entry = &mut self.entries[index];
            // Skip a command that is gone or complete.
            if entry.first != first || entry.pending == 0 {
                continue;
            }

            let count = entry.count;
            entry.pending = 0;
            entry.results.record_failure(Failure::Timeout);
            self.abandon(first, count);

            match ranges.last_mut() {
                // Merge adjacent ranges, as those of consecutive commands usually are.
                Some((start, length)) if start.wrapping_add(*length) == first => *length += count,
                _ => ranges.push((first, count)),
            }
        }
        ranges
    }

    /// Stops tracking a command's requests, so that later commands on the same keys need not wait for the node's replies.
    fn abandon(&mut self, first: u32, count: u32) {
        self.deletes.retain(|delete| delete.sequence != first);

        for requests in [&mut self.reads, &mut self.writes, &mut self.updates, &mut self.exclusive]
        {
            let before = requests.len();
            let belongs_to_command = |sequence: u32| sequence.wrapping_sub(first) < count;
            requests.retain(|request| !belongs_to_command(request.sequence));
            self.abandoned += before - requests.len();
        }
    }
}

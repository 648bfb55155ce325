//! Fast path for INCR at a key's only replica, on a node without a journal. The commands bypass the pipeline.
//!
//! Consecutive increments are parsed into one batch, which the node runs at once, and their replies go
//! straight to the output. Whatever does not run here stays in the input for the *general path*, which
//! handles every command.

use crate::{
    core::{
        conditional::{DirectOutcome, Operation},
        quorum::Level,
        record::Record,
        types::Key,
    },
    node::Ports as _,
    resp::codec::frame::Parser,
    server::{
        session::{Session, fast_path::MAX_BATCH},
        stats::commands::{CommandLabel, Outcome},
    },
};

impl Session {
    /// Runs the increments at `offset` of the input, up to the first that needs the general path, and moves `offset` past
    /// them. Returns the offset of the last one, or `None` if none ran. The connection must qualify for the fast path.
    pub(in crate::server::session) fn try_increments(
        &mut self,
        parser: &mut Parser,
        input: &[u8],
        offset: &mut usize,
    ) -> Option<usize> {
        // Most commands are not increments, so rule that out first.
        parser.increment(&input[*offset..])?;

        let handle = self.handle.as_ref()?;
        // This path cannot check permissions, wait for an fsync or report an error.
        let qualifies = self.auth.is_unrestricted()
            && !handle.server.node.ports().has_journal()
            && !handle.server.is_full()
            && handle.server.check_conditional_writes().is_ok();
        if !qualifies {
            return None;
        }

        // Parse the batch, as keys with their slots.
        let mut keys = Vec::with_capacity(MAX_BATCH);
        // The input offset of each command, followed by the end of the last one.
        let mut offsets = [*offset; MAX_BATCH + 1];
        for index in 0..knob!(MAX_BATCH) {
            let start = offsets[index];
            let Some((key, size)) = parser.increment(&input[start..]) else { break };
            if Key::check(key, &handle.limits).is_err() {
                break;
            }
            offsets[index + 1] = start + size;
            keys.push((handle.server.node.slot_of(key), key));
        }

        let output = &mut self.output;
        let mut completed: usize = 0;
        // The node calls this with each outcome in order, and stops the batch if it returns false. An increment that fails
        // changes no value, so the general path can run it again and report the error.
        let encode = |outcome: DirectOutcome| {
            let Some(Record { value: Some(sum), .. }) = &outcome.result else { return false };
            // The sum is already decimal text, so it only needs the framing of a RESP integer.
            for part in [b":", sum.as_bytes(), b"\r\n"] {
                output.extend_from_slice(part);
            }
            completed += 1;
            true
        };

        let increment = &[Operation::Increment(1)];
        handle.server.node.run_direct_in_memory(
            (handle.era, &keys),
            increment,
            &mut self.outbox,
            encode,
        );
        if !self.outbox.is_empty() {
            self.flush();
        }
        if completed == 0 {
            return None;
        }

        let label = CommandLabel { name: "incr", level: Some(self.write_level) };
        self.meter.complete(label, Outcome::Ok, completed as u32);
        self.counters.ok += completed as u64;
        self.counters.commands += completed as u64;
        // A conditional write counts as a quorum write, whatever the connection's level.
        self.note_write(Level::Quorum);

        let last_start = offsets[completed - 1];
        *offset = offsets[completed];
        Some(last_start)
    }
}

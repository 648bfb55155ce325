//! P16 no-delayed-writes as a step invariant: a write that was requested before a pause ended gets no new version after
//! it. Such a version would be above every timestamp that the write's shard had seen before the pause. A conditional
//! command that has waited in the socket is refused.
//!
//! A *pause* suspends a node's process while clients go on sending. A *ticket* numbers the clients' requests in the
//! order in which they were sent.

use kv::core::{
    env::Request,
    record::{Record, Version},
    time::Timestamp,
    types::{Key, NodeId, Value},
};
use sim_engine::Violation;

use crate::{
    adapter::exchange::{Exchange, Subject},
    checklist::{OperationKind, Rule},
    text::{as_text::AsText as _, versions::format_version},
};

/// A client's write that has no reply yet, or that predates a pause.
struct Write {
    ticket: u64,
    shard: usize,
    key: Key,
    /// `None` for a delete.
    value: Option<Value>,
    /// If a pause followed the request, the highest timestamp that its version may have.
    limit: Option<Timestamp>,
}

/// The end of a pause.
struct Pause {
    /// The last request before it.
    last_ticket: u64,
    /// Each shard's highest timestamp by then.
    clocks: Vec<Timestamp>,
}

/// The writes of one incarnation of a node.
#[derive(Default)]
pub(super) struct PausedWrites {
    writes: Vec<Write>,
    /// The ticket and key of each conditional command that was sent before a pause ended, but read after it.
    late_commands: Vec<(u64, Key)>,
    latest_pause: Option<Pause>,
}

impl PausedWrites {
    /// Follows an exchange of node `me`.
    pub(super) fn check(&mut self, me: NodeId, exchange: &Exchange) -> Result<(), Violation> {
        match exchange {
            Exchange::Requested {
                ticket,
                shard,
                request: request @ Request::Put { key, value, .. },
            } => {
                // The request may have waited in the socket.
                let limit = self.pause_after(*ticket).map(|pause| pause.clocks[*shard]);
                if limit.is_some() {
                    Rule::NoDelayedWrite.checked(OperationKind::of_request(request));
                }

                let key = key.clone();
                let value = value.clone();
                self.writes.push(Write { ticket: *ticket, shard: *shard, key, value, limit });
            }
            Exchange::Commanded { ticket, key } if self.pause_after(*ticket).is_some() => {
                Rule::NoDelayedWrite.checked(OperationKind::Conditional);
                self.late_commands.push((*ticket, key.clone()));
            }

            Exchange::Resumed { last_ticket, clocks } => {
                // A write that has been through an earlier pause keeps that pause's limit.
                for write in &mut self.writes {
                    write.limit.get_or_insert(clocks[write.shard]);
                }
                self.latest_pause =
                    last_ticket.map(|last_ticket| Pause { last_ticket, clocks: clocks.clone() });
            }

            Exchange::Replied { ticket, written, is_ok, .. } => {
                self.check_command_reply(me, *ticket, *is_ok)?;

                // A write that predates a pause stays, because it must get no version after its reply either.
                self.writes.retain(|write| write.ticket != *ticket || write.limit.is_some());
                if let Some(version) = written {
                    self.check_version(*version, |write| write.ticket == *ticket)?;
                }
            }

            // A record is matched with its write by key and value. Deletes have no value, so only their replies are checked.
            Exchange::Stored(key, Record { version, value: value @ Some(_) })
            | Exchange::Sent {
                subject: Subject::Record(key, Record { version, value: value @ Some(_) }),
                ..
            } if version.node == me => {
                self.check_version(*version, |write| write.key == *key && write.value == *value)?;
            }
            _ => {}
        }
        Ok(())
    }

    /// Returns the latest pause, if it ended after this request was sent.
    fn pause_after(&self, ticket: u64) -> Option<&Pause> {
        self.latest_pause.as_ref().filter(|pause| ticket <= pause.last_ticket)
    }

    /// Checks that a conditional command fails if it has waited in the socket.
    fn check_command_reply(
        &mut self,
        me: NodeId,
        ticket: u64,
        is_ok: bool,
    ) -> Result<(), Violation> {
        let command = self.late_commands.extract_if(.., |(late, _)| *late == ticket).next();
        let Some((_, key)) = command else { return Ok(()) };
        if !is_ok {
            return Ok(());
        }

        let message = format!(
            "delayed write: op {ticket} was sent before a pause of {me} ended, but ran after it"
        );
        Err(Violation::new("P16", message).about(key.as_str()))
    }

    /// Checks a version against the limit of each write to which it may belong.
    fn check_version(
        &self,
        version: Version,
        may_belong_to: impl Fn(&Write) -> bool,
    ) -> Result<(), Violation> {
        let exceeds_limit =
            |write: &Write| write.limit.is_some_and(|limit| version.timestamp > limit);
        let delayed = self.writes.iter().find(|write| exceeds_limit(write) && may_belong_to(write));
        let Some(write) = delayed else { return Ok(()) };

        let ticket = write.ticket;
        let name = format_version(version);
        let message = format!(
            "delayed write: op {ticket} was sent before a pause of {} ended, but got {name} after it",
            version.node
        );
        Err(Violation::new("P16", message).about(write.key.as_str()))
    }
}

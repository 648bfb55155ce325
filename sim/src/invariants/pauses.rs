//! P16 no-delayed-writes as a step invariant: a write that was requested before a pause ended gets no new version after
//! it. Such a version would be above every timestamp that the write's shard had seen before the pause. A conditional
//! command that has waited in the socket is refused.

use kv::core::{
    env::Request,
    record::{Record, Version},
    time::Timestamp,
    types::{Key, NodeId, Value},
};

use crate::{
    adapter::exchange::{Exchange, Subject},
    checklist::{OperationKind, Rule},
    text::versions::format_version,
};

/// A client's write that has no reply yet, or that predates a pause.
struct Write {
    ticket: u64,
    shard: usize,
    key: Key,
    value: Option<Value>,
    /// If a pause followed the request, the highest timestamp that its version may have.
    limit: Option<Timestamp>,
}

/// The writes of one incarnation of a node.
#[derive(Default)]
pub(super) struct PausedWrites {
    writes: Vec<Write>,
    /// The conditional commands that predate a pause, but that the node has read after it.
    late_commands: Vec<(u64, Key)>,

    /// The last request before the latest pause ended, and each shard's highest timestamp by then.
    pause: Option<(u64, Vec<Timestamp>)>,
}

impl PausedWrites {
    /// Follows an exchange of node `me`. Returns a description and the key if it violates the invariant.
    pub(super) fn check(&mut self, me: NodeId, exchange: &Exchange) -> Option<(String, Key)> {
        match exchange {
            Exchange::Requested {
                ticket,
                shard,
                request: request @ Request::Put { key, value, .. },
            } => {
                // The request may have waited in the socket.
                let pause = self.pause.as_ref().filter(|(last_ticket, _)| ticket <= last_ticket);
                let limit = pause.map(|(_, clocks)| clocks[*shard]);
                if limit.is_some() {
                    Rule::NoDelayedWrite.checked(OperationKind::of_request(request));
                }
                let key = key.clone();
                let value = value.clone();
                self.writes.push(Write { ticket: *ticket, shard: *shard, key, value, limit });
                None
            }
            Exchange::Commanded { ticket, key } => {
                if self.pause.as_ref().is_some_and(|(last_ticket, _)| ticket <= last_ticket) {
                    Rule::NoDelayedWrite.checked(OperationKind::Conditional);
                    self.late_commands.push((*ticket, key.clone()));
                }
                None
            }
            Exchange::Resumed { last_ticket, clocks } => {
                for write in &mut self.writes {
                    write.limit.get_or_insert(clocks[write.shard]);
                }
                self.pause = last_ticket.map(|ticket| (ticket, clocks.clone()));
                None
            }
            Exchange::Replied { ticket, written, is_ok, .. } => {
                let late = self.late_commands.extract_if(.., |(late, _)| late == ticket).next();
                if let Some((_, key)) = late.filter(|_| *is_ok) {
                    let message = format!(
                        "delayed write: op {ticket} was sent before a pause of {me} ended, but ran after it"
                    );
                    return Some((message, key));
                }

                self.writes.retain(|write| write.ticket != *ticket || write.limit.is_some());
                self.delayed((*written)?, |write| write.ticket == *ticket)
            }
            // Deletes of a key cannot be distinguished until their reply.
            Exchange::Stored(key, Record { version, value: value @ Some(_) })
            | Exchange::Sent {
                subject: Subject::Record(key, Record { version, value: value @ Some(_) }),
                ..
            } if version.node == me => {
                self.delayed(*version, |write| write.key == *key && write.value == *value)
            }
            _ => None,
        }
    }

    fn delayed(&self, version: Version, is_of: impl Fn(&Write) -> bool) -> Option<(String, Key)> {
        let is_above = |write: &&Write| write.limit.is_some_and(|limit| version.timestamp > limit);
        let write = self.writes.iter().filter(is_above).find(|write| is_of(write))?;
        let ticket = write.ticket;
        let name = format_version(version);
        let message = format!(
            "delayed write: op {ticket} was sent before a pause of {} ended, but got {name} after it",
            version.node
        );
        Some((message, write.key.clone()))
    }
}

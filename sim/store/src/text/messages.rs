//! Descriptions of peer messages, for scripts (fixed sequences of steps) and stories (failure traces).

use kv::core::{
    message::{Body, KeyAnswer, KeyRequest, ShardBody, SlotsAnswer, SlotsRequest, TopologyBody},
    record::Record,
    types::{Incarnation, Key, OpId},
};

/// Returns whether a message concerns records. Only those appear in stories.
pub fn is_about_records(body: &Body) -> bool {
    match body {
        Body::KeyRequest(_) | Body::Batch(_) | Body::BatchAck(_) => true,
        Body::Shard(body) => match body {
            ShardBody::KeyAnswer(_) | ShardBody::Delta { .. } => true,
            ShardBody::SlotsRequest { request, .. } => match request {
                SlotsRequest::Versions { .. }
                | SlotsRequest::Offer { .. }
                | SlotsRequest::Hints { .. } => true,
                SlotsRequest::Compare { .. }
                | SlotsRequest::Groups { .. }
                | SlotsRequest::Pull { .. }
                | SlotsRequest::Tombstones { .. }
                | SlotsRequest::Collect { .. }
                | SlotsRequest::List { .. } => false,
            },
            ShardBody::SlotsAnswer { answer, .. } => match answer {
                SlotsAnswer::Newer { .. }
                | SlotsAnswer::Pulled { .. }
                | SlotsAnswer::Wanted { .. }
                | SlotsAnswer::Taken { .. } => true,
                SlotsAnswer::Digest { .. }
                | SlotsAnswer::Differ { .. }
                | SlotsAnswer::Held { .. }
                | SlotsAnswer::Listed { .. } => false,
            },
            ShardBody::Probe { .. } | ShardBody::ProbeReply { .. } => false,
        },
        _ => false,
    }
}

/// Returns the key of a single-key request.
pub fn key_of(body: &Body) -> Option<&Key> {
    let Body::KeyRequest(request) = body else { return None };
    Some(request.key())
}

/// Returns a message's name in scripts: its kind and operation. In `write 1.0`, 1 is the coordinator's incarnation, and
/// 0 is the operation's sequence number within it.
pub fn name(body: &Body) -> String {
    let name = body.name();
    let with_op = |op: OpId| {
        // Each incarnation has an equal block of sequence numbers, so the start of block 1 is their size.
        let per_incarnation = OpId::first_of(op.shard, Incarnation(1)).sequence;
        format!("{name} {}.{}", op.sequence / per_incarnation, op.sequence % per_incarnation)
    };

    match body {
        // A Paxos message has its ballot in place of an operation.
        Body::Topology(TopologyBody::Paxos(paxos)) => format!("{name} {}", paxos.ballot()),
        body => body.op().map_or_else(|| name.to_string(), with_op),
    }
}

/// Returns the records in a message, with their keys. Omits read responses, whose key is only in the request.
pub fn records(body: &Body) -> Vec<(&Key, &Record)> {
    match body {
        Body::KeyRequest(KeyRequest::Write { key, record, .. }) => vec![(key, record)],
        Body::KeyRequest(KeyRequest::Read { .. }) => Vec::new(),
        Body::Shard(body) => records_of_shard(body),
        _ => Vec::new(),
    }
}

/// Returns the records that anti-entropy, a pull or a delivery of hints carries.
fn records_of_shard(body: &ShardBody) -> Vec<(&Key, &Record)> {
    fn all(records: &[(Key, Record)]) -> Vec<(&Key, &Record)> {
        records.iter().map(|(key, record)| (key, record)).collect()
    }

    match body {
        ShardBody::Delta { records, .. } => all(records),
        ShardBody::SlotsAnswer { answer, .. } => match answer {
            SlotsAnswer::Newer { parts, .. } => {
                parts.iter().flat_map(|part| all(&part.records)).collect()
            }
            SlotsAnswer::Pulled { parts, .. } => {
                parts.iter().flat_map(|part| all(&part.records)).collect()
            }
            SlotsAnswer::Digest { .. }
            | SlotsAnswer::Differ { .. }
            | SlotsAnswer::Wanted { .. }
            | SlotsAnswer::Held { .. }
            | SlotsAnswer::Taken { .. }
            | SlotsAnswer::Listed { .. } => Vec::new(),
        },
        ShardBody::SlotsRequest { request: SlotsRequest::Hints { records }, .. } => all(records),
        ShardBody::KeyAnswer(_)
        | ShardBody::SlotsRequest { .. }
        | ShardBody::Probe { .. }
        | ShardBody::ProbeReply { .. } => Vec::new(),
    }
}

/// Returns the verb that describes a message in a story. For most messages, that is the name of their kind.
pub fn verb(body: &Body) -> &'static str {
    match body {
        Body::KeyRequest(_) => body.name(),
        Body::Shard(shard) => match shard {
            ShardBody::KeyAnswer(KeyAnswer::Written { .. }) => "acknowledged",
            ShardBody::KeyAnswer(KeyAnswer::Found { .. }) => "found",
            ShardBody::KeyAnswer(KeyAnswer::Fenced { .. }) => "rejected (stale epoch)",
            ShardBody::KeyAnswer(KeyAnswer::TooLate { .. }) => "rejected (below GC horizon)",
            ShardBody::Delta { .. }
            | ShardBody::SlotsAnswer { answer: SlotsAnswer::Newer { .. }, .. } => {
                "anti-entropy repair"
            }
            ShardBody::SlotsRequest { .. }
            | ShardBody::SlotsAnswer {
                answer:
                    SlotsAnswer::Digest { .. }
                    | SlotsAnswer::Differ { .. }
                    | SlotsAnswer::Pulled { .. }
                    | SlotsAnswer::Wanted { .. }
                    | SlotsAnswer::Held { .. }
                    | SlotsAnswer::Taken { .. }
                    | SlotsAnswer::Listed { .. },
                ..
            }
            | ShardBody::Probe { .. }
            | ShardBody::ProbeReply { .. } => body.name(),
        },
        _ => body.name(),
    }
}

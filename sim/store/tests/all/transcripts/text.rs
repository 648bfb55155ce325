//! The text of a transcript: one line for each request, journal entry, fsync, message and reply.

use std::{fmt::Write as _, ops::Range};

use kv::core::{
    conditional::{RegisterBody, RegisterMessage},
    env::{Entry, Reply, Request},
    message::{Body, KeyAnswer, KeyRequest, Message, ShardBody, SlotsAnswer, SlotsRequest},
    record::{Record, Version},
    types::{Key, NodeId},
};
use sim::{
    scenario::conditional::ConditionalOp,
    system::{
        Store,
        trace::{Given, TraceStep},
    },
    text::versions::{relative_ms, true_time},
};
use sim_engine::low_level::system::System as _;

const LEGEND: &str = "Times are in milliseconds, and a version is TIME@NODE. A message appears when it is sent, and takes 1 ms.\n\
                      Probes of clocks and latency are left out.\n";

/// A longer silence starts a new paragraph.
const PARAGRAPH_US: u64 = 5_000;

/// Describes the steps within a range of milliseconds.
pub fn transcript(steps: &[TraceStep], range_ms: Range<u64>) -> String {
    let range = true_time(range_ms.start * 1_000)..true_time(range_ms.end * 1_000);
    let mut text = LEGEND.to_owned();
    let mut previous_us = 0;

    for (index, step) in steps.iter().enumerate().filter(|(_, step)| range.contains(&step.now)) {
        for line in lines(step, &steps[index + 1..]) {
            if step.now.micros() - previous_us > PARAGRAPH_US {
                text.push('\n');
            }
            previous_us = step.now.micros();
            writeln!(text, "{}  {line}", relative_ms(step.now)).unwrap();
        }
    }
    text
}

fn lines(step: &TraceStep, later: &[TraceStep]) -> Vec<String> {
    let node = step.node;
    let mut lines = Vec::new();
    let mut add = |subject: String, event: String| lines.push(format!("{subject:<14}{event}"));

    match &step.given {
        Given::Start => add(node.to_string(), "starts".into()),
        Given::Request(_, given) => add(format!("client -> {node}"), request(given)),
        Given::Conditional(_, key, op) => add(format!("client -> {node}"), command(key, *op)),
        Given::Durable(_) => add(node.to_string(), "fsync".into()),
        _ => {}
    }
    for entry in &step.effects.entries {
        add(node.to_string(), format!("journals {}", journal_entry(entry)));
    }

    for (to, sent) in &step.effects.messages {
        let Some(text) = message(sent) else { continue };
        let fate = if arrives(node, *to, sent, later) { "" } else { "  LOST" };
        add(format!("{node} -> {to}"), format!("{text}{fate}"));
    }
    for (_, sent) in &step.effects.replies {
        add(format!("{node} -> client"), reply(sent));
    }
    lines
}

fn arrives(from: NodeId, to: NodeId, message: &Message, later: &[TraceStep]) -> bool {
    let delivery = Given::Message(from, message.clone());
    later.iter().any(|step| step.node == to && step.given == delivery)
}

fn request(request: &Request) -> String {
    match request {
        Request::Put { key, value: Some(value), level } => format!("SET {key} {value} at {level}"),
        Request::Get { key, level, .. } => format!("GET {key} at {level}"),
        other => format!("{other:?}"),
    }
}

fn command(key: &Key, op: ConditionalOp) -> String {
    match op {
        ConditionalOp::Increment => format!("INCR {key}"),
        other => format!("{other:?} {key}"),
    }
}

fn reply(reply: &Reply) -> String {
    match reply {
        Reply::Written(_) => "OK".into(),
        Reply::Found(Some(Record { value: Some(value), .. })) => format!("found {value}"),
        other => format!("{other:?}"),
    }
}

fn journal_entry(entry: &Entry) -> String {
    match entry {
        Entry::Record(key, stored) => format!("{key} = {}", record(Some(stored))),
        _ => Store::show_entry(entry),
    }
}

/// Formats a version as the design pages do, such as `400.000@n1+2`.
fn version_with_step(version: Version) -> String {
    let absolute = version.to_string();
    let (_, writer) = absolute.split_once('@').unwrap();
    format!("{}@{writer}", relative_ms(version.timestamp))
}

fn record(record: Option<&Record>) -> String {
    match record {
        Some(Record { version, value: Some(value) }) => {
            format!("{value} {}", version_with_step(*version))
        }
        _ => "nothing".into(),
    }
}

/// Describes a message without its request id. Returns `None` for a probe.
fn message(message: &Message) -> Option<String> {
    if matches!(&message.body, Body::Latency(_)) {
        return None;
    }
    if let Some(register) = RegisterMessage::decode(message) {
        return Some(register_message(&register.body));
    }

    match &message.body {
        Body::KeyRequest(KeyRequest::Read { key, .. }) => Some(format!("read {key}")),
        Body::KeyRequest(KeyRequest::Write { key, record: written, .. }) => {
            Some(format!("write {key} = {}", record(Some(written))))
        }
        Body::Shard(body) => shard_message(body),
        other => Some(other.to_string()),
    }
}

fn shard_message(body: &ShardBody) -> Option<String> {
    Some(match body {
        ShardBody::Probe { .. } | ShardBody::ProbeReply { .. } => return None,
        ShardBody::KeyAnswer(KeyAnswer::Written { newer: None, .. }) => "written".into(),
        ShardBody::KeyAnswer(KeyAnswer::Found { record: found, .. }) => {
            format!("found {}", record(found.as_ref()))
        }
        ShardBody::SlotsRequest { request: SlotsRequest::Hints { records }, .. } => {
            let hints =
                records.iter().map(|(key, hint)| format!("hint {key} = {}", record(Some(hint))));
            Vec::from_iter(hints).join(", ")
        }
        ShardBody::SlotsAnswer { answer: SlotsAnswer::Taken { .. }, .. } => "hints taken".into(),
        other => other.to_string(),
    })
}

fn register_message(body: &RegisterBody) -> String {
    match body {
        RegisterBody::Submit(slot, _) => format!("submit a batch for slot {}", slot.0),
        RegisterBody::Prepare(_, ballot) => format!("prepare ballot {}", ballot.number),
        RegisterBody::Promise(_, ballot, None) => format!("promise ballot {}", ballot.number),
        RegisterBody::Accept(_, (round, _)) => format!("accept round {}", round.number),
        RegisterBody::Accepted(_, round) => format!("accepted round {}", round.number),
        RegisterBody::Answer(..) => "answer the batch".into(),
        other => format!("{other:?}"),
    }
}

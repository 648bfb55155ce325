//! A replica's rules: it answers a request at that request's epoch, from a state that is durable and no older than the
//! request.
//!
//! `cx.own` has the history of the replica's state, by journal position. Each request is recorded with the position
//! at which it arrived, and its answer must match a state between that position and the last durable one.

use kv::core::{
    message::{Body, KeyAnswer, KeyRequest, Message, ShardBody, SlotsAnswer},
    record::{Record, Version},
    time::Timestamp,
    types::{Epoch, Key, NodeId, OpId},
};
use rustc_hash::FxHashMap;

use super::{
    context::{Checked, Context, require},
    register_format::origin,
};

/// An operation of a coordinator, at one epoch.
#[derive(PartialEq, Eq, Hash)]
struct Operation {
    coordinator: NodeId,
    epoch: Epoch,
    op: OpId,
}

/// A request that the replica has received.
struct Received {
    request: KeyRequest,
    /// The length of the journal when it arrived.
    at: u64,
    /// Whether it is a read that came as a version query, to which a batch responds with only a timestamp.
    is_version_query: bool,
}

/// The requests that an incarnation has received.
#[derive(Default)]
pub(super) struct Replica {
    /// An operation may have several requests, such as a resent or a reissued write.
    requests: FxHashMap<Operation, Vec<Received>>,
}

impl Replica {
    /// Records the reads and writes in a message, which may be a batch.
    pub(super) fn received(&mut self, cx: Context<'_>, from: NodeId, message: &Message) {
        let is_version_query =
            matches!(&message.body, Body::Batch(batch) if batch.has_version_queries());
        let items = message.unbatched();
        for item in items.as_deref().unwrap_or(std::slice::from_ref(message)) {
            if let Body::KeyRequest(request) = &item.body {
                let operation =
                    Operation { coordinator: from, epoch: item.epoch, op: request.op() };
                let received =
                    Received { request: request.clone(), at: cx.own.appended, is_version_query };
                self.requests.entry(operation).or_default().push(received);
            }
        }
    }

    /// Checks the answers in a message, which may be a batch.
    pub(super) fn sent(&self, cx: Context<'_>, to: NodeId, message: &Message) -> Checked {
        let items = message.unbatched();
        let is_batch = items.is_some();

        for item in items.as_deref().unwrap_or(std::slice::from_ref(message)) {
            let Body::Shard(body) = &item.body else { continue };
            match body {
                ShardBody::KeyAnswer(
                    answer @ (KeyAnswer::Written { .. } | KeyAnswer::Found { .. }),
                ) => self.check_answer(cx, to, item, answer, is_batch)?,
                ShardBody::SlotsAnswer { answer: SlotsAnswer::Taken { versions }, .. } => {
                    check_hints_stored(cx, versions)?
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Checks that the answer in `message` is right for at least one request of its operation.
    fn check_answer(
        &self,
        cx: Context<'_>,
        to: NodeId,
        message: &Message,
        answer: &KeyAnswer,
        is_batch: bool,
    ) -> Checked {
        let Message { epoch, body } = message;
        let operation = Operation { coordinator: to, epoch: *epoch, op: answer.op() };
        let requests = self.requests.get(&operation).map_or(&[][..], Vec::as_slice);
        require!(
            !requests.is_empty(),
            "unfenced request",
            "sent {body} at {epoch}, which {to} did not request at that epoch"
        );

        let is_justified =
            requests.iter().any(|Received { request, at, is_version_query }| match answer {
                KeyAnswer::Found { record: None, horizon, .. } if is_batch && *is_version_query => {
                    covers_versions(cx, request.key(), *at, *horizon)
                }
                // In a batch, an answer without a record may only mean that the replica agrees with the coordinator.
                KeyAnswer::Found { record: None, .. } if is_batch => true,
                _ => justifies_answer(cx, request, *at, answer),
            });
        require!(
            is_justified,
            "false answer",
            "sent {body} to {to}, which no durable state since the request justifies"
        );
        Ok(())
    }
}

/// Checks that the replica has durably stored or superseded each hint that it acknowledges.
fn check_hints_stored(cx: Context<'_>, versions: &[(Key, Version)]) -> Checked {
    for (key, version) in versions {
        require!(
            cx.own.covers(cx.slot_of(key), key, *version),
            "false answer",
            "acknowledged a hint of {key:?} that it has not stored"
        );
    }
    Ok(())
}

/// Returns whether a timestamp covers a key's version in some durable state since the position `at`, and its GC horizon.
fn covers_versions(cx: Context<'_>, key: &Key, at: u64, reported: Timestamp) -> bool {
    let own = cx.own;
    let mut states = own.versions.durable_since(key, at, own.durable);
    states.any(|held| held.is_none_or(|held| held.timestamp <= reported))
        && *own.horizons.at(&cx.slot_of(key), at) <= reported
}

/// Returns whether an answer is right for some durable state since its request, which arrived at the position `at`.
fn justifies_answer(cx: Context<'_>, request: &KeyRequest, at: u64, answer: &KeyAnswer) -> bool {
    let own = cx.own;
    let slot = cx.slot_of(request.key());
    let mut states = own.versions.durable_since(request.key(), at, own.durable).copied();

    match (request, answer) {
        (
            KeyRequest::Write { again, record, .. },
            KeyAnswer::Written { again: echoed, newer, .. },
        ) => {
            // The `again` flag distinguishes a reissued write from its first attempt.
            let is_same_attempt = again == echoed;
            is_same_attempt && states.any(|held| justifies_ack(cx, held, record, *newer))
        }

        (KeyRequest::Read { .. }, KeyAnswer::Found { record, horizon, .. }) => {
            let found = record.as_ref().map(|record| record.version);
            let was_held = states.any(|held| held == found);

            // A replica that finds nothing must report a GC horizon no older than the one it had at the request.
            let has_old_horizon = found.is_none() && horizon < own.horizons.at(&slot, at);
            was_held && !has_old_horizon
        }
        _ => false,
    }
}

/// Returns whether a replica that holds `held` may acknowledge a write of `record`, and report `newer` with it.
fn justifies_ack(
    cx: Context<'_>,
    held: Option<Version>,
    record: &Record,
    newer: Option<Version>,
) -> bool {
    let Some(held) = held else {
        // A replica may store nothing only for a delete or an expired value below its GC horizon. The version that it
        // reports must then be no older than the write.
        let is_covered = newer.is_some_and(|newer| newer.timestamp >= record.version.timestamp);
        return record.is_gone(cx.own.highest_time) && is_covered;
    };

    // A conditional result that builds on this very write does not count as newer.
    let expected_newer = if origin(held) > record.version { Some(held) } else { None };
    held >= record.version && newer == expected_newer
}

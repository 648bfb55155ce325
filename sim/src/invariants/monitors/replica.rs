//! A replica's rules: it answers a request at that request's epoch, from a state that is durable and no older than the
//! request.

use kv::core::{
    message::{Body, KeyAnswer, KeyRequest, Message, ShardBody, SlotsAnswer},
    record::Version,
    types::{Epoch, NodeId, OpId},
};
use rustc_hash::FxHashMap;

use super::{
    context::{Checked, Context, require},
    register_format::origin,
};

/// The requests that an incarnation has received, each with its journal's length by then.
#[derive(Default)]
pub(super) struct Replica(FxHashMap<(NodeId, Epoch, OpId), Vec<(KeyRequest, u64)>>);

impl Replica {
    pub(super) fn received(&mut self, cx: Context<'_>, from: NodeId, message: &Message) {
        for item in message.unbatched().as_deref().unwrap_or(std::slice::from_ref(message)) {
            if let Body::KeyRequest(request) = &item.body {
                let requests = self.0.entry((from, item.epoch, request.op())).or_default();
                requests.push((request.clone(), cx.own.appended));
            }
        }
    }

    pub(super) fn sent(&self, cx: Context<'_>, to: NodeId, message: &Message) -> Checked {
        let items = message.unbatched();
        for Message { epoch, body } in items.as_deref().unwrap_or(std::slice::from_ref(message)) {
            match body {
                Body::Shard(ShardBody::KeyAnswer(
                    answer @ (KeyAnswer::Written { .. } | KeyAnswer::Found { .. }),
                )) => {
                    let requests =
                        self.0.get(&(to, *epoch, answer.op())).map_or(&[][..], Vec::as_slice);
                    require!(
                        !requests.is_empty(),
                        "unfenced request",
                        "sent {body} at {epoch}, which {to} did not request at that epoch"
                    );
                    // An agreement in a batch stands for the coordinator's own record.
                    let is_agreement =
                        items.is_some() && matches!(answer, KeyAnswer::Found { record: None, .. });
                    let is_true =
                        requests.iter().any(|(request, at)| is_true(cx, request, *at, answer));
                    require!(
                        is_agreement || is_true,
                        "false answer",
                        "sent {body} to {to}, which no durable state since the request justifies"
                    );
                }
                Body::Shard(ShardBody::SlotsAnswer {
                    answer: SlotsAnswer::Taken { versions },
                    ..
                }) => {
                    for (key, version) in versions {
                        require!(
                            cx.own.covers(cx.slot_of(key), key, *version),
                            "false answer",
                            "acknowledged a hint of {key:?} that it has not stored"
                        );
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }
}

/// Returns whether an answer is right for some durable state since its request, which arrived at the position `at`.
fn is_true(cx: Context<'_>, request: &KeyRequest, at: u64, answer: &KeyAnswer) -> bool {
    let own = cx.own;
    let slot = cx.slot_of(request.key());
    let mut states = own.versions.durable_since(request.key(), at, own.durable).copied();
    match (request, answer) {
        (
            KeyRequest::Write { again, record, .. },
            KeyAnswer::Written { again: echoed, newer, .. },
        ) if again == echoed => {
            let is_newer = |held: &Version| origin(*held) > record.version;
            states.any(|held| match held {
                Some(held) => held >= record.version && Some(held).filter(is_newer) == *newer,
                // Below the GC horizon, a delete needs no record.
                None => {
                    record.is_gone(own.highest_time)
                        && newer.is_some_and(|it| it.timestamp >= record.version.timestamp)
                }
            })
        }
        (KeyRequest::Read { .. }, KeyAnswer::Found { record, horizon, .. }) => {
            states.any(|held| held == record.as_ref().map(|record| record.version))
                && (record.is_some() || horizon >= own.horizons.at(&slot, at))
        }
        _ => false,
    }
}

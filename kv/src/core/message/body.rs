//! What the layers around the state machines need to know about a message: its size, its name and its parts.

use std::fmt;

use super::{Body, Encoded, EncodedBundle, KeyRequest, Message, MessageTag, ShardBody};
use crate::core::types::OpId;

impl Body {
    /// Adds an encoded register message to this body, which must be such a message or a bundle. Returns false, and changes
    /// nothing, if it is neither or has no room.
    pub(crate) fn add_to_bundle(&mut self, message: &[u8]) -> bool {
        match self {
            Self::Register(first) => {
                let Some(bundle) = EncodedBundle::of_pair(first.content(), message) else {
                    return false;
                };
                *self = Self::RegisterBundle(bundle);
                true
            }
            Self::RegisterBundle(bundle) => bundle.try_push(message),
            _ => false,
        }
    }

    /// Returns the operation id of a single-key request or response.
    pub fn op(&self) -> Option<OpId> {
        match self {
            Body::KeyRequest(request) => Some(request.op()),
            Body::Shard(ShardBody::KeyAnswer(answer)) => Some(answer.op()),
            _ => None,
        }
    }

    /// Returns the size of the records in the message, in bytes.
    pub fn bytes(&self) -> usize {
        match self {
            Body::KeyRequest(KeyRequest::Write { key, record, .. }) => record.bytes(key),
            Body::Shard(body) => body.bytes(),
            _ => self.encoded().map_or(0, |encoded| encoded.content().len()),
        }
    }

    /// Returns whether the message may be sent before the sender's records are durable. This holds for single-key
    /// requests, batches of them, and the messages of clocks.
    pub fn is_independent_of_records(&self) -> bool {
        matches!(
            self,
            Body::KeyRequest(_)
                | Body::Batch(_)
                | Body::HybridTime(_)
                | Body::Shard(ShardBody::Probe { .. } | ShardBody::ProbeReply { .. })
        )
    }

    /// Returns a short name for logs and tables.
    pub fn name(&self) -> &'static str {
        match self {
            Body::KeyRequest(request) => request.into(),
            Body::Shard(body) => body.name(),
            Body::Topology(body) => body.name(),
            Body::Swim(_) => "gossip",
            Body::Register(_) => "register",
            Body::Script(_) => "script",
            Body::Batch(_) => "batch",
            Body::BatchAck(_) => "batch-ack",
            Body::Latency(_) => "latency",
            Body::RegisterBundle(_) => "register-bundle",
            Body::HybridTime(_) => "hybrid-time",
        }
    }

    /// Describes the items of a batch or of its acknowledgement.
    fn describe_items(&self) -> Option<Vec<String>> {
        if let Body::Batch(batch) = self {
            return Some(batch.requests()?.map(|request| format!("[{request}]")).collect());
        }
        let Body::BatchAck(ack) = self else { return None };
        let (acknowledged, fetched) = ack.answers()?;
        let acknowledged = acknowledged.map(|answer| format!("#{}", answer.op().sequence));
        Some(
            acknowledged.chain(fetched.map(|answer| format!("[{}]", Body::from(answer)))).collect(),
        )
    }
}

/// Formats a one-line summary.
impl fmt::Display for Body {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Body::KeyRequest(request) => request.fmt(f),
            Body::Shard(body) => body.fmt(f),
            Body::Topology(body) => body.fmt(f),
            Body::Swim(bytes) => write!(f, "gossip of {} bytes", bytes.len()),
            _ => match self.describe_items() {
                Some(items) => write!(f, "{} {}", self.name(), items.join(" ")),
                None => {
                    let bytes = self.encoded().map_or(0, Encoded::wire_bytes);
                    write!(f, "{} of {bytes} bytes", self.name())
                }
            },
        }
    }
}

impl Message {
    /// Returns the requests that a batch stands for, the answers that its acknowledgement stands for, or the messages of a
    /// bundle. An agreement has no record here: it stands for the coordinator's own. Returns `None` for any other message.
    pub fn unbatched(&self) -> Option<Vec<Message>> {
        let message = |body| Message { epoch: self.epoch, body };
        if let Body::RegisterBundle(bundle) = &self.body {
            let single = |content| Body::tagged_with(MessageTag::Register, &(), [content]);
            return Some(bundle.messages()?.into_iter().map(single).map(message).collect());
        }
        if let Body::Batch(batch) = &self.body {
            return Some(batch.requests()?.map(|request| message(request.into())).collect());
        }
        let Body::BatchAck(ack) = &self.body else { return None };
        let (acknowledged, fetched) = ack.answers()?;
        Some(acknowledged.chain(fetched).map(|answer| message(answer.into())).collect())
    }

    /// Returns the message in a form that the previous release reads. It gets each version query as a read.
    pub fn for_previous_release(self) -> Vec<Message> {
        match &self.body {
            Body::Batch(batch) if batch.has_version_queries() => {
                self.unbatched().unwrap_or_default()
            }
            _ => vec![self],
        }
    }
}

//! The script cache, its exchange with peers, and the scripts that wait for a key.

use std::{
    sync::{Arc, Weak},
    time::{Duration, Instant},
};

use data_encoding::HEXLOWER_PERMISSIVE;
use serde::{Deserialize, Serialize};
use sha1::{Digest as _, Sha1};
use tokio::{sync::Semaphore, time::timeout};

use crate::{
    core::{
        message::MessageTag,
        message::{Body, Message},
        types::{NodeId, RequestId},
    },
    node::{Era, Outbox},
    resp::{
        acl::User,
        codec::{args::OwnedArgs, reply::Dialect},
    },
    server::{
        host::ports::ServerNode,
        shared::{keyed_queue::KeyedQueue, script_cache::ScriptCache},
    },
};

/// Maximum size of a script's source, in bytes.
pub const MAX_SCRIPT_BYTES: usize = 256 * 1024;
/// Maximum size of the cache, in bytes.
const MAX_CACHE_BYTES: usize = 8 * 1024 * 1024;
/// Maximum number of scripts that run at a time.
const MAX_RUNNING_SCRIPTS: usize = 8;
/// The time for which peers may take to supply a script.
const FETCH_TIMEOUT: Duration = Duration::from_millis(250);

/// The SHA-1 digest that names a script.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ScriptId([u8; 20]);

impl ScriptId {
    pub fn of(source: &[u8]) -> Self {
        Self(Sha1::digest(source).into())
    }

    /// Parses 40 hexadecimal digits, in either case.
    pub fn parse(hex: &[u8]) -> Option<Self> {
        let bytes = HEXLOWER_PERMISSIVE.decode(hex).ok()?;
        let digest = bytes.try_into().ok()?;
        Some(Self(digest))
    }

    pub fn hex(self) -> String {
        HEXLOWER_PERMISSIVE.encode(&self.0)
    }
}

/// A message between script caches.
#[derive(Debug, Serialize, Deserialize)]
pub enum ScriptMessage {
    /// Requests the source of a script.
    Request(ScriptId),
    /// The answer to a request: the source, if the peer has it.
    Response(ScriptId, Option<Arc<[u8]>>),
    /// Empties the receiver's cache, for SCRIPT FLUSH.
    Flush,
}

/// The client that waits for a script command.
#[derive(Clone)]
pub struct Caller {
    pub request: RequestId,
    /// The era of its connection: the period between two pauses of the node in which it was opened.
    pub era: Era,
    pub received: Instant,
    /// The end of its CLIENT DEADLINE, no later than the session times the command out.
    pub deadline: Option<Instant>,
    /// The bytes that its session is charged for the command. The session drops them when it ends.
    pub charge: Weak<usize>,
}

impl Caller {
    /// Returns whether the client may have stopped waiting, and written something newer since.
    pub fn is_gone(&self) -> bool {
        let is_dropped_by_session = self.charge.strong_count() == 0;
        is_dropped_by_session || self.deadline.is_some_and(|due| due <= Instant::now())
    }
}

/// A call of a script.
pub struct ScriptCall {
    pub caller: Caller,
    pub source: Arc<[u8]>,
    pub args: OwnedArgs,
    pub user: Arc<User>,
    /// The client's address, for ACL LOG.
    pub address: String,
    pub dialect: Dialect,
    pub is_read_only: bool,
}

/// The scripts of a node.
pub struct Scripts {
    cache: ScriptCache<ScriptId>,
    /// The calls that wait for each key.
    pub waiting: KeyedQueue<ScriptCall>,
    /// Permits to run a script.
    pub threads: Semaphore,
}

impl Scripts {
    pub fn new() -> Self {
        Self {
            cache: ScriptCache::new(MAX_CACHE_BYTES),
            waiting: KeyedQueue::default(),
            threads: Semaphore::new(MAX_RUNNING_SCRIPTS),
        }
    }

    pub fn get(&self, id: ScriptId) -> Option<Arc<[u8]>> {
        self.cache.get(id)
    }

    /// Caches a script.
    pub fn insert(&self, source: &Arc<[u8]>) -> ScriptId {
        let id = ScriptId::of(source);
        self.cache.insert(id, source);
        id
    }

    /// Empties the caches of this node and of these peers.
    pub fn flush(&self, node: &ServerNode, peers: &[NodeId]) {
        self.cache.clear();
        send(node, peers, &ScriptMessage::Flush);
    }

    /// Requests a script that is not cached from peers.
    pub async fn fetch(
        &self,
        node: &ServerNode,
        peers: &[NodeId],
        id: ScriptId,
    ) -> Option<Arc<[u8]>> {
        if peers.is_empty() {
            return None;
        }

        let request = || send(node, peers, &ScriptMessage::Request(id));
        let fetched = timeout(FETCH_TIMEOUT, self.cache.fetch(id, peers.len(), request)).await;
        if fetched.is_err() {
            self.cache.cancel_fetch(id);
        }
        self.get(id)
    }

    /// Handles a peer's message.
    pub fn on_message(&self, node: &ServerNode, from: NodeId, message: ScriptMessage) {
        match message {
            ScriptMessage::Request(id) => {
                send(node, &[from], &ScriptMessage::Response(id, self.get(id)))
            }
            ScriptMessage::Response(id, source) => {
                // A source with another digest counts as missing.
                self.cache.answered(id, source.filter(|source| ScriptId::of(source) == id));
            }
            // The sender notifies the other peers itself.
            ScriptMessage::Flush => self.flush(node, &[]),
        }
    }
}

/// Sends a message to each of these peers.
fn send(node: &ServerNode, peers: &[NodeId], message: &ScriptMessage) {
    let message = Message { epoch: node.epoch(), body: Body::tagged(MessageTag::Script, message) };
    let mut outbox = Outbox::default();
    outbox.messages.extend(peers.iter().map(|peer| (*peer, message.clone())));
    node.flush(&mut outbox);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn script_messages_keep_their_bytes() {
        let id = ScriptId([7; 20]);
        for (message, bytes) in [
            (ScriptMessage::Request(id), [&[0, 2, 0], &id.0[..]].concat()),
            (
                ScriptMessage::Response(id, Some([9].into())),
                [&[0, 2, 1], &id.0[..], &[1, 1, 9]].concat(),
            ),
            (ScriptMessage::Flush, vec![0, 2, 2]),
        ] {
            assert_eq!(Body::tagged(MessageTag::Script, &message).tagged_bytes(), bytes);
        }
    }
}

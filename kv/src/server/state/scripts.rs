//! The script cache, its exchange with peers, and the scripts that wait for a key.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::{Duration, Instant},
};

use data_encoding::HEXLOWER_PERMISSIVE;
use serde::{Deserialize, Serialize};
use sha1::{Digest as _, Sha1};
use tokio::{sync::Semaphore, time::timeout};

use crate::{
    core::{
        message::{Body, Extension, Message},
        types::{Key, NodeId, RequestId},
    },
    node::{Era, Outbox, sync::locks::Mutex},
    resp::{
        acl::User,
        codec::{args::OwnedArgs, reply::Dialect},
    },
    server::{host::ports::ServerNode, platform::watch},
};

/// Maximum size of a script's source, in bytes.
pub const MAX_SCRIPT_BYTES: usize = 256 * 1024;
/// Maximum size of the cache, in bytes. The oldest scripts are dropped first.
const MAX_CACHE_BYTES: usize = 8 * 1024 * 1024;
/// The bytes that a cached script takes besides its source.
const ENTRY_OVERHEAD_BYTES: usize = 128;
/// Maximum number of scripts that run at a time.
const MAX_RUNNING_SCRIPTS: usize = 8;
/// The time for which peers may take to supply a script.
const FETCH_TIMEOUT: Duration = Duration::from_millis(250);

/// The SHA-1 digest that names a script.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ScriptId([u8; 20]);

impl ScriptId {
    pub fn of(source: &[u8]) -> Self {
        Self(Sha1::digest(source).into())
    }

    pub fn parse(hex: &[u8]) -> Option<Self> {
        HEXLOWER_PERMISSIVE.decode(hex).ok()?.try_into().ok().map(Self)
    }

    pub fn hex(self) -> String {
        HEXLOWER_PERMISSIVE.encode(&self.0)
    }
}

/// A message between script caches. Part of peer protocol 19.
#[derive(Debug, Serialize, Deserialize)]
pub enum ScriptMessage {
    Request(ScriptId),
    /// The answer to a request: the source, if the peer has it.
    Response(ScriptId, Option<Arc<[u8]>>),
    Flush,
}

/// A call of a script.
pub struct ScriptCall {
    /// The session's request, and the era of its connection.
    pub request: (RequestId, Era),
    pub source: Arc<[u8]>,
    pub args: OwnedArgs,
    pub user: Arc<User>,
    pub dialect: Dialect,
    pub is_read_only: bool,
    pub received: Instant,
}

/// The scripts of a node.
pub struct Scripts {
    cache: Mutex<Cache>,
    /// For each script that is being fetched, the number of peers that have not answered.
    fetches: watch::Sender<BTreeMap<ScriptId, usize>>,
    /// The calls that wait for each key. A key is listed for as long as a task works on it.
    pub waiting: Mutex<BTreeMap<Key, VecDeque<ScriptCall>>>,
    /// Permits to run a script.
    pub threads: Semaphore,
}

#[derive(Default)]
struct Cache {
    sources: BTreeMap<ScriptId, Arc<[u8]>>,
    /// Oldest first.
    order: VecDeque<ScriptId>,
    bytes: usize,
}

impl Cache {
    fn remove(&mut self, id: ScriptId) {
        self.bytes -=
            self.sources.remove(&id).map_or(0, |source| source.len() + ENTRY_OVERHEAD_BYTES);
    }
}

impl Scripts {
    pub fn new() -> Self {
        Self {
            cache: Mutex::default(),
            fetches: watch::Sender::new(BTreeMap::new()),
            waiting: Mutex::default(),
            threads: Semaphore::new(MAX_RUNNING_SCRIPTS),
        }
    }

    pub fn get(&self, id: ScriptId) -> Option<Arc<[u8]>> {
        self.cache.lock().sources.get(&id).cloned()
    }

    /// Caches a script.
    pub fn insert(&self, source: &Arc<[u8]>) -> ScriptId {
        let (id, mut cache) = (ScriptId::of(source), self.cache.lock());
        if cache.sources.insert(id, source.clone()).is_none() {
            cache.order.push_back(id);
            cache.bytes += source.len() + ENTRY_OVERHEAD_BYTES;
        }
        while cache.bytes > MAX_CACHE_BYTES
            && let Some(oldest) = cache.order.pop_front()
        {
            cache.remove(oldest);
        }
        id
    }

    /// Empties the caches of this node and of these peers.
    pub fn flush(&self, node: &ServerNode, peers: &[NodeId]) {
        *self.cache.lock() = Cache::default();
        send(node, peers, &ScriptMessage::Flush);
    }

    /// Asks peers for a script that is not cached.
    pub async fn fetch(
        &self,
        node: &ServerNode,
        peers: &[NodeId],
        id: ScriptId,
    ) -> Option<Arc<[u8]>> {
        if peers.is_empty() {
            return None;
        }
        self.fetches.send_modify(|fetches| *fetches.entry(id).or_default() += peers.len());
        send(node, peers, &ScriptMessage::Request(id));
        let mut fetches = self.fetches.subscribe();
        let ended = async { fetches.wait_for(|fetches| !fetches.contains_key(&id)).await.is_ok() };
        if timeout(FETCH_TIMEOUT, ended).await.is_err() {
            self.fetches.send_modify(|fetches| _ = fetches.remove(&id));
        }
        self.get(id)
    }

    /// Handles a peer's message.
    pub fn on_message(&self, node: &ServerNode, from: NodeId, message: ScriptMessage) {
        match message {
            ScriptMessage::Request(id) => {
                send(node, &[from], &ScriptMessage::Response(id, self.get(id)))
            }
            ScriptMessage::Response(id, source) => self.fetches.send_modify(|fetches| {
                let Some(silent) = fetches.get_mut(&id) else { return };
                *silent -= 1;
                if source.is_some_and(|source| self.insert(&source) == id) || *silent == 0 {
                    fetches.remove(&id);
                }
            }),
            ScriptMessage::Flush => self.flush(node, &[]),
        }
    }
}

fn send(node: &ServerNode, peers: &[NodeId], message: &ScriptMessage) {
    let message =
        Message { epoch: node.epoch(), body: Body::from_extension(Extension::Script, message) };
    let mut outbox = Outbox::default();
    outbox.messages.extend(peers.iter().map(|peer| (*peer, message.clone())));
    node.flush(&mut outbox);
}

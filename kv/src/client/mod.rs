//! An async client for Orrery that routes each request to a replica of its key.
//!
//! Any Redis or Redis Cluster client also works. But when a reply is lost, those either resend the write, which can
//! overwrite a later one, or cannot report whether it was sent at all. [`Client`] retries a write only if it certainly
//! had no effect, and [`ClientError`] distinguishes three outcomes:
//!
//! | Error | Applied? | What to do |
//! | --- | --- | --- |
//! | [`ClientError::NotDone`] | No | Retry later |
//! | [`ClientError::Unknown`] | Possibly, now or later | [Settle the outcome](#unknown-outcomes) |
//! | [`ClientError::Refused`] | No | Fix the request, or the cause that the message names |
//!
//! The client needs a tokio runtime with I/O and timers enabled.
//!
//! # Unknown outcomes
//!
//! The client may send the next request to another node, so wait before you settle a write. The times are for the nodes'
//! default settings, and `docs/store/commands.md` derives them.
//!
//! | After | Wait for | Then repeat until it succeeds |
//! | --- | --- | --- |
//! | [`Client::put`], [`Client::put_with_ttl`] | 2 s after a `TIMEOUT` reply, 7 s without a reply | [`Client::put`] or [`Client::put_with_ttl`] |
//! | A conditional command | 8 s after a `TIMEOUT` reply | A conditional command on the key |
//!
//! [`Client::compare_and_set`], [`Client::increment`] and, at the default level, [`Client::delete`] are conditional
//! commands. They do not settle a put, which can still replace their result.
//!
//! # Example
//!
//! This starts an embedded node, and connects a client to it:
//!
//! ```
//! use std::time::Duration;
//!
//! use kv::{
//!     client::{Client, ClientConfig, ClientError},
//!     server::{EmbeddedServer, Settings},
//! };
//!
//! # #[tokio::main]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let peer = std::net::TcpListener::bind("127.0.0.1:0")?.local_addr()?;
//! // The node keeps its data in memory, unless `Settings::data` names a directory.
//! let mut node = EmbeddedServer::start(Settings::new("127.0.0.1:0", peer.to_string()));
//! let address = node.ready().await?;
//!
//! let client = Client::connect(&[address], ClientConfig::default()).await?;
//! client.put("planet", "Jupiter").await?;
//! assert_eq!(client.get("planet").await?, Some(b"Jupiter".to_vec()));
//!
//! client.put_with_ttl("comet", "Halley", Duration::from_secs(60)).await?;
//! assert!(client.delete("planet").await?);
//! assert_eq!(client.get("planet").await?, None);
//!
//! // By default, a key may have at most 50 characters.
//! let error = client.put("p".repeat(51), "Jupiter").await.unwrap_err();
//! assert!(matches!(error, ClientError::Refused(_)));
//! assert!(error.to_string().starts_with("refused: ERR the key has 51 characters, the limit is 50 (--max-key)"));
//!
//! node.stop().await?;
//! # Ok(())
//! # }
//! ```
//!
//! # Routing and retries
//!
//! The client learns the slot map from `CLUSTER SLOTS`. It refreshes the map in the background when a request finds it
//! more than five seconds old, and whenever a node fails to reply. It avoids such a node for two seconds.
//!
//! An operation is retried on other nodes, with exponential backoff, until [`ClientConfig::deadline`]. A read is
//! retried after any transient failure, or if a node is slow to reply. A write is retried only if it was never fully
//! sent, or if the node rejected it with a transient error such as `BUSY` or `LOADING`.
//!
//! # Cancellation
//!
//! Dropping the future of a write leaves its outcome unknown, as with [`ClientError::Unknown`].

mod connection;
mod error;
mod handshake;
pub(crate) mod options;
mod outcome;
mod routing;

use std::{
    collections::BTreeMap,
    fmt::Display,
    panic::AssertUnwindSafe,
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

use tokio::{
    sync::Semaphore,
    time::{sleep, timeout},
};

use self::{
    connection::Link,
    error::RequestError,
    handshake::Handshake,
    options::{Credentials, Endpoint},
    outcome::{RequestKind, Verdict},
    routing::SlotMap,
};
pub use self::{error::ClientError, options::ConnectOptions};
use crate::{
    core::{
        quorum::Level,
        ring::{RING_SIZE, slot_of},
        types::Slot,
    },
    node::sync::ordered::OrderedMutex,
    resp::codec::{reply, reply_parser::RespValue},
};

/// Timeout of a read's first attempt. It doubles with each further attempt, up to 16 times this value.
const FIRST_READ_TIMEOUT: Duration = Duration::from_millis(500);
/// The initial and the maximum backoff between attempts.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(5), Duration::from_millis(200));
/// The time for which a node is avoided after it failed to reply.
const AVOID_DURATION: Duration = Duration::from_secs(2);
/// The age at which the slot map is refreshed.
const SLOT_MAP_MAX_AGE: Duration = Duration::from_secs(5);

/// The configuration of a [`Client`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientConfig {
    /// The consistency level of reads. The default, `None`, uses each node's default level, which is LINEARIZABLE
    /// unless configured otherwise. [`Level::Session`] is not supported.
    pub read: Option<Level>,
    /// The consistency level of writes. The default, `None`, uses each node's default level. [`Level::Session`] is not
    /// supported.
    pub write: Option<Level>,
    /// The time limit for one operation, including all retries. The default is 5 s. Keep it above 2 s, which a node may
    /// need to report that too few replicas responded.
    pub deadline: Duration,
}

impl Default for ClientConfig {
    fn default() -> Self {
        Self { read: None, write: None, deadline: Duration::from_secs(5) }
    }
}

/// A client of one cluster. See the [module documentation](self) for an example.
///
/// Cloning is cheap. All clones share one connection to each node, over which concurrent operations are pipelined.
///
/// Successive writes of a key may go through different nodes. At [`Level::Linearizable`], the later write always gets
/// the newer version. At other levels, that depends on the nodes' clocks agreeing about the order.
#[derive(Clone, Debug)]
pub struct Client(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    config: ClientConfig,
    /// Never changes, so a panic cannot leave it invalid. rustls's configuration alone is not `UnwindSafe`.
    credentials: AssertUnwindSafe<Credentials>,
    /// The addresses given to `connect`.
    seeds: Vec<String>,
    nodes: OrderedMutex<Arc<SlotMap>>,
    /// The one permit to refresh the slot map, so that an older map cannot replace a newer one.
    refresh: Arc<Semaphore>,
    /// The id of the first cluster found. The client never talks to another one.
    cluster: OnceLock<String>,
    links: OrderedMutex<BTreeMap<String, Link>>,
    /// Nodes that failed to reply, and when.
    avoided: OrderedMutex<BTreeMap<String, Instant>>,
}

impl Client {
    /// Connects to a cluster, and fetches its slot map.
    ///
    /// `seeds` are client addresses of nodes, as `host:port` or as URLs such as `rediss://user:password@host:port`. They
    /// are tried in turn, so only one has to be reachable. The client discovers the other nodes itself, and falls back on
    /// the seeds if those stop replying. The credentials and TLS of any URL apply to all nodes.
    ///
    /// # Errors
    ///
    /// - [`ClientError::NotDone`] if no seed returns the slot map within the deadline.
    /// - [`ClientError::Refused`] if `config` selects [`Level::Session`], whose guarantees cover one connection, while
    ///   a client has several; if a URL is invalid; or if a seed rejects the login, a certificate or `CLUSTER SLOTS`.
    pub async fn connect(
        seeds: &[impl Display],
        config: ClientConfig,
    ) -> Result<Self, ClientError> {
        Self::connect_with(seeds, config, &ConnectOptions::default()).await
    }

    /// Like [`Client::connect`], with credentials and TLS. The user needs `+cluster|slots` and `+cluster|myid`, and
    /// `+consistency` if `config` sets a level.
    ///
    /// # Errors
    ///
    /// As for [`Client::connect`]. A file that cannot be used is [`ClientError::Refused`].
    pub async fn connect_with(
        seeds: &[impl Display],
        config: ClientConfig,
        options: &ConnectOptions,
    ) -> Result<Self, ClientError> {
        let refused = |error: anyhow::Error| ClientError::Refused(format!("{error:#}"));
        let seeds = seeds.iter().map(|seed| Endpoint::parse(&seed.to_string()));
        let seeds: Vec<Endpoint> = seeds.collect::<Result<_, _>>().map_err(refused)?;
        if [config.read, config.write].contains(&Some(Level::Session)) {
            let reason = "SESSION is not supported: it covers one connection, and this client has one per node; use QUORUM";
            return Err(ClientError::Refused(reason.into()));
        }
        let client = Self(Arc::new(Inner {
            config,
            credentials: AssertUnwindSafe(options.load(&seeds).map_err(refused)?),
            seeds: seeds.into_iter().map(|seed| seed.address).collect(),
            nodes: OrderedMutex::default(),
            refresh: Arc::new(Semaphore::new(1)),
            cluster: OnceLock::new(),
            links: OrderedMutex::default(),
            avoided: OrderedMutex::default(),
        }));
        let slots = client.request(None, &[b"CLUSTER", b"SLOTS"], RequestKind::Read).await?;
        client.update_slot_map(&slots);
        Ok(client)
    }

    /// Returns the value of `key`, or `None` if the key does not exist or has expired.
    ///
    /// # Errors
    ///
    /// - [`ClientError::NotDone`] if no attempt succeeds within the deadline.
    /// - [`ClientError::Refused`] if the request is invalid, for example because the key is too long.
    ///
    /// A read never returns [`ClientError::Unknown`].
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Vec<u8>>, ClientError> {
        match self.request_key(key.as_ref(), &[b"GET", key.as_ref()], RequestKind::Read).await? {
            RespValue::Bytes(value) => Ok(Some(value)),
            RespValue::Nothing => Ok(None),
            other => Err(ClientError::unexpected_reply(&other)),
        }
    }

    /// Sets `key` to `value`, replacing any previous value and TTL.
    ///
    /// # Errors
    ///
    /// - [`ClientError::Unknown`] if the write timed out or its reply was lost. It may still take effect.
    /// - [`ClientError::NotDone`] if no node accepts the write within the deadline. Nothing was written.
    /// - [`ClientError::Refused`] if the key or the value is too long, or a replica is out of memory. Nothing was
    ///   written.
    pub async fn put(
        &self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
    ) -> Result<(), ClientError> {
        let key = key.as_ref();
        let value = value.as_ref();
        self.request_key(key, &[b"SET", key, value], RequestKind::Write).await.map(|_| ())
    }

    /// Sets `key` to a `value` that expires after `ttl`, rounded down to whole milliseconds.
    ///
    /// # Errors
    ///
    /// As for [`Client::put`]. A `ttl` below one millisecond is [`ClientError::Refused`].
    pub async fn put_with_ttl(
        &self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
        ttl: Duration,
    ) -> Result<(), ClientError> {
        let key = key.as_ref();
        let value = value.as_ref();
        let ttl = ttl.as_millis().to_string();
        let args = [b"SET", key, value, b"PX", ttl.as_bytes()];
        self.request_key(key, &args, RequestKind::Write).await.map(|_| ())
    }

    /// Deletes `key`, and returns whether it had a value.
    ///
    /// Of concurrent deletes only one returns `true`, unless they are written at ONE or the cluster has no conditional
    /// writes.
    ///
    /// # Errors
    ///
    /// As for [`Client::put`]. The key may have been deleted only after [`ClientError::Unknown`].
    pub async fn delete(&self, key: impl AsRef<[u8]>) -> Result<bool, ClientError> {
        match self.request_key(key.as_ref(), &[b"DEL", key.as_ref()], RequestKind::Write).await? {
            RespValue::Number(count) => Ok(count > 0),
            other => Err(ClientError::unexpected_reply(&other)),
        }
    }

    /// Atomically sets `key` to `value` if its value is `expected`, or if it has none and `expected` is `None`. Returns
    /// whether it did. The new value has no TTL.
    ///
    /// # Errors
    ///
    /// As for [`Client::put`]. After [`ClientError::Unknown`] the command takes effect once at most.
    pub async fn compare_and_set(
        &self,
        key: impl AsRef<[u8]>,
        expected: Option<&[u8]>,
        value: impl AsRef<[u8]>,
    ) -> Result<bool, ClientError> {
        let key = key.as_ref();
        let value = value.as_ref();
        let args: &[&[u8]] = match expected {
            Some(expected) => &[b"SET", key, value, b"IFEQ", expected],
            None => &[b"SET", key, value, b"NX"],
        };
        Ok(self.request_key(key, args, RequestKind::Write).await? != RespValue::Nothing)
    }

    /// Atomically adds to the decimal integer at `key`, and returns the sum. A key without a value counts as 0.
    ///
    /// # Errors
    ///
    /// As for [`Client::compare_and_set`]. A value that is not an integer, or an overflow, is [`ClientError::Refused`].
    pub async fn increment(&self, key: impl AsRef<[u8]>, by: i64) -> Result<i64, ClientError> {
        let key = key.as_ref();
        let by = by.to_string();
        match self.request_key(key, &[b"INCRBY", key, by.as_bytes()], RequestKind::Write).await? {
            RespValue::Number(sum) => Ok(sum),
            other => Err(ClientError::unexpected_reply(&other)),
        }
    }

    /// Sends a command to a replica of `key`, and starts a refresh of the slot map if it is stale.
    async fn request_key(
        &self,
        key: &[u8],
        args: &[&[u8]],
        kind: RequestKind,
    ) -> Result<RespValue, ClientError> {
        let is_stale = self.0.nodes.lock().is_older_than(SLOT_MAP_MAX_AGE);
        if is_stale {
            self.refresh_slot_map();
        }
        self.request(Some(slot_of(key, RING_SIZE)), args, kind).await
    }

    /// Sends a command to one node after another, for as long as retrying is safe and the deadline allows.
    async fn request(
        &self,
        slot: Option<Slot>,
        args: &[&[u8]],
        kind: RequestKind,
    ) -> Result<RespValue, ClientError> {
        let mut bytes = Vec::new();
        reply::command(&mut bytes, args);
        let deadline = self.0.config.deadline;
        let start = Instant::now();
        let mut backoff = BACKOFF.0;
        for attempt in 0.. {
            let remaining = deadline.saturating_sub(start.elapsed());
            let limit = match kind {
                RequestKind::Read => remaining.min(FIRST_READ_TIMEOUT * 2_u32.pow(attempt.min(4))),
                // A write that times out is never resent, so it gets all of the remaining time.
                RequestKind::Write => remaining,
            };
            let address = self.pick_node(slot, attempt as usize);
            let link = self.link(&address);
            let mut write = (kind == RequestKind::Write).then(|| link.begin_write());
            let result = timeout(limit, link.request(bytes.clone())).await;
            if let (Ok(_), Some(write)) = (&result, &mut write) {
                write.answered();
            }
            drop(write);
            let result = result.unwrap_or_else(|_| {
                // The connection may be dead, which the OS notices late. Stop using it for new requests; those already
                // waiting on it continue.
                if link.is_silent() {
                    self.0.links.lock().retain(|_, other| !other.is_same(&link));
                }
                Err(RequestError::Unanswered(format!("no reply within {} ms", limit.as_millis())))
            });
            // Once the credentials have worked, one node that rejects them may just be behind in a rotation.
            if let (Err(RequestError::Denied(reason)), None) = (&result, self.0.cluster.get()) {
                return Err(ClientError::Refused(format!("{address}: {reason}")));
            }
            if result.is_err() {
                self.0.avoided.lock().insert(address.clone(), Instant::now());
                self.refresh_slot_map();
            }
            match kind.classify(result) {
                Verdict::Done(result) => return Ok(result),
                Verdict::Fail(error) => return Err(error),
                Verdict::Retry(reason) if start.elapsed() + backoff >= deadline => {
                    return Err(ClientError::NotDone(format!("{address}: {reason}")));
                }
                Verdict::Retry(_) => sleep(backoff).await,
            }
            backoff = (2 * backoff).min(BACKOFF.1);
        }
        unreachable!("the loop ends at the deadline")
    }

    /// Picks the node for an attempt: first the slot's node, unless it failed recently, and then the others in turn.
    fn pick_node(&self, slot: Option<Slot>, attempt: usize) -> String {
        let nodes = self.0.nodes.lock().clone();
        let owner = slot.and_then(|slot| nodes.node_for(slot));
        let mut avoided = self.0.avoided.lock();
        avoided.retain(|_, since| since.elapsed() < AVOID_DURATION);
        let is_usable = |address: &&String| !avoided.contains_key(*address);
        if let Some(owner) = owner.filter(|owner| attempt == 0 && is_usable(owner)) {
            return owner.clone();
        }
        let known = nodes.all();
        let others = self.0.seeds.iter().filter(|seed| !known.contains(seed));
        // Every node may have changed its address, and a seed's hostname may resolve to a new one.
        if attempt >= 2 && attempt.is_multiple_of(2) {
            let seeds: Vec<&String> = others.clone().filter(is_usable).collect();
            if let Some(seed) = seeds.get((attempt / 2 - 1) % seeds.len().max(1)) {
                return (*seed).clone();
            }
        }
        let mut candidates: Vec<&String> = known.iter().filter(is_usable).collect();
        if attempt >= candidates.len() {
            // A new cluster may not list all of its nodes yet, so add the seeds, although some may be long gone.
            let all: Vec<&String> = known.iter().chain(others).collect();
            candidates = all.iter().copied().filter(is_usable).collect();
            if candidates.is_empty() {
                candidates = all;
            }
        }
        let first = slot.map_or(0, |slot| usize::from(slot.0));
        let index = (first + attempt) % candidates.len().max(1);
        candidates.get(index).map(|address| (*address).clone()).unwrap_or_default()
    }

    /// Returns the open connection to a node, or opens a new one.
    fn link(&self, address: &str) -> Link {
        let mut links = self.0.links.lock();
        if let Some(link) = links.get(address).filter(|link| link.is_open()) {
            return link.clone();
        }
        links.retain(|_, link| link.is_open());
        let cluster = self.0.cluster.get().cloned();
        let handshake = Handshake {
            credentials: self.0.credentials.0.clone(),
            levels: levels(&self.0.config),
            cluster,
        };
        let link = Link::open(address.to_string(), handshake);
        links.insert(address.to_string(), link.clone());
        link
    }

    /// Refreshes the slot map in the background, unless a refresh is running. The old map stays in use meanwhile.
    fn refresh_slot_map(&self) {
        let Ok(permit) = self.0.refresh.clone().try_acquire_owned() else { return };
        let client = self.clone();
        tokio::spawn(async move {
            let _permit = permit;
            if let Ok(slots) =
                client.request(None, &[b"CLUSTER", b"SLOTS"], RequestKind::Read).await
            {
                client.update_slot_map(&slots);
            }
        });
    }

    fn update_slot_map(&self, slots: &RespValue) {
        if let Some(known) = SlotMap::parse(slots)
            && *self.0.cluster.get_or_init(|| known.cluster.clone()) == known.cluster
        {
            *self.0.nodes.lock() = Arc::new(known);
        }
    }
}

/// Encodes the command that sets a connection's levels. Returns `None` if the nodes' defaults apply.
fn levels(config: &ClientConfig) -> Option<Vec<u8>> {
    let levels = [("READ", config.read), ("WRITE", config.write)];
    let mut args = vec!["CONSISTENCY".to_string()];
    for (keyword, level) in levels {
        args.extend(level.iter().flat_map(|level| [keyword.to_string(), level.to_string()]));
    }
    let mut bytes = Vec::new();
    reply::command(&mut bytes, &args);
    (args.len() > 1).then_some(bytes)
}

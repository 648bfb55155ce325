//! A client for programs: it asks the node that holds a key, and says what became of each operation.
//!
//! Clients of Redis and of Redis Cluster work, too. Those send a write again when its answer is lost, or can't say
//! whether it was ever sent; this one sends no write twice that may have been done, and tells three ends apart:
//! [`ClientError`].
//!
//! A node in this process, and a client of it:
//!
//! ```
//! use std::time::Duration;
//!
//! use kv::{
//!     client::{Client, ClientConfig, ClientError},
//!     server::{Running, Settings},
//! };
//!
//! # #[tokio::main]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! // It keeps nothing on disk, unless `Settings::data` says where.
//! let mut node = Running::start(Settings::new("127.0.0.1:0", "127.0.0.1:17901"));
//! let address = node.ready().await?;
//!
//! let client = Client::connect(&[address], ClientConfig::default()).await?;
//! client.put("planet", "Jupiter").await?;
//! assert_eq!(client.get("planet").await?.as_deref(), Some(&b"Jupiter"[..]));
//! client.put_for("comet", "Halley", Duration::from_secs(60)).await?;
//! assert!(client.delete("planet").await?);
//! assert_eq!(client.get("planet").await?, None);
//!
//! let why = client.put("p".repeat(51), "Jupiter").await.unwrap_err();
//! assert!(matches!(why, ClientError::Refused(_)));
//! assert_eq!(why.to_string(), "refused: ERR the key has 51 characters, the limit is 50; nothing was done");
//!
//! node.stop().await?;
//! # Ok(())
//! # }
//! ```

mod connection;
mod error;
mod outcome;
mod routing;

use std::{
    collections::BTreeMap,
    fmt::Display,
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

use tokio::time::{sleep, timeout};

pub use self::error::ClientError;
use self::{
    connection::{Greeting, Link, Lost},
    outcome::{Kind, Verdict},
    routing::Nodes,
};
use crate::{
    core::{
        quorum::Level,
        ring::{RING_SIZE, slot_of},
        types::Slot,
    },
    node::sync::locks::Mutex,
    resp::codec::{reply, reply_parser::Answer},
};

/// How long a first node has for a read; then another one is asked. Each further one has twice as long.
const FIRST_PATIENCE: Duration = Duration::from_millis(500);
/// Between two attempts, at first and at most.
const PAUSE: (Duration, Duration) = (Duration::from_millis(5), Duration::from_millis(200));
/// How long a node that did not answer is avoided.
const AVOIDED: Duration = Duration::from_secs(2);
/// How old what is known of the nodes may be.
const KNOWN_FOR: Duration = Duration::from_secs(5);

/// What a client wants.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientConfig {
    /// The level of reads. None: that of the nodes, which is QUORUM unless they were told another one.
    pub read: Option<Level>,
    /// The level of writes. None: that of the nodes.
    pub write: Option<Level>,
    /// How long an operation may take, with all its attempts. A node needs up to 2 s to say that too few owners
    /// answered.
    pub deadline: Duration,
}

impl Default for ClientConfig {
    fn default() -> Self {
        Self { read: None, write: None, deadline: Duration::from_secs(5) }
    }
}

/// A client. Its clones share its connections: one to each node, over which many operations go at a time.
///
/// Two writes of a key may go through different nodes. Then the later one is newer if their clocks agree about it, and in
/// any case at LINEARIZABLE.
#[derive(Clone, Debug)]
pub struct Client(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    config: ClientConfig,
    /// Where it may ask first.
    seeds: Vec<String>,
    nodes: Mutex<Arc<Nodes>>,
    /// The cluster that it found first: it goes to no other one.
    cluster: OnceLock<String>,
    links: Mutex<BTreeMap<String, Link>>,
    /// Nodes that did not answer, and when that was.
    avoided: Mutex<BTreeMap<String, Instant>>,
}

impl Client {
    /// Connects to a cluster of which one of these addresses, at least, is a node's for clients. The others are asked for
    /// while it does not answer.
    ///
    /// # Errors
    ///
    /// None of them says within the deadline who the nodes are. SESSION can't be chosen: it holds for what one connection
    /// saw, and a client has several.
    pub async fn connect(
        seeds: &[impl Display],
        config: ClientConfig,
    ) -> Result<Self, ClientError> {
        if [config.read, config.write].contains(&Some(Level::Session)) {
            let why = "SESSION holds for one connection, and this client has one to each node; choose QUORUM";
            return Err(ClientError::Refused(why.into()));
        }
        let client = Self(Arc::new(Inner {
            config,
            seeds: seeds.iter().map(ToString::to_string).collect(),
            nodes: Mutex::default(),
            cluster: OnceLock::new(),
            links: Mutex::default(),
            avoided: Mutex::default(),
        }));
        let slots = client.ask(None, &[b"CLUSTER", b"SLOTS"], Kind::Read).await?;
        client.learn(&slots);
        Ok(client)
    }

    /// The value of a key, if it has one.
    ///
    /// # Errors
    ///
    /// Never [`ClientError::Unknown`].
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Vec<u8>>, ClientError> {
        match self.on(key.as_ref(), &[b"GET", key.as_ref()], Kind::Read).await? {
            Answer::Bytes(value) => Ok(Some(value)),
            Answer::Nothing => Ok(None),
            other => Err(ClientError::strange(&other)),
        }
    }

    /// Writes a value.
    ///
    /// # Errors
    ///
    /// [`ClientError::Unknown`] is the only one after which the value may be there.
    pub async fn put(
        &self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
    ) -> Result<(), ClientError> {
        let (key, value) = (key.as_ref(), value.as_ref());
        self.on(key, &[b"SET", key, value], Kind::Write).await.map(|_| ())
    }

    /// Writes a value that is gone after so long, in whole milliseconds.
    ///
    /// # Errors
    ///
    /// As for [`Client::put`].
    pub async fn put_for(
        &self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
        time: Duration,
    ) -> Result<(), ClientError> {
        let (key, value, time) = (key.as_ref(), value.as_ref(), time.as_millis().to_string());
        let words = [b"SET", key, value, b"PX", time.as_bytes()];
        self.on(key, &words, Kind::Write).await.map(|_| ())
    }

    /// Deletes a key: whether it had a value.
    ///
    /// # Errors
    ///
    /// [`ClientError::Unknown`] is the only one after which the key may be gone.
    pub async fn delete(&self, key: impl AsRef<[u8]>) -> Result<bool, ClientError> {
        match self.on(key.as_ref(), &[b"DEL", key.as_ref()], Kind::Write).await? {
            Answer::Number(count) => Ok(count > 0),
            other => Err(ClientError::strange(&other)),
        }
    }

    /// Does something with a key.
    async fn on(&self, key: &[u8], words: &[&[u8]], kind: Kind) -> Result<Answer, ClientError> {
        let is_old = self.0.nodes.lock().is_older_than(KNOWN_FOR);
        if is_old {
            self.look_again();
        }
        self.ask(Some(slot_of(key, RING_SIZE)), words, kind).await
    }

    /// Asks one node after the other, as long as nothing was done and there is time.
    async fn ask(
        &self,
        slot: Option<Slot>,
        words: &[&[u8]],
        kind: Kind,
    ) -> Result<Answer, ClientError> {
        let mut bytes = Vec::new();
        reply::command(&mut bytes, words);
        let deadline = self.0.config.deadline;
        let (began, mut pause) = (Instant::now(), PAUSE.0);
        for attempt in 0.. {
            let left = deadline.saturating_sub(began.elapsed());
            let patience = match kind {
                Kind::Read => left.min(FIRST_PATIENCE * 2_u32.pow(attempt.min(4))),
                // It is not sent again: nobody else is to be asked.
                Kind::Write => left,
            };
            let address = self.choose(slot, attempt as usize);
            let link = self.link(&address);
            let mut write = (kind == Kind::Write).then(|| link.begin_write());
            let answer = timeout(patience, link.ask(bytes.clone())).await;
            if let (Ok(_), Some(write)) = (&answer, &mut write) {
                write.answered();
            }
            drop(write);
            let answer = answer.unwrap_or_else(|_| {
                // The network may have broken the connection, which the system notices late. Others that wait for answers over
                // it go on.
                if link.is_silent() {
                    self.0.links.lock().retain(|_, other| !other.is_same(&link));
                }
                Err(Lost::Unanswered(format!("no answer within {} ms", patience.as_millis())))
            });
            if answer.is_err() {
                self.0.avoided.lock().insert(address.clone(), Instant::now());
                self.look_again();
            }
            match kind.judge(answer) {
                Verdict::Done(answer) => return Ok(answer),
                Verdict::Over(error) => return Err(error),
                Verdict::Again(why) if began.elapsed() + pause >= deadline => {
                    return Err(ClientError::NotDone(format!("{address}: {why}")));
                }
                Verdict::Again(_) => sleep(pause).await,
            }
            pause = (2 * pause).min(PAUSE.1);
        }
        unreachable!("the deadline comes first")
    }

    /// Whom to ask: who holds the slot, unless it did not answer a moment ago, and then others in turn.
    fn choose(&self, slot: Option<Slot>, attempt: usize) -> String {
        let nodes = self.0.nodes.lock().clone();
        let holder = slot.and_then(|slot| nodes.of(slot));
        let mut avoided = self.0.avoided.lock();
        avoided.retain(|_, since| since.elapsed() < AVOIDED);
        let may_answer = |address: &&String| !avoided.contains_key(*address);
        if let Some(holder) = holder.filter(|holder| attempt == 0 && may_answer(holder)) {
            return holder.clone();
        }
        let told = nodes.all();
        let others = self.0.seeds.iter().filter(|seed| !told.contains(seed));
        // All of them may have moved, and a name may lead to where they are now.
        if attempt >= 2 && attempt.is_multiple_of(2) {
            let seeds: Vec<&String> = others.clone().filter(may_answer).collect();
            if let Some(seed) = seeds.get((attempt / 2 - 1) % seeds.len().max(1)) {
                return (*seed).clone();
            }
        }
        let mut from: Vec<&String> = told.iter().filter(may_answer).collect();
        if attempt >= from.len() {
            // A young cluster may not tell of all its nodes yet. But some of the seeds may be long gone.
            let all: Vec<&String> = told.iter().chain(others).collect();
            from = all.iter().copied().filter(may_answer).collect();
            if from.is_empty() {
                from = all;
            }
        }
        let first = slot.map_or(0, |slot| usize::from(slot.0));
        let place = (first + attempt) % from.len().max(1);
        from.get(place).map(|address| (*address).clone()).unwrap_or_default()
    }

    /// The connection to a node: a new one, where there is none or it ended.
    fn link(&self, address: &str) -> Link {
        let mut links = self.0.links.lock();
        if let Some(link) = links.get(address).filter(|link| link.is_open()) {
            return link.clone();
        }
        links.retain(|_, link| link.is_open());
        let cluster = self.0.cluster.get().cloned();
        let greeting = Greeting { levels: levels(&self.0.config), cluster };
        let link = Link::open(address.to_string(), greeting);
        links.insert(address.to_string(), link.clone());
        link
    }

    /// Asks who the nodes are, beside everything else. It is known for the time being.
    fn look_again(&self) {
        if !self.0.nodes.lock().begin_to_look() {
            return;
        }
        let looking = Looking(self.clone());
        tokio::spawn(async move {
            let client = &looking.0;
            if let Ok(slots) = client.ask(None, &[b"CLUSTER", b"SLOTS"], Kind::Read).await {
                client.learn(&slots);
            }
        });
    }

    fn learn(&self, slots: &Answer) {
        if let Some(told) = Nodes::told(slots)
            && *self.0.cluster.get_or_init(|| told.cluster.clone()) == told.cluster
        {
            *self.0.nodes.lock() = Arc::new(told);
        }
    }
}

/// Held while somebody asks who the nodes are. It is dropped even if the runtime ends meanwhile, and then others may ask.
struct Looking(Client);

impl Drop for Looking {
    fn drop(&mut self) {
        self.0.0.nodes.lock().has_looked();
    }
}

/// The command that sets the levels of a connection. None: the nodes' own levels apply.
fn levels(config: &ClientConfig) -> Option<Vec<u8>> {
    let levels = [("READ", config.read), ("WRITE", config.write)];
    let mut words = vec!["CONSISTENCY".to_string()];
    for (what, level) in levels {
        words.extend(level.iter().flat_map(|level| [what.to_string(), level.to_string()]));
    }
    let mut bytes = Vec::new();
    reply::command(&mut bytes, &words);
    (words.len() > 1).then_some(bytes)
}

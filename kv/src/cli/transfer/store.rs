//! One side of a transfer: a server or cluster that speaks the Redis protocol.

use std::{
    collections::BTreeMap,
    thread,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use anyhow::{Context as _, Result, anyhow, bail, ensure};

use crate::{
    cli::client::{Connection, OptionNames},
    client::options::Credentials,
    core::{
        ring::{RING_SIZE, slot_of},
        types::Limits,
    },
    resp::codec::reply_parser::RespValue,
};

/// The COUNT of each SCAN.
const PAGE_KEYS: &[u8] = b"1000";
/// Errors after which a command is sent again. All commands of a transfer are idempotent.
const TRANSIENT: [&str; 7] =
    ["BUSY", "CLUSTERDOWN", "LOADING", "PAUSED", "TIMEOUT", "TRYAGAIN", "UNAVAILABLE"];
const MAX_ATTEMPTS: u32 = 6;
const FIRST_BACKOFF: Duration = Duration::from_millis(100);

/// A string key.
pub struct Entry {
    pub key: Vec<u8>,
    pub value: Vec<u8>,
    /// Unix time in milliseconds.
    pub expires_at: Option<i64>,
}

/// The type and size of a key's value.
pub enum Shape {
    Missing,
    /// A string of this many bytes.
    String(usize),
    /// A value of this other type.
    Other(String),
}

pub struct Store {
    /// One server, or the primaries of a cluster, each with its address.
    nodes: Vec<(String, Connection)>,
    /// The index of each slot's node, in a cluster.
    slots: Vec<usize>,
    /// Whether the servers have PEXPIRETIME and `SET … PXAT`. Before Redis 7, expiry times go by this machine's clock.
    has_absolute_times: bool,
    pub db: u32,
    /// The number of keys in each database of the first node.
    pub keys_per_db: BTreeMap<u32, u64>,
    /// The approximate number of keys.
    pub size: u64,
    /// The limits of an Orrery cluster.
    pub limits: Option<Limits>,
}

impl Store {
    pub fn connect(
        credentials: &Credentials,
        address: &str,
        names: OptionNames,
        db: u32,
    ) -> Result<Self> {
        let mut first = Connection::open(credentials, address, names)?;
        let info = expect_ok(first.request(&["INFO"])?)?.text().context("INFO returned no text")?;
        let fields: BTreeMap<&str, &str> =
            info.lines().filter_map(|line| line.split_once(':')).collect();
        let number = |name| fields.get(name)?.split('.').next()?.parse::<usize>().ok();
        let keys_of = |(name, value): (&&str, &&str)| {
            let keys = value.strip_prefix("keys=")?.split(',').next()?.parse().ok()?;
            Some((name.strip_prefix("db")?.parse().ok()?, keys))
        };
        let mut store = Self {
            nodes: Vec::new(),
            slots: Vec::new(),
            has_absolute_times: number("redis_version") >= Some(7),
            db,
            keys_per_db: fields.iter().filter_map(keys_of).collect(),
            size: 0,
            limits: number("max_key")
                .zip(number("max_value"))
                .map(|(key, value)| Limits { key, value }),
        };
        // Any Orrery node serves every key, and its SCAN covers the cluster.
        if number("cluster_enabled") == Some(1) && store.limits.is_none() {
            let addresses;
            (addresses, store.slots) = slot_map(&mut first, address)?;
            for address in addresses {
                let connection = Connection::open(credentials, &address, names)?;
                store.nodes.push((address, connection));
            }
        } else {
            store.nodes.push((address.into(), first));
        }
        for (_, connection) in &mut store.nodes {
            if db != 0 {
                expect_ok(connection.request(&["SELECT", &db.to_string()])?)?;
            }
            // Only the progress bar needs this, so a user may lack the permission.
            if let Ok(RespValue::Number(keys)) = connection.request(&["DBSIZE"]) {
                store.size = store.size.saturating_add(keys.unsigned_abs());
            }
        }
        Ok(store)
    }

    pub fn node_count(&self) -> usize {
        self.nodes.len()
    }

    /// Returns the next page of a node's keys, or `None` after the last. `cursor` starts as `None`.
    pub fn scan(
        &mut self,
        node: usize,
        cursor: &mut Option<Vec<u8>>,
        pattern: &[u8],
    ) -> Result<Option<Vec<Vec<u8>>>> {
        if cursor.as_deref() == Some(b"0") {
            return Ok(None);
        }
        let from = cursor.as_deref().unwrap_or(b"0");
        let command: Vec<&[u8]> = vec![b"SCAN", from, b"MATCH", pattern, b"COUNT", PAGE_KEYS];
        let Some(RespValue::All(reply)) = self.call(node, &[command])?.pop() else {
            bail!("unexpected reply to SCAN");
        };
        let Ok([RespValue::Bytes(next), RespValue::All(keys)]) = <[_; 2]>::try_from(reply) else {
            bail!("unexpected reply to SCAN");
        };
        *cursor = Some(next);
        let key = |key| if let RespValue::Bytes(key) = key { Some(key) } else { None };
        keys.into_iter()
            .map(key)
            .collect::<Option<_>>()
            .context("unexpected reply to SCAN")
            .map(Some)
    }

    /// Returns the shape of each of these keys of a node.
    pub fn shapes(&mut self, node: usize, keys: Vec<Vec<u8>>) -> Result<Vec<(Vec<u8>, Shape)>> {
        let replies = self.call_twice(node, &keys, [b"TYPE", b"STRLEN"])?;
        let shape = |pair| match pair {
            (RespValue::Text(kind), _) if kind == "none" => Ok(Shape::Missing),
            (RespValue::Text(kind), RespValue::Number(length)) if kind == "string" => {
                Ok(Shape::String(usize::try_from(length).unwrap_or(usize::MAX)))
            }
            (RespValue::Text(kind), _) => Ok(Shape::Other(kind)),
            _ => Err(anyhow!("unexpected reply to TYPE")),
        };
        keys.into_iter().zip(replies).map(|(key, pair)| Ok((key, shape(pair)?))).collect()
    }

    /// Reads keys of a node. Omits those that no longer hold a string.
    pub fn read(&mut self, node: usize, keys: Vec<Vec<u8>>) -> Result<Vec<Entry>> {
        let (expiry, base): (&[u8], _) = match self.has_absolute_times {
            true => (b"PEXPIRETIME", 0),
            false => (b"PTTL", unix_millis()),
        };
        let replies = self.call_twice(node, &keys, [b"GET", expiry])?;
        let entry = |(key, pair)| match pair {
            (RespValue::Bytes(value), RespValue::Number(time @ -1..)) => Some(Entry {
                key,
                value,
                expires_at: (time >= 0).then(|| base.saturating_add(time)),
            }),
            _ => None,
        };
        Ok(keys.into_iter().zip(replies).filter_map(entry).collect())
    }

    /// Writes each entry to the node of its slot.
    pub fn write(&mut self, entries: &[Entry]) -> Result<()> {
        let (option, base): (&[u8], _) = match self.has_absolute_times {
            true => (b"PXAT", 0),
            false => (b"PX", unix_millis()),
        };
        let time = |entry: &Entry| entry.expires_at.map(|at| (at - base).max(1).to_string());
        let times: Vec<_> = entries.iter().map(time).collect();
        let mut commands: BTreeMap<usize, Vec<Vec<&[u8]>>> = BTreeMap::new();
        for (Entry { key, value, .. }, time) in entries.iter().zip(&times) {
            let mut command: Vec<&[u8]> = vec![b"SET", key, value];
            command.extend(time.iter().flat_map(|time| [option, time.as_bytes()]));
            let node = self.slots.get(usize::from(slot_of(key, RING_SIZE).0));
            commands.entry(node.copied().unwrap_or(0)).or_default().push(command);
        }
        commands.into_iter().try_for_each(|(node, commands)| self.call(node, &commands).map(drop))
    }

    /// Runs two commands on each key.
    fn call_twice(
        &mut self,
        node: usize,
        keys: &[Vec<u8>],
        names: [&[u8]; 2],
    ) -> Result<Vec<(RespValue, RespValue)>> {
        let commands: Vec<_> =
            keys.iter().flat_map(|key| names.map(|name| vec![name, key.as_slice()])).collect();
        let mut replies = self.call(node, &commands)?.into_iter();
        Ok(std::iter::from_fn(|| replies.next().zip(replies.next())).collect())
    }

    /// Pipelines commands, and repeats them after a transient error. The only error among the replies is WRONGTYPE.
    fn call(&mut self, node: usize, commands: &[Vec<&[u8]>]) -> Result<Vec<RespValue>> {
        let (address, connection) = &mut self.nodes[node];
        for attempt in 1.. {
            let replies = connection.pipeline(commands).with_context(|| address.clone())?;
            let error = replies.iter().find_map(|reply| match reply {
                RespValue::Error(error) if !error.starts_with("WRONGTYPE") => Some(error),
                _ => None,
            });
            let Some(error) = error else { return Ok(replies) };
            let code = error.split(' ').next().unwrap_or_default();
            ensure!(
                !["MOVED", "ASK"].contains(&code),
                "{address} replied {error}: the cluster is moving slots; wait until it has finished"
            );
            ensure!(
                TRANSIENT.contains(&code) && attempt < MAX_ATTEMPTS,
                "{address} replied {error}"
            );
            thread::sleep(FIRST_BACKOFF * 2_u32.pow(attempt - 1));
        }
        unreachable!("the last attempt returns")
    }
}

fn expect_ok(reply: RespValue) -> Result<RespValue> {
    match reply {
        RespValue::Error(error) => Err(anyhow!(error)),
        reply => Ok(reply),
    }
}

fn unix_millis() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}

/// Returns the addresses of a cluster's primaries, and the index of each slot's primary among them.
fn slot_map(connection: &mut Connection, asked: &str) -> Result<(Vec<String>, Vec<usize>)> {
    let invalid = || anyhow!("unexpected reply to CLUSTER SLOTS");
    let RespValue::All(ranges) = expect_ok(connection.request(&["CLUSTER", "SLOTS"])?)? else {
        return Err(invalid());
    };
    let (mut addresses, mut slots) = (Vec::new(), vec![None; usize::from(RING_SIZE)]);
    for range in &ranges {
        use RespValue::{All, Bytes, Number};
        let All(range) = range else { return Err(invalid()) };
        let [Number(first), Number(last), All(primary), ..] = &range[..] else {
            return Err(invalid());
        };
        let address = match &primary[..] {
            [Bytes(host), Number(port), ..] if host.contains(&b':') => {
                format!("[{}]:{port}", String::from_utf8_lossy(host))
            }
            [Bytes(host), Number(port), ..] if !host.is_empty() => {
                format!("{}:{port}", String::from_utf8_lossy(host))
            }
            // Without a host, the node is on that of the one that was asked.
            [_, Number(port), ..] => {
                format!("{}:{port}", asked.rsplit_once(':').map_or(asked, |(host, _)| host))
            }
            _ => return Err(invalid()),
        };
        let index = addresses.iter().position(|known| *known == address).unwrap_or(addresses.len());
        addresses.extend((index == addresses.len()).then_some(address));
        let [first, last] = [first, last].map(|slot| usize::try_from(*slot).unwrap_or(usize::MAX));
        slots.get_mut(first..=last).ok_or_else(invalid)?.fill(Some(index));
    }
    let slots = slots.into_iter().collect::<Option<_>>();
    Ok((addresses, slots.context("some slots of the cluster have no primary")?))
}

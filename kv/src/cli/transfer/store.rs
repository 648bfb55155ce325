//! One side of a transfer: a server or cluster that speaks the Redis protocol.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{SystemTime, UNIX_EPOCH},
};

use anyhow::{Context as _, Result, anyhow, bail, ensure};

use super::{
    info::Side,
    server::{Dialer, Server},
    slot_map::SlotMap,
};
use crate::{
    cli::client::print_diagnostic,
    core::{
        quorum::Level,
        ring::{RING_SIZE, slot_of},
        types::Limits,
    },
    resp::codec::reply_parser::RespValue,
};

/// The COUNT of each SCAN.
const PAGE_KEYS: &[u8] = b"1000";

/// Expiry times that differ by less count as equal. Before Redis 7 they are converted from relative ones, which is inexact.
const EXPIRY_TOLERANCE_MS: u64 = 1_000;

/// A string key.
pub struct Entry {
    pub key: Vec<u8>,
    pub value: Vec<u8>,
    /// Unix time in milliseconds.
    pub expires_at: Option<i64>,
}

impl Entry {
    fn has_same_contents(&self, other: &Self) -> bool {
        let has_same_expiry = match (self.expires_at, other.expires_at) {
            (Some(ours), Some(theirs)) => ours.abs_diff(theirs) < EXPIRY_TOLERANCE_MS,
            (ours, theirs) => ours == theirs,
        };
        self.value == other.value && has_same_expiry
    }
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
    /// One server, or the primaries of a cluster.
    nodes: Vec<Server>,
    /// The slots of a cluster at the start of the run.
    slot_map: Option<SlotMap>,
    /// Whether the servers have PEXPIRETIME and `SET … PXAT`. Before Redis 7, expiry times go by this machine's clock.
    has_absolute_times: bool,
    pub db: u32,
    /// The number of keys in each database.
    pub keys_per_db: BTreeMap<u32, u64>,
    /// The approximate number of keys.
    pub size: u64,
    /// The limits of an Orrery cluster.
    pub limits: Option<Limits>,
}

impl Store {
    pub fn connect(dialer: &Dialer, address: &str) -> Result<Self> {
        let mut first = Server::connect(dialer, address)?;
        let limits = first.info.limits();
        // Any Orrery node serves every key, and its SCAN covers the cluster.
        let (mut nodes, slot_map) =
            if first.info.number("cluster_enabled") == Some(1) && limits.is_none() {
                let map = SlotMap::request(&mut first)?;
                let primaries = map.addresses.iter().map(|address| {
                    Server::connect(dialer, address)
                        .with_context(|| format!("its cluster announces a primary at {address}"))
                });
                (primaries.collect::<Result<Vec<_>>>()?, Some(map))
            } else {
                (vec![first], None)
            };
        let mut keys_per_db = BTreeMap::<u32, u64>::new();
        for node in &mut nodes {
            node.info.check_role(dialer.side)?;
            if node.info.is_replica() {
                print_diagnostic(&format_args!(
                    "warning: {} is a replica, and may lack its primary's latest writes",
                    node.address
                ));
            }
            require_quorum(node, dialer.side)?;
            for (db, keys) in node.info.keys_per_db() {
                let total = keys_per_db.entry(db).or_default();
                *total = total.saturating_add(keys);
            }
        }
        Ok(Self {
            has_absolute_times: nodes
                .iter()
                .all(|node| node.info.number("redis_version") >= Some(7)),
            size: keys_per_db.get(&dialer.db).copied().unwrap_or(0),
            db: dialer.db,
            nodes,
            slot_map,
            keys_per_db,
            limits,
        })
    }

    /// Checks that every server has kept its keys and its slots since the start of the run.
    pub fn verify(&mut self) -> Result<()> {
        for node in &mut self.nodes {
            if let Some(start) = &self.slot_map {
                ensure!(
                    SlotMap::request(node)?.has_same_owners(start),
                    "slots have moved during the run; wait until the resharding or failover has finished"
                );
            }
            node.verify().with_context(|| node.address.clone())?;
        }
        Ok(())
    }

    /// Orrery's SCAN omits the keys that a user may not read. Detects such a user.
    pub fn check_visibility(&mut self, pattern: &[u8]) -> Result<()> {
        if self.limits.is_none() {
            return Ok(());
        }
        ensure!(
            self.nodes[0].probe(&[b"TYPE", &probe_key(pattern)])?.is_some(),
            "the user may not run TYPE on all keys, so nothing was copied; grant that, or select its keys with --match"
        );
        Ok(())
    }

    /// Returns the seconds by which the clock behind the expiry times leads this machine's, if the user may read it.
    pub fn clock_offset(&mut self) -> Result<Option<i64>> {
        if !self.has_absolute_times {
            return Ok(Some(0));
        }
        let Some(RespValue::All(time)) = self.nodes[0].probe(&[b"TIME"])? else { return Ok(None) };
        let seconds =
            time.into_iter().next().and_then(|seconds| seconds.text()?.parse::<i64>().ok());
        Ok(seconds.map(|seconds| seconds.saturating_sub(unix_millis() / 1_000)))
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
        let RespValue::All(reply) = self.nodes[node].request(&command)? else {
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
        let (expiry, base): (&[u8], _) =
            if self.has_absolute_times { (b"PEXPIRETIME", 0) } else { (b"PTTL", unix_millis()) };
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

    /// Writes each entry to the node of its slot. Returns those that are not written because their keys exist.
    pub fn write<'a>(&mut self, entries: &'a [Entry], overwrite: bool) -> Result<Vec<&'a Entry>> {
        let mut unwritten = Vec::new();
        for (node, entries) in self.by_node(entries) {
            let (option, base): (&[u8], _) =
                if self.has_absolute_times { (b"PXAT", 0) } else { (b"PX", unix_millis()) };
            let time = |entry: &&Entry| entry.expires_at.map(|at| (at - base).max(1).to_string());
            let times: Vec<_> = entries.iter().map(time).collect();

            let mut commands = Vec::new();
            for (Entry { key, value, .. }, time) in entries.iter().zip(&times) {
                let mut command: Vec<&[u8]> = vec![b"SET", key, value];
                command.extend(time.iter().flat_map(|time| [option, time.as_bytes()]));
                if !overwrite {
                    command.push(b"NX");
                }
                commands.push(command);
            }

            for (entry, reply) in entries.into_iter().zip(self.nodes[node].call(&commands)?) {
                if matches!(reply, RespValue::Nothing) {
                    unwritten.push(entry);
                }
            }
        }
        Ok(unwritten)
    }

    /// Returns the keys of those entries for which this side holds something else.
    pub fn differing(&mut self, entries: &[&Entry]) -> Result<BTreeSet<Vec<u8>>> {
        let mut differing = BTreeSet::new();
        for (node, entries) in self.by_node(entries.iter().copied()) {
            // Only a value of the same length is read, so that a batch stays within its size.
            let keys = entries.iter().map(|entry| entry.key.clone()).collect();
            let mut candidates = BTreeMap::new();
            for (entry, (key, shape)) in entries.into_iter().zip(self.shapes(node, keys)?) {
                match shape {
                    Shape::Missing => {}
                    Shape::String(length) if length == entry.value.len() => {
                        candidates.insert(key, entry);
                    }
                    Shape::String(_) | Shape::Other(_) => {
                        differing.insert(key);
                    }
                }
            }

            for held in self.read(node, candidates.keys().cloned().collect())? {
                if !held.has_same_contents(candidates[&held.key]) {
                    differing.insert(held.key);
                }
            }
        }
        Ok(differing)
    }

    /// Groups entries by the node of their slots.
    fn by_node<'a>(
        &self,
        entries: impl IntoIterator<Item = &'a Entry>,
    ) -> BTreeMap<usize, Vec<&'a Entry>> {
        let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for entry in entries {
            let slot = usize::from(slot_of(&entry.key, RING_SIZE).0);
            let node = self.slot_map.as_ref().map_or(0, |map| map.slots[slot]);
            groups.entry(node).or_default().push(entry);
        }
        groups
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
        let mut replies = self.nodes[node].call(&commands)?.into_iter();
        Ok(std::iter::from_fn(|| replies.next().zip(replies.next())).collect())
    }
}

/// Returns a key that a user is unlikely to be granted without all keys of `pattern`. No one key stands for a class, so
/// a class and what follows it count as `*`.
fn probe_key(pattern: &[u8]) -> Vec<u8> {
    let mut key = Vec::new();
    let mut bytes = pattern.iter().copied();
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => key.push(bytes.next().unwrap_or(byte)),
            b'?' => key.push(1),
            // Two bytes, so that a grant of `?` does not pass for one of `*`.
            b'*' | b'[' => key.extend([1, 1]),
            _ => key.push(byte),
        }
        if byte == b'[' {
            break;
        }
    }
    key
}

/// Raises an Orrery node's levels if their defaults may read a stale value, or leave a key on one replica.
fn require_quorum(node: &mut Server, side: Side) -> Result<()> {
    let levels = [("default_read", "READ"), ("default_write", "WRITE")];
    let used = match side {
        Side::Source => &levels[..1],
        Side::Target => &levels[..],
    };

    for (field, access) in used {
        if matches!(node.info.text(field).map(str::parse), Some(Ok(Level::One | Level::Session))) {
            node.request(&[b"CONSISTENCY", access.as_bytes(), b"LINEARIZABLE"])
                .context("cannot raise the node's default level to LINEARIZABLE")?;
        }
    }
    Ok(())
}

fn unix_millis() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}

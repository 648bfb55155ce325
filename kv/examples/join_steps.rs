//! How long each step of a shard takes while a fourth node joins and the first one leaves. A step holds the shard's lock, so
//! the shard's clients wait for that long.
//!
//! `cargo run --release -p kv --example join_steps`. One of each node's two shards runs here, in one thread, on simulated
//! time. So each turn takes the same steps, and the least of a step's times has no interruption by other processes in it.

// A program that measures has real time.
#![allow(clippy::disallowed_types, clippy::disallowed_methods)]

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, Write as _},
    sync::Arc,
    time::{Duration, Instant},
};

use clap::Parser;
use kv::{
    core::{
        env::{
            Clients, Clock, Entry, Journal, Network, Note, Progress, Reply, ShardTimer, Timers,
            Trace,
        },
        message::{Body, Message},
        record::{Record, Version},
        ring::{Change, Joiner, RING_SIZE, Ring},
        shard::{Input, Shard},
        time::{Micros, Timestamp},
        types::{Epoch, Incarnation, Key, NodeId, RequestId, Value},
    },
    journal::format::Pending,
    node::config::NodeConfig,
};

/// As in the server.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

#[derive(Parser)]
struct Options {
    /// Records of the cluster, each with a value of 100 bytes.
    #[arg(long, default_value_t = 300_000)]
    records: u32,
    /// How often all steps are taken.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..))]
    turns: u16,
}

/// Shards of a node, of which the first one runs.
const SHARDS: u16 = 2;
/// How long a message takes.
const LATENCY: Micros = Micros(100);
/// When the records were written.
const WRITTEN: Timestamp = Timestamp(1);

/// What the shards run in.
#[derive(Default)]
struct World {
    now_us: u64,
    /// The node whose step it is.
    node: u32,
    /// What is to come, by time and number, and to which node.
    due: BTreeMap<(u64, u64), (u32, Input)>,
    queued: u64,
    /// What the step sends, and when its timers fire: queued after it, as a node does after the lock.
    effects: Vec<(Micros, u32, Input)>,
    journal: Pending,
}

impl Clock for World {
    fn now(&self) -> Timestamp {
        Timestamp::from_micros(1_000_000 + self.now_us)
    }

    fn uptime(&self) -> Micros {
        Micros(self.now_us)
    }
}

impl Timers<ShardTimer> for World {
    fn set_timer(&mut self, timer: ShardTimer, after: Micros) {
        self.effects.push((after, self.node, Input::Timer(timer)));
    }
}

impl Network for World {
    fn send(&mut self, to: NodeId, Message { epoch, body }: Message) {
        // There are no clients, so nothing is asked about keys.
        if let Body::Shard(body) = body {
            let input = Input::Message(NodeId(self.node), Message { epoch, body });
            self.effects.push((LATENCY, to.0, input));
        }
    }
}

impl Journal for World {
    fn persist(&mut self, entry: Entry) {
        self.journal.push(&entry);
    }
}

impl Clients for World {
    fn reply(&mut self, _: RequestId, _: Reply) {}
}

impl Trace for World {
    fn note(&mut self, _: Note) {}
}

impl Progress for World {
    fn synced(&mut self, _: Epoch) {}
}

/// Four shards in their world, and how long their steps took.
struct Cluster {
    shards: Vec<Shard>,
    world: World,
    steps: Vec<(String, Duration)>,
}

impl Cluster {
    fn new(ring: &Arc<Ring>, records: u32) -> Self {
        let config = NodeConfig { shards: SHARDS, ..NodeConfig::default() };
        let new =
            |id| Shard::new(config.shard(NodeId(id), 0), ring.clone(), WRITTEN, Incarnation(1));
        let mut shards: Vec<Shard> = (1..=4).map(new).collect();
        let version = Version { timestamp: WRITTEN, node: NodeId(1) };
        let record = Record { version, value: Some(Value::trusted(&[b'x'; 100])) };
        for key in (0..records).map(|number| Key::trusted(&format!("key:{number:012}"))) {
            if ring.slot_of(key.as_bytes()).0.is_multiple_of(SHARDS) {
                shards[..3].iter_mut().for_each(|shard| shard.restore(&key, &record));
            }
        }
        let mut world = World::default();
        for (node, shard) in (1..).zip(&mut shards) {
            world.node = node;
            shard.start(&mut world);
        }
        Self { shards, world, steps: Vec::new() }
    }

    fn step(&mut self, node: u32, input: Input) {
        let name = match &input {
            Input::Message(_, message) => format!("message {}", message.body.name()),
            Input::Timer(timer) => format!("timer {timer:?}").to_lowercase(),
            _ => "a new ring".into(),
        };
        let (world, begin) = (&mut self.world, Instant::now());
        world.node = node;
        self.shards[node as usize - 1].handle(input, world);
        self.steps.push((name, begin.elapsed()));
        world.journal.clear();
        for (after, node, input) in world.effects.drain(..) {
            world.queued += 1;
            world.due.insert((world.now_us + after.0, world.queued), (node, input));
        }
    }

    /// Goes over to a ring, and runs until nobody has anything left to pull or to hand over.
    fn adopt(&mut self, ring: &Arc<Ring>) {
        (1..=4).for_each(|node| self.step(node, Input::Ring(ring.clone())));
        while self.shards.iter().any(|shard| shard.moving() != (0, 0))
            && let Some(((at, _), (node, input))) = self.world.due.pop_first()
        {
            self.world.now_us = at;
            self.step(node, input);
        }
    }
}

/// All steps of a join and of a leave.
fn turn(records: u32) -> Result<Vec<(String, Duration)>> {
    let members = ["a:1", "b:1", "c:1"].map(String::from);
    let mut ring = Arc::new(Ring::form(&members, 3, RING_SIZE)?);
    let mut cluster = Cluster::new(&ring, records);
    let before = cluster.shards[0].counts();
    for change in [Change::Join(Joiner::new("d:1", 1)), Change::Leave(NodeId(1))] {
        for (changes, is_synced) in [(BTreeSet::from([change]), false), (BTreeSet::new(), true)] {
            ring = Arc::new(ring.after(&changes, is_synced).ok_or("no ring follows")?);
            cluster.adopt(&ring);
        }
    }
    match cluster.shards[1..].iter().all(|shard| shard.counts() == before) {
        true => Ok(cluster.steps),
        false => Err("not all records have moved".into()),
    }
}

fn main() -> Result<()> {
    let Options { records, turns } = Options::parse();
    let mut least = turn(records)?;
    for _ in 1..turns {
        least.iter_mut().zip(turn(records)?).for_each(|(one, other)| one.1 = one.1.min(other.1));
    }
    let mut kinds: BTreeMap<String, Vec<Duration>> = BTreeMap::new();
    for (name, took) in least {
        kinds.entry(name).or_default().push(took);
    }
    let mut out = io::stdout();
    writeln!(
        out,
        "a join and a leave with {records} records; of each step the least of {turns} times"
    )?;
    writeln!(
        out,
        "{:<20} {:>8} {:>10} {:>10} {:>10}",
        "", "steps", "median us", "longest us", "all ms"
    )?;
    for (name, mut times) in kinds {
        times.sort_unstable();
        let micros = |at: usize| times[at].as_secs_f64() * 1e6;
        let (count, all) = (times.len(), times.iter().sum::<Duration>().as_secs_f64() * 1e3);
        let (median, longest) = (micros(count / 2), micros(count - 1));
        writeln!(out, "{name:<20} {count:>8} {median:>10.1} {longest:>10.1} {all:>10.1}")?;
    }
    Ok(())
}

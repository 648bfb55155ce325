//! The duration of each shard step while a fourth node joins and the first one leaves. A step holds the shard's lock,
//! so the shard's clients wait for that long.
//!
//! One of each node's two shards runs in this thread, on simulated time. Every run therefore takes the same steps, and
//! a step's minimum over all runs excludes preemption by other processes.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, Write as _},
    sync::Arc,
    time::{Duration, Instant},
};

use clap::Args;
use kv::{
    core::{
        env::{
            Clients, Clock, Counter, Entry, Journal, Network, Progress, Reply, ShardTimer, Timers,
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

use crate::support::Result;

#[derive(Args)]
pub struct Options {
    /// Number of records, each with a 100-byte value.
    #[arg(long, default_value_t = 300_000)]
    records: u32,
    /// Number of runs.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..))]
    turns: u16,
}

/// Shards per node. Only the first one runs.
const SHARDS: u16 = 2;
/// One-way network latency.
const LATENCY: Micros = Micros(100);
/// Timestamp of all records.
const WRITTEN: Timestamp = Timestamp(1);

/// The simulated environment of the shards.
#[derive(Default)]
struct World {
    now_us: u64,
    /// The node that is taking a step.
    node: u32,
    /// Pending inputs and their target nodes, ordered by time and sequence number.
    due: BTreeMap<(u64, u64), (u32, Input)>,
    queued: u64,
    /// Messages and timers of the current step. They are queued after the step, as a node does after releasing the
    /// lock.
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
        // Without clients, only shard messages occur.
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
    fn note(&mut self, _: Counter) {}
}

impl Progress for World {
    fn synced(&mut self, _: Epoch) {}
}

/// Four shards, their environment, and the duration of each step so far.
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
                for shard in &mut shards[..3] {
                    shard.restore(&key, &record);
                }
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
            _ => "new ring".into(),
        };

        let world = &mut self.world;
        let begin = Instant::now();
        world.node = node;
        self.shards[node as usize - 1].handle(input, world);
        self.steps.push((name, begin.elapsed()));

        world.journal.clear();
        for (after, node, input) in world.effects.drain(..) {
            world.queued += 1;
            world.due.insert((world.now_us + after.0, world.queued), (node, input));
        }
    }

    /// Installs a ring, and runs until no shard has slots left to pull or hand over.
    fn adopt(&mut self, ring: &Arc<Ring>) {
        for node in 1..=4 {
            self.step(node, Input::Ring(ring.clone()));
        }
        while self.shards.iter().any(|shard| shard.pending_transfers() != (0, 0))
            && let Some(((at, _), (node, input))) = self.world.due.pop_first()
        {
            self.world.now_us = at;
            self.step(node, input);
        }
    }
}

/// Runs a join and a leave, and returns the name and duration of each step.
fn run_once(records: u32) -> Result<Vec<(String, Duration)>> {
    let members = ["a:1", "b:1", "c:1"].map(String::from);
    let mut ring = Arc::new(Ring::form(&members, 3, RING_SIZE)?);
    let mut cluster = Cluster::new(&ring, records);
    let before = cluster.shards[0].counts();

    for change in [Change::Join(Joiner::new("d:1", 1)), Change::Leave(NodeId(1))] {
        for (changes, is_synced) in [(BTreeSet::from([change]), false), (BTreeSet::new(), true)] {
            let next = ring.after(&changes, is_synced).ok_or("the change produced no new ring")?;
            ring = Arc::new(next);
            cluster.adopt(&ring);
        }
    }

    if cluster.shards[1..].iter().all(|shard| shard.counts() == before) {
        Ok(cluster.steps)
    } else {
        Err("not all records have moved".into())
    }
}

pub fn run(options: Options) -> Result<()> {
    let Options { records, turns } = options;
    let mut fastest = run_once(records)?;
    for _ in 1..turns {
        for ((_, best), (_, duration)) in fastest.iter_mut().zip(run_once(records)?) {
            *best = duration.min(*best);
        }
    }

    let mut kinds: BTreeMap<String, Vec<Duration>> = BTreeMap::new();
    for (name, duration) in fastest {
        kinds.entry(name).or_default().push(duration);
    }

    let mut out = io::stdout();
    writeln!(
        out,
        "a join and a leave with {records} records; each step's minimum over {turns} runs"
    )?;
    writeln!(
        out,
        "{:<20} {:>8} {:>10} {:>10} {:>10}",
        "", "steps", "median us", "longest us", "total ms"
    )?;

    for (name, mut times) in kinds {
        times.sort_unstable();
        let micros = |at: usize| times[at].as_secs_f64() * 1e6;
        let count = times.len();
        let total = times.iter().sum::<Duration>().as_secs_f64() * 1e3;
        let median = micros(count / 2);
        let longest = micros(count - 1);
        writeln!(out, "{name:<20} {count:>8} {median:>10.1} {longest:>10.1} {total:>10.1}")?;
    }
    Ok(())
}

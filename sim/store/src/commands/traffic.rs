//! `cargo sim cost`: the background traffic of failure detection, clock probes and anti-entropy as a cluster grows.
//! Counts the messages and bytes of simulated nodes that hold records but serve no clients.

use std::{cell::RefCell, collections::BTreeMap, rc::Rc, time::Duration};

use anyhow::{Result, anyhow, ensure};
use comfy_table::{CellAlignment, Table, presets::UTF8_BORDERS_ONLY};
use harness::low_level::{
    scenario::version::FileVersion,
    sweep::thread_cpu,
    text,
    world::network::{Link, Network},
};
use kv::{
    core::{message::Message, quorum::Level, ring::RING_SIZE, time::Micros},
    node::config::NodeConfig,
    wire,
};
use serde_json::{Value, json};

use crate::{
    runner::nodes::run_metered,
    scenario::{Action, Cluster, Operation, Scenario, Tuning, World},
};

/// The cluster sizes to measure.
const SIZES: [u32; 4] = [3, 10, 30, 100];
const REPLICATION: usize = 3;
/// The initial seconds to skip, because starting nodes send more.
const WARM_UP_S: u64 = 20;
/// The duration of the measurement, in seconds.
const MEASURED_S: u64 = 60;
/// The number of records written before the measurement. Each step checks all records of a shard, so more would be
/// slow.
const RECORDS: u32 = 2_000;
const CLIENTS: u32 = 20;
/// The kind of message that starts an anti-entropy session.
const COMPARISON: &str = "compare";
/// The mechanisms that [`purpose`] returns, in the order of the columns.
const PURPOSES: [&str; 4] = ["detector", "clocks", "anti-entropy", "other"];

/// A counter of messages and bytes, by kind of message.
#[derive(Clone, Debug, Default)]
pub struct Meter {
    from_us: u64,
    /// The number of messages and their total bytes, by kind of message.
    counts: BTreeMap<&'static str, (u64, u64)>,
    /// Scratch space in which a message is encoded to learn its size.
    buffer: Vec<u8>,
}

impl Meter {
    /// Creates a meter that starts counting `from_us` microseconds into a run.
    pub fn new(from_us: u64) -> Self {
        Self { from_us, ..Self::default() }
    }

    /// Counts a message that was sent at time `at`.
    pub fn count(&mut self, at: u64, message: &Message) {
        if at < self.from_us {
            return;
        }

        self.buffer.clear();
        wire::encode(message, &mut self.buffer);
        let (messages, bytes) = self.counts.entry(message.body.name()).or_default();
        *messages += 1;
        *bytes += self.buffer.len() as u64;
    }

    /// Returns the number of messages and bytes of each kind.
    pub fn counts(&self) -> &BTreeMap<&'static str, (u64, u64)> {
        &self.counts
    }
}

/// Returns the mechanism that a kind of message belongs to.
fn purpose(kind: &str) -> &'static str {
    match kind {
        "gossip" => "detector",
        "probe" | "probe-reply" => "clocks",
        COMPARISON | "digest" | "groups" | "differ" | "versions" | "newer" | "delta" => {
            "anti-entropy"
        }
        _ => "other",
    }
}

/// Returns the writes that populate the cluster.
fn writes(nodes: u32) -> Vec<Operation> {
    let write = |number: u32| {
        let action = Action::Put(format!("key{number}"), "v".into(), Level::All);
        // Each client's first write waits until the nodes have compared their clocks.
        let after_us = if number < CLIENTS { 5_000_000 } else { 0 };
        Operation { client: number % CLIENTS, after_us, node: number % nodes + 1, action }
    };
    (0..RECORDS).map(write).collect()
}

/// Returns a scenario whose cluster is idle after its initial writes.
pub fn idle(nodes: u32) -> Scenario {
    let link = Link { latency_us: (200, 1_000), loss: 0, duplicate: 0, reorder: 0 };
    Scenario {
        version: FileVersion,
        seed: u64::from(nodes),
        cluster: Cluster {
            world: World::default(),
            nodes,
            replication: REPLICATION,
            slots: RING_SIZE,
            config: NodeConfig {
                max_clock_drift: Micros::from_millis(1_000),
                ..NodeConfig::default()
            },
            sync_us: (50, 500),
            clocks: Vec::new(),
            journal: None,
            opened: 0,
            shards: Vec::new(),
            drill: None,
            tuning: Tuning::default(),
        },
        network: Network::of(link),
        changes: Vec::new(),
        stale: None,
        cut_off: Vec::new(),
        operations: writes(nodes),
        faults: Vec::new(),
        script: Vec::new(),
        heal_at_ms: (WARM_UP_S + MEASURED_S) * 1_000,
        converge_within_ms: 60_000,
    }
}

/// One node's traffic per second for one mechanism.
#[derive(Clone, Copy, Debug, Default)]
struct Rate {
    messages: f64,
    bytes: f64,
}

/// The measurements for one cluster size.
struct Measured {
    nodes: u32,
    /// The traffic of each mechanism in [`PURPOSES`].
    rates: BTreeMap<&'static str, Rate>,
    /// The total bytes of one anti-entropy session between equal replicas of a shard.
    session_bytes: f64,
    cpu_seconds: f64,
}

impl Measured {
    /// Returns the rate of each mechanism, and then their sum.
    fn columns(&self) -> Vec<(&'static str, Rate)> {
        let mut columns = Vec::new();
        let mut all = Rate::default();
        for name in PURPOSES {
            let rate = self.rates.get(name).copied().unwrap_or_default();
            all.messages += rate.messages;
            all.bytes += rate.bytes;
            columns.push((name, rate));
        }

        columns.push(("all", all));
        columns
    }

    fn json(&self) -> Value {
        let mut costs = serde_json::Map::new();
        for (name, rate) in self.columns() {
            costs.insert(name.into(), json!({ "messages": rate.messages, "bytes": rate.bytes }));
        }

        json!({
            "nodes": self.nodes,
            "per_node_and_second": costs,
            "cpu_seconds": self.cpu_seconds,
            "bytes_per_comparison": self.session_bytes,
        })
    }
}

/// Runs an idle cluster, and returns its traffic and the CPU time that it took.
fn run_idle(nodes: u32) -> Result<(Meter, Duration)> {
    let before = thread_cpu();
    let meter = Rc::new(RefCell::new(Meter::new(WARM_UP_S * 1_000_000)));
    let counting = meter.clone();
    let verdict = run_metered(&idle(nodes), move |at, message| {
        counting.borrow_mut().count(at, message);
    });
    let cpu = thread_cpu() - before;

    let failed = verdict.violation;
    ensure!(failed.is_none(), "an idle cluster of {nodes} nodes failed: {failed:?}");
    Ok((meter.take(), cpu))
}

/// Measures an idle cluster of one size, on a fresh thread.
fn measure(nodes: u32) -> Result<Measured> {
    let thread = std::thread::spawn(move || run_idle(nodes));
    let (meter, cpu) = thread.join().map_err(|_| anyhow!("the measurement panicked"))??;

    let sessions = meter.counts.get(COMPARISON).map_or(0, |(messages, _)| *messages);
    ensure!(sessions > 0, "a cluster of {nodes} nodes ran no anti-entropy");

    let node_seconds = f64::from(nodes) * MEASURED_S as f64;
    let mut rates: BTreeMap<&'static str, Rate> = BTreeMap::new();
    for (kind, (messages, bytes)) in meter.counts {
        let rate = rates.entry(purpose(kind)).or_default();
        rate.messages += messages as f64 / node_seconds;
        rate.bytes += bytes as f64 / node_seconds;
    }

    let session_bytes = rates["anti-entropy"].bytes * node_seconds / sessions as f64;
    Ok(Measured { nodes, rates, session_bytes, cpu_seconds: cpu.as_secs_f64() })
}

fn table(rows: &[Measured]) -> Table {
    let mut table = Table::new();
    table.load_style(UTF8_BORDERS_ONLY);

    let mut header = vec!["nodes".to_string()];
    for name in PURPOSES.into_iter().chain(["all"]) {
        header.extend([format!("{name}: messages"), "bytes".to_string()]);
    }
    table.set_header(header);

    for row in rows {
        let mut cells = vec![row.nodes.to_string()];
        for (_, rate) in row.columns() {
            cells.extend([format!("{:.1}", rate.messages), format!("{:.0}", rate.bytes)]);
        }
        table.add_row(cells);
    }

    for column in table.column_iter_mut() {
        column.set_cell_alignment(CellAlignment::Right);
    }
    table
}

/// Runs the measurements and prints the results.
pub fn command(as_json: bool) -> Result<bool> {
    let rows: Vec<Measured> = SIZES.into_iter().map(measure).collect::<Result<_>>()?;
    if as_json {
        let json = Value::Array(rows.iter().map(Measured::json).collect());
        text::print(&format!("{json:#}"))?;
        return Ok(true);
    }

    text::print(&format!(
        "Traffic per node and second in an idle cluster with {RECORDS} records, R = {REPLICATION}"
    ))?;
    text::print(&table(&rows).to_string())?;

    let max_session_bytes = rows.iter().map(|row| row.session_bytes).fold(0.0, f64::max);
    text::print(&format!(
        "Anti-entropy between equal replicas of a shard takes at most {max_session_bytes:.0} bytes per session."
    ))?;
    Ok(true)
}

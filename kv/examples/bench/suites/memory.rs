//! Memory use of one node against redis-server: with idle connections, with records, and after deleting the records.
//!
//! Needs redis-server. Keys have 16 bytes and values 100. The figure is the resident set size of the process (`VmRSS`).

use std::{
    io::{self, Write as _},
    process::Command,
    thread::sleep,
    time::Duration,
};

use clap::Args;

use crate::support::{Client, Result, Server, binary, free_ports, raise_file_limit, require};

/// Pipeline depth.
const BATCH: usize = 1_000;

#[derive(Args)]
pub struct Options {
    /// Number of records to write.
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u32).range(1_000..))]
    records: u32,
    /// Number of idle connections.
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u16).range(1..=10_000))]
    connections: u16,
    /// Seconds between the last delete and the last measurement.
    #[arg(long, default_value_t = 5)]
    wait: u64,
    /// The server to compare with.
    #[arg(long, default_value = "redis-server", value_parser = ["redis-server", "valkey-server"])]
    against: String,
}

/// Resident bytes of a server: empty, with idle connections, with all records, and after deleting them.
struct Measurement {
    empty: u64,
    connected: u64,
    full: u64,
    deleted: u64,
}

/// Selects one field of a measurement.
type Figure = fn(&Measurement) -> u64;

/// Runs one command per record.
fn for_each_record(port: u16, records: u32, command: impl Fn(u32) -> Vec<String>) -> Result<()> {
    Client::connect(port)?.pipeline(BATCH, (0..records).map(command))
}

fn measure(server: &Server, options: &Options) -> Result<Measurement> {
    let key = |number: u32| format!("key:{number:012}");
    let empty = server.memory()?;

    let mut clients = Vec::new();
    for _ in 0..options.connections {
        let mut client = Client::connect(server.port())?;
        client.request(&["PING"])?;
        clients.push(client);
    }
    let connected = server.memory()?;
    drop(clients);

    for_each_record(server.port(), options.records, |number| {
        vec!["SET".into(), key(number), format!("{number:0100}")]
    })?;
    let full = server.memory()?;

    for_each_record(server.port(), options.records, |number| vec!["DEL".into(), key(number)])?;
    sleep(Duration::from_secs(options.wait));
    Ok(Measurement { empty, connected, full, deleted: server.memory()? })
}

pub fn run(options: Options) -> Result<()> {
    require(&options.against, &options.against)?;
    raise_file_limit(u64::from(options.connections) + 100)?;

    let [client, peer, redis] = free_ports()?;
    let mut orrery = Command::new(binary()?);
    orrery.args(["serve", "--in-memory", "--client", &format!("127.0.0.1:{client}")]);
    // Purge tombstones after a second instead of a day.
    orrery.args(["--peer", &format!("127.0.0.1:{peer}"), "--gc-grace", "1"]);

    let mut baseline = Command::new(&options.against);
    baseline.args(["--port", &redis.to_string(), "--save", "", "--appendonly", "no"]);
    baseline.args(["--maxclients", &(options.connections + 100).to_string()]);

    let orrery = measure(&Server::start("orrery", orrery, client)?, &options)?;
    let baseline = measure(&Server::start(&options.against, baseline, redis)?, &options)?;

    let mut out = io::stdout();
    let records = options.records;
    let connections = options.connections;
    writeln!(out, "{connections} idle connections, then {records} records of 16 and 100 bytes")?;
    let other = options.against.trim_end_matches("-server");
    writeln!(out, "{:<28} {:>9} {other:>9} {:>9}", "", "orrery", "ratio")?;

    let record_count = f64::from(options.records);
    let rows: [(&str, Figure, f64); 6] = [
        ("MB, empty", |usage| usage.empty, 1e6),
        ("MB, with all connections", |usage| usage.connected, 1e6),
        (
            "bytes per connection",
            |usage| usage.connected.saturating_sub(usage.empty),
            f64::from(connections),
        ),
        ("MB, with all records", |usage| usage.full, 1e6),
        ("total bytes per record", |usage| usage.full, record_count),
        ("MB, all deleted", |usage| usage.deleted, 1e6),
    ];
    for (name, usage, unit) in rows {
        let orrery = usage(&orrery) as f64;
        let baseline = usage(&baseline) as f64;
        let shown = orrery / unit;
        let redis = baseline / unit;
        writeln!(out, "{name:<28} {shown:>9.1} {redis:>9.1} {:>9.2}", orrery / baseline)?;
    }
    let ratio = orrery.deleted as f64 / baseline.full as f64;
    writeln!(out, "orrery after deletes / {} with all records: {ratio:.2}", options.against)?;
    Ok(())
}

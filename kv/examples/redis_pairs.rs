//! One node beside redis-server, under redis-benchmark: rates, their ratio, and CPU time per operation.
//!
//! `cargo run --release -p kv --example redis_pairs`. Needs redis-server and redis-benchmark. The
//! servers are measured in turn, five times, and medians are printed: on a machine that others use
//! too, only the ratios mean something. The third server, `limit`, only parses and answers. Where its ratio is near one,
//! redis-benchmark is what takes the time. With `--durability` both keep their data on a disk, in the working directory:
//! `always` is beside `appendfsync always`, `interval` beside `appendfsync everysec`, and only SET is measured.

mod common;

use std::{
    io::{self, Write as _},
    ops::Range,
    path::Path,
    process::Command,
    thread::sleep,
    time::Duration,
};

use clap::Parser;
use common::{Client, Result, Server, binary, free_ports, median, needs, until};

#[derive(Parser)]
struct Options {
    /// How often the two servers are measured.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..))]
    pairs: u16,
    /// Operations of each measurement.
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u32).range(1_000..))]
    operations: u32,
    /// One pair of 20000 operations: to see that it works.
    #[arg(long, conflicts_with_all = ["pairs", "operations"])]
    quick: bool,
    /// What is on the disk when a write is acknowledged.
    #[arg(long, value_enum, default_value_t = Durability::Memory)]
    durability: Durability,
    /// Threads of each server: `--workers` of ours, `io-threads` of theirs.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=128))]
    threads: u16,
    /// Only the tests whose names contain this text.
    #[arg(long, default_value = "", allow_hyphen_values = true)]
    only: String,
    /// Instead, serve at this port as a server that does nothing.
    #[arg(long, hide = true)]
    limit: Option<u16>,
}

#[derive(Clone, Copy, PartialEq, clap::ValueEnum)]
enum Durability {
    /// Nothing is kept on a disk.
    Memory,
    /// What was written 100 ms (ours) or a second (theirs) before.
    Interval,
    /// The write.
    Always,
}

/// Bytes of a value.
const VALUE: usize = 100;

/// What redis-benchmark is asked to do.
#[derive(Clone, Copy)]
struct Test {
    name: &'static str,
    pipeline: u32,
    /// None: one key.
    keys: Option<u32>,
}

impl Test {
    fn shown(self) -> String {
        let keys = self.keys.map(|keys| format!(" -r {keys}")).unwrap_or_default();
        format!("{} -P {}{keys}", self.name, self.pipeline)
    }
}

/// Operations per second, CPU time per operation in microseconds, and the latency that 99 % of them keep.
struct Measured {
    rate: f64,
    cpu_us: f64,
    p99_ms: f64,
}

/// Waits until a server is at rest: both tidy their files after a load, and would take time from the other one.
fn settle(server: &Server) -> Result<()> {
    let mut client = Client::connect(server.port)?;
    let mut then = server.cpu_us()?;
    until("the server is at rest", || {
        sleep(Duration::from_millis(250));
        let (Ok(now), Ok((_, info))) = (server.cpu_us(), client.ask(&["INFO", "persistence"]))
        else {
            return false;
        };
        // Two hundredths of a second, and redis-server writes its log anew in a process beside.
        now - std::mem::replace(&mut then, now) <= 20_000.0
            && !info.contains("aof_rewrite_in_progress:1")
    })
}

/// Runs redis-benchmark once. On a disk, the CPU time has all that the server does until it is at rest.
fn measure(server: &Server, test: Test, operations: u32, is_on_disk: bool) -> Result<Measured> {
    let before = server.cpu_us()?;
    let mut command = Command::new("redis-benchmark");
    command.args(["-p", &server.port.to_string(), "-t", test.name, "--csv"]);
    command.args(["-P", &test.pipeline.to_string(), "-d", &VALUE.to_string()]);
    command.args(["-n", &operations.to_string()]);
    command.args(test.keys.iter().flat_map(|keys| ["-r".into(), keys.to_string()]));
    let output = command.output()?;
    let text = String::from_utf8_lossy(&output.stdout);
    let last = text.lines().last().unwrap_or_default();
    let field =
        |at: usize| -> Option<f64> { last.split(',').nth(at)?.trim_matches('"').parse().ok() };
    let why = || {
        format!("redis-benchmark printed {text:?}, {:?}", String::from_utf8_lossy(&output.stderr))
    };
    // "test","rps","avg_latency_ms","min_latency_ms","p50_latency_ms","p95_latency_ms","p99_latency_ms", …
    let (rate, p99_ms) = field(1).zip(field(6)).ok_or_else(why)?;
    if is_on_disk {
        settle(server)?;
    }
    Ok(Measured { rate, p99_ms, cpu_us: (server.cpu_us()? - before) / f64::from(operations) })
}

/// Writes the keys of redis-benchmark that have these numbers: so each GET finds a value, and each SET replaces one.
fn fill(server: &Server, numbers: Range<u32>) -> Result<()> {
    const AT_ONCE: u32 = 1_000;
    let mut client = Client::connect(server.port)?;
    let set = |key: String| vec!["SET".into(), key, "x".repeat(VALUE)];
    for first in numbers.clone().step_by(AT_ONCE as usize) {
        let keys = (first..numbers.end.min(first + AT_ONCE)).map(|n| format!("key:{n:012}"));
        let commands: Vec<_> = keys.chain(["key:__rand_int__".into()]).map(set).collect();
        client.send(&commands)?;
        for _ in &commands {
            if let ('-', why) = client.answer()? {
                return Err(why.into());
            }
        }
    }
    Ok(())
}

/// Ours, theirs and, in memory, the limit.
fn start(options: &Options, folder: &Path) -> Result<Vec<Server>> {
    let [client, peer, redis, limit] = free_ports()?;
    let threads = options.threads.to_string();
    let mut ours = Command::new(binary()?);
    ours.args(["serve", "--client", &format!("127.0.0.1:{client}")]);
    ours.args(["--peer", &format!("127.0.0.1:{peer}"), "--workers", &threads]);
    let mut theirs = Command::new("redis-server");
    theirs.args(["--port", &redis.to_string(), "--save", "", "--io-threads", &threads]);
    let levels = match options.durability {
        Durability::Memory => None,
        Durability::Interval => Some(("interval", "everysec")),
        Durability::Always => Some(("always", "always")),
    };
    if let Some((level, fsync)) = levels {
        ours.arg("--data").arg(folder.join("ours")).args(["--durability", level]);
        theirs.arg("--dir").arg(folder).args(["--appendonly", "yes", "--appendfsync", fsync]);
    } else {
        ours.arg("--in-memory");
        theirs.args(["--appendonly", "no"]);
    }
    let mut servers =
        vec![Server::start("orrery", ours, client)?, Server::start("redis-server", theirs, redis)?];
    if levels.is_none() {
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["--limit", &limit.to_string(), "--threads", &threads]);
        servers.push(Server::start("limit", command, limit)?);
    }
    Ok(servers)
}

const HEAD: &str = "\
                       operations per second         CPU us of each     p99 in ms   limit / redis
                      orrery     redis ratio   orrery  redis  ratio orrery  redis     rate    CPU";

/// The medians of a test. Each round has a measurement of each server.
fn row(test: Test, rounds: &[Vec<Measured>]) -> String {
    let of = |figure: &dyn Fn(&[Measured]) -> f64| {
        median(rounds.iter().map(|round| figure(round)).collect())
    };
    let beside = |figure: fn(&Measured) -> f64| {
        (of(&|r| figure(&r[0])), of(&|r| figure(&r[1])), of(&|r| figure(&r[0]) / figure(&r[1])))
    };
    let (rate, cpu, p99) = (beside(|m| m.rate), beside(|m| m.cpu_us), beside(|m| m.p99_ms));
    let mut row = format!("{:<20}{:>8.0} {:>9.0} {:>5.2}", test.shown(), rate.0, rate.1, rate.2);
    row += &format!(" {:>8.2} {:>6.2} {:>6.2} {:>6.2} {:>6.2}", cpu.0, cpu.1, cpu.2, p99.0, p99.1);
    if rounds.iter().all(|round| round.len() > 2) {
        let (rate, cpu) = (of(&|r| r[2].rate / r[1].rate), of(&|r| r[2].cpu_us / r[1].cpu_us));
        row += &format!(" {rate:>8.2} {cpu:>6.2}");
    }
    row
}

fn main() -> Result<()> {
    let options = Options::parse();
    if let Some(port) = options.limit {
        return common::limit::serve(port, Some(options.threads.into()));
    }
    let (pairs, operations) = match options.quick {
        true => (1, 20_000),
        false => (options.pairs, options.operations),
    };
    let is_on_disk = options.durability != Durability::Memory;
    let all = if is_on_disk { ON_DISK } else { IN_MEMORY };
    let only = options.only.to_lowercase();
    let is_wanted = |test: &&Test| test.shown().to_lowercase().contains(&only);
    let tests: Vec<Test> = all.iter().filter(is_wanted).copied().collect();
    if tests.is_empty() {
        let names: Vec<String> = all.iter().map(|test| test.shown()).collect();
        return Err(format!("no test matches --only; these are all: {}", names.join(", ")).into());
    }
    needs("redis-server", "redis-server")?;
    needs("redis-benchmark", "redis-tools")?;
    let folder = tempfile::tempdir_in(".")?;
    let servers = start(&options, folder.path())?;
    let (mut out, mut filled) = (io::stdout(), 0);
    let load = format!("redis-benchmark -c 50 -d {VALUE}");
    writeln!(out, "{load}, threads of each server: {}, medians of {pairs} pairs", options.threads)?;
    if !is_on_disk {
        writeln!(out, "limit is a server that only parses and answers")?;
    }
    writeln!(out, "{:22} {HEAD}", "")?;
    for test in tests {
        let keys = test.keys.unwrap_or(1).min(if options.quick { 1_000 } else { u32::MAX });
        servers.iter().try_for_each(|server| fill(server, filled..keys))?;
        filled = filled.max(keys);
        // Without a pipeline, or with a disk, a connection does fewer.
        let slower = if test.pipeline == 1 { 8 } else { 1 } * if is_on_disk { 4 } else { 1 };
        let once = |server| measure(server, test, operations / slower, is_on_disk);
        let round = |_| servers.iter().map(once).collect::<Result<Vec<_>>>();
        writeln!(out, "{}", row(test, &(0..pairs).map(round).collect::<Result<Vec<_>>>()?))?;
    }
    Ok(())
}

const fn test(name: &'static str, pipeline: u32, keys: Option<u32>) -> Test {
    Test { name, pipeline, keys }
}

/// With fewer keys first: those of a test stay.
const IN_MEMORY: &[Test] = &[
    test("set", 16, None),
    test("get", 16, None),
    test("set", 16, Some(100_000)),
    test("get", 16, Some(100_000)),
    test("set", 1, Some(100_000)),
    test("get", 1, Some(100_000)),
    test("set", 16, Some(1_000_000)),
    test("get", 16, Some(1_000_000)),
];

const ON_DISK: &[Test] = &[test("set", 16, Some(100_000)), test("set", 1, Some(100_000))];

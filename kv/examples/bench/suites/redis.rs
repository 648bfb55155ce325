//! One node against redis-server under redis-benchmark: throughput, CPU time per operation, and p99.
//!
//! Needs redis-server and redis-benchmark. A third server, `limit`, only parses and replies: where its ratio is near
//! one, redis-benchmark is the bottleneck.
//!
//! With `--durability`, both servers store their data in the working directory, and only SET is measured. `always` is
//! compared with `appendfsync always`, and `interval` with `appendfsync everysec`.

use std::{
    io::{self, Write as _},
    ops::Range,
    path::Path,
    process::Command,
    thread::sleep,
    time::Duration,
};

use clap::Args;

use crate::support::{
    Client, Measurement, Result, Server, binary, free_ports, load, median, null_server,
    parse_redis_benchmark, require, wait_until,
};

#[derive(Args)]
pub struct Options {
    /// Number of paired measurements.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..))]
    pairs: u16,
    /// Operations per measurement.
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u32).range(1_000..))]
    operations: u32,
    /// Smoke test: one pair of 20000 operations.
    #[arg(long, conflicts_with_all = ["pairs", "operations"])]
    quick: bool,
    /// Durability of an acknowledged write.
    #[arg(long, value_enum, default_value_t = Durability::Memory)]
    durability: Durability,
    /// Threads per server: Orrery's `--workers` and Redis's `io-threads`.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=128))]
    threads: u16,
    /// Run only the tests whose names contain this text.
    #[arg(long, default_value = "", allow_hyphen_values = true)]
    only: String,
    /// Run the null server on this port instead of a benchmark.
    #[arg(long, hide = true)]
    limit: Option<u16>,
}

#[derive(Clone, Copy, PartialEq, clap::ValueEnum)]
enum Durability {
    /// Data is in memory only.
    Memory,
    /// Fsync every 100 ms (Orrery) or every second (Redis).
    Interval,
    /// Fsync before each acknowledgement.
    Always,
}

/// Value size in bytes.
pub(super) const VALUE: usize = 100;

/// A redis-benchmark workload.
#[derive(Clone, Copy)]
pub(super) struct Test {
    name: &'static str,
    pipeline: u32,
    /// Number of keys. `None` means a single key.
    keys: Option<u32>,
    /// Value size in bytes.
    value: usize,
}

impl Test {
    pub(super) fn with_value(self, value: usize) -> Self {
        Self { value, ..self }
    }

    pub(super) fn label(self) -> String {
        let keys = self.keys.map(|keys| format!(" -r {keys}")).unwrap_or_default();
        format!("{} -P {}{keys}", self.name, self.pipeline)
    }
}

/// Waits until a server is idle. Both compact their files after a load, which would take CPU time from the other.
fn settle(server: &Server) -> Result<()> {
    let mut client = Client::connect(server.port())?;
    let mut previous = server.cpu_us()?;
    wait_until("the server is idle", || {
        sleep(Duration::from_millis(250));
        let (Ok(now), Ok((_, info))) = (server.cpu_us(), client.request(&["INFO", "persistence"]))
        else {
            return false;
        };

        // Allow two ticks per process. Redis rewrites its log in a child process, which its own CPU time does not show.
        now - std::mem::replace(&mut previous, now) <= 20_000.0 * server.ports.len() as f64
            && !info.contains("aof_rewrite_in_progress:1")
    })
}

/// Runs redis-benchmark once, with further `flags`. If the server `has_backlog`, from persistence or replication, the CPU
/// time includes its work until it is idle.
pub(super) fn measure(
    server: &Server,
    flags: &[String],
    test: Test,
    operations: u32,
    has_backlog: bool,
) -> Result<Measurement> {
    let before = server.cpu_us()?;
    let mut command = Command::new("redis-benchmark");
    command.args(["-p", &server.port().to_string(), "-t", test.name, "--csv"]).args(flags);
    command.args(["-P", &test.pipeline.to_string(), "-d", &test.value.to_string()]);
    command.args(["-n", &operations.to_string()]);
    command.args(test.keys.iter().flat_map(|keys| ["-r".into(), keys.to_string()]));
    let output = command.output()?;

    let text = String::from_utf8_lossy(&output.stdout);
    let error = || {
        format!("redis-benchmark printed {text:?}, {:?}", String::from_utf8_lossy(&output.stderr))
    };
    let (rate, p99_ms) = parse_redis_benchmark(&text).ok_or_else(error)?;

    if has_backlog {
        settle(server)?;
    }
    Ok(Measurement { rate, p99_ms, cpu_us: (server.cpu_us()? - before) / f64::from(operations) })
}

/// Writes the redis-benchmark keys with these numbers, so that every GET hits and every SET overwrites.
pub(super) fn fill(server: &Server, numbers: Range<u32>) -> Result<()> {
    const BATCH: u32 = 1_000;
    let mut client = Client::connect(server.port())?;
    let set = |key: String| vec!["SET".into(), key, "x".repeat(VALUE)];
    for first in numbers.clone().step_by(BATCH as usize) {
        let keys = (first..numbers.end.min(first + BATCH)).map(|number| load::key(number.into()));
        client.pipeline(BATCH as usize + 1, keys.chain(["key:__rand_int__".into()]).map(set))?;
    }
    Ok(())
}

/// Starts Orrery, Redis and, without persistence, the null server.
fn start(options: &Options, directory: &Path) -> Result<Vec<Server>> {
    let [client, peer, redis, limit] = free_ports()?;
    let threads = options.threads.to_string();

    let mut orrery = Command::new(binary()?);
    orrery.args(["serve", "--client", &format!("127.0.0.1:{client}")]);
    orrery.args(["--peer", &format!("127.0.0.1:{peer}"), "--workers", &threads]);
    let mut baseline = Command::new("redis-server");
    baseline.args(["--port", &redis.to_string(), "--save", "", "--io-threads", &threads]);

    let levels = match options.durability {
        Durability::Memory => None,
        Durability::Interval => Some(("interval", "everysec")),
        Durability::Always => Some(("always", "always")),
    };
    if let Some((level, fsync)) = levels {
        orrery.arg("--data").arg(directory.join("ours")).args(["--durability", level]);
        baseline.arg("--dir").arg(directory).args(["--appendonly", "yes", "--appendfsync", fsync]);
    } else {
        orrery.arg("--in-memory");
        baseline.args(["--appendonly", "no"]);
    }

    let mut servers = vec![
        Server::start("orrery", orrery, client)?,
        Server::start("redis-server", baseline, redis)?,
    ];
    if levels.is_none() {
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["redis", "--limit", &limit.to_string(), "--threads", &threads]);
        servers.push(Server::start("limit", command, limit)?);
    }
    Ok(servers)
}

const HEADER: &str = "\
                       operations per second         CPU us per op      p99 in ms   limit / redis
                      orrery     redis ratio   orrery  redis  ratio orrery  redis     rate    CPU";

/// Formats the medians of a test. Each round has one measurement per server.
fn row(test: Test, rounds: &[Vec<Measurement>]) -> String {
    let median_of = |figure: &dyn Fn(&[Measurement]) -> f64| {
        median(rounds.iter().map(|round| figure(round)).collect())
    };
    let compare = |figure: fn(&Measurement) -> f64| {
        (
            median_of(&|r| figure(&r[0])),
            median_of(&|r| figure(&r[1])),
            median_of(&|r| figure(&r[0]) / figure(&r[1])),
        )
    };

    let (rate, redis_rate, rate_ratio) = compare(|measured| measured.rate);
    let (cpu, redis_cpu, cpu_ratio) = compare(|measured| measured.cpu_us);
    let (p99, redis_p99, _) = compare(|measured| measured.p99_ms);
    let mut row = format!("{:<20}{rate:>8.0} {redis_rate:>9.0} {rate_ratio:>5.2}", test.label());
    row += &format!(" {cpu:>8.2} {redis_cpu:>6.2} {cpu_ratio:>6.2} {p99:>6.2} {redis_p99:>6.2}");

    // The third server, if there is one, is `limit`.
    if rounds.iter().all(|round| round.len() > 2) {
        let rate = median_of(&|r| r[2].rate / r[1].rate);
        let cpu = median_of(&|r| r[2].cpu_us / r[1].cpu_us);
        row += &format!(" {rate:>8.2} {cpu:>6.2}");
    }
    row
}

pub fn run(options: Options) -> Result<()> {
    if let Some(port) = options.limit {
        return null_server::serve(port, options.threads.into());
    }

    let (pairs, operations) =
        if options.quick { (1, 20_000) } else { (options.pairs, options.operations) };
    let is_on_disk = options.durability != Durability::Memory;
    let all = if is_on_disk { ON_DISK } else { IN_MEMORY };
    let only = options.only.to_lowercase();
    let is_wanted = |test: &&Test| test.label().to_lowercase().contains(&only);
    let tests: Vec<Test> = all.iter().filter(is_wanted).copied().collect();
    if tests.is_empty() {
        let names: Vec<String> = all.iter().map(|test| test.label()).collect();
        return Err(format!("no test matches --only; the tests are: {}", names.join(", ")).into());
    }

    require("redis-server", "redis-server")?;
    require("redis-benchmark", "redis-tools")?;
    let directory = tempfile::tempdir_in(".")?;
    let servers = start(&options, directory.path())?;

    let mut out = io::stdout();
    let load = format!("redis-benchmark -c 50 -d {VALUE}");
    writeln!(out, "{load}, threads per server: {}, medians of {pairs} pairs", options.threads)?;
    if !is_on_disk {
        writeln!(out, "limit is a server that only parses and replies")?;
    }
    writeln!(out, "{:22} {HEADER}", "")?;

    let mut filled = 0;
    for test in tests {
        let keys = test.keys.unwrap_or(1).min(if options.quick { 1_000 } else { u32::MAX });
        for server in &servers {
            fill(server, filled..keys)?;
        }
        filled = filled.max(keys);

        // Run fewer operations in the slower configurations.
        let slower = if test.pipeline == 1 { 8 } else { 1 } * if is_on_disk { 4 } else { 1 };
        let once = |server| measure(server, &[], test, operations / slower, is_on_disk);
        let round = |_| servers.iter().map(once).collect::<Result<Vec<_>>>();
        let rounds = (0..pairs).map(round).collect::<Result<Vec<_>>>()?;
        writeln!(out, "{}", row(test, &rounds))?;
    }
    Ok(())
}

pub(super) const fn test(name: &'static str, pipeline: u32, keys: Option<u32>) -> Test {
    Test { name, pipeline, keys, value: VALUE }
}

/// Ordered by number of keys, because a test's keys remain for the next test.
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

//! Throughput and p99 under redis-benchmark before, during and after two membership changes: a fourth node joins, and
//! the first one leaves.
//!
//! Needs redis-benchmark. Each trial also checks that no acknowledged write is lost, and times a join without clients.

use std::{
    path::{Path, PathBuf},
    process::Command,
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    thread,
    time::{Duration, Instant},
};

use clap::Args;
use rustix::process::Signal;

use crate::support::{
    Client, Process, Result, binary, median, parse_redis_benchmark, print_line, require, retry,
    wait_until, wait_until_serving,
};

#[derive(Args)]
pub struct Options {
    /// Number of keys to preload.
    #[arg(long, default_value_t = 300_000, value_parser = clap::value_parser!(u64).range(1..))]
    keys: u64,
    /// Operations per run of redis-benchmark.
    #[arg(long, default_value_t = 50_000, value_parser = clap::value_parser!(u32).range(1_000..))]
    operations: u32,
    /// Runs before and after the changes.
    #[arg(long, default_value_t = 7, value_parser = clap::value_parser!(u16).range(1..))]
    runs: u16,
    /// Number of trials, each with new clusters.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..))]
    trials: u16,
    /// Client port of the first of four nodes; the others follow. Peer ports are 10000 higher.
    #[arg(long, default_value_t = 17_500)]
    port: u16,
}

const WRITERS: u64 = 2;

/// A process that receives SIGTERM on drop, so that `orrery dev` can stop its nodes.
struct Graceful(Process);

impl Graceful {
    fn is_running(&mut self) -> bool {
        matches!(self.0.0.try_wait(), Ok(None))
    }
}

impl Drop for Graceful {
    fn drop(&mut self) {
        if self.is_running() {
            let _ = self.0.signal(Signal::TERM);
        }
        let _ = self.0.0.wait();
    }
}

fn strings(strings: &[&str]) -> Vec<String> {
    strings.iter().map(ToString::to_string).collect()
}

/// A node's view of the ring.
struct RingView {
    epoch: u64,
    /// Whether a change is in progress.
    is_joint: bool,
    members: Vec<String>,
}

fn ring(port: u16) -> Result<RingView> {
    let ring = Client::connect(port)?.ring()?;
    let members = ring["members"].as_array().ok_or("no members")?;
    let ids = members.iter().filter_map(|member| member["id"].as_str().map(String::from));
    let epoch = ring["epoch"].as_u64().ok_or("no epoch")?;
    Ok(RingView { epoch, is_joint: ring["joint"] == true, members: ids.collect() })
}

/// The result of one run of redis-benchmark.
struct Run {
    /// Operations per second.
    rate: f64,
    p99_ms: f64,
}

/// Runs redis-benchmark once. The inner error is the first error reply, at which redis-benchmark aborts.
fn benchmark(port: u16, test: &str, operations: u32) -> Result<std::result::Result<Run, String>> {
    let port = port.to_string();
    let run = operations.to_string();
    let args = ["-p", &port, "-t", test, "-n", &run, "-P", "16", "-r", "100000", "--csv"];
    let done = Command::new("redis-benchmark").args(args).output()?;

    let text = String::from_utf8_lossy(&done.stdout);
    let all = [&done.stdout[..], &done.stderr].concat();
    let error = String::from_utf8_lossy(&all).lines().last().unwrap_or_default().to_string();
    match parse_redis_benchmark(&text) {
        Some((rate, p99_ms)) => Ok(Ok(Run { rate, p99_ms })),
        None if error.contains("Error from server") => Ok(Err(error)),
        None => Err(format!("redis-benchmark -t {test}: {error}").into()),
    }
}

/// Writes this writer's keys through two nodes that stay, until stopped. Returns the last acknowledged value of each
/// key, and the number of failed writes.
fn write(writer: u64, ports: [u16; 2], stop: &AtomicBool, ok: &AtomicU64) -> (Vec<u64>, u64) {
    let mut acked = vec![0; 1_000];
    let mut failed = 0;
    let mut clients: Vec<Option<Client>> = vec![None, None];
    for value in 1.. {
        if stop.load(Ordering::Relaxed) {
            return (acked, failed);
        }

        let target = value as usize % 2;
        let key = value as usize % acked.len();
        let client = match clients[target].take() {
            Some(client) => Ok(client),
            None => Client::connect(ports[target]),
        };
        let name = format!("kept-{writer}-{key}");
        let text = value.to_string();
        let result = client.and_then(|mut client| {
            let reply = client.request(&["SET", &name, &text])?;
            Ok((client, reply))
        });

        match result {
            Ok((client, (kind, _))) => {
                clients[target] = Some(client);
                match kind {
                    '+' => {
                        acked[key] = value;
                        ok.fetch_add(1, Ordering::Relaxed);
                    }
                    _ => failed += 1,
                }
            }
            Err(_) => failed += 1,
        }
    }
    unreachable!("the loop ends only by returning")
}

/// Counts the keys whose value is older than their last acknowledged write.
fn missing(port: u16, writer: u64, acked: &[u64]) -> Result<usize> {
    let mut client = Client::connect(port)?;
    let mut missing = 0;
    for (key, value) in acked.iter().enumerate().filter(|(_, value)| **value > 0) {
        let (_, found) = client.request(&["GET", &format!("kept-{writer}-{key}")])?;
        missing += usize::from(found.parse::<u64>().unwrap_or(0) < *value);
    }
    Ok(missing)
}

fn fill(port: u16, keys: u64) -> Result<()> {
    let set = |key| strings(&["SET", &format!("fill-{key}"), &format!("{key:0>50}")]);
    Client::connect(port)?.pipeline(500, (0..keys).map(set))
}

/// Counts the preloaded keys that still have their values.
fn count_preloaded(port: u16, keys: u64) -> Result<u64> {
    let mut client = Client::connect(port)?;
    let keys: Vec<u64> = (0..keys).collect();
    let mut found = 0;
    for keys in keys.chunks(500) {
        let get = |key: &u64| strings(&["GET", &format!("fill-{key}")]);
        client.send(&keys.iter().map(get).collect::<Vec<_>>())?;
        for key in keys {
            let (_, value) = client.read_reply()?;
            found += u64::from(value == format!("{key:0>50}"));
        }
    }
    Ok(found)
}

fn start(binary: &Path, args: &[String]) -> Result<Graceful> {
    Ok(Graceful(Process::start_logging_errors(Command::new(binary).args(args))?))
}

/// Configuration shared by all trials.
struct Setup {
    options: Options,
    binary: PathBuf,
}

/// The runs of a phase, for SET and for GET.
type Phase = [Vec<Run>; 2];

const PHASES: [&str; 4] = ["before", "while n4 joins", "while n1 leaves", "after"];

/// The results of one trial.
#[derive(Default)]
struct Trial {
    phases: [Phase; 4],
    /// Seconds from starting the fourth node to the final ring, without clients. `join` is the same under load.
    idle_join: f64,
    join: f64,
    leave: f64,
}

impl Setup {
    fn port(&self, node: u16) -> u16 {
        self.options.port + node - 1
    }

    /// Starts three nodes, and preloads the records.
    fn cluster(&self) -> Result<Graceful> {
        let first = self.port(1).to_string();
        let args = strings(&["dev", "--nodes", "3", "--port", &first, "--in-memory"]);
        let mut cluster = start(&self.binary, &args)?;

        let mut has_exited = || !cluster.is_running();
        wait_until("n3 listens", || has_exited() || Client::connect(self.port(3)).is_ok())?;
        if has_exited() {
            return Err(
                "the cluster did not start; if a port is taken, choose others with --port".into()
            );
        }

        for node in 1..=3 {
            wait_until_serving(&format!("n{node}"), self.port(node))?;
        }
        retry(|| fill(self.port(2), self.options.keys))?;
        Ok(cluster)
    }

    fn fourth(&self) -> Result<Graceful> {
        let at = |port: u16| format!("127.0.0.1:{port}");
        let client = at(self.port(4));
        let peer = at(self.port(4) + 10_000);
        let args = ["serve", "--in-memory", "--client", &client, "--peer", &peer, "--join"];
        start(&self.binary, &[strings(&args), vec![at(self.port(1) + 10_000)]].concat())
    }

    /// Waits for a stable ring of at least this epoch, and returns the seconds since `start_time`.
    fn wait_for(&self, epoch: u64, start_time: Instant) -> Result<f64> {
        let is_stable =
            || ring(self.port(2)).is_ok_and(|ring| ring.epoch >= epoch && !ring.is_joint);
        wait_until(&format!("the ring reaches epoch {epoch}"), is_stable)?;
        Ok(start_time.elapsed().as_secs_f64())
    }

    /// Runs the SET benchmark and the GET benchmark once each.
    fn measure(&self, phase: &mut Phase) -> Result<()> {
        for (test, runs) in ["set", "get"].into_iter().zip(phase) {
            match benchmark(self.port(2), test, self.options.operations)? {
                Ok(run) => runs.push(run),
                Err(error) => print_line(&format!("redis-benchmark aborted: {error}"))?,
            }
        }
        Ok(())
    }

    /// Measures until there is a stable ring of this epoch, and returns the seconds since `start_time`.
    fn measure_until(&self, epoch: u64, start_time: Instant, phase: &mut Phase) -> Result<f64> {
        thread::scope(|scope| {
            let waiter = scope.spawn(|| self.wait_for(epoch, start_time));
            while !waiter.is_finished() {
                self.measure(phase)?;
            }
            waiter.join().map_err(|_| "a thread panicked")?
        })
    }

    /// Measures all phases. Returns the fourth node.
    fn change(&self, trial: &mut Trial) -> Result<Graceful> {
        let [before, joins, leaves, after] = &mut trial.phases;
        for _ in 0..self.options.runs {
            self.measure(before)?;
        }

        let start_time = Instant::now();
        let fourth = self.fourth()?;
        trial.join = self.measure_until(3, start_time, joins)?;

        let start_time = Instant::now();
        Client::connect(self.port(2))?.request(&["RING", "LEAVE", "n1"])?;
        trial.leave = self.measure_until(5, start_time, leaves)?;

        for _ in 0..self.options.runs {
            self.measure(after)?;
        }
        Ok(fourth)
    }

    fn idle_join(&self) -> Result<f64> {
        let _cluster = self.cluster()?;
        // Give each record time to reach its third replica.
        thread::sleep(Duration::from_millis(100));
        let start_time = Instant::now();
        let _fourth = self.fourth()?;
        self.wait_for(3, start_time)
    }

    fn trial(&self) -> Result<Trial> {
        let mut trial = Trial { idle_join: self.idle_join()?, ..Trial::default() };
        let _cluster = self.cluster()?;

        let stop = AtomicBool::new(false);
        let ok = AtomicU64::new(0);
        let ports = [2, 3].map(|n| self.port(n));
        let (acked, _fourth) = thread::scope(|scope| -> Result<_> {
            let stop = &stop;
            let ok = &ok;
            let spawn = |writer| scope.spawn(move || write(writer, ports, stop, ok));
            let writers: Vec<_> = (0..WRITERS).map(spawn).collect();
            let fourth = self.change(&mut trial);
            stop.store(true, Ordering::Relaxed);
            let acked =
                writers.into_iter().map(|w| w.join().map_err(|_| "a writer panicked".into()));
            Ok((acked.collect::<Result<Vec<_>>>()?, fourth?))
        })?;

        let mut lost = 0;
        for (writer, (acked, _)) in (0..).zip(&acked) {
            for node in 2..=4 {
                lost += retry(|| missing(self.port(node), writer, acked))?;
            }
        }

        let keys = self.options.keys;
        let ok = ok.into_inner();
        let found = retry(|| count_preloaded(self.port(4), keys))?;
        let members = retry(|| ring(self.port(4)))?.members;
        let failed: u64 = acked.iter().map(|(_, failed)| failed).sum();
        print_line(&format!(
            "members {}; n4 finds {found} of {keys} records; {ok} concurrent writes were acknowledged and {failed} failed; {lost} are missing",
            members.join(", ")
        ))?;
        if lost == 0 && found == keys {
            Ok(trial)
        } else {
            Err("acknowledged writes were lost".into())
        }
    }
}

/// Formats a phase's medians, and their ratios to the first phase.
fn line(trials: &[Trial], phase: usize) -> String {
    let mut line = format!("{:<15}", PHASES[phase]);
    for (test, name) in ["SET", "GET"].into_iter().enumerate() {
        let both = |figure: fn(&Run) -> f64| {
            let median_of = |trial: &Trial, at: usize| {
                median(trial.phases[at][test].iter().map(figure).collect())
            };
            let ratios = trials.iter().map(|trial| median_of(trial, phase) / median_of(trial, 0));
            (
                median(trials.iter().map(|trial| median_of(trial, phase)).collect()),
                median(ratios.collect()),
            )
        };

        let (rate, rate_ratio) = both(|run| run.rate);
        let (p99, p99_ratio) = both(|run| run.p99_ms);
        line += &format!(
            "  {name} {rate:>7.0}/s ({rate_ratio:.2}), p99 {p99:>4.1} ms ({p99_ratio:.2})"
        );
    }
    line
}

pub fn run(options: Options) -> Result<()> {
    require("redis-benchmark", "redis-tools")?;
    let keys = options.keys;
    let count = options.trials;
    let setup = Setup { options, binary: binary()? };

    print_line(&format!("3 nodes, R = 3, {keys} records of 50 characters"))?;
    let trials = (0..count).map(|_| setup.trial()).collect::<Result<Vec<_>>>()?;

    print_line(&format!("medians of {count} trials; ratios to the first phase in parentheses"))?;
    for phase in 0..PHASES.len() {
        print_line(&line(&trials, phase))?;
    }

    let median_of = |figure: fn(&Trial) -> f64| median(trials.iter().map(figure).collect());
    let join = median_of(|t| t.join);
    let idle = median_of(|t| t.idle_join);
    let ratio = median_of(|t| t.join / t.idle_join);
    print_line(&format!(
        "n4 joined in {join:.2} s, and without clients in {idle:.2} s ({ratio:.2})"
    ))?;
    print_line(&format!("n1 left in {:.2} s", median_of(|t| t.leave)))
}

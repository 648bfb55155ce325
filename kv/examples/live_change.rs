//! A cluster under redis-benchmark while a fourth node joins and the first one leaves: rates and p99 before,
//! during and after, and whether any write that was answered with OK is missing in the end. Each trial also lets a node join
//! a cluster that has no clients, for the time that this takes.
//!
//! `cargo run --release -p kv --example live_change`. Needs redis-benchmark. Rates are medians of short
//! runs: on a machine that others use too, only their ratios mean something.

// A program that measures real processes has real time.
#![allow(clippy::disallowed_types, clippy::disallowed_methods)]

mod common;

use std::{
    io::{self, Write as _},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    thread,
    time::{Duration, Instant},
};

use clap::Parser;
use common::{Client, Result, again, binary, median, needs};

#[derive(Parser)]
struct Options {
    /// Keys that are there before anything changes.
    #[arg(long, default_value_t = 300_000, value_parser = clap::value_parser!(u64).range(1..))]
    keys: u64,
    /// Operations of each run of redis-benchmark.
    #[arg(long, default_value_t = 50_000, value_parser = clap::value_parser!(u32).range(1_000..))]
    operations: u32,
    /// Runs before and after the changes.
    #[arg(long, default_value_t = 7, value_parser = clap::value_parser!(u16).range(1..))]
    runs: u16,
    /// How often all of it is done, each time with new clusters.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..))]
    trials: u16,
    /// Where clients of the first of four nodes connect; the others follow. Peers use ports 10000 above.
    #[arg(long, default_value_t = 17_500)]
    port: u16,
}

const WRITERS: u64 = 2;

/// A process that ends with the measurement.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        // `orrery dev` ends its nodes when it is asked to.
        if matches!(self.0.try_wait(), Ok(None)) {
            let _ = Command::new("kill").arg(self.0.id().to_string()).status();
        }
        let _ = self.0.wait();
    }
}

fn tell(line: &str) -> Result<()> {
    Ok(writeln!(io::stdout(), "{line}")?)
}

fn words(words: &[&str]) -> Vec<String> {
    words.iter().map(ToString::to_string).collect()
}

/// Epoch, whether a change is under way, and the members, as a node knows them.
fn ring(port: u16) -> Result<(u64, bool, Vec<String>)> {
    let (_, text) = Client::connect(port)?.ask(&["RING"])?;
    let ring: serde_json::Value = serde_json::from_str(&text)?;
    let members = ring["members"].as_array().ok_or("no members")?;
    let ids = members.iter().filter_map(|member| member["id"].as_str().map(String::from));
    let epoch = ring["epoch"].as_u64().ok_or("no epoch")?;
    Ok((epoch, ring["joint"] == true, ids.collect()))
}

/// Operations per second of one run of redis-benchmark, and how many milliseconds one batch in a hundred took or
/// more. None, and why: it gives up at the first answer that is an error.
fn benchmark(
    port: u16,
    test: &str,
    operations: u32,
) -> Result<std::result::Result<(f64, f64), String>> {
    let (port, run) = (port.to_string(), operations.to_string());
    let args = ["-p", &port, "-t", test, "-n", &run, "-P", "16", "-r", "100000", "--csv"];
    let done = Command::new("redis-benchmark").args(args).output()?;
    let text = String::from_utf8_lossy(&done.stdout);
    // Its columns: test, rate, and latencies: mean, least, p50, p95, p99, most.
    let column = |at| {
        let column = text.lines().last().and_then(|line| line.split(',').nth(at));
        column.and_then(|number| number.trim_matches('"').parse().ok())
    };
    let all = [&done.stdout[..], &done.stderr].concat();
    let why = String::from_utf8_lossy(&all).lines().last().unwrap_or_default().to_string();
    match column(1).zip(column(6)) {
        Some(measured) => Ok(Ok(measured)),
        None if why.contains("Error from server") => Ok(Err(why)),
        None => Err(format!("redis-benchmark -t {test}: {why}").into()),
    }
}

/// Writes keys of its own through two nodes that stay, until it is told to stop: the last value of each key
/// that was answered with OK, and how often there was another answer.
fn write(writer: u64, ports: [u16; 2], stop: &AtomicBool, ok: &AtomicU64) -> (Vec<u64>, u64) {
    let (mut kept, mut other) = (vec![0; 1_000], 0);
    let mut clients: Vec<Option<Client>> = vec![None, None];
    for value in 1.. {
        if stop.load(Ordering::Relaxed) {
            return (kept, other);
        }
        let (turn, key) = (value as usize % 2, value as usize % kept.len());
        let client = match clients[turn].take() {
            Some(client) => Ok(client),
            None => Client::connect(ports[turn]),
        };
        let (name, text) = (format!("kept-{writer}-{key}"), value.to_string());
        let asked = client.and_then(|mut client| {
            let answer = client.ask(&["SET", &name, &text])?;
            Ok((client, answer))
        });
        match asked {
            Ok((client, (kind, _))) => {
                clients[turn] = Some(client);
                match kind {
                    '+' => {
                        kept[key] = value;
                        ok.fetch_add(1, Ordering::Relaxed);
                    }
                    _ => other += 1,
                }
            }
            Err(_) => other += 1,
        }
    }
    unreachable!("it is told to stop")
}

/// Values that are older than the last one that was answered with OK.
fn missing(port: u16, writer: u64, kept: &[u64]) -> Result<usize> {
    let mut client = Client::connect(port)?;
    let mut missing = 0;
    for (key, value) in kept.iter().enumerate().filter(|(_, value)| **value > 0) {
        let (_, found) = client.ask(&["GET", &format!("kept-{writer}-{key}")])?;
        missing += usize::from(found.parse::<u64>().unwrap_or(0) < *value);
    }
    Ok(missing)
}

fn fill(port: u16, keys: u64) -> Result<()> {
    let mut client = Client::connect(port)?;
    let keys: Vec<u64> = (0..keys).collect();
    for keys in keys.chunks(500) {
        let set = |key: &u64| words(&["SET", &format!("fill-{key}"), &format!("{key:0>50}")]);
        client.send(&keys.iter().map(set).collect::<Vec<_>>())?;
        for _ in keys {
            let (kind, why) = client.answer()?;
            if kind != '+' {
                return Err(why.into());
            }
        }
    }
    Ok(())
}

/// How many of the keys that were there before are there, with their values.
fn filled(port: u16, keys: u64) -> Result<u64> {
    let mut client = Client::connect(port)?;
    let keys: Vec<u64> = (0..keys).collect();
    let mut found = 0;
    for keys in keys.chunks(500) {
        let get = |key: &u64| words(&["GET", &format!("fill-{key}")]);
        client.send(&keys.iter().map(get).collect::<Vec<_>>())?;
        for key in keys {
            found += u64::from(client.answer()?.1 == format!("{key:0>50}"));
        }
    }
    Ok(found)
}

fn start(binary: &Path, args: &[String]) -> Result<Process> {
    let mut command = Command::new(binary);
    command.args(args).env("ORRERY_LOG", "error").stdin(Stdio::null()).stdout(Stdio::null());
    Ok(Process(command.spawn()?))
}

/// What is the same in all trials.
struct Setup {
    options: Options,
    binary: PathBuf,
}

/// Of the runs of SET and of GET in a phase: the rate and the p99 of each.
type Phase = [Vec<(f64, f64)>; 2];

const PHASES: [&str; 4] = ["before", "while n4 joins", "while n1 leaves", "after"];

/// What a trial measured.
#[derive(Default)]
struct Trial {
    phases: [Phase; 4],
    /// Seconds from the start of the fourth process to the final ring: without clients, and with them.
    idle_join: f64,
    join: f64,
    leave: f64,
}

impl Setup {
    fn port(&self, node: u16) -> u16 {
        self.options.port + node - 1
    }

    /// Three nodes that have the records.
    fn cluster(&self) -> Result<Process> {
        let first = self.port(1).to_string();
        let args = words(&["dev", "--nodes", "3", "--port", &first, "--in-memory"]);
        let mut cluster = start(&self.binary, &args)?;
        let mut has_ended = || !matches!(cluster.0.try_wait(), Ok(None));
        common::until("n3 listens", || has_ended() || Client::connect(self.port(3)).is_ok())?;
        if has_ended() {
            return Err(
                "the cluster did not start; if a port is taken, choose others with --port".into()
            );
        }
        for node in 1..=3 {
            common::until_it_serves(&format!("n{node}"), self.port(node))?;
        }
        again(|| fill(self.port(2), self.options.keys))?;
        Ok(cluster)
    }

    fn fourth(&self) -> Result<Process> {
        let at = |port: u16| format!("127.0.0.1:{port}");
        let (client, peer) = (at(self.port(4)), at(self.port(4) + 10_000));
        let args = ["serve", "--in-memory", "--client", &client, "--peer", &peer, "--join"];
        start(&self.binary, &[words(&args), vec![at(self.port(1) + 10_000)]].concat())
    }

    /// Waits for a final ring of this epoch or a later one: the seconds since `begun`.
    fn wait_for(&self, epoch: u64, begun: Instant) -> Result<f64> {
        let is_over = || ring(self.port(2)).is_ok_and(|(now, joint, _)| now >= epoch && !joint);
        common::until(&format!("there is ring {epoch}"), is_over)?;
        Ok(begun.elapsed().as_secs_f64())
    }

    /// One run of SET, and one of GET.
    fn measure(&self, phase: &mut Phase) -> Result<()> {
        for (test, runs) in ["set", "get"].into_iter().zip(phase) {
            match benchmark(self.port(2), test, self.options.operations)? {
                Ok(run) => runs.push(run),
                Err(why) => tell(&format!("a run of redis-benchmark gave up: {why}"))?,
            }
        }
        Ok(())
    }

    /// Measures until there is a final ring of this epoch: the seconds since `begun`.
    fn measure_until(&self, epoch: u64, begun: Instant, phase: &mut Phase) -> Result<f64> {
        thread::scope(|scope| {
            let waits = scope.spawn(|| self.wait_for(epoch, begun));
            while !waits.is_finished() {
                self.measure(phase)?;
            }
            waits.join().map_err(|_| "a thread panicked")?
        })
    }

    /// Measures all phases. Returns the fourth node.
    fn change(&self, trial: &mut Trial) -> Result<Process> {
        let [before, joins, leaves, after] = &mut trial.phases;
        (0..self.options.runs).try_for_each(|_| self.measure(before))?;
        let (begun, fourth) = (Instant::now(), self.fourth()?);
        trial.join = self.measure_until(3, begun, joins)?;
        let begun = Instant::now();
        Client::connect(self.port(2))?.ask(&["RING", "LEAVE", "n1"])?;
        trial.leave = self.measure_until(5, begun, leaves)?;
        (0..self.options.runs).try_for_each(|_| self.measure(after))?;
        Ok(fourth)
    }

    fn idle_join(&self) -> Result<f64> {
        let _cluster = self.cluster()?;
        // The third owner of each record has it by then.
        thread::sleep(Duration::from_millis(100));
        let (begun, _fourth) = (Instant::now(), self.fourth()?);
        self.wait_for(3, begun)
    }

    fn trial(&self) -> Result<Trial> {
        let mut trial = Trial { idle_join: self.idle_join()?, ..Trial::default() };
        let _cluster = self.cluster()?;
        let (stop, ok, ports) =
            (AtomicBool::new(false), AtomicU64::new(0), [2, 3].map(|n| self.port(n)));
        let (kept, _fourth) = thread::scope(|scope| -> Result<_> {
            let (stop, ok) = (&stop, &ok);
            let spawn = |writer| scope.spawn(move || write(writer, ports, stop, ok));
            let writers: Vec<_> = (0..WRITERS).map(spawn).collect();
            let fourth = self.change(&mut trial);
            stop.store(true, Ordering::Relaxed);
            let kept =
                writers.into_iter().map(|w| w.join().map_err(|_| "a writer panicked".into()));
            Ok((kept.collect::<Result<Vec<_>>>()?, fourth?))
        })?;
        let mut lost = 0;
        for (writer, (kept, _)) in (0..).zip(&kept) {
            for node in 2..=4 {
                lost += again(|| missing(self.port(node), writer, kept))?;
            }
        }
        let (keys, ok) = (self.options.keys, ok.into_inner());
        let found = again(|| filled(self.port(4), keys))?;
        let (_, _, members) = again(|| ring(self.port(4)))?;
        let other: u64 = kept.iter().map(|(_, other)| other).sum();
        tell(&format!(
            "members {}; n4 finds {found} of {keys} records; {ok} further writes got OK and {other} did not; {lost} are missing",
            members.join(", ")
        ))?;
        match lost == 0 && found == keys {
            true => Ok(trial),
            false => Err("writes are lost".into()),
        }
    }
}

/// The medians of a phase, and of its ratios to the first one.
fn line(trials: &[Trial], phase: usize) -> String {
    let mut line = format!("{:<15}", PHASES[phase]);
    for (test, name) in ["SET", "GET"].into_iter().enumerate() {
        let both = |figure: fn(&(f64, f64)) -> f64| {
            let of = |trial: &Trial, at: usize| {
                median(trial.phases[at][test].iter().map(figure).collect())
            };
            let ratios = trials.iter().map(|trial| of(trial, phase) / of(trial, 0));
            (
                median(trials.iter().map(|trial| of(trial, phase)).collect()),
                median(ratios.collect()),
            )
        };
        let (rate, p99) = (both(|run| run.0), both(|run| run.1));
        line += &format!(
            "  {name} {:>7.0}/s ({:.2}), p99 {:>4.1} ms ({:.2})",
            rate.0, rate.1, p99.0, p99.1
        );
    }
    line
}

fn main() -> Result<()> {
    let options = Options::parse();
    needs("redis-benchmark", "redis-tools")?;
    let (keys, count) = (options.keys, options.trials);
    let setup = Setup { options, binary: binary()? };
    tell(&format!("3 nodes, R = 3, {keys} records of 50 characters"))?;
    let trials = (0..count).map(|_| setup.trial()).collect::<Result<Vec<_>>>()?;
    tell(&format!("medians of {count} trials; in brackets, the ratio to before"))?;
    (0..PHASES.len()).try_for_each(|phase| tell(&line(&trials, phase)))?;
    let of = |figure: fn(&Trial) -> f64| median(trials.iter().map(figure).collect());
    let (join, idle, ratio) = (of(|t| t.join), of(|t| t.idle_join), of(|t| t.join / t.idle_join));
    tell(&format!("n4 joined in {join:.2} s, and without clients in {idle:.2} s ({ratio:.2})"))?;
    tell(&format!("n1 left in {:.2} s", of(|t| t.leave)))
}

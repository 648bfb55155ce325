//! `cargo sim bench`: the speed of the simulation, compared with the bare runtime.
//!
//! Both deliver the same number of messages, in alternating rounds on one thread, measured in CPU time. On a shared
//! machine only the median ratio is meaningful.

use std::{net::SocketAddr, time::Duration};

use anyhow::{Result, ensure};
use comfy_table::{Table, presets::UTF8_BORDERS_ONLY};
use harness::low_level::{
    sweep::thread_cpu,
    tally::{Tally, Topic},
    text,
};
use madsim::{net::Endpoint, runtime::Runtime};
use serde_json::json;

use crate::{generate, runner::nodes::run};

/// The number of rounds.
const ROUNDS: u64 = 9;
/// The runs of the standard scenario per round: almost a second of CPU time.
const RUNS: u64 = 100;
/// The tag of the bare loop's messages.
const TAG: u64 = 1;

/// The measurements of one round.
struct Round {
    /// The number of messages that the simulation and the bare loop each delivered.
    messages: u64,
    /// The simulated time of all runs.
    simulated: Duration,
    /// The CPU time of the simulation.
    cpu: Duration,
    /// The CPU time of the bare loop.
    bare_cpu: Duration,
}

impl Round {
    fn messages_per_cpu_second(&self) -> f64 {
        self.messages as f64 / self.cpu.as_secs_f64()
    }

    fn bare_messages_per_cpu_second(&self) -> f64 {
        self.messages as f64 / self.bare_cpu.as_secs_f64()
    }

    /// Returns the simulation's speed as a multiple of the bare loop's.
    fn ratio(&self) -> f64 {
        self.bare_cpu.as_secs_f64() / self.cpu.as_secs_f64()
    }

    fn simulated_seconds_per_cpu_second(&self) -> f64 {
        self.simulated.as_secs_f64() / self.cpu.as_secs_f64()
    }
}

/// Runs the benchmark and prints the result. Fails if the scenario violates a property, which would invalidate the
/// figures.
pub fn command(as_json: bool) -> Result<bool> {
    let rounds = measure()?;

    let ours = median(&rounds, Round::messages_per_cpu_second);
    let bare = median(&rounds, Round::bare_messages_per_cpu_second);
    let ratio = median(&rounds, Round::ratio);
    let simulated = median(&rounds, Round::simulated_seconds_per_cpu_second);
    let messages: u64 = rounds.iter().map(|round| round.messages).sum();

    if as_json {
        let json = json!({
            "turns": ROUNDS,
            "runs": ROUNDS * RUNS,
            "messages": messages,
            "messages_per_cpu_second": ours,
            "bare_messages_per_cpu_second": bare,
            "ratio": ratio,
            "simulated_seconds_per_cpu_second": simulated,
        });
        text::print(&format!("{json:#}"))?;
        return Ok(true);
    }

    let mut table = Table::new();
    table.load_style(UTF8_BORDERS_ONLY);
    table.set_header(["", "messages per CPU s"]);
    let mut row = |name: &str, rate: f64| {
        table.add_row([name.into(), format!("{rate:.0}")]);
    };
    row("the standard scenario: 5 nodes, R = 3, 4 clients, faults", ours);
    row("a bare loop over the runtime's endpoints", bare);

    text::print(&table.to_string())?;
    text::print(&format!("ratio of the rates: {ratio:.2}"))?;
    text::print(&format!("simulated seconds per CPU second: {simulated:.0}"))?;
    text::print(&format!("medians of {ROUNDS} rounds, {messages} messages per benchmark"))?;
    Ok(true)
}

fn median(rounds: &[Round], metric: fn(&Round) -> f64) -> f64 {
    let mut all: Vec<f64> = rounds.iter().map(metric).collect();
    all.sort_by(f64::total_cmp);
    all[all.len() / 2]
}

/// Measures on a fresh thread, as a sweep runs its seeds.
fn measure() -> Result<Vec<Round>> {
    let thread =
        std::thread::spawn(|| (0..ROUNDS).map(|round| measure_once(round * RUNS)).collect());
    thread.join().map_err(|_| anyhow::anyhow!("the measurement panicked"))?
}

/// Measures the standard scenario on consecutive seeds starting at `from`, and then the bare loop.
fn measure_once(from: u64) -> Result<Round> {
    let mut tally = Tally::default();
    let mut simulated_us = 0;
    let before = thread_cpu();
    for seed in from..from + RUNS {
        let keep_text = false;
        let verdict = run(&generate::standard(seed), keep_text);
        let failed = verdict.violation;
        ensure!(failed.is_none(), "the standard scenario failed at seed {seed}: {failed:?}");
        tally.merge(&verdict.tally);
        simulated_us += verdict.simulated_us;
    }
    let cpu = thread_cpu().saturating_sub(before);

    let messages = tally.count(Topic::Message, "delivered");
    let before = thread_cpu();
    bare_loop(messages)?;
    let bare_cpu = thread_cpu().saturating_sub(before);

    Ok(Round { messages, simulated: Duration::from_micros(simulated_us), cpu, bare_cpu })
}

/// Sends messages from one bare madsim node to another.
fn bare_loop(messages: u64) -> Result<()> {
    let runtime = Runtime::with_seed_and_config(0, madsim::Config::default());
    let from: SocketAddr = "10.0.0.1:1".parse()?;
    let to: SocketAddr = "10.0.0.2:1".parse()?;
    let sender = runtime.create_node().ip(from.ip()).build();
    let receiver = runtime.create_node().ip(to.ip()).build();

    runtime.block_on(async move {
        let receiving = receiver.spawn(async move {
            let endpoint = Endpoint::bind(to).await?;
            let mut buffer = [0; 64];
            for _ in 0..messages {
                endpoint.recv_from(TAG, &mut buffer).await?;
            }
            Ok::<(), std::io::Error>(())
        });

        let sending = sender.spawn(async move {
            let endpoint = Endpoint::bind(from).await?;
            // Let the receiver bind before the first message arrives.
            madsim::time::sleep(Duration::from_secs(1)).await;
            for _ in 0..messages {
                endpoint.send_to(to, TAG, &[0; 40]).await?;
            }
            Ok::<(), std::io::Error>(())
        });

        // The outer error is that of the task, and the inner one that of its I/O.
        sending.await??;
        receiving.await??;
        Ok::<(), anyhow::Error>(())
    })
}

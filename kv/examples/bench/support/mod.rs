//! Support code shared by the benchmarks: process control, clients, polling and statistics.

#[path = "../../../../tests/src/cargo.rs"]
mod cargo;
mod client;
pub mod etcd;
pub mod load;
pub mod null_server;
mod process;
mod server;

use std::{
    error::Error,
    io::{self, Write as _},
    thread::sleep,
    time::{Duration, Instant},
};

pub use self::{
    client::Client,
    process::{Process, binary, free_ports, raise_file_limit, require, require_or_skip},
    server::Server,
};

pub type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

/// The limit on any wait.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Operations per second, CPU time of all server processes per operation, and p99 latency.
#[derive(Clone, Copy)]
pub struct Measurement {
    pub rate: f64,
    pub cpu_us: f64,
    pub p99_ms: f64,
}

/// Prints a line. Unlike `println!`, does not panic if stdout is closed.
pub fn print_line(line: &str) -> Result<()> {
    Ok(writeln!(io::stdout(), "{line}")?)
}

/// Retries an operation a few times. On a busy machine a node may pause, and then closes its client connections.
pub fn retry<T>(mut operation: impl FnMut() -> Result<T>) -> Result<T> {
    const ATTEMPTS: usize = 5;
    for _ in 1..ATTEMPTS {
        if let Ok(value) = operation() {
            return Ok(value);
        }
        sleep(Duration::from_millis(200));
    }
    operation()
}

/// Polls a condition until it holds, or the timeout expires.
pub fn wait_until(description: &str, mut condition: impl FnMut() -> bool) -> Result<()> {
    let deadline = Instant::now() + TIMEOUT;
    while !condition() {
        if Instant::now() > deadline {
            let seconds = TIMEOUT.as_secs();
            return Err(format!("timed out after {seconds} s waiting until {description}").into());
        }
        sleep(Duration::from_millis(20));
    }
    Ok(())
}

/// Waits until a server serves reads. A node that is starting may first have to wait for its peers.
pub fn wait_until_serving(name: &str, port: u16) -> Result<()> {
    wait_until(&format!("{name} serves on port {port}"), || {
        let reply = Client::connect(port).and_then(|mut client| client.request(&["GET", "a"]));
        reply.is_ok_and(|(kind, _)| matches!(kind, '$' | '_'))
    })
}

/// Returns the median (the upper one of an even count), or NaN if there are no values.
pub fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).copied().unwrap_or(f64::NAN)
}

/// Sorts latencies, and returns their 99th percentile in milliseconds, or zero if there are none.
pub fn p99_ms(latencies: &mut [Duration]) -> f64 {
    latencies.sort_unstable();
    latencies.get(latencies.len() * 99 / 100).map_or(0.0, |p99| p99.as_secs_f64() * 1e3)
}

/// Extracts operations per second and p99 in milliseconds from the output of `redis-benchmark --csv`.
pub fn parse_redis_benchmark(csv: &str) -> Option<(f64, f64)> {
    // The columns are test, rate, and the latencies: mean, min, p50, p95, p99, max.
    let row = csv.lines().last()?;
    let column = |index| row.split(',').nth(index)?.trim_matches('"').parse::<f64>().ok();
    column(1).zip(column(6))
}

//! Throughput under invalid connections while the log cannot be written.
//!
//! One cluster logs to a full disk, a closed pipe and an unread pipe; a second cluster has logging off. Both receive
//! the same writes, and the same invalid client and peer connections. The benchmark fails if a node exits, hangs, or
//! does not shut down on SIGTERM.

use std::{
    fs::OpenOptions,
    io::{self, ErrorKind, PipeReader, Read as _, Write as _},
    net::{Shutdown, TcpStream},
    process::{Command, Stdio},
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    thread::{scope, sleep},
    time::{Duration, Instant},
};

use clap::Args;
use rustix::process::Signal;

use crate::support::{
    Client, Process, Result, binary, free_ports, median, wait_until, wait_until_serving,
};

#[derive(Args)]
pub struct Options {
    /// Seconds of load on each cluster.
    #[arg(long, default_value_t = 6, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
}

/// Writers per cluster.
const WRITERS: usize = 4;
const PIPELINE: usize = 16;
/// Delay between invalid connections to a port.
const PAUSE: Duration = Duration::from_millis(4);
/// Time spent on one cluster before switching to the other.
const SLICE: Duration = Duration::from_secs(1);

struct Cluster {
    nodes: Vec<Process>,
    clients: [u16; 3],
    peers: [u16; 3],
}

impl Cluster {
    fn start(log: &str, stderr: [Stdio; 3]) -> Result<Self> {
        let [a, b, c, d, e, f] = free_ports()?;
        let clients = [a, b, c];
        let peers = [d, e, f];
        let list = peers.map(|port| format!("127.0.0.1:{port}")).join(",");

        let binary = binary()?;
        let mut nodes = Vec::new();
        for (stderr, (client, peer)) in stderr.into_iter().zip(clients.iter().zip(&peers)) {
            let node = Command::new(&binary)
                .args(["serve", "--in-memory", "--client", &format!("127.0.0.1:{client}")])
                .args(["--peer", &format!("127.0.0.1:{peer}"), "--initial-cluster", &list])
                .env("ORRERY_LOG", log)
                .stdin(Stdio::null())
                .stdout(Stdio::null())
                .stderr(stderr)
                .spawn()?;
            nodes.push(Process(node));
        }

        for client in clients {
            wait_until_serving("a node", client)?;
        }
        Ok(Self { nodes, clients, peers })
    }

    /// Returns the number of writes acknowledged during one time slice.
    fn measure(&self, slice: Duration, bad: &AtomicU64) -> Result<u64> {
        let stop = AtomicBool::new(false);
        let ok = AtomicU64::new(0);
        let should_stop = || stop.load(Ordering::Relaxed);

        scope(|scope| {
            let mut work = Vec::new();
            for writer in 0..WRITERS {
                let ok = &ok;
                let should_stop = &should_stop;
                work.push(
                    scope.spawn(move || write(self.clients[writer % 3], writer, ok, should_stop)),
                );
            }

            for port in self.clients {
                scope.spawn(move || storm(port, b"*1\r\n$-7\r\n", bad, should_stop));
            }
            for port in self.peers {
                scope.spawn(move || storm(port, b"GET / HTTP/1.1\r\n\r\n", bad, should_stop));
            }

            sleep(slice);
            stop.store(true, Ordering::Relaxed);
            for writer in work {
                writer.join().map_err(|_| "a writer panicked")??;
            }
            Result::Ok(())
        })?;
        Ok(ok.load(Ordering::Relaxed))
    }

    /// Shuts the nodes down with SIGTERM, and checks that they exit cleanly.
    fn shut_down(mut self) -> Result<()> {
        for (number, node) in (1..).zip(&mut self.nodes) {
            if let Some(status) = node.0.try_wait()? {
                return Err(format!("node {number} exited under load: {status}").into());
            }

            node.signal(Signal::TERM)?;
            wait_until(&format!("node {number} exits"), || {
                matches!(node.0.try_wait(), Ok(Some(_)))
            })?;
            let status = node.0.wait()?;
            if !status.success() {
                return Err(format!("node {number} exited with {status}").into());
            }
        }
        Ok(())
    }
}

fn write(port: u16, writer: usize, ok: &AtomicU64, should_stop: &dyn Fn() -> bool) -> Result<()> {
    let mut client = Client::connect(port)?;
    for round in 0.. {
        let set = |n: usize| {
            let key = (round * PIPELINE + n) % 10_000;
            ["SET".into(), format!("w{writer}-{key}"), format!("{round:0>100}")].to_vec()
        };
        client.send(&(0..PIPELINE).map(set).collect::<Vec<_>>())?;
        for _ in 0..PIPELINE {
            match client.read_reply()? {
                ('+', _) => ok.fetch_add(1, Ordering::Relaxed),
                (_, error) => return Err(format!("a write was refused: {error}").into()),
            };
        }
        if should_stop() {
            return Ok(());
        }
    }
    unreachable!("the loop ends only by returning")
}

/// Repeatedly connects, sends invalid bytes, and waits for the server to close the connection.
fn storm(port: u16, bytes: &[u8], bad: &AtomicU64, should_stop: impl Fn() -> bool) {
    while !should_stop() {
        if let Ok(mut stream) = TcpStream::connect(("127.0.0.1", port)) {
            let _ = stream.set_read_timeout(Some(Duration::from_secs(5)));
            let _ = stream.write_all(bytes);
            let _ = stream.shutdown(Shutdown::Write);
            let _ = stream.read_to_end(&mut Vec::new());
            bad.fetch_add(1, Ordering::Relaxed);
        }
        sleep(PAUSE);
    }
}

/// Returns a full pipe. The caller keeps the read end open without reading.
fn full_pipe() -> Result<(PipeReader, Stdio)> {
    let (reader, mut writer) = io::pipe()?;
    rustix::io::ioctl_fionbio(&writer, true)?;

    loop {
        match writer.write(b"nobody reads this\n") {
            Ok(_) => {}
            Err(error) if error.kind() == ErrorKind::WouldBlock => break,
            Err(error) => return Err(error.into()),
        }
    }

    rustix::io::ioctl_fionbio(&writer, false)?;
    Ok((reader, writer.into()))
}

pub fn run(options: Options) -> Result<()> {
    let full = OpenOptions::new().write(true).open("/dev/full")?;
    let (_, closed) = io::pipe()?;
    let (_unread, unread) = full_pipe()?;
    let bad_logs = Cluster::start("info", [full.into(), closed.into(), unread])?;
    let quiet = Cluster::start("off", [Stdio::null(), Stdio::null(), Stdio::null()])?;

    let mut totals = [0, 0];
    let mut ratios = Vec::new();
    let bad = AtomicU64::new(0);
    let start_time = Instant::now();
    for _ in 0..options.seconds {
        let counts = [bad_logs.measure(SLICE, &bad)?, quiet.measure(SLICE, &bad)?];
        totals = [totals[0] + counts[0], totals[1] + counts[1]];
        ratios.push(counts[0] as f64 / counts[1] as f64);
    }

    let bad = bad.load(Ordering::Relaxed);
    let elapsed = start_time.elapsed().as_secs_f64();
    let mut out = io::stdout();
    let seconds = options.seconds as f64;
    writeln!(
        out,
        "two clusters of 3 nodes, {seconds} s each in turn; {:.0} invalid connections per second",
        bad as f64 / elapsed
    )?;

    let [broken_rate, quiet_rate] = totals.map(|total| total as f64 / seconds);
    writeln!(out, "log on a full disk, a closed pipe, an unread pipe: {broken_rate:>9.0} SET/s")?;
    writeln!(out, "quiet log:                                         {quiet_rate:>9.0} SET/s")?;
    writeln!(
        out,
        "overall ratio {:.3}, median per-second ratio {:.3}",
        broken_rate / quiet_rate,
        median(ratios)
    )?;

    for (name, port) in ["full", "closed", "unread"].iter().zip(bad_logs.clients) {
        let (_, info) = Client::connect(port)?.request(&["INFO", "stats"])?;
        let lost = info.lines().find_map(|line| line.strip_prefix("log_lines_dropped:"));
        writeln!(
            out,
            "log lines dropped by the node whose log is {name}: {}",
            lost.unwrap_or("not reported")
        )?;
    }

    bad_logs.shut_down()?;
    quiet.shut_down()?;
    writeln!(out, "no node crashed or hung, and all shut down cleanly")?;
    Ok(())
}

//! The cost of monitoring under redis-benchmark: a node whose metrics are scraped every second, against one without HTTP.

use std::{
    io::{Read as _, Write as _},
    net::TcpStream,
    path::PathBuf,
    sync::mpsc::{self, RecvTimeoutError},
    thread,
    time::Duration,
};

use clap::Args;

use super::pairs::{self, ONE_WORKER};
use crate::support::{Result, Server, binary, free_ports, require};

#[derive(Args)]
pub struct Options {
    #[command(flatten)]
    pairs: pairs::Options,
    /// Program that runs the node without HTTP, to compare two builds [default: the same one]
    #[arg(long, value_name = "FILE")]
    baseline: Option<PathBuf>,
}

fn scrape(address: &str) -> std::io::Result<()> {
    let mut stream = TcpStream::connect(address)?;
    let mut response = String::new();
    stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n")?;
    stream.read_to_string(&mut response)?;

    let has_metrics = response.contains("\norrery_commands_total{");
    has_metrics.then_some(()).ok_or(std::io::Error::other("the scrape returned no metrics"))
}

pub fn run(Options { pairs, baseline }: &Options) -> Result<()> {
    require("redis-benchmark", "redis-tools")?;

    let [http] = free_ports()?;
    let program = binary()?;
    let http = format!("127.0.0.1:{http}");
    let servers = [
        &Server::orrery(&program, 1, None, &[ONE_WORKER, &["--http", &http]].concat())?,
        &Server::orrery(baseline.as_ref().unwrap_or(&program), 1, None, ONE_WORKER)?,
    ];

    let (is_running, stopped) = mpsc::channel::<()>();
    let scraper = thread::spawn(move || {
        scrape(&http)?;
        while stopped.recv_timeout(Duration::from_secs(1)) == Err(RecvTimeoutError::Timeout) {
            scrape(&http)?;
        }
        std::io::Result::Ok(())
    });

    pairs.print_heading("one thread per server")?;
    pairs.compare_plain("scraped / no HTTP", servers, &["set", "get"], 2_000_000)?;

    drop(is_running);
    Ok(scraper.join().map_err(|_| "the scraper panicked")??)
}

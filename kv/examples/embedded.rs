//! An embedded server: a durable node that runs inside this program, and keeps its data across a restart.
//!
//! `cargo run -p kv --example embedded`

#![allow(clippy::print_stdout, reason = "an example prints its results")]

use std::net::TcpListener;

use anyhow::{Result, ensure};
use kv::{
    client::{Client, ClientConfig},
    server::{EmbeddedServer, Settings},
};

// The node runs as tasks on this runtime, which must be multi-threaded.
#[tokio::main]
async fn main() -> Result<()> {
    let directory = tempfile::tempdir()?;
    // The peer address is recorded in the ring, so a real program configures a fixed one.
    let peer = TcpListener::bind("127.0.0.1:0")?.local_addr()?;
    let mut settings = Settings::new("127.0.0.1:0", peer.to_string());
    // Without a data directory, the node keeps its data in memory only.
    settings.data = Some(directory.path().join("data"));

    let mut node = EmbeddedServer::start(settings.clone());
    let address = node.ready().await?;
    println!("serving Redis clients at {address}");

    let client = Client::connect(&[address], ClientConfig::default()).await?;
    client.put("planet", "Jupiter").await?;

    // Finishes the requests in flight, then shuts down.
    node.stop().await?;

    let mut node = EmbeddedServer::start(settings);
    let address = node.ready().await?;
    let client = Client::connect(&[address], ClientConfig::default()).await?;
    let value = client.get("planet").await?.unwrap_or_default();
    ensure!(value == b"Jupiter", "the write did not survive the restart");
    println!("after a restart, planet = {}", value.escape_ascii());

    node.stop().await?;
    Ok(())
}

//! The Rust client: reads, writes, a TTL, consistency levels, and a write whose outcome is unknown.
//!
//! `cargo run -p kv --example client -- 127.0.0.1:7001` uses a running cluster. Without an address, the example starts
//! an embedded node.

#![allow(clippy::print_stdout, reason = "an example prints its results")]

use std::{net::TcpListener, time::Duration};

use anyhow::Result;
use clap::Parser;
use kv::{
    client::{Client, ClientConfig, ClientError},
    core::quorum::Level,
    server::{EmbeddedServer, Settings},
};

#[derive(Parser)]
struct Options {
    /// Client address of any node [default: start an embedded node]
    address: Option<String>,
}

#[tokio::main]
async fn main() -> Result<()> {
    if let Some(address) = Options::parse().address {
        return tour(&address).await;
    }

    // Port 0 lets the system choose a free port.
    let peer = TcpListener::bind("127.0.0.1:0")?.local_addr()?;
    let mut node = EmbeddedServer::start(Settings::new("127.0.0.1:0", peer.to_string()));
    let address = node.ready().await?;

    tour(&address.to_string()).await?;
    node.stop().await?;
    Ok(())
}

async fn tour(address: &str) -> Result<()> {
    // One address is enough: the client discovers the other nodes.
    let client = Client::connect(&[address], ClientConfig::default()).await?;
    client.put("example:planet", "Jupiter").await?;
    show(&client, "example:planet").await?;
    println!("deleted: {}", client.delete("example:planet").await?);

    client.put_with_ttl("example:comet", "Halley", Duration::from_millis(300)).await?;
    show(&client, "example:comet").await?;
    tokio::time::sleep(Duration::from_millis(400)).await;
    show(&client, "example:comet").await?;

    // Levels are set per client. This one insists on LINEARIZABLE, even if the nodes have another default.
    let level = Some(Level::Linearizable);
    let config = ClientConfig { read: level, write: level, ..ClientConfig::default() };
    let linearizable = Client::connect(&[address], config).await?;

    match linearizable.put("example:moon", "Io").await {
        Ok(()) => println!("written"),
        Err(ClientError::NotDone(reason)) => println!("not applied, safe to retry: {reason}"),
        Err(ClientError::Refused(reason)) => println!("rejected, do not retry: {reason}"),
        // The client never resends such a write, because the copy could overwrite another client's later write.
        // Reading the value proves that the write took effect. Otherwise, it may still take effect later.
        Err(ClientError::Unknown(reason)) => {
            let value = linearizable.get("example:moon").await?;
            println!("outcome unknown: {reason}; visible: {}", value.as_deref() == Some(b"Io"));
        }
    }

    linearizable.delete("example:moon").await?;
    Ok(())
}

async fn show(client: &Client, key: &str) -> Result<()> {
    match client.get(key).await? {
        Some(value) => println!("{key} = {}", value.escape_ascii()),
        None => println!("{key} has no value"),
    }
    Ok(())
}

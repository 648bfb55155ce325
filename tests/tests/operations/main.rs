//! Running in production: monitoring, configuration, packages, address changes, import and export.

mod address_changes;
mod configuration;
mod http;
mod monitoring;
mod packaging;
mod readiness;
mod transfer;

use std::{
    io::{self, Read as _, Write as _},
    net::{SocketAddr, TcpStream},
};

use tests::{
    cluster::{consecutive_ports, local},
    process::{TEST_TIMEOUT, eventually},
};

/// Sends an HTTP request. Returns the status code, and the entire response.
fn send(address: SocketAddr, request: &str) -> io::Result<(u16, String)> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(TEST_TIMEOUT))?;
    stream.write_all(request.as_bytes())?;
    let mut response = Vec::new();
    // A server that rejects a request before its end resets the connection after its response.
    let read = stream.read_to_end(&mut response);
    let response = String::from_utf8_lossy(&response).into_owned();
    match response.split(' ').nth(1).and_then(|code| code.parse().ok()) {
        Some(code) => Ok((code, response)),
        None => Err(read.err().unwrap_or(io::ErrorKind::InvalidData.into())),
    }
}

/// Sends a GET request with these further header lines.
fn get_with(address: SocketAddr, path: &str, headers: &str) -> io::Result<(u16, String)> {
    send(
        address,
        &format!("GET {path} HTTP/1.1\r\nHost: test\r\nConnection: close\r\n{headers}\r\n"),
    )
}

fn get(address: SocketAddr, path: &str) -> (u16, String) {
    eventually("an HTTP response", || get_with(address, path, "").ok())
}

/// Returns a free client address and a free peer address.
fn free_addresses() -> [String; 2] {
    let port = consecutive_ports(1);
    [port, port + 10_000].map(|port| local(port).to_string())
}

fn strings(words: &[&str]) -> Vec<String> {
    words.iter().map(ToString::to_string).collect()
}

//! A minimal HTTP client.

use std::{
    io::{Read as _, Write as _},
    net::{SocketAddr, TcpStream},
};

use crate::process::{TEST_TIMEOUT, eventually};

/// Returns the status code and body of a GET, or `None` if the server does not answer.
pub fn get(address: SocketAddr, path: &str) -> Option<(u16, String)> {
    let mut stream = TcpStream::connect(address).ok()?;
    stream.set_read_timeout(Some(TEST_TIMEOUT)).expect("a timeout");
    // HTTP/1.0 rules out a chunked response.
    stream.write_all(format!("GET {path} HTTP/1.0\r\nHost: {address}\r\n\r\n").as_bytes()).ok()?;
    let mut response = String::new();
    stream.read_to_string(&mut response).ok()?;
    let (head, body) = response.split_once("\r\n\r\n")?;
    Some((head.split(' ').nth(1)?.parse().ok()?, body.to_string()))
}

/// Waits until a GET succeeds, and returns its body.
pub fn fetch(address: SocketAddr, path: &str) -> String {
    eventually(path, || get(address, path).filter(|(code, _)| *code == 200)).1
}

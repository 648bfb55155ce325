//! Clients that expect the failures of an overloaded node, and no others.

use std::{
    io::{self, ErrorKind, Read as _, Write as _},
    net::{SocketAddr, TcpStream},
    thread,
};

use tests::{
    cluster::stream,
    process::eventually,
    session::{Session, is_like},
};

use super::run::{Run, TICK};

pub const TOO_MANY_CLIENTS: &str = "ERR max number of clients reached";

/// The errors that overload may cause, and after which nothing is applied.
const REJECTIONS: [&str; 9] = [
    "BUSY ",
    "CLOCK ",
    "LOADING ",
    "NOSCRIPT ",
    "OOM ",
    "PAUSED ",
    "UNAVAILABLE ",
    TOO_MANY_CLIENTS,
    crate::scripts::TIME,
];

#[derive(Clone, Debug)]
pub enum Outcome {
    /// Any reply that overload does not explain. The caller checks it.
    Reply(String),
    /// One of [`REJECTIONS`].
    Rejected(&'static str),
    TimedOut,
    Disconnected,
}

impl Outcome {
    fn of(reply: String) -> Self {
        match REJECTIONS.into_iter().find(|prefix| reply.starts_with(prefix)) {
            Some(rejection) => Self::Rejected(rejection),
            None if reply.starts_with("TIMEOUT ") => Self::TimedOut,
            None => Self::Reply(reply),
        }
    }

    pub fn reply(self) -> Option<String> {
        if let Self::Reply(reply) = self { Some(reply) } else { None }
    }
}

/// Returns `None` if the node closed the connection. Panics if it left the client waiting.
pub fn unless_closed<T>(result: io::Result<T>) -> Option<T> {
    if let Err(error) = &result {
        let is_timeout = matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut);
        assert!(!is_timeout, "the node neither replied nor closed the connection");
    }
    result.ok()
}

/// A session that reconnects.
pub struct Client {
    address: SocketAddr,
    session: Option<Session>,
}

impl Client {
    pub fn new(run: &Run, node: u16) -> Self {
        Self { address: run.address(node), session: None }
    }

    /// Sends commands, one per line, and returns the outcome of each. Backs off if the last one failed.
    pub fn pipeline(&mut self, lines: &str) -> Vec<Outcome> {
        let mut outcomes = Vec::new();
        self.session = unless_closed(self.exchange(lines, &mut outcomes));
        outcomes.resize(lines.lines().count(), Outcome::Disconnected);
        if !matches!(outcomes.last(), Some(Outcome::Reply(_))) {
            thread::sleep(TICK);
        }
        outcomes
    }

    fn exchange(&mut self, lines: &str, outcomes: &mut Vec<Outcome>) -> io::Result<Session> {
        let mut session = self.session.take().map_or_else(|| Session::open(self.address), Ok)?;
        session.send(lines)?;
        for _ in lines.lines() {
            outcomes.push(Outcome::of(session.receive()?));
            if let Some(Outcome::Rejected(TOO_MANY_CLIENTS)) = outcomes.last() {
                return Err(ErrorKind::ConnectionRefused.into());
            }
        }
        Ok(session)
    }

    /// Returns the outcome of the last command.
    pub fn request(&mut self, lines: &str) -> Outcome {
        self.pipeline(lines).pop().expect("a command")
    }

    /// Returns whether a command got a reply, which must match the pattern.
    pub fn expect(&mut self, line: &str, pattern: &str) -> bool {
        let Some(reply) = self.request(line).reply() else { return false };
        assert!(is_like(&reply, pattern), "{line:.100}: expected {pattern}, got {reply:.400}");
        true
    }

    /// Repeats commands until the last reply matches the pattern.
    pub fn wait_for(&mut self, lines: &str, pattern: &str) {
        eventually(&format!("{lines:.100} gets {pattern:?} at {}", self.address), || {
            self.request(lines).reply().filter(|reply| is_like(reply, pattern))
        });
    }
}

/// A request for `/metrics` in flight.
pub struct Scrape(TcpStream);

impl Scrape {
    pub fn start(run: &Run, node: u16, headers: &str) -> Self {
        let mut stream = stream(run.http_address(node));
        let request =
            format!("GET /metrics HTTP/1.1\r\nHost: test\r\nConnection: close\r\n{headers}\r\n");
        unless_closed(stream.write_all(request.as_bytes()));
        Self(stream)
    }

    /// Returns the status code, unless the node closed the connection.
    pub fn status(mut self) -> Option<u16> {
        let mut response = String::new();
        unless_closed(self.0.read_to_string(&mut response))?;
        response.split(' ').nth(1)?.parse().ok()
    }
}

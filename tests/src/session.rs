//! A RESP2 session whose commands and replies are text, so that a test reads as a transcript.

use std::{
    io::{self, BufRead as _, BufReader, ErrorKind, Read as _, Write as _},
    net::{SocketAddr, TcpStream},
};

use kv::resp::codec::{inline, reply};

use crate::process::{TEST_TIMEOUT, eventually};

/// A connection. An error reads as its text, a null as `nil`, and an array as `[first, second]`.
#[derive(Debug)]
pub struct Session(BufReader<TcpStream>);

impl Session {
    /// Connects to a node.
    pub fn open(address: SocketAddr) -> io::Result<Self> {
        let stream = TcpStream::connect_timeout(&address, TEST_TIMEOUT)?;
        stream.set_read_timeout(Some(TEST_TIMEOUT))?;
        stream.set_write_timeout(Some(TEST_TIMEOUT))?;
        stream.set_nodelay(true)?;
        Ok(Self(BufReader::new(stream)))
    }

    /// Sends commands, one per line and quoted as for redis-cli, without waiting for their replies.
    pub fn send(&mut self, lines: &str) -> io::Result<()> {
        let mut bytes = Vec::new();
        for line in lines.lines() {
            let mut text = Vec::new();
            let mut words = Vec::new();
            let is_balanced = inline::split(line.as_bytes(), &mut text, &mut words).is_ok();
            assert!(is_balanced, "unbalanced quotes in {line}");
            let words: Vec<&[u8]> = words.into_iter().map(|range| &text[range]).collect();
            reply::command(&mut bytes, &words);
        }
        self.0.get_mut().write_all(&bytes)
    }

    /// Reads the next reply.
    pub fn receive(&mut self) -> io::Result<String> {
        let mut line = String::new();
        self.0.read_line(&mut line)?;
        let line = line.strip_suffix("\r\n").ok_or(ErrorKind::UnexpectedEof)?;
        let (kind, rest) = line.split_at(1);
        Ok(match (kind, rest.parse::<usize>()) {
            ("$", Ok(size)) => {
                let mut bytes = vec![0; size + 2];
                self.0.read_exact(&mut bytes)?;
                String::from_utf8_lossy(&bytes[..size]).into_owned()
            }
            ("*", Ok(size)) => {
                let items = (0..size).map(|_| self.receive());
                format!("[{}]", items.collect::<io::Result<Vec<_>>>()?.join(", "))
            }
            ("$" | "*", Err(_)) => "nil".into(),
            _ => rest.into(),
        })
    }

    /// Sends a command and reads its reply.
    pub fn try_ask(&mut self, line: &str) -> io::Result<String> {
        self.send(line)?;
        self.receive()
    }

    /// Like [`Session::try_ask`], but panics if the connection fails.
    pub fn ask(&mut self, line: &str) -> String {
        self.try_ask(line).unwrap_or_else(|error| panic!("{line:.200}: {error}"))
    }

    /// Sends commands as a pipeline, and returns their replies.
    pub fn pipeline(&mut self, lines: &str) -> Vec<String> {
        self.send(lines).expect("the node accepts commands");
        lines.lines().map(|_| self.receive().expect("the node replies")).collect()
    }

    /// Sends each command, and checks its reply with [`is_like`].
    #[track_caller]
    pub fn expect(&mut self, transcript: &[(&str, &str)]) {
        for (line, pattern) in transcript {
            let reply = self.ask(line);
            assert!(
                is_like(&reply, pattern),
                "{line:.200}: expected {pattern:.200}, got {reply:.400}"
            );
        }
    }

    /// Repeats a command until its reply matches a pattern of [`is_like`].
    pub fn wait_for(&mut self, line: &str, pattern: &str) {
        let what = format!("{line} gets {pattern}");
        eventually(&what, || is_like(&self.ask(line), pattern).then_some(()));
    }
}

/// Returns whether a reply matches a pattern, in which `…` stands for any text.
pub fn is_like(reply: &str, pattern: &str) -> bool {
    let Some((start, rest)) = pattern.split_once('…') else { return reply == pattern };
    let (middle, end) = rest.rsplit_once('…').unwrap_or(("", rest));
    let inner = reply.strip_prefix(start).and_then(|reply| reply.strip_suffix(end));
    let find =
        |text| middle.split('…').try_fold(text, |text: &str, part| Some(text.split_once(part)?.1));
    inner.and_then(find).is_some()
}

//! The oracle's connection: its state, and the sending of commands and reading of replies.
//!
//! A step is a command with its expected reply. An inline command is sent as a line of words instead of a RESP array.

use std::time::Duration;

use kv::core::quorum::Level;
use madsim::time::{sleep, timeout};
use pipes::TcpStream;
use sim_engine::{Random, low_level::swarm::pick};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::step::Step;
use crate::servers::{
    client::reply_parser::{self, Reply},
    cluster::client_address,
};

/// This many words of this length fit in an inline command.
const MAX_INLINE_WORDS: usize = 7;
const MAX_INLINE_WORD_BYTES: usize = 8_192;

/// The consistency levels of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Levels {
    pub read: Level,
    pub write: Level,
}

impl Levels {
    pub const QUORUM: Self = Self { read: Level::Quorum, write: Level::Quorum };

    pub fn draw(choices: &[Level], random: &mut Random) -> Self {
        Self { read: pick(choices, random), write: pick(choices, random) }
    }
}

/// The state of a connection, as the server must have it.
#[derive(Debug)]
pub struct Session {
    /// The number of connections before this one.
    pub number: u32,
    pub node: u32,
    pub read: Level,
    pub write: Level,
    /// The RESP version after the replies so far.
    pub resp: u8,
    /// Whether a CLIENT DEADLINE was sent, so that any command may time out.
    pub has_deadline: bool,
    /// `None` once the connection is closed.
    pub stream: Option<TcpStream>,
    /// The bytes that were received and not yet parsed.
    input: Vec<u8>,
}

impl Session {
    /// Creates the state of a connection that is not open yet.
    pub fn new(number: u32, node: u32, Levels { read, write }: Levels) -> Self {
        Self {
            number,
            node,
            read,
            write,
            resp: 2,
            has_deadline: false,
            stream: None,
            input: Vec::new(),
        }
    }

    /// Connects to the node. If that fails, the connection stays closed.
    pub async fn open(&mut self) {
        self.stream = TcpStream::connect(client_address(self.node)).await.ok();
    }

    /// Returns whether the connection sees the writes of all other such connections.
    pub fn is_strong(&self) -> bool {
        self.read.is_majority() && self.write.is_majority()
    }

    /// Returns the command that sets this connection's levels on the server.
    pub fn select_levels(&self) -> Step {
        Step::ok(&["CONSISTENCY", "READ", &self.read.to_string(), "WRITE", &self.write.to_string()])
    }

    /// Sends commands, sometimes inline and sometimes in two parts, so that the second arrives while the first is in
    /// flight. Closes the connection if that fails.
    pub async fn send(&mut self, steps: &[Step], random: &mut Random) {
        let mut bytes = Vec::new();
        for step in steps {
            let words: Vec<&str> = step.words.iter().map(String::as_str).collect();
            if fits_inline(&words) && random.random_bool(0.03) {
                bytes.extend((words.join(" ") + "\r\n").bytes())
            } else {
                reply_parser::command(&mut bytes, &words)
            }
        }

        // A split at zero sends everything at once.
        let split = if random.random_bool(0.2) { random.random_range(0..=bytes.len()) } else { 0 };
        let delay = Duration::from_micros(random.random_range(0..5_000));

        let Some(stream) = &mut self.stream else { return };
        let sent = async {
            if split > 0 {
                stream.write_all(&bytes[..split]).await?;
                sleep(delay).await;
            }
            stream.write_all(&bytes[split..]).await
        };
        if sent.await.is_err() {
            self.stream = None;
        }
    }

    /// Reads the next reply. Returns `None` if the connection is closed, and a description if the server misbehaves.
    pub async fn receive(&mut self, within: Duration) -> Result<Option<Reply>, String> {
        while let Some(stream) = &mut self.stream {
            if let Some(reply) = reply_parser::take(&mut self.input)? {
                return Ok(Some(reply));
            }

            let Ok(read) = timeout(within, stream.read_buf(&mut self.input)).await else {
                let seconds = within.as_secs();
                return Err(format!("no reply for {seconds} s on an open connection"));
            };

            let is_closed = matches!(read, Ok(0) | Err(_));
            if is_closed {
                self.stream = None;
            }
        }
        Ok(None)
    }
}

/// Returns whether a command can be sent as one line of words.
fn fits_inline(words: &[&str]) -> bool {
    let is_plain = |word: &&str| {
        (1..=MAX_INLINE_WORD_BYTES).contains(&word.len())
            && word.bytes().all(|byte| byte.is_ascii_graphic())
    };
    words.len() <= MAX_INLINE_WORDS && words.iter().all(is_plain)
}

//! Client behaviors: how clients of full servers send commands, and when they read the replies.

use std::{io, time::Duration};

use madsim::{
    rand::{Rng as _, thread_rng},
    time::sleep,
};
use pipes::TcpStream;
use strum::VariantArray;
use tokio::io::AsyncWriteExt as _;

use crate::servers::coverage::Sometimes;

/// The delay before a slow client reads.
const SLOW_READ_DELAY: Duration = Duration::from_millis(20);
/// The number and size of a flood's ECHO commands. Their replies exceed the stream's and the session's buffers
/// combined.
const FLOOD_COMMANDS: usize = 400;
const FLOOD_PAYLOAD_BYTES: usize = 1_000;

/// A client's pattern of sending commands and reading replies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, VariantArray)]
pub enum Behavior {
    /// Sends all commands in one write, and reads at once.
    Normal,
    /// Waits before it reads.
    Slow,
    /// Sends each byte in a write of its own.
    ByteByByte,
    /// Shuts down its write half after the commands.
    HalfClosed,
    /// Sends many commands with long replies, and waits before it reads.
    Flooding,
}

impl Behavior {
    /// Draws a behavior. The expensive ones are rare.
    pub fn draw() -> Self {
        match thread_rng().gen_range(0..1_000) {
            0..100 => Self::Slow,
            100..120 => Self::ByteByByte,
            120..140 => Self::HalfClosed,
            140 => Self::Flooding,
            _ => Self::Normal,
        }
    }

    /// Returns the coverage event to count once all replies have arrived.
    pub fn coverage_event(self) -> Option<Sometimes> {
        match self {
            Self::Normal | Self::Slow => None,
            Self::ByteByByte => Some(Sometimes::ByteByByte),
            Self::HalfClosed => Some(Sometimes::HalfClosed),
            Self::Flooding => Some(Sometimes::Flooded),
        }
    }

    /// Returns the ECHO payloads to send after the other commands.
    pub fn echoes(self) -> impl Iterator<Item = String> {
        let count = if self == Self::Flooding { FLOOD_COMMANDS } else { 0 };
        (0..count).map(|number| number.to_string() + &".".repeat(FLOOD_PAYLOAD_BYTES))
    }

    /// Returns the timeout for all replies. A flood needs several round trips.
    pub fn timeout(self, base: Duration) -> Duration {
        if self == Self::Flooding { 4 * base } else { base }
    }

    /// Sends commands, and returns when the client should start reading.
    pub async fn send(
        self,
        stream: &mut TcpStream,
        commands: &[u8],
        timeout: Duration,
    ) -> io::Result<()> {
        // A simulated stream never merges writes, so the server also reads these bytes one at a time.
        let chunk_size = if self == Self::ByteByByte { 1 } else { usize::MAX };
        for piece in commands.chunks(chunk_size) {
            stream.write_all(piece).await?;
        }

        match self {
            Self::Normal | Self::ByteByByte => {}
            Self::Slow => sleep(SLOW_READ_DELAY).await,
            Self::Flooding => sleep(timeout / 2).await,
            Self::HalfClosed => stream.shutdown().await?,
        }
        Ok(())
    }
}

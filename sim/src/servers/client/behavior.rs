//! How clients of whole servers send their commands, and when they read the answers.

use std::{io, time::Duration};

use madsim::{
    rand::{Rng as _, thread_rng},
    time::sleep,
};
use pipes::TcpStream;
use strum::VariantArray;
use tokio::io::AsyncWriteExt as _;

use crate::servers::coverage::Sometimes;

/// A slow client waits for so long before it reads.
const SLOW: Duration = Duration::from_millis(20);
/// So many echoes of so many bytes are more than a stream holds, together with what a session keeps of its answers.
const FLOOD: (usize, usize) = (400, 1_000);

/// How a client sends its commands, and when it reads the answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, VariantArray)]
pub enum Manner {
    Usual,
    /// It rests before it reads.
    Slow,
    ByteByByte,
    /// It closes its sending half after the commands.
    HalfClosed,
    /// It sends a flood of commands with long answers, and rests before it reads.
    Flooding,
}

impl Manner {
    /// The costly ones are rare.
    pub fn draw() -> Self {
        match thread_rng().gen_range(0..1_000) {
            0..100 => Self::Slow,
            100..120 => Self::ByteByByte,
            120..140 => Self::HalfClosed,
            140 => Self::Flooding,
            _ => Self::Usual,
        }
    }

    /// What is counted when all was answered.
    pub fn sign(self) -> Option<Sometimes> {
        match self {
            Self::Usual | Self::Slow => None,
            Self::ByteByByte => Some(Sometimes::ByteByByte),
            Self::HalfClosed => Some(Sometimes::HalfClosed),
            Self::Flooding => Some(Sometimes::Flooded),
        }
    }

    /// What it wants echoed after its other commands.
    pub fn echoes(self) -> impl Iterator<Item = String> {
        let (count, bytes) = if self == Self::Flooding { FLOOD } else { (0, 0) };
        (0..count).map(move |number| number.to_string() + &".".repeat(bytes))
    }

    /// How long it waits for all answers. A flood needs several round trips.
    pub fn patience(self, usual: Duration) -> Duration {
        if self == Self::Flooding { 4 * usual } else { usual }
    }

    /// Sends commands, and returns when it is time to read.
    pub async fn send(
        self,
        stream: &mut TcpStream,
        commands: &[u8],
        patience: Duration,
    ) -> io::Result<()> {
        // A stream hands its reader no more at a time than was written at a time.
        let at_a_time = if self == Self::ByteByByte { 1 } else { usize::MAX };
        for piece in commands.chunks(at_a_time) {
            stream.write_all(piece).await?;
        }
        match self {
            Self::Usual | Self::ByteByByte => {}
            Self::Slow => sleep(SLOW).await,
            Self::Flooding => sleep(patience / 2).await,
            Self::HalfClosed => stream.shutdown().await?,
        }
        Ok(())
    }
}

//! The modeled state of one connection: its levels, its WATCH and its open block.
//!
//! A block is the list of commands that are queued between MULTI and EXEC.

use kv::core::quorum::Level;

use super::{
    states::{OTHER_KEY, Stop},
    strings::Failure,
};
use crate::servers::{
    client::reply_parser::Reply,
    oracle::{errors::code, session::Levels},
};

/// The limit on a block in `docs/store/guarantees.md`.
const MAX_BLOCK_BYTES: usize = 1_200 << 10;
/// The most that a command counts towards a block beyond its arguments, apart from a copy of the value.
const MAX_COMMAND_OVERHEAD_BYTES: usize = 5 << 10;
/// An edit also counts a share of the value, by an estimate of its size. The model allows for one byte per this many
/// characters of the longest value.
const VALUE_CHARS_PER_COUNTED_BYTE: usize = 16;

/// Whether a connection watches the modeled key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Watch {
    Off,
    On,
    /// A WATCH has failed, so the next EXEC must not run.
    Failed,
}

/// An open MULTI block.
#[derive(Debug, Default)]
pub struct Block {
    /// The words of each command.
    pub commands: Vec<Vec<String>>,
    /// Whether a command with valid arguments names the modeled key.
    pub uses_key: bool,
    /// Whether a command was rejected, so that EXEC must fail.
    pub is_aborted: bool,
    /// An upper bound on what its commands count towards the limit.
    pub max_bytes: usize,
}

impl Block {
    /// Returns whether to expect an error for the next command. Where both replies are allowed, it follows the actual one.
    /// `failure` is the way in which the command fails on a key without a value, if it does.
    pub fn rejects(
        &self,
        words: &[&str],
        failure: Option<Failure>,
        watch: Watch,
        reply: &Reply,
    ) -> Result<bool, Stop> {
        let is_error = code(reply).is_some();

        // EXEC must fail, whether or not this command is queued.
        if self.is_aborted || watch == Watch::Failed {
            return Ok(is_error);
        }

        // A transaction has one key. If it has none yet, it may be a valid one on a key outside the model.
        if words.contains(&OTHER_KEY) {
            let has_key = self.uses_key || watch == Watch::On;
            return if has_key { Ok(true) } else { Err(Stop::Undecidable) };
        }

        if failure == Some(Failure::Rejected) {
            return Ok(true);
        }

        // The size is only an upper bound, so the block may still fit.
        let may_be_too_large = self.max_bytes > MAX_BLOCK_BYTES;
        Ok(may_be_too_large && is_error)
    }
}

/// Returns an upper bound on what a command counts towards the limit of a block.
pub fn counted_bytes(words: &[&str], max_value: usize) -> usize {
    let argument_bytes: usize = words.iter().map(|word| word.len()).sum();
    argument_bytes + MAX_COMMAND_OVERHEAD_BYTES + max_value / VALUE_CHARS_PER_COUNTED_BYTE
}

/// The state that the server must have for a connection.
#[derive(Debug)]
pub struct Connection {
    pub read: Level,
    pub write: Level,
    /// The RESP version.
    pub resp: u8,
    pub watch: Watch,
    pub block: Option<Block>,
    /// Whether its session has seen the latest write.
    pub is_current: bool,
    /// Whether it has changed the key by a command that waits only for a majority.
    pub has_majority_write: bool,
}

impl Connection {
    pub fn new(Levels { read, write }: Levels) -> Self {
        Self {
            read,
            write,
            resp: 2,
            watch: Watch::Off,
            block: None,
            is_current: false,
            has_majority_write: false,
        }
    }
}

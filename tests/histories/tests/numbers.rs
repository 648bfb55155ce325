//! The specification of a key that holds a number.

use harness::{Random, Spec};
use serde::{Deserialize, Serialize};

/// The distance between the values of two SETs, so that a reply shows which SET its increments follow.
const SPACING: u64 = 1_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Command {
    Set(u64),
    Get,
    Incr,
    Del,
}

impl Command {
    /// Returns the command as redis-cli takes it.
    pub fn line(self, key: usize) -> String {
        match self {
            Self::Set(value) => format!("SET k{key} {value}"),
            Self::Get => format!("GET k{key}"),
            Self::Incr => format!("INCR k{key}"),
            Self::Del => format!("DEL k{key}"),
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Number(Option<u64>);

impl Spec for Number {
    type Request = Command;
    type Response = String;

    fn apply(&mut self, command: &Command) -> String {
        match command {
            Command::Set(value) => {
                self.0 = Some(*value);
                "OK".into()
            }
            Command::Get => self.0.map_or("nil".into(), |value| value.to_string()),
            Command::Incr => self.0.insert(self.0.unwrap_or(0) + 1).to_string(),
            Command::Del => u8::from(self.0.take().is_some()).to_string(),
        }
    }

    fn generate(random: &mut Random, unique: u64) -> Command {
        match random.random_range(0..10) {
            0..3 => Command::Set(unique * SPACING),
            3..6 => Command::Get,
            6..9 => Command::Incr,
            _ => Command::Del,
        }
    }

    fn is_read_only(command: &Command) -> bool {
        *command == Command::Get
    }
}

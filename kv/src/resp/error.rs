//! Errors for commands that are rejected before they run.

use crate::core::{
    quorum::UnknownLevel,
    types::{LimitError, NotANode},
};

/// The error for a connection beyond the client limit. Clients match on this text, which is Redis's.
pub const MAX_CLIENTS_REACHED: &str = "ERR max number of clients reached";

/// The reason why arguments are not a valid command. The command had no effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CommandError {
    /// An unknown command, and the start of its arguments.
    #[error("ERR unknown command '{0}', with args beginning with: {1}")]
    Unknown(String, String),
    /// An unsupported Redis command, and the reason. Clients match on "unknown command" to fall back.
    #[error("ERR unknown command '{0}': {1}; nothing was done")]
    Refused(String, &'static str),
    /// Too few or too many arguments.
    #[error("ERR wrong number of arguments for '{0}' command")]
    Arity(&'static str),
    /// `COMMAND GETKEYS` names an unknown command.
    #[error("ERR Invalid command specified")]
    NoCommand,
    /// `COMMAND GETKEYS` names a command without keys.
    #[error("ERR The command has no key arguments")]
    NoKeys,
    /// `COMMAND GETKEYS` names a command with the wrong number of arguments.
    #[error("ERR Invalid number of arguments specified for command")]
    ArityToo,
    /// A key or value exceeds its limit.
    #[error("ERR {0}; nothing was done{advice}", advice = .0.advice())]
    Limit(#[from] LimitError),
    /// An unsupported option.
    #[error("ERR {} does not support option '{option}'; nothing was done", command.to_uppercase())]
    Option {
        /// The command.
        command: &'static str,
        /// The option.
        option: String,
    },
    /// An unknown or unsupported subcommand. Clients match on "unknown subcommand" to fall back.
    #[error("ERR unknown subcommand '{subcommand}'. Try {} HELP.", command.to_uppercase())]
    Subcommand {
        /// The command.
        command: &'static str,
        /// The subcommand that was given.
        subcommand: String,
    },
    /// An argument is not an integer, or is out of range.
    #[error("ERR value is not an integer or out of range")]
    Integer,
    /// The expiry time in this command is not positive, or is too large.
    #[error("ERR invalid expire time in '{0}' command")]
    Expiry(&'static str),
    /// The timeout of `WAIT` is not an integer.
    #[error("ERR timeout is not an integer or out of range")]
    Timeout,
    /// The timeout of `WAIT` is negative.
    #[error("ERR timeout is negative")]
    NegativeTimeout,
    /// An unknown, incomplete or conflicting option.
    #[error("ERR syntax error")]
    Syntax,
    /// An invalid `SCAN` cursor.
    #[error("ERR invalid cursor")]
    Cursor,
    /// An invalid slot number.
    #[error("ERR Invalid slot")]
    Slot,
    /// `CLUSTER GETKEYSINSLOT` has an invalid slot or a negative count.
    #[error("ERR Invalid slot or number of keys")]
    SlotOrCount,
    /// An unknown consistency level.
    #[error("ERR {0}")]
    Level(#[from] UnknownLevel),
    /// An invalid node id.
    #[error("ERR {0}")]
    Node(#[from] NotANode),
    /// An invalid count for `SLOWLOG GET`.
    #[error("ERR count should be greater than or equal to -1")]
    SlowCount,
    /// An argument is not of the form `host:port`.
    #[error("ERR {0:?} is not an address; expected host:port")]
    Address(String),
    /// An argument is not a number between the given minimum and maximum.
    #[error("ERR {0:?} is not a number from {1} to {2}")]
    Number(String, u64, u64),
    /// An unknown attribute in `CLIENT SETINFO`. The text is that of Redis 7.2.
    #[error("ERR Unrecognized option '{0}'")]
    Attribute(String),
    /// An unknown client type.
    #[error("ERR Unknown client type '{0}'")]
    ClientType(String),
    /// An invalid id in `CLIENT LIST`.
    #[error("ERR Invalid client ID")]
    ClientId,
    /// An invalid id in `CLIENT KILL`.
    #[error("ERR client-id should be greater than 0")]
    ClientIdToKill,
    /// An unknown user in `CLIENT KILL`.
    #[error("ERR No such user '{0}'")]
    User(String),
    /// `AUTH`, `ACL`, or `HELLO` with the `AUTH` option. A server runs these, but [`Command`](super::command::Command)
    /// cannot represent them.
    #[error("ERR authentication is not supported by this parser; nothing was done")]
    NoUsers,
    /// `SELECT` names a database other than 0.
    #[error("ERR DB index is out of range: only database 0 exists")]
    Database,
    /// `HELLO` requests an unsupported protocol version.
    #[error("NOPROTO unsupported protocol version")]
    Protocol,
    /// The protocol version in `HELLO` is not an integer.
    #[error("ERR Protocol version is not an integer or out of range")]
    NoProtocol,
    /// An option of `HELLO` is unknown, or lacks its argument.
    #[error("ERR Syntax error in HELLO option '{0}'")]
    Hello(String),
}

/// Returns the first 64 bytes of an argument as text, to quote in an error.
pub fn excerpt(bytes: &[u8]) -> String {
    String::from_utf8_lossy(&bytes[..bytes.len().min(64)]).into_owned()
}

/// Formats the start of a command's arguments as in Redis's "unknown command" error.
pub fn args_excerpt<'a>(args: impl Iterator<Item = &'a [u8]>) -> String {
    const MAX_BYTES: usize = 128;
    let mut text = String::new();
    for arg in args {
        let Some(remaining) = MAX_BYTES.checked_sub(text.len()).filter(|remaining| *remaining > 0)
        else {
            break;
        };
        // Redis stops at a NUL byte.
        let arg = arg.split(|byte| *byte == 0).next().unwrap_or_default();
        let arg = String::from_utf8_lossy(&arg[..arg.len().min(remaining)]);
        text += &format!("'{arg}' ");
    }
    text
}

/// Parses a signed integer as strictly as Redis does.
pub fn integer(bytes: &[u8]) -> Result<i64, CommandError> {
    let number = std::str::from_utf8(bytes).ok().and_then(|text| text.parse().ok());
    // Redis accepts neither a plus sign nor leading zeros.
    let is_canonical = |number: &i64| number.to_string().as_bytes() == bytes;
    number.filter(is_canonical).ok_or(CommandError::Integer)
}

//! Steps: commands, each with what the oracle expects of its reply.

use kv::resp::ttl::Unit;

use super::model::Stored;
use crate::servers::client::reply_parser::Reply;

/// The number of words that a log line shows of a command, and the number of characters of each.
const SHOWN_WORDS: usize = 8;
const SHOWN_CHARS: usize = 60;

/// A command to send.
#[derive(Clone, Debug)]
pub struct Step {
    pub words: Vec<String>,
    pub expect: Expect,
    /// Whether CLIENT REPLY suppresses the reply.
    pub is_silent: bool,
    /// Whether the command may need a Paxos round at every consistency level.
    pub is_conditional: bool,
}

/// The meaning of a command: the reply that it must get, and its effect on the oracle's keys.
#[derive(Clone, Debug)]
pub enum Expect {
    /// Exactly this reply.
    Reply(Reply),
    /// An error with this code, and no effect.
    Error(&'static str),
    /// Any reply that is not an error.
    Success,
    /// Any reply at all.
    Anything,
    /// A string that contains this text.
    Text(String),
    /// A switch to this RESP version, if any, and an array with this element.
    Hello(Option<u8>, Reply),
    /// `RESET`, and a switch back to RESP 2.
    Reset,
    /// `OK`, and then the end of the stream.
    Quit,
    /// A time that the node's clock may have read during the command.
    Time,
    /// The ring, whose epoch must be durable.
    Ring,
    /// A property of this key's value.
    Read(String, Query),
    /// The values of these keys.
    Mget(Vec<String>),
    /// The number of these keys that exist.
    Exists(Vec<String>),
    /// A delete of these keys, which counts those that existed.
    Del(Vec<String>),
    /// A write of these pairs of key and value, all with one expiry.
    Write(Vec<(String, String)>, Ttl),
    /// A restore of a key that has never been written.
    Restore(String, Stored),
    /// A restore under a version that is older than every write.
    RestoreOld(String, Stored),
    /// A page of a scan from this cursor, of the keys with this suffix.
    Scan(u64, &'static str),
    /// All keys with this suffix.
    Keys(&'static str),
    /// The number of keys in the cluster, of which the map has only some.
    KeyCount,
    /// Up to this many of the node's own keys in a slot.
    KeysInSlot(u16, usize),
    /// A delete of all keys.
    Flush,
}

/// The property of a value that a read returns.
#[derive(Clone, Copy, Debug)]
pub enum Query {
    Value,
    Length,
    Type,
    /// The part between a start and an end offset, as for GETRANGE.
    Range(i64, i64),
    /// Anything but null if the key exists.
    Presence,
    Ttl(Unit),
    ExpiryTime(Unit),
}

/// The expiry of a write, in milliseconds.
#[derive(Clone, Copy, Debug)]
pub enum Ttl {
    None,
    /// A time to live.
    After(u64),
    /// A Unix time.
    At(u64),
}

impl Expect {
    pub fn ok() -> Self {
        Self::Reply(Reply::Simple("OK".into()))
    }
}

impl Step {
    pub fn new(words: &[&str], expect: Expect) -> Self {
        Self {
            words: words.iter().map(ToString::to_string).collect(),
            expect,
            is_silent: false,
            is_conditional: false,
        }
    }

    /// Creates a command that must reply `OK`.
    pub fn ok(words: &[&str]) -> Self {
        Self::new(words, Expect::ok())
    }

    /// Creates a command that must fail with `ERR`.
    pub fn refused(words: &[&str]) -> Self {
        Self::new(words, Expect::Error("ERR"))
    }

    /// Appends arguments.
    pub fn with(mut self, words: impl IntoIterator<Item = String>) -> Self {
        self.words.extend(words);
        self
    }

    pub fn silent(self) -> Self {
        Self { is_silent: true, ..self }
    }

    /// Returns the command, shortened for a log line.
    pub fn describe(&self) -> String {
        let shorten = |word: &String| word.chars().take(SHOWN_CHARS).collect();
        let words: Vec<String> = self.words.iter().take(SHOWN_WORDS).map(shorten).collect();
        let more = if self.words.len() > SHOWN_WORDS { " …" } else { "" };
        format!("{words:?}{more}")
    }
}

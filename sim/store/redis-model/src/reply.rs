//! Expected replies, and their comparison with the bytes that a server sent.

/// The replies that a command may get.
#[derive(Clone, Debug)]
pub enum Reply {
    /// A simple string.
    Status(&'static str),
    /// An error with this text.
    Error(String),
    /// An error whose text starts with this.
    ErrorPrefix(String),
    /// This integer.
    Integer(i64),
    /// An integer within these inclusive bounds.
    Between(i64, i64),
    /// A bulk string.
    Bulk(Vec<u8>),
    /// The null that stands for a string.
    Null,
    /// The null that stands for an array.
    NullArray,
    /// An array with these elements.
    Array(Vec<Reply>),
    /// A map with any contents.
    Map,
    /// Any of these.
    OneOf(Vec<Reply>),
}

impl Reply {
    /// The status `OK`.
    pub const OK: Self = Self::Status("OK");

    /// Creates an error with the code `ERR`.
    pub fn error(text: &str) -> Self {
        Self::Error(format!("ERR {text}"))
    }

    /// Returns what follows this reply, if the bytes start with it.
    pub fn strip<'a>(&self, bytes: &'a [u8], is_resp3: bool) -> Option<&'a [u8]> {
        let line = |text: &str| bytes.strip_prefix(text.as_bytes())?.strip_prefix(b"\r\n");
        let any = |prefix: &str| skip_reply(bytes).filter(|_| bytes.starts_with(prefix.as_bytes()));
        match self {
            Self::Status(text) => line(&format!("+{text}")),
            Self::Error(text) => line(&format!("-{text}")),
            Self::ErrorPrefix(text) => any(&format!("-{text}")),
            Self::Integer(number) => line(&format!(":{number}")),
            Self::Between(min, max) => {
                let number = header(bytes)?.0.filter(|number| (min..=max).contains(&number))?;
                line(&format!(":{number}"))
            }
            Self::Bulk(value) => {
                line(&format!("${}", value.len()))?.strip_prefix(&value[..])?.strip_prefix(b"\r\n")
            }
            Self::Null | Self::NullArray if is_resp3 => line("_"),
            Self::Null => line("$-1"),
            Self::NullArray => line("*-1"),
            Self::Array(items) => {
                let rest = line(&format!("*{}", items.len()))?;
                items.iter().try_fold(rest, |rest, item| item.strip(rest, is_resp3))
            }
            Self::Map => any(if is_resp3 { "%" } else { "*" }),
            Self::OneOf(replies) => replies.iter().find_map(|reply| reply.strip(bytes, is_resp3)),
        }
    }
}

/// The bytes that a server has sent, split into replies.
#[derive(Default)]
pub struct Replies {
    /// The bytes of each complete reply.
    pub complete: Vec<Vec<u8>>,
    /// The bytes after the last of them.
    pub partial: Vec<u8>,
}

impl Replies {
    /// Appends bytes.
    pub fn receive(&mut self, bytes: &[u8]) {
        self.partial.extend_from_slice(bytes);
        let mut unread = &self.partial[..];
        while let Some(rest) = skip_reply(unread) {
            self.complete.push(unread[..unread.len() - rest.len()].to_vec());
            unread = rest;
        }
        self.partial = unread.to_vec();
    }
}

/// Returns the number in the first line, if it has one, and what follows that line.
fn header(bytes: &[u8]) -> Option<(Option<i64>, &[u8])> {
    let (line, rest) = bytes.split_at(bytes.iter().position(|byte| *byte == b'\n')? + 1);
    Some((String::from_utf8_lossy(&line[1..]).trim_end().parse().ok(), rest))
}

/// Returns what follows the first reply, if that is complete.
fn skip_reply(bytes: &[u8]) -> Option<&[u8]> {
    let (number, rest) = header(bytes)?;
    match (bytes[0], number) {
        (b'$', Some(length @ 0..)) => rest.get(length as usize + 2..),
        (b'*', Some(items)) => (0..items).try_fold(rest, |rest, _| skip_reply(rest)),
        (b'%', Some(pairs)) => (0..2 * pairs).try_fold(rest, |rest, _| skip_reply(rest)),
        _ => Some(rest),
    }
}

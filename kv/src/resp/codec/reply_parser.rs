//! Reply parser for Orrery's own clients. It handles only RESP2, because they never request RESP3.

/// Maximum length of a string in a reply, in bytes, and maximum number of array elements.
const MAX_LENGTH: usize = 4 * 1024 * 1024;
/// Maximum size of an entire reply, in bytes.
const MAX_REPLY_BYTES: usize = 16 * MAX_LENGTH;
/// Maximum nesting depth of arrays. `CLUSTER SLOTS` has the deepest reply.
const MAX_DEPTH: usize = 4;

/// A RESP2 reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RespValue {
    /// A simple string: `+text`.
    Text(String),
    /// A bulk string: `$length`, then the bytes.
    Bytes(Vec<u8>),
    /// An integer: `:number`.
    Number(i64),
    /// A null bulk string: `$-1`.
    Nothing,
    /// An error: `-text`.
    Error(String),
    /// An array: `*length`, then the elements.
    All(Vec<RespValue>),
}

impl RespValue {
    /// Returns the contents of a bulk string that is valid UTF-8, and `None` for any other reply.
    pub fn text(self) -> Option<String> {
        match self {
            Self::Bytes(bytes) => String::from_utf8(bytes).ok(),
            _ => None,
        }
    }

    /// Parses the reply at the start of `input`. Returns it with its size in bytes, or `None` if it is incomplete.
    ///
    /// # Errors
    ///
    /// The input is not RESP2, or exceeds a size or nesting limit.
    pub fn read(input: &[u8]) -> Result<Option<(Self, usize)>, ReplyParseError> {
        // Check for completeness before allocating, because an incomplete reply is parsed again after every read.
        let mut at = 0;
        let mut missing = 1;
        while missing > 0 {
            let Some(head) = Head::read(input, &mut at)? else { return Ok(None) };
            missing -= 1;
            if let Head::All(parts) = head {
                missing += parts;
            }
            if missing > MAX_LENGTH || at > MAX_REPLY_BYTES {
                return Err(ReplyParseError::TooLong);
            }
        }
        let mut end = 0;
        Ok(Some((Self::build(input, &mut end, 0)?, end)))
    }

    fn build(input: &[u8], at: &mut usize, depth: usize) -> Result<Self, ReplyParseError> {
        let Some(head) = Head::read(input, at)? else { return Err(ReplyParseError::Other) };
        Ok(match head {
            Head::Text(text) => Self::Text(lossy(text)),
            Head::Error(text) => Self::Error(lossy(text)),
            Head::Number(number) => Self::Number(number),
            Head::Bytes(bytes) => Self::Bytes(bytes.to_vec()),
            Head::Nothing => Self::Nothing,
            Head::All(_) if depth == MAX_DEPTH => return Err(ReplyParseError::TooLong),
            Head::All(parts) => {
                let parts = (0..parts).map(|_| Self::build(input, at, depth + 1));
                Self::All(parts.collect::<Result<_, _>>()?)
            }
        })
    }
}

/// The reason why bytes are not a valid reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReplyParseError {
    /// The bytes are not RESP2 as a node sends it.
    #[error("reply is not in the Redis protocol")]
    Other,
    /// The reply is longer or more deeply nested than any that a node sends.
    #[error("reply exceeds the size or nesting limit")]
    TooLong,
}

/// A reply without its nested elements.
enum Head<'a> {
    Text(&'a [u8]),
    Error(&'a [u8]),
    Number(i64),
    Bytes(&'a [u8]),
    Nothing,
    All(usize),
}

impl<'a> Head<'a> {
    /// Parses the head at offset `at`, and advances past it. Returns `None` if it is incomplete.
    fn read(input: &'a [u8], at: &mut usize) -> Result<Option<Self>, ReplyParseError> {
        let rest = &input[*at..];
        let Some(end) = rest.iter().position(|byte| *byte == b'\r') else {
            let is_incomplete =
                rest.len() <= MAX_LENGTH && rest.first().is_none_or(|kind| is_kind(*kind));
            return if is_incomplete { Ok(None) } else { Err(ReplyParseError::Other) };
        };
        let (kind, line) = rest[..end].split_first().ok_or(ReplyParseError::Other)?;
        let mut size = end + 2;
        let number = || {
            let number = std::str::from_utf8(line).ok().and_then(|line| line.parse::<i64>().ok());
            number.ok_or(ReplyParseError::Other)
        };
        let length = || match usize::try_from(number()?) {
            Ok(length) if length <= MAX_LENGTH => Ok(length),
            Ok(_) => Err(ReplyParseError::TooLong),
            Err(_) => Err(ReplyParseError::Other),
        };
        let head = match kind {
            b'+' => Self::Text(line),
            b'-' => Self::Error(line),
            b':' => Self::Number(number()?),
            b'$' if line == b"-1" => Self::Nothing,
            b'$' => {
                let length = length()?;
                size += length + 2;
                Self::Bytes(rest.get(end + 2..end + 2 + length).unwrap_or_default())
            }
            b'*' => Self::All(length()?),
            _ => return Err(ReplyParseError::Other),
        };
        if rest.len() < size {
            return Ok(None);
        }
        *at += size;
        Ok(Some(head))
    }
}

fn is_kind(byte: u8) -> bool {
    b"+-:$*".contains(&byte)
}

fn lossy(text: &[u8]) -> String {
    String::from_utf8_lossy(text).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resp::codec::reply::{self, Dialect};

    fn text(text: &str) -> RespValue {
        RespValue::Bytes(text.into())
    }

    #[test]
    fn encoded_reply_parses_only_when_complete() {
        let mut bytes = Vec::new();
        reply::array(&mut bytes, 6);
        reply::simple(&mut bytes, "OK");
        reply::error(&mut bytes, "ERR no");
        reply::signed(&mut bytes, -7);
        reply::null(&mut bytes, Dialect::Resp2);
        reply::array(&mut bytes, 2);
        reply::bulk(&mut bytes, b"a\r\nb");
        reply::bulk(&mut bytes, b"");
        reply::array(&mut bytes, 0);
        let inner = RespValue::All(vec![text("a\r\nb"), text("")]);
        let all = RespValue::All(vec![
            RespValue::Text("OK".into()),
            RespValue::Error("ERR no".into()),
            RespValue::Number(-7),
            RespValue::Nothing,
            inner,
            RespValue::All(Vec::new()),
        ]);
        let size = bytes.len();
        for cut in 0..size {
            assert_eq!(RespValue::read(&bytes[..cut]), Ok(None), "{cut} bytes");
        }
        bytes.extend_from_slice(b"+next");
        assert_eq!(RespValue::read(&bytes), Ok(Some((all, size))));
    }

    #[test]
    fn malformed_and_oversized_replies_are_rejected() {
        let other = [
            "HTTP/1.1 400",
            "\r\n",
            "$-2\r\n",
            "$x\r\n",
            "*-1\r\n",
            ":\r\n",
            "$99999999999999999999\r\n",
        ];
        for bytes in other {
            assert_eq!(RespValue::read(bytes.as_bytes()), Err(ReplyParseError::Other), "{bytes:?}");
        }
        let deep = "*1\r\n".repeat(MAX_DEPTH + 1) + ":1\r\n";
        for bytes in ["*4194305\r\n", "$4194305\r\n", "*4194304\r\n*4194304\r\n", &deep] {
            assert_eq!(
                RespValue::read(bytes.as_bytes()),
                Err(ReplyParseError::TooLong),
                "{bytes:?}"
            );
        }
    }
}

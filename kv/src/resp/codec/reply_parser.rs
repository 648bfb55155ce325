//! Reply parser for Orrery's own clients. It handles only RESP2, because they never request RESP3.

/// Maximum length of a string in a reply, in bytes, and maximum number of array elements.
const MOST: usize = 4 * 1024 * 1024;
/// Maximum size of an entire reply, in bytes.
const LONGEST: usize = 16 * MOST;
/// Maximum nesting depth of arrays. `CLUSTER SLOTS` has the deepest reply.
const DEEPEST: usize = 4;

/// A RESP2 reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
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
    All(Vec<Answer>),
}

impl Answer {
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
    pub fn read(input: &[u8]) -> Result<Option<(Self, usize)>, NoAnswer> {
        // Check for completeness before allocating, because an incomplete reply is parsed again after every read.
        let (mut at, mut missing) = (0, 1);
        while missing > 0 {
            let Some(head) = Head::read(input, &mut at)? else { return Ok(None) };
            missing -= 1;
            if let Head::All(parts) = head {
                missing += parts;
            }
            if missing > MOST || at > LONGEST {
                return Err(NoAnswer::TooLong);
            }
        }
        let mut end = 0;
        Ok(Some((Self::build(input, &mut end, 0)?, end)))
    }

    fn build(input: &[u8], at: &mut usize, depth: usize) -> Result<Self, NoAnswer> {
        let Some(head) = Head::read(input, at)? else { return Err(NoAnswer::Other) };
        Ok(match head {
            Head::Text(text) => Self::Text(lossy(text)),
            Head::Error(text) => Self::Error(lossy(text)),
            Head::Number(number) => Self::Number(number),
            Head::Bytes(bytes) => Self::Bytes(bytes.to_vec()),
            Head::Nothing => Self::Nothing,
            Head::All(_) if depth == DEEPEST => return Err(NoAnswer::TooLong),
            Head::All(parts) => {
                let parts = (0..parts).map(|_| Self::build(input, at, depth + 1));
                Self::All(parts.collect::<Result<_, _>>()?)
            }
        })
    }
}

/// The reason why bytes are not a valid reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoAnswer {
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
    fn read(input: &'a [u8], at: &mut usize) -> Result<Option<Self>, NoAnswer> {
        let rest = &input[*at..];
        let Some(end) = rest.iter().position(|byte| *byte == b'\r') else {
            let may_come = rest.len() <= MOST && rest.first().is_none_or(|kind| is_kind(*kind));
            return if may_come { Ok(None) } else { Err(NoAnswer::Other) };
        };
        let (kind, line) = rest[..end].split_first().ok_or(NoAnswer::Other)?;
        let mut size = end + 2;
        let number = || {
            let number = std::str::from_utf8(line).ok().and_then(|line| line.parse::<i64>().ok());
            number.ok_or(NoAnswer::Other)
        };
        let length = || match usize::try_from(number()?) {
            Ok(length) if length <= MOST => Ok(length),
            Ok(_) => Err(NoAnswer::TooLong),
            Err(_) => Err(NoAnswer::Other),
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
            _ => return Err(NoAnswer::Other),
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

    fn text(text: &str) -> Answer {
        Answer::Bytes(text.into())
    }

    #[test]
    fn what_a_node_encodes_is_read_once_all_of_it_is_there() {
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
        let inner = Answer::All(vec![text("a\r\nb"), text("")]);
        let all = Answer::All(vec![
            Answer::Text("OK".into()),
            Answer::Error("ERR no".into()),
            Answer::Number(-7),
            Answer::Nothing,
            inner,
            Answer::All(Vec::new()),
        ]);
        let size = bytes.len();
        for cut in 0..size {
            assert_eq!(Answer::read(&bytes[..cut]), Ok(None), "{cut} bytes");
        }
        bytes.extend_from_slice(b"+next");
        assert_eq!(Answer::read(&bytes), Ok(Some((all, size))));
    }

    #[test]
    fn what_is_no_answer_is_refused_and_takes_no_memory() {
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
            assert_eq!(Answer::read(bytes.as_bytes()), Err(NoAnswer::Other), "{bytes:?}");
        }
        let deep = "*1\r\n".repeat(DEEPEST + 1) + ":1\r\n";
        for bytes in ["*4194305\r\n", "$4194305\r\n", "*4194304\r\n*4194304\r\n", &deep] {
            assert_eq!(Answer::read(bytes.as_bytes()), Err(NoAnswer::TooLong), "{bytes:?}");
        }
    }
}

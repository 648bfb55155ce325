//! Value queries: STRLEN, TYPE, GETRANGE, TTL and other commands that read a key and return a property of its value.

use crate::{
    core::{time::Deadline, types::Value},
    resp::{
        codec::reply::{self, Dialect},
        ttl::Unit,
    },
};

/// Approximate memory per record besides its key and value, in bytes: the version, two lengths and the index entry.
const RECORD_OVERHEAD: usize = 20;

/// A property of one key's value that a command returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ValueQuery {
    /// `STRLEN`
    Length,
    /// `TYPE`
    Type,
    /// `GETRANGE`, with inclusive start and end offsets. Negative offsets count from the end.
    Part(i64, i64),
    /// `OBJECT ENCODING`
    Encoding,
    /// `MEMORY USAGE`, with the key's length in bytes.
    Usage(usize),
    /// `TTL` and `PTTL`, with the current Unix time in milliseconds.
    Left(Unit, u64),
    /// `EXPIRETIME` and `PEXPIRETIME`
    Ends(Unit),
}

impl ValueQuery {
    /// Encodes the reply as Redis would. `value` is `None` if the key does not exist.
    pub fn encode(self, out: &mut Vec<u8>, value: Option<&Value>, dialect: Dialect) {
        let deadline = value.map(|value| value.deadline().map(Deadline::as_millis));
        let value = value.map(Value::as_bytes);
        match (self, value) {
            (Self::Left(unit, now), _) => {
                let left = deadline.map(|at| at.map(|at| unit.count(at.saturating_sub(now))));
                reply::signed(out, time_or_sentinel(left));
            }
            (Self::Ends(unit), _) => {
                reply::signed(
                    out,
                    time_or_sentinel(deadline.map(|at| at.map(|at| unit.count(at)))),
                );
            }
            (Self::Length, value) => reply::integer(out, value.map_or(0, <[u8]>::len)),
            (Self::Type, Some(_)) => reply::simple(out, "string"),
            (Self::Type, None) => reply::simple(out, "none"),
            (Self::Part(from, to), value) => {
                reply::bulk(out, substring(value.unwrap_or_default(), from, to));
            }
            (Self::Encoding | Self::Usage(_), None) => reply::null(out, dialect),
            (Self::Encoding, Some(value)) => reply::bulk(out, encoding(value).as_bytes()),
            (Self::Usage(key), Some(value)) => {
                reply::integer(out, RECORD_OVERHEAD + key + value.len())
            }
        }
    }
}

/// Returns a TTL or an expiry time as Redis reports it: -1 if the key does not expire, and -2 if it does not exist.
fn time_or_sentinel(time: Option<Option<i64>>) -> i64 {
    time.map_or(-2, |time| time.unwrap_or(-1))
}

/// Returns the bytes from `from` to `to`, inclusive. The result is empty if the range is reversed.
fn substring(value: &[u8], from: i64, to: i64) -> &[u8] {
    let length = i64::try_from(value.len()).expect("a value is short");
    if from < 0 && to < 0 && from > to {
        return &[];
    }
    let offset = |at: i64| if at < 0 { at.saturating_add(length).max(0) } else { at };
    let from = offset(from);
    let end = offset(to).saturating_add(1).min(length);
    let range = usize::try_from(from).ok().zip(usize::try_from(end).ok());
    range.and_then(|(from, end)| value.get(from..end)).unwrap_or_default()
}

/// Returns the name of the encoding that Redis would use for this value.
fn encoding(value: &[u8]) -> &'static str {
    let text = std::str::from_utf8(value).unwrap_or_default();
    let is_number = text.parse::<i64>().is_ok_and(|number| number.to_string() == text);
    match value.len() {
        _ if is_number => "int",
        0..=44 => "embstr",
        _ => "raw",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encoded(query: ValueQuery, value: Option<&str>) -> String {
        let mut out = Vec::new();
        query.encode(&mut out, value.map(Value::trusted).as_ref(), Dialect::Resp3);
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn ttl_and_expiretime_report_the_expiry() {
        let until = |ms: u64| Value::trusted("v").until(ms.try_into().ok());
        let seconds = Unit::Seconds;
        let ms = Unit::Milliseconds;
        for (query, value, expected) in [
            (ValueQuery::Left(seconds, 1_000), Some(until(2_600)), ":2\r\n"),
            (ValueQuery::Left(ms, 1_000), Some(until(2_600)), ":1600\r\n"),
            (ValueQuery::Left(ms, 3_000), Some(until(2_600)), ":0\r\n"),
            (ValueQuery::Ends(seconds), Some(until(2_600)), ":3\r\n"),
            (ValueQuery::Ends(ms), Some(until(2_600)), ":2600\r\n"),
            (ValueQuery::Left(seconds, 1_000), Some(until(0)), ":-1\r\n"),
            (ValueQuery::Ends(ms), Some(until(0)), ":-1\r\n"),
            (ValueQuery::Left(ms, 1_000), None, ":-2\r\n"),
            (ValueQuery::Ends(seconds), None, ":-2\r\n"),
        ] {
            let mut out = Vec::new();
            query.encode(&mut out, value.as_ref(), Dialect::Resp2);
            assert_eq!(String::from_utf8(out).unwrap(), expected, "{query:?} of {value:?}");
        }
    }

    /// The expected replies are those of redis-server 7.0.15.
    #[test]
    fn getrange_matches_redis() {
        for (from, to, found) in [
            (0, -1, "hello"),
            (1, -2, "ell"),
            (-100, 100, "hello"),
            (3, 1, ""),
            (0, 0, "h"),
            (-3, -1, "llo"),
            (-1, -3, ""),
            (5, 9, ""),
            (-9, -6, "h"),
            (i64::MIN, i64::MAX, "hello"),
            (i64::MAX, i64::MIN, ""),
        ] {
            let wanted = format!("${}\r\n{found}\r\n", found.len());
            assert_eq!(encoded(ValueQuery::Part(from, to), Some("hello")), wanted, "{from} {to}");
        }
        assert_eq!(encoded(ValueQuery::Part(0, -1), None), "$0\r\n\r\n");
    }

    #[test]
    fn type_strlen_encoding_and_usage_reply_like_redis() {
        for (query, value, expected) in [
            (ValueQuery::Type, Some(""), "+string\r\n"),
            (ValueQuery::Type, None, "+none\r\n"),
            (ValueQuery::Length, Some("é"), ":2\r\n"),
            (ValueQuery::Length, None, ":0\r\n"),
            (ValueQuery::Encoding, Some("12"), "$3\r\nint\r\n"),
            (ValueQuery::Encoding, Some("012"), "$6\r\nembstr\r\n"),
            (ValueQuery::Encoding, Some(&"v".repeat(45)), "$3\r\nraw\r\n"),
            (ValueQuery::Encoding, None, "_\r\n"),
            (ValueQuery::Usage(1), Some("hello"), ":26\r\n"),
            (ValueQuery::Usage(1), None, "_\r\n"),
        ] {
            assert_eq!(encoded(query, value), expected, "{query:?} of {value:?}");
        }
    }
}

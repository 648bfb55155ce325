//! Zero-copy parser for GET and SET without options, as client libraries send them. These are the most common commands,
//! and parsing them here needs no argument list. Any other, malformed or incomplete input is left to `frame.rs`.

use std::ops::Range;

/// The range of the command name within a plain GET or SET.
pub const NAME: Range<usize> = 8..11;

/// The same within an INCR.
pub(crate) const INCREMENT_NAME: Range<usize> = 8..12;

/// Maximum number of digits in the length of a valid argument.
const MAX_DIGITS: usize = 7;

/// A GET or SET without options, borrowed from the input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Plain<'a> {
    /// The key. Its length has not been checked.
    pub key: &'a [u8],
    /// The value of a SET, or `None` for a GET.
    pub value: Option<&'a [u8]>,
    /// The size of the entire command, in bytes.
    pub size: usize,
}

/// Parses the command at the start of `bytes`, if it is a complete GET or SET without options.
#[inline]
pub fn parse(bytes: &[u8]) -> Option<Plain<'_>> {
    let (head, rest) = bytes.split_first_chunk::<13>()?;
    let is_set = match head {
        [
            b'*',
            count,
            b'\r',
            b'\n',
            b'$',
            b'3',
            b'\r',
            b'\n',
            first,
            b'E' | b'e',
            b'T' | b't',
            b'\r',
            b'\n',
        ] => match (count, first) {
            (b'2', b'G' | b'g') => false,
            (b'3', b'S' | b's') => true,
            _ => return None,
        },
        _ => return None,
    };
    let (key, rest) = bulk(rest)?;
    let (value, rest) =
        if is_set { bulk(rest).map(|(value, rest)| (Some(value), rest))? } else { (None, rest) };
    Some(Plain { key, value, size: bytes.len() - rest.len() })
}

/// Parses the command at the start of `bytes`, if it is a complete INCR. Returns its key and its size.
#[inline]
pub(super) fn parse_increment(bytes: &[u8]) -> Option<(&[u8], usize)> {
    let (head, rest) = bytes.split_first_chunk::<14>()?;
    if !head.eq_ignore_ascii_case(b"*2\r\n$4\r\nincr\r\n") {
        return None;
    }
    bulk(rest).map(|(key, rest)| (key, bytes.len() - rest.len()))
}

/// Parses the bulk string at the start of `bytes`. Returns it and the remaining bytes.
#[inline]
fn bulk(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let [b'$', first @ b'0'..=b'9', rest @ ..] = bytes else { return None };
    let mut length = usize::from(first - b'0');
    let mut rest = rest;
    for _ in 1..MAX_DIGITS {
        let [digit @ b'0'..=b'9', after @ ..] = rest else { break };
        length = 10 * length + usize::from(digit - b'0');
        rest = after;
    }
    let (text, rest) = rest.strip_prefix(b"\r\n")?.split_at_checked(length)?;
    Some((text, rest.strip_prefix(b"\r\n")?))
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*, sample::Index};

    use super::*;
    use crate::resp::codec::{
        frame::{Parsed, Parser},
        reply,
    };

    fn command() -> impl Strategy<Value = Vec<u8>> {
        let name = prop::sample::select(&["GET", "get", "SET", "sEt", "DEL", "GETS"][..]);
        (name, vec(vec(any::<u8>(), 0..120), 0..4)).prop_map(|(name, mut args)| {
            let mut out = Vec::new();
            args.insert(0, name.into());
            reply::command(&mut out, &args);
            out
        })
    }

    /// Returns the general parser's result, if that is a plain GET or SET.
    fn parse_generally(bytes: &[u8]) -> Option<(Vec<u8>, Option<Vec<u8>>, usize)> {
        let mut parser = Parser::default();
        let Ok(Parsed::Command(size)) = parser.parse(bytes) else { return None };
        let args = parser.args(bytes);
        match (&args.get(0).to_ascii_uppercase()[..], args.len()) {
            (b"GET", 2) => Some((args.get(1).to_vec(), None, size)),
            (b"SET", 3) => Some((args.get(1).to_vec(), Some(args.get(2).to_vec()), size)),
            _ => None,
        }
    }

    fn owned(plain: Plain<'_>) -> (Vec<u8>, Option<Vec<u8>>, usize) {
        (plain.key.to_vec(), plain.value.map(<[u8]>::to_vec), plain.size)
    }

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(2_000) })]

        #[test]
        fn agrees_with_general_parser_on_valid_commands(one in command(), next in command()) {
            let bytes = [one, next].concat();
            prop_assert_eq!(parse(&bytes).map(owned), parse_generally(&bytes));
            if let Some(plain) = parse(&bytes) {
                let name = if plain.value.is_some() { b"SET" } else { b"GET" };
                prop_assert!(bytes[NAME].eq_ignore_ascii_case(name));
                prop_assert!((0..plain.size).all(|cut| parse(&bytes[..cut]).is_none()));
            }
        }

        #[test]
        fn accepts_no_corrupt_input_that_general_parser_rejects(
            mut bytes in command(),
            at: Index,
            byte in prop::sample::select(&b"0123$*-\r\nGSx"[..]),
        ) {
            let at = at.index(bytes.len().min(40));
            bytes[at] = byte;
            if let Some(plain) = parse(&bytes) {
                prop_assert_eq!(Some(owned(plain)), parse_generally(&bytes));
            }
        }
    }
}

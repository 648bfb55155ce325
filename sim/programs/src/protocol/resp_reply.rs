//! Parses the replies of RESP2 into JSON values.

use serde_json::Value;

/// The deepest nesting of arrays. A transaction's lists need two levels.
const MAX_DEPTH: usize = 16;

#[derive(Debug)]
pub(super) enum Reply {
    Value(Value),
    Error(String),
    /// An array that contains this error, so that a part of the request may have taken effect.
    PartialError(String),
}

#[derive(Debug)]
pub(super) enum ParseError {
    Incomplete,
    Invalid,
}

/// Removes one reply from the start of `input`.
pub(super) fn parse(input: &mut &[u8]) -> Result<Reply, ParseError> {
    parse_nested(input, 0)
}

fn parse_nested(input: &mut &[u8], depth: usize) -> Result<Reply, ParseError> {
    let (&kind, rest) = input.split_first().ok_or(ParseError::Incomplete)?;
    if !b"+-:$*".contains(&kind) || depth > MAX_DEPTH {
        return Err(ParseError::Invalid);
    }

    let end = rest.windows(2).position(|pair| pair == b"\r\n").ok_or(ParseError::Incomplete)?;
    let line = String::from_utf8_lossy(&rest[..end]).into_owned();
    *input = &rest[end + 2..];

    let length = || line.parse::<usize>().map_err(|_| ParseError::Invalid);
    match kind {
        b'+' => Ok(Reply::Value(line.into())),
        b'-' => Ok(Reply::Error(line)),
        b':' => Ok(Reply::Value(line.parse::<i64>().map_err(|_| ParseError::Invalid)?.into())),
        _ if line == "-1" => Ok(Reply::Value(Value::Null)),
        b'$' => parse_bulk(input, length()?),
        _ => parse_array(input, length()?, depth),
    }
}

fn parse_bulk(input: &mut &[u8], length: usize) -> Result<Reply, ParseError> {
    let (bytes, rest) = input.split_at_checked(length).ok_or(ParseError::Incomplete)?;
    let (terminator, rest) = rest.split_at_checked(2).ok_or(ParseError::Incomplete)?;
    if terminator != b"\r\n" {
        return Err(ParseError::Invalid);
    }

    *input = rest;
    Ok(Reply::Value(String::from_utf8_lossy(bytes).into()))
}

fn parse_array(input: &mut &[u8], length: usize, depth: usize) -> Result<Reply, ParseError> {
    let mut items = Vec::new();
    let mut first_error = None;
    for _ in 0..length {
        match parse_nested(input, depth + 1)? {
            Reply::Value(item) => items.push(item),
            Reply::Error(error) | Reply::PartialError(error) => {
                first_error.get_or_insert(error);
            }
        }
    }
    Ok(first_error.map_or(Reply::Value(items.into()), Reply::PartialError))
}

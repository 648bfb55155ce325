//! A parser for RESP2 and RESP3 replies.
//!
//! A reply starts with a line whose first character gives its type. The rest of that line is the value itself, or the
//! length of what follows.

/// A RESP reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// A simple string.
    Simple(String),
    /// An integer.
    Integer(i64),
    /// An error. Its first word is the error code.
    Error(String),
    /// A bulk string.
    Bulk(String),
    /// A null, with the RESP version (2 or 3) whose encoding it had.
    Null(u8),
    /// An array, or a map flattened into keys and values.
    Array(Vec<Reply>),
}

/// Removes the first reply from the buffer. Returns `None` if it is incomplete.
///
/// # Errors
///
/// The buffer does not start with a valid reply.
pub fn take(input: &mut Vec<u8>) -> Result<Option<Reply>, String> {
    let Some((reply, rest)) = parse(input)? else { return Ok(None) };
    let used = input.len() - rest.len();
    input.drain(..used);
    Ok(Some(reply))
}

/// Returns the first reply and the remaining bytes, or `None` if the reply is incomplete.
fn parse(input: &[u8]) -> Result<Option<(Reply, &[u8])>, String> {
    let Some(end) = input.windows(2).position(|two| two == b"\r\n") else { return Ok(None) };
    let line = String::from_utf8_lossy(&input[..end]).into_owned();
    let (kind, text) = line.split_at_checked(1).ok_or("empty reply line")?;
    let mut rest = &input[end + 2..];
    let number = || text.parse::<i64>().map_err(|_| format!("invalid integer {text:?}"));

    let reply = match kind {
        "+" => Reply::Simple(text.into()),
        "-" => Reply::Error(text.into()),
        ":" => Reply::Integer(number()?),
        // RESP3 has a type for null. RESP2 sends a string or an array of length -1.
        "_" => Reply::Null(3),
        "$" | "*" if text == "-1" => Reply::Null(2),
        // A bulk string or a verbatim string, which ends with the two bytes of a CRLF.
        "$" | "=" => {
            let length = usize::try_from(number()?).map_err(|error| error.to_string())?;
            let Some(value) = rest.get(..length + 2) else { return Ok(None) };
            rest = &rest[length + 2..];
            let value = value.strip_suffix(b"\r\n").ok_or("bulk string exceeds its length")?;

            // A verbatim string starts with its format.
            let value =
                if kind == "=" { value.strip_prefix(b"txt:").ok_or("no format")? } else { value };
            Reply::Bulk(String::from_utf8_lossy(value).into_owned())
        }
        // An array, a map or a set. Each item of a map is a key and a value.
        "*" | "%" | "~" => {
            let per_item = if kind == "%" { 2 } else { 1 };
            let mut elements = Vec::new();
            for _ in 0..number()? * per_item {
                let Some((reply, after)) = parse(rest)? else { return Ok(None) };
                rest = after;
                elements.push(reply);
            }
            Reply::Array(elements)
        }
        _ => return Err(format!("{line:?}")),
    };
    Ok(Some((reply, rest)))
}

/// Encodes a command.
pub fn command(out: &mut Vec<u8>, parts: &[&str]) {
    out.extend(format!("*{}\r\n", parts.len()).bytes());
    for part in parts {
        out.extend(format!("${}\r\n{part}\r\n", part.len()).bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_parse_wherever_the_input_is_split() {
        let all = b"+OK\r\n$2\r\na\n\r\n$-1\r\n-BUSY too many\r\n$0\r\n\r\n:3\r\n_\r\n%1\r\n+a\r\n*2\r\n:1\r\n_\r\n";
        let word = |word: &str| Reply::Simple(word.into());
        let expected = [
            word("OK"),
            Reply::Bulk("a\n".into()),
            Reply::Null(2),
            Reply::Error("BUSY too many".into()),
            Reply::Bulk(String::new()),
            Reply::Integer(3),
            Reply::Null(3),
            Reply::Array(vec![word("a"), Reply::Array(vec![Reply::Integer(1), Reply::Null(3)])]),
        ];

        for cut in 0..=all.len() {
            let mut input = all[..cut].to_vec();
            let mut found = Vec::new();
            while let Some(reply) = take(&mut input).unwrap() {
                found.push(reply);
            }

            input.extend(&all[cut..]);
            while let Some(reply) = take(&mut input).unwrap() {
                found.push(reply);
            }
            assert_eq!(found, expected, "cut at {cut}");
        }

        assert!(take(&mut b"what\r\n".to_vec()).is_err());
        assert!(take(&mut b"$1\r\nabc\r\n".to_vec()).is_err());
    }
}

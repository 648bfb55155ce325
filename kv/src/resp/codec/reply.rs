//! Reply encoders for RESP2 and RESP3. Each appends to a buffer.

/// The protocol version of a connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Dialect {
    /// RESP2, the default until the client sends `HELLO 3`.
    #[default]
    Resp2,
    /// RESP3.
    Resp3,
}

/// Encodes a simple string: `+text`.
pub fn simple(out: &mut Vec<u8>, text: &str) {
    out.push(b'+');
    out.extend_from_slice(text.as_bytes());
    out.extend_from_slice(b"\r\n");
}

/// Encodes an error: `-text`. The text should start with an uppercase code. Line breaks become spaces.
pub fn error(out: &mut Vec<u8>, text: &str) {
    out.push(b'-');
    out.extend(text.bytes().map(|byte| if byte == b'\r' || byte == b'\n' { b' ' } else { byte }));
    out.extend_from_slice(b"\r\n");
}

/// Encodes a non-negative integer: `:number`.
pub fn integer(out: &mut Vec<u8>, value: usize) {
    header(out, b':', value);
}

/// Encodes a signed integer: `:number`.
pub fn signed(out: &mut Vec<u8>, value: i64) {
    match usize::try_from(value) {
        Ok(value) => integer(out, value),
        Err(_) => out.extend_from_slice(format!(":{value}\r\n").as_bytes()),
    }
}

/// Encodes a bulk string: `$length`, then the bytes.
pub fn bulk(out: &mut Vec<u8>, bytes: &[u8]) {
    header(out, b'$', bytes.len());
    // Otherwise the line end could make the buffer grow again, and copy the value.
    out.reserve(bytes.len() + 2);
    out.extend_from_slice(bytes);
    out.extend_from_slice(b"\r\n");
}

/// Encodes a null.
pub fn null(out: &mut Vec<u8>, dialect: Dialect) {
    out.extend_from_slice(match dialect {
        Dialect::Resp2 => b"$-1\r\n",
        Dialect::Resp3 => b"_\r\n",
    });
}

/// Encodes preformatted text: a verbatim string in RESP3, and a bulk string in RESP2.
pub fn verbatim(out: &mut Vec<u8>, text: &str, dialect: Dialect) {
    match dialect {
        Dialect::Resp2 => bulk(out, text.as_bytes()),
        Dialect::Resp3 => {
            header(out, b'=', text.len() + 4);
            out.extend_from_slice(b"txt:");
            out.extend_from_slice(text.as_bytes());
            out.extend_from_slice(b"\r\n");
        }
    }
}

/// Encodes the header of an array. The caller appends the elements.
pub fn array(out: &mut Vec<u8>, length: usize) {
    header(out, b'*', length);
}

/// Encodes the header of a map, which is a flat array in RESP2. The caller appends the keys and values.
pub fn map(out: &mut Vec<u8>, pairs: usize, dialect: Dialect) {
    match dialect {
        Dialect::Resp2 => header(out, b'*', 2 * pairs),
        Dialect::Resp3 => header(out, b'%', pairs),
    }
}

/// Encodes the header of a set, which is an array in RESP2. The caller appends the elements.
pub fn set(out: &mut Vec<u8>, length: usize, dialect: Dialect) {
    match dialect {
        Dialect::Resp2 => array(out, length),
        Dialect::Resp3 => header(out, b'~', length),
    }
}

/// Encodes an array of bulk strings, which is how clients send a command.
pub fn command<A: AsRef<[u8]>>(out: &mut Vec<u8>, args: &[A]) {
    array(out, args.len());
    for arg in args {
        bulk(out, arg.as_ref());
    }
}

fn header(out: &mut Vec<u8>, kind: u8, value: usize) {
    out.push(kind);
    // Write the digits from last to first. Most lengths have only one or two.
    let mut digits = [0; 20];
    let mut at = digits.len();
    let mut rest = value;
    loop {
        at -= 1;
        digits[at] = b'0' + u8::try_from(rest % 10).expect("a digit");
        rest /= 10;
        if rest == 0 {
            break;
        }
    }
    out.extend_from_slice(&digits[at..]);
    out.extend_from_slice(b"\r\n");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_are_as_specified() {
        let mut out = Vec::new();
        simple(&mut out, "OK");
        error(&mut out, "ERR two\r\nlines");
        integer(&mut out, 1_204);
        bulk(&mut out, b"");
        null(&mut out, Dialect::Resp2);
        null(&mut out, Dialect::Resp3);
        map(&mut out, 2, Dialect::Resp2);
        map(&mut out, 2, Dialect::Resp3);
        assert_eq!(
            String::from_utf8(out).unwrap(),
            "+OK\r\n-ERR two  lines\r\n:1204\r\n$0\r\n\r\n$-1\r\n_\r\n*4\r\n%2\r\n"
        );
    }
}

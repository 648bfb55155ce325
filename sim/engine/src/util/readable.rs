//! The readable part of a program's messages and log lines. A capture and the log itself have the rest.

use serde_json::{Map, Value};

use super::text::{count, one_line};

/// The number of bytes of a payload that are read.
const MAX_BYTES: usize = 1_500;
/// The least length of a text within binary data, unless its length precedes it.
const MIN_TEXT_BYTES: usize = 5;
/// The same within data that looks compressed.
const MIN_DENSE_TEXT_BYTES: usize = 16;
/// The length up to which a payload without text is shown byte by byte. Such a message is a type and little else.
const MAX_SPELLED_BYTES: usize = 16;
/// The number of leading words of a log line that may belong to its timestamp.
const MAX_PREFIX_WORDS: usize = 6;

/// Returns the text of a payload in quotes, or else its size and, if they are few, its bytes.
pub(crate) fn payload(bytes: &[u8]) -> String {
    let start = &bytes[..bytes.len().min(MAX_BYTES)];
    let is_binary = |it: char| it.is_control() && !it.is_whitespace();
    let text = match str::from_utf8(start) {
        Ok(text) if !text.contains(is_binary) => without_framing(text),
        _ => embedded_texts(start).join(" "),
    };

    let words = Vec::from_iter(text.split_whitespace());
    let size = count(bytes.len(), "byte");
    if !words.is_empty() {
        format!("\"{}\"", one_line(&words.join(" ")))
    } else if (1..=MAX_SPELLED_BYTES).contains(&bytes.len()) {
        format!("{size} ({})", Vec::from_iter(bytes.iter().map(spelled)).join(" "))
    } else {
        size
    }
}

/// Returns a letter as it is, because protocols use those for types, and any other byte in hexadecimal.
fn spelled(byte: &u8) -> String {
    if byte.is_ascii_alphabetic() { char::from(*byte).into() } else { format!("{byte:02x}") }
}

/// Removes the headers between a first line and a body, and the lines that only announce a length.
fn without_framing(text: &str) -> String {
    if let Some((head, body)) = text.split_once("\r\n\r\n")
        && let Some((first_line, headers)) = head.split_once("\r\n")
        && headers.lines().all(|header| header.contains(':'))
    {
        return format!("{first_line} {body}");
    }

    let is_length = |line: &str| {
        line.strip_prefix(['*', '$'])
            .is_some_and(|it| it.parse::<u32>().is_ok_and(|length| length > 0))
    };
    Vec::from_iter(text.split("\r\n").filter(|line| !is_length(line))).join(" ")
}

/// Returns the strings within binary data.
fn embedded_texts(bytes: &[u8]) -> Vec<&str> {
    let is_printable = |byte: &u8| matches!(byte, b' '..=b'~');
    let is_dense = 4 * bytes.iter().filter(|byte| !byte.is_ascii()).count() > bytes.len();
    let min_bytes = if is_dense { MIN_DENSE_TEXT_BYTES } else { MIN_TEXT_BYTES };

    let mut texts = Vec::new();
    let mut previous = 0;
    let mut offset = 0;

    for mut run in bytes.chunk_by(|one, next| is_printable(one) == is_printable(next)) {
        // A text protocol keeps its short words between line breaks, even if one of its values is binary.
        let is_line = bytes[..offset].ends_with(b"\r\n")
            && bytes[offset + run.len()..].starts_with(b"\r\n")
            && run.iter().all(u8::is_ascii_alphanumeric);
        offset += run.len();

        let announced = usize::from(std::mem::replace(&mut previous, run[run.len() - 1]));
        if !is_printable(&run[0]) {
            continue;
        }

        // The length of a long string is printable itself. It may count its own four bytes, and a terminator.
        if (run.len() - 1..=run.len() + 4).contains(&usize::from(run[0])) {
            run = &run[1..];
        }

        // Compressed data has printable runs by chance, but few with three letters of one case in a row.
        let has_word = run.windows(3).any(|it| {
            it.iter().all(u8::is_ascii_lowercase) || it.iter().all(u8::is_ascii_uppercase)
        });
        let is_announced = announced == run.len()
            && run.iter().filter(|byte| byte.is_ascii_alphanumeric()).count()
                > usize::from(is_dense);
        if is_line || is_announced || run.len() >= min_bytes && has_word {
            texts.extend(str::from_utf8(run));
        }
    }
    texts
}

/// Returns a log line without its timestamp. Of a JSON object, the message comes first.
pub fn log_line(line: &str) -> String {
    if let Some(text) = serde_json::from_str(line).ok().and_then(structured) {
        return one_line(&text);
    }

    let words = Vec::from_iter(line.split_whitespace());
    let time = words.iter().take(MAX_PREFIX_WORDS).position(|word| has_time_of_day(word));
    let Some(time) = time.filter(|time| time + 1 < words.len()) else { return line.into() };

    // A level or a name may precede the date. The names of months and days have three letters.
    let is_word = |word: &&&str| word.len() > 3 && !word.contains(|it: char| it.is_ascii_digit());
    Vec::from_iter(words[..time].iter().filter(is_word).chain(&words[time + 1..]).copied())
        .join(" ")
}

fn has_time_of_day(word: &str) -> bool {
    let fits =
        |(byte, pattern): (&u8, &u8)| byte == pattern || *pattern == b'0' && byte.is_ascii_digit();
    word.as_bytes().windows(8).any(|part| part.iter().zip(b"00:00:00").all(fits))
}

fn structured(mut fields: Map<String, Value>) -> Option<String> {
    let plain = |value: Value| value.as_str().map_or_else(|| value.to_string(), String::from);
    let message = plain(fields.remove("msg").or_else(|| fields.remove("message"))?);
    let mut text = match fields.remove("level").map(plain) {
        Some(level) if !level.eq_ignore_ascii_case("info") => format!("{level}: {message}"),
        _ => message,
    };

    for (name, value) in fields {
        if !["ts", "time", "timestamp", "caller", "logger", "stacktrace"].contains(&name.as_str()) {
            text += &format!(" {name}={}", plain(value));
        }
    }
    Some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn payload_shows_its_text_without_framing() {
        assert_eq!(payload(b"Q\0\0\0\x0bCOMMIT\0"), r#""COMMIT""#);
        assert_eq!(
            payload(b"Q\0\0\0\x24UPDATE accounts SET balance = 1\0"),
            r#""UPDATE accounts SET balance = 1""#
        );
        assert_eq!(payload(b"\x0a\x02a1\x12\x017\x18\xf3Zq\x80"), r#""a1 7""#);
        assert_eq!(payload(b"*2\r\n$3\r\nGET\r\n$1\r\nb\r\n"), r#""GET b""#);
        assert_eq!(payload(b"PUT /a HTTP/1.1\r\nHost: b\r\n\r\n7"), r#""PUT /a HTTP/1.1 7""#);
        assert_eq!(payload(b"\x1f\x8b\x08x{Q)\xff"), "8 bytes (1f 8b 08 x 7b Q 29 ff)");
        assert_eq!(payload(&[0xff; 17]), "17 bytes");
        assert_eq!(payload(b"*3\r\n$3\r\nSET\r\n$1\r\nb\r\n$1\r\n\x80\r\n"), r#""SET b""#);
        assert_eq!(payload("a\u{202e}b".as_bytes()), r#""a\u{202e}b""#);
    }

    #[test]
    fn log_line_starts_with_its_message() {
        assert_eq!(log_line("7:M 01 Jan 2020 00:00:01.250 * Ready"), "* Ready");
        assert_eq!(log_line("ERROR 2020-01-01T00:00:01Z no disk"), "ERROR no disk");
        assert_eq!(log_line("expires at 00:00:01"), "expires at 00:00:01");
        assert_eq!(
            log_line(r#"{"level":"warn","ts":1,"id":3,"msg":"slow\n"}"#),
            r"warn: slow\n id=3"
        );
        assert_eq!(log_line(r#"{"id":3}"#), r#"{"id":3}"#);
    }
}

//! Cross-protocol scripting guard. A web page can make a browser send HTTP to any port, and a line of the request or of
//! its body could be a valid command.

/// Returns whether a command name, inline or in an array, reveals HTTP: `POST` or `Host:`, as in Redis.
pub fn is_forbidden(word: &[u8]) -> bool {
    word.eq_ignore_ascii_case(b"POST") || word.eq_ignore_ascii_case(b"Host:")
}

/// Returns whether a line is an HTTP request line, with any method.
///
/// Redis has no such check, but a page that reaches this port under its own origin, by DNS rebinding, can choose `SET`
/// as its method. To end an inline command with a word such as `HTTP/1.1`, quote it.
pub fn is_request(line: &[u8]) -> bool {
    let line = line.trim_ascii_end();
    let Some(space) = line.iter().rposition(u8::is_ascii_whitespace) else { return false };
    match line[space + 1..].split_at_checked(5) {
        Some((name, version)) => {
            let is_version = |byte: &u8| byte.is_ascii_digit() || *byte == b'.';
            name.eq_ignore_ascii_case(b"HTTP/")
                && !version.is_empty()
                && version.iter().all(is_version)
        }
        None => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_lines_are_detected_for_any_method() {
        for line in [
            "GET / HTTP/1.1",
            "SET /key HTTP/1.0",
            "PRI * HTTP/2.0",
            "OPTIONS * http/1.1 ",
            "x /a b HTTP/1.1",
        ] {
            assert!(is_request(line.as_bytes()), "{line}");
        }
        for line in [
            "GET /",
            "SET a \"HTTP/1.1\"",
            "SET a HTTP/",
            "SET a HTTP/x",
            "HTTP/1.1",
            "",
            "SET a xHTTP/1.1",
        ] {
            assert!(!is_request(line.as_bytes()), "{line}");
        }
    }
}

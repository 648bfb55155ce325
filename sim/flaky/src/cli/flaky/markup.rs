//! Text within XML and HTML.

use harness::low_level::text::one_line;

/// Escapes a line for an attribute or an element. XML has no way to write most control characters, U+FFFE and U+FFFF.
pub(super) fn escaped(line: &str) -> String {
    let mut escaped = String::new();
    for character in one_line(line).chars() {
        match character {
            '&' => escaped += "&amp;",
            '<' => escaped += "&lt;",
            '>' => escaped += "&gt;",
            '"' => escaped += "&quot;",
            '\u{fffe}' | '\u{ffff}' => escaped.extend(character.escape_default()),
            _ => escaped.push(character),
        }
    }
    escaped
}

pub(super) fn escaped_lines(lines: &[String]) -> String {
    Vec::from_iter(lines.iter().map(|line| escaped(line))).join("\n")
}

/// Returns an element that holds a line.
pub(super) fn element(tag: &str, line: &str) -> String {
    format!("<{tag}>{}</{tag}>", escaped(line))
}

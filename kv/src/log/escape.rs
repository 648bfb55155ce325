//! Escaping of untrusted text. An address, a path or a peer's reply must not be able to start a line of its own, or to
//! control a terminal.

use std::fmt::{self, Display, Write};

/// Displays a value on one line, with control characters written as `\n` or `\u{1b}`.
pub struct Escaped<T>(pub T);

impl<T: Display> Display for Escaped<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(Escaper(f), "{}", self.0)
    }
}

struct Escaper<W>(W);

impl<W: Write> Write for Escaper<W> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        text.chars().try_for_each(|letter| {
            if needs_escape(letter) {
                write!(self.0, "{}", letter.escape_default())
            } else {
                self.0.write_char(letter)
            }
        })
    }
}

/// Control characters, Unicode's line and paragraph separators, and the overrides of text direction.
fn needs_escape(letter: char) -> bool {
    letter.is_control() || matches!(letter, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escaping_replaces_control_characters_and_keeps_other_text() {
        let escaped = |text: &str| Escaped(text).to_string();
        assert_eq!(escaped("a\r\nb\0\x1b[31m\x7f"), r"a\r\nb\u{0}\u{1b}[31m\u{7f}");
        assert_eq!(escaped("\u{85}\u{9b}\u{2028}\u{202e}"), r"\u{85}\u{9b}\u{2028}\u{202e}");
        assert_eq!(escaped("é \"\\ … \u{1f980}"), "é \"\\ … \u{1f980}");
    }
}

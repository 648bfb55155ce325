//! The repair of the JSON that real encoders write, and that a strict parser rejects.
//!
//! Python writes lone surrogates and `NaN`, and C++ writes `inf`, control characters, and any bytes. A repair never changes
//! whether a value is true.

use std::str::Chars;

/// The depth beyond which a value is replaced. `serde_json` allows 128 levels.
const MAX_DEPTH: usize = 100;

const REPLACEMENT: &str = "\\ufffd";

/// Returns valid JSON for a text that has only those flaws.
pub(super) fn repaired(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(bytes);
    let mut rest = text.as_ref();
    let mut json = String::new();
    let mut depth = 0_usize;

    while let Some(first) = rest.chars().next() {
        let mut characters = rest[first.len_utf8()..].chars();
        let token = if first == '"' {
            string(&mut characters)
        } else if is_in_word(first) {
            let length = rest.find(|it| !is_in_word(it)).unwrap_or(rest.len());
            characters = rest[length..].chars();
            word(&rest[..length])
        } else {
            first.to_string()
        };
        rest = characters.as_str();

        let opens = matches!(first, '{' | '[');
        depth += usize::from(opens);
        if depth <= MAX_DEPTH {
            json += &token;
        } else if opens && depth == MAX_DEPTH + 1 {
            json += "\"...\"";
        }
        depth = depth.saturating_sub(usize::from(matches!(first, '}' | ']')));
    }
    json
}

fn is_in_word(character: char) -> bool {
    character.is_ascii_alphanumeric() || "+-.".contains(character)
}

/// Quotes a number that is not finite, or is too large for a float.
fn word(text: &str) -> String {
    if text.parse().is_ok_and(|number: f64| !number.is_finite()) {
        format!("\"{text}\"")
    } else {
        text.into()
    }
}

/// Takes a string, after its first quote.
fn string(characters: &mut Chars<'_>) -> String {
    let mut json = String::from('"');
    while let Some(character) = characters.next() {
        match character {
            '"' => return json + "\"",
            '\\' if characters.as_str().starts_with('u') => json += &unicode_escape(characters),
            '\\' => json.extend(['\\'].into_iter().chain(characters.next())),
            '\0'..' ' => json += &format!("\\u{:04x}", u32::from(character)),
            _ => json.push(character),
        }
    }
    json
}

/// Takes `uXXXX` after a backslash, with the second half if it begins a pair of surrogates.
fn unicode_escape(characters: &mut Chars<'_>) -> String {
    let text = characters.as_str();
    let unit = |text: &str| u16::from_str_radix(text.strip_prefix('u')?.get(..4)?, 16).ok();
    let Some(first) = unit(text) else { return "\\".into() };
    let second = text[5..].strip_prefix('\\').and_then(unit);

    let (length, escape) = match (first, second) {
        (0xd800..0xdc00, Some(0xdc00..0xe000)) => (11, format!("\\{}", &text[..11])),
        (0xd800..0xe000, _) => (5, REPLACEMENT.into()),
        _ => (5, format!("\\{}", &text[..5])),
    };
    *characters = text[length..].chars();
    escape
}

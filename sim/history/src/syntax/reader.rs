//! Reads one value of EDN or JSON.
//!
//! Clojure prints more than EDN, such as objects, patterns and ratios, and a history has them in its errors. Crates for EDN reject
//! those, and have no limit on the size of a value. JSON is validated by `serde_json`, but read here, so that no number is rounded.

use std::borrow::Cow;

use harness::low_level::text::excerpt;
use serde::de::IgnoredAny;

use super::datum::Datum;

const MAX_DEPTH: usize = 127;
/// The maximum number of values in one record.
const MAX_VALUES: usize = 4_000_000;

/// Reads a value, and returns the text that follows it.
pub(super) fn read(text: &str, is_json: bool) -> Result<(Datum<'_>, &str), String> {
    if is_json
        && let Some(Err(error)) =
            serde_json::Deserializer::from_str(text).into_iter::<IgnoredAny>().next()
    {
        // The error's position counts from the start of the record.
        return Err(format!(
            "invalid JSON: {}",
            error.to_string().split(" at line ").next().unwrap_or_default()
        ));
    }

    let mut reader = Reader { rest: text, is_json, values: 0 };
    Ok((reader.value(1)?, reader.rest))
}

/// Removes leading white space, commas and comments. Files that were joined may have a byte order mark anywhere.
pub(super) fn skip_separators(mut text: &str) -> &str {
    loop {
        text = text.trim_start_matches(is_separator);
        let Some(comment) = text.strip_prefix(';') else { return text };
        text = &comment[comment.find('\n').unwrap_or(comment.len())..];
    }
}

fn is_separator(letter: char) -> bool {
    letter.is_whitespace() || matches!(letter, ',' | '\u{feff}')
}

fn invalid(what: impl std::fmt::Display) -> String {
    format!("invalid EDN: {what}")
}

struct Reader<'a> {
    rest: &'a str,
    is_json: bool,
    values: usize,
}

impl<'a> Reader<'a> {
    fn take(&mut self, bytes: usize) -> &'a str {
        let (taken, rest) = self.rest.split_at(bytes);
        self.rest = rest;
        taken
    }

    fn accept(&mut self, prefix: &str) -> bool {
        self.rest.strip_prefix(prefix).map(|rest| self.rest = rest).is_some()
    }

    /// Skips all that is not a value: separators, metadata, and forms that are discarded.
    fn skip(&mut self, depth: usize) -> Result<(), String> {
        loop {
            self.rest = skip_separators(self.rest);
            if self.accept("#_") || self.accept("^") {
                self.value(depth + 1)?;
            } else if !(self.is_json && self.accept(":")) {
                return Ok(());
            }
        }
    }

    fn value(&mut self, depth: usize) -> Result<Datum<'a>, String> {
        self.values += 1;
        if depth > MAX_DEPTH {
            return Err(format!("the record has more than {MAX_DEPTH} nested levels"));
        }
        if self.values > MAX_VALUES {
            return Err(format!("the record has more than {MAX_VALUES} values"));
        }
        self.skip(depth)?;

        match self.rest.as_bytes() {
            [] => Err(invalid("the text ends within a record")),
            [b')' | b']' | b'}', ..] => Err(invalid(format_args!("unexpected `{}`", self.take(1)))),
            [b'[', ..] => self.items("[", "]", depth).map(Datum::List),
            [b'(', ..] => self.items("(", ")", depth).map(Datum::List),
            [b'#', b'{', ..] => self.items("#{", "}", depth).map(Datum::Set),
            [b'{', ..] => self.map(depth),
            [b'"', ..] => {
                self.quoted(1).and_then(|text| unescaped(&text[1..text.len() - 1])).map(Datum::Text)
            }
            [b'#', b'"', ..] => self.quoted(2).map(Datum::Atom),
            [b'#', b'<', ..] => self.object().map(Datum::Atom),
            [b'#', b'#' | b'\'', ..] => Ok(Datum::Atom(self.token())),
            [b'#', ..] => Ok(Datum::Tagged(&self.token()[1..], Box::new(self.value(depth + 1)?))),
            [b':', ..] => Ok(Datum::Keyword(&self.token()[1..])),
            _ => Ok(self.atom()),
        }
    }

    fn items(
        &mut self,
        opening: &str,
        closing: &str,
        depth: usize,
    ) -> Result<Vec<Datum<'a>>, String> {
        self.take(opening.len());
        let mut items = Vec::new();
        loop {
            self.skip(depth)?;
            if self.accept(closing) {
                items.shrink_to_fit();
                return Ok(items);
            }
            items.push(self.value(depth + 1)?);
        }
    }

    fn map(&mut self, depth: usize) -> Result<Datum<'a>, String> {
        let mut items = self.items("{", "}", depth)?.into_iter();
        let mut entries = Vec::with_capacity(items.len() / 2);
        while let Some(key) = items.next() {
            entries.push([
                key,
                items.next().ok_or_else(|| invalid("a map has a key without a value"))?,
            ]);
        }
        Ok(Datum::Map(entries))
    }

    /// Takes a text up to its closing quote. Its content begins at `start`.
    fn quoted(&mut self, start: usize) -> Result<&'a str, String> {
        let mut end = start;
        loop {
            match self.rest.as_bytes().get(end) {
                None => return Err(invalid("a string has no closing quote")),
                Some(b'"') => return Ok(self.take(end + 1)),
                Some(b'\\') => end += 2,
                Some(_) => end += 1,
            }
        }
    }

    /// Takes an object as Clojure prints it up to 1.6, such as `#<Date Mon>`.
    fn object(&mut self) -> Result<&'a str, String> {
        let mut open = 0;
        let end = self.rest.bytes().position(|byte| {
            open += i32::from(byte == b'<') - i32::from(byte == b'>');
            byte == b'>' && open == 0
        });
        end.map(|end| self.take(end + 1)).ok_or_else(|| invalid("an object has no closing `>`"))
    }

    fn token(&mut self) -> &'a str {
        // A character may be a delimiter itself, as in `\(`.
        let fixed = if self.rest.starts_with('\\') { 2 } else { 1 };
        let is_delimiter = |letter| {
            is_separator(letter) || matches!(letter, '(' | ')' | '[' | ']' | '{' | '}' | '"' | ';')
        };
        let end = self.rest.char_indices().skip(fixed).find(|(_, letter)| is_delimiter(*letter));
        self.take(end.map_or(self.rest.len(), |(end, _)| end))
    }

    fn atom(&mut self) -> Datum<'a> {
        match self.token() {
            "nil" => Datum::Nil,
            "null" if self.is_json => Datum::Nil,
            "true" => Datum::Bool(true),
            "false" => Datum::Bool(false),
            token => {
                // A big integer equals the ordinary one.
                let token = token
                    .strip_suffix('N')
                    .filter(|digits| digits.parse::<i128>().is_ok())
                    .unwrap_or(token);
                token.parse().map_or(Datum::Atom(token), Datum::Integer)
            }
        }
    }
}

fn unescaped(mut text: &str) -> Result<Cow<'_, str>, String> {
    if !text.contains('\\') {
        return Ok(text.into());
    }

    // An escape is a unit of UTF-16, which may be half of a character.
    let mut units = Vec::new();
    while let Some((plain, escape)) = text.split_once('\\') {
        let (unit, length) = escaped_unit(escape).ok_or_else(|| {
            invalid(format_args!("unknown escape \\{}", excerpt(escape.as_bytes())))
        })?;
        units.extend(plain.encode_utf16().chain([unit]));
        text = &escape[length..];
    }
    units.extend(text.encode_utf16());

    let mut result = String::new();
    for letter in char::decode_utf16(units) {
        match letter {
            Ok(letter) => result.push(letter),
            Err(half) => result += &format!("\u{fffd}{:x}", half.unpaired_surrogate()),
        }
    }
    Ok(result.into())
}

/// Reads the text after a backslash, and returns the length of the escape too.
fn escaped_unit(escape: &str) -> Option<(u16, usize)> {
    let byte = match *escape.as_bytes().first()? {
        b'u' => return Some((u16::from_str_radix(escape.get(1..5)?, 16).ok()?, 5)),
        b'0'..=b'7' => {
            let length =
                escape.bytes().take(3).take_while(|digit| matches!(digit, b'0'..=b'7')).count();
            return Some((u16::from_str_radix(&escape[..length], 8).ok()?, length));
        }
        b'n' => b'\n',
        b'r' => b'\r',
        b't' => b'\t',
        b'b' => 8,
        b'f' => 12,
        literal @ (b'"' | b'\\' | b'/') => literal,
        _ => return None,
    };
    Some((byte.into(), 1))
}

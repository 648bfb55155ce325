//! The lines of `NAME=VALUE` words in which scenarios describe places in a program.

use harness::low_level::text::quoted;
use litemap::LiteMap;

const MAX_SHOWN_CHARS: usize = 160;

/// The fields of a line that have not been read yet.
pub(super) struct Fields<'a>(LiteMap<String, &'a str>);

impl<'a> Fields<'a> {
    /// Parses a line that describes a `subject`. `read` must take all its fields.
    pub(super) fn parse<T>(
        line: &'a str,
        subject: &str,
        read: impl FnOnce(&mut Self) -> Result<T, String>,
    ) -> Result<T, String> {
        let shown: String = line.chars().take(MAX_SHOWN_CHARS).collect();
        let invalid = |cause: &str| format!("the {subject} {shown:?} is invalid: {cause}");

        let mut fields = Self(LiteMap::new());
        for word in line.split_whitespace() {
            let (name, value) =
                word.split_once('=').ok_or_else(|| invalid("each word must be NAME=VALUE"))?;
            if fields.0.insert(name.to_ascii_lowercase(), value).is_some() {
                return Err(invalid("it has a field twice"));
            }
        }

        let value = read(&mut fields).map_err(|cause| invalid(&cause))?;
        match fields.0.keys().next() {
            Some(name) => {
                Err(invalid(&format!("the field {} does not belong there", quoted(name))))
            }
            None => Ok(value),
        }
    }

    pub(super) fn text(&mut self, name: &str) -> Option<&'a str> {
        self.0.remove(name)
    }

    /// Takes a field if it has this word, in any case.
    pub(super) fn take_word(&mut self, name: &str, word: &str) -> bool {
        let has_word = self.0.get(name).is_some_and(|text| text.eq_ignore_ascii_case(word));
        has_word && self.text(name).is_some()
    }

    pub(super) fn number(&mut self, name: &str, min: u64, max: u64) -> Result<Option<u64>, String> {
        let Some(text) = self.text(name) else { return Ok(None) };
        let number = match text.to_ascii_lowercase().strip_prefix("0x") {
            Some(digits) => u64::from_str_radix(digits, 16),
            None => text.parse(),
        };

        let number = number.ok().filter(|number| (min..=max).contains(number));
        number.map(Some).ok_or(format!("`{name}` must be a number from {min} to {max}"))
    }
}

//! The abridgment of long keys and values, which would bury a story.

use std::borrow::Cow;

/// A word of more characters than this is abridged. Paths and hashes are shorter.
const MAX_WORD_CHARS: usize = 240;
/// The characters that remain of each of its ends.
const KEPT_CHARS: usize = 20;

/// Replaces the middle of each long word with its length.
pub(crate) fn abridged(text: &str) -> String {
    text.split_inclusive([' ', '\n']).map(abridged_word).collect()
}

fn abridged_word(word: &str) -> Cow<'_, str> {
    let length = word.chars().count();
    if length <= MAX_WORD_CHARS {
        return word.into();
    }

    let start: String = word.chars().take(KEPT_CHARS).collect();
    let end: String = word.chars().skip(length - KEPT_CHARS).collect();
    format!("{start}…({} more characters)…{end}", length - 2 * KEPT_CHARS).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_long_words_are_abridged() {
        let text = format!("SET key {} failed\n", "é".repeat(1_000));
        let start = "é".repeat(20);
        let end = "é".repeat(19);
        assert_eq!(
            abridged(&text),
            format!("SET key {start}…(961 more characters)…{end} failed\n")
        );
    }
}

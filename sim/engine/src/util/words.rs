//! The words of a path, a log line or a message that are likely to stand in a program's source.

/// The shortest group of a UUID has this many hex digits.
const MIN_ID_DIGITS: usize = 4;

/// Iterates over the words of a text, without its numbers and ids.
pub fn constant_words(text: &str) -> impl Iterator<Item = &str> {
    let compounds = text.split(|letter: char| !letter.is_alphanumeric() && letter != '-');
    compounds.flat_map(|compound| {
        // One UUID in twenty has a group without a digit. The other groups give it away.
        let may_be_id = has_digit(compound);
        let is_variable = move |word: &str| has_digit(word) || may_be_id && is_hex_group(word);
        compound.split('-').filter(move |word| !word.is_empty() && !is_variable(word))
    })
}

pub fn has_digit(word: &str) -> bool {
    word.bytes().any(|byte| byte.is_ascii_digit())
}

fn is_hex_group(word: &str) -> bool {
    word.len() >= MIN_ID_DIGITS && word.bytes().all(|byte| byte.is_ascii_hexdigit())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn constant_words_omit_numbers_and_ids() {
        let line = "12:00 job-0b76435a-cafe-4bcd-abba-8e9e05c1d2f3-done: peer 8e9e05c is dead";
        assert_eq!(Vec::from_iter(constant_words(line)), ["job", "done", "peer", "is", "dead"]);
    }
}

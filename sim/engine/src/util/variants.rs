//! The names of types and variants in `Debug` output, which classify values of types that the harness does not know.

/// Iterates over the capitalized words and the booleans of `text`, outside string literals.
pub fn names(text: &str) -> impl Iterator<Item = &str> {
    let bytes = text.as_bytes();
    let mut at = 0;
    let is_in_word = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_' || !byte.is_ascii();

    std::iter::from_fn(move || {
        loop {
            let start = at;
            let first = *bytes.get(at)?;
            at += 1;

            if first == b'"' {
                // Skip a string literal. An escaped quote does not end it.
                while *bytes.get(at)? != b'"' {
                    at += if bytes[at] == b'\\' { 2 } else { 1 };
                }
                at += 1;
            } else if is_in_word(first) {
                while at < bytes.len() && is_in_word(bytes[at]) {
                    at += 1;
                }
                let word = &text[start..at];
                if word.starts_with(char::is_uppercase) || matches!(word, "true" | "false") {
                    return Some(word);
                }
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use super::names;

    #[test]
    fn names_skip_fields_numbers_and_strings() {
        let text = r#"Vote { forNode: 0x1F, key: "A \" É\\", ok: true, by: Étape("Open"#;
        assert_eq!(names(text).collect::<Vec<_>>(), ["Vote", "true", "Étape"]);
    }
}

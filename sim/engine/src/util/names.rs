//! Replacement of node numbers (n1, n2, …) in text by the nodes' names.

/// Replaces each whole word `n<number>` by the name of that node. `names` starts with the name of n1.
///
/// Text in double quotes is a user's key or value, and stays as it is. A quote that is never closed extends to the end
/// of its line, because it is usually the start of a truncated value.
///
/// A second call changes nothing, unless a name contains the default name of another node, as in `["bucket", "n1"]`.
pub fn with_node_names(text: &str, names: &[String]) -> String {
    let mut named = String::with_capacity(text.len());
    let mut is_quoted = false;
    let mut rest = text;

    while !rest.is_empty() {
        let (token, after) = rest.split_at(token_len(rest));
        match token {
            "\"" => is_quoted = !is_quoted,
            "\n" => is_quoted = false,
            _ => {}
        }

        let name = if is_quoted { None } else { name_of(token, names) };
        named.push_str(name.unwrap_or(token));
        rest = after;
    }
    named
}

/// Returns the length in bytes of the word, escape sequence or other character that starts `text`.
fn token_len(text: &str) -> usize {
    let is_in_word = |c: char| c.is_alphanumeric() || c == '_';
    let mut chars = text.chars();

    match (chars.next(), chars.next()) {
        // Escapes count outside quotes too: `\n1` is an escaped line break and a digit, not a node.
        (Some('\\'), Some(escaped)) if escaped != '\n' => 1 + escaped.len_utf8(),
        (Some(first), _) if !is_in_word(first) => first.len_utf8(),
        _ => text.find(|c| !is_in_word(c)).unwrap_or(text.len()),
    }
}

/// Returns the name of the node that a word such as `n2` refers to.
fn name_of<'a>(word: &str, names: &'a [String]) -> Option<&'a str> {
    let digits = word.strip_prefix('n').filter(|digits| !digits.starts_with('0'))?;
    let number: usize = digits.parse().ok()?;
    names.get(number - 1).map(String::as_str)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn named(text: &str) -> String {
        with_node_names(text, &["n1", "broker1", "broker2"].map(String::from))
    }

    #[test]
    fn whole_words_that_name_a_node_are_replaced() {
        assert_eq!(named("n2's link to n3 (n1→n2)"), "broker1's link to broker2 (n1→broker1)");

        let others = "n n0 n02 n4 n22 n2x n2_ in2 én2 N2 n+2 n99999999999999999999999";
        assert_eq!(named(others), others);
        assert_eq!(with_node_names("n1", &[]), "n1");
    }

    #[test]
    fn quoted_text_is_kept() {
        assert_eq!(named(r#"n2 "n2" n2"#), r#"broker1 "n2" broker1"#);
        assert_eq!(named(r#""a\" n2" n2"#), r#""a\" n2" broker1"#);
        assert_eq!(named(r#""a\\" n2"#), r#""a\\" broker1"#);
    }

    #[test]
    fn unclosed_quote_ends_with_its_line() {
        assert_eq!(named("n2 \"n2…\nn2"), "broker1 \"n2…\nbroker1");
        assert_eq!(named("\"n2\\\nn2\\"), "\"n2\\\nbroker1\\");
    }

    #[test]
    fn escaped_line_break_is_not_part_of_a_word() {
        assert_eq!(named(r"a\n2 b\nn2"), r"a\n2 b\nbroker1");
    }

    #[test]
    fn second_replacement_changes_nothing() {
        let once = named(r#"n1, n2 and n3 hold "n3""#);
        assert_eq!(named(&once), once);
    }
}

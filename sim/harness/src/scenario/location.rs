//! Source locations: finds a value in a scenario's RON text, so that validation errors can give a line and column.

/// One component of the path to a nested value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// The field with this name.
    Field(String),
    /// The list item at this 0-based index.
    Item(usize),
}

/// Returns the 1-based line and column at which the value at `path` starts in the RON `text`, or `None` if there is no
/// such value.
pub fn place(text: &str, path: &[Step]) -> Option<(usize, usize)> {
    let mut at = 0;
    for step in path {
        let parts = parts(text, at);
        at = match step {
            Step::Item(number) => *parts.get(*number)?,
            Step::Field(name) => parts.into_iter().find_map(|part| {
                let behind = text[part..].strip_prefix(name.as_str())?.trim_start();
                behind.strip_prefix(':').map(|value| text.len() - value.trim_start().len())
            })?,
        };
    }
    let line = text[..at].rsplit('\n').next().unwrap_or_default();
    Some((text[..at].matches('\n').count() + 1, line.chars().count() + 1))
}

/// Returns the start offsets of the children of the value at offset `from`.
fn parts(text: &str, from: usize) -> Vec<usize> {
    let (mut parts, mut depth, mut is_new) = (Vec::new(), 0_usize, false);
    let mut at = from;
    while let Some(letter) = text[at..].chars().next() {
        let (size, is_blank) = token(&text[at..]);
        let ends = matches!(letter, ')' | ']' | '}');
        if !is_blank {
            if depth == 1 && is_new && !ends && letter != ',' {
                parts.push(at);
                is_new = false;
            }
            match letter {
                '(' | '[' | '{' => {
                    depth += 1;
                    is_new |= depth == 1;
                }
                _ if ends => depth = depth.saturating_sub(1),
                ',' => is_new |= depth == 1,
                _ => {}
            }
            // The value has ended, or has no children.
            if depth == 0 && (ends || letter == ',') {
                break;
            }
        }
        at += size;
    }
    parts
}

/// Returns the length of the next token (a string, comment or character), and whether it is whitespace or a comment.
fn token(text: &str) -> (usize, bool) {
    let upto = |end: &str| text[2..].find(end).map_or(text.len(), |at| 2 + at + end.len());
    if text.starts_with("//") {
        return (upto("\n"), true);
    }
    if text.starts_with("/*") {
        return (upto("*/"), true);
    }
    let letter = text.chars().next().unwrap_or_default();
    if letter != '"' {
        return (letter.len_utf8(), letter.is_whitespace());
    }
    let mut is_escaped = false;
    let end = text[1..].find(|letter| {
        let ends = letter == '"' && !is_escaped;
        is_escaped = letter == '\\' && !is_escaped;
        ends
    });
    (end.map_or(text.len(), |end| end + 2), false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_is_found_whatever_is_before_it() {
        let text = "// a list: [\nScenario(\n  texts: [\"a, ]\", \"\\\"(\"], /* b: 1 */\n  \
                    all: [(x: 1), Kill(3), (x: (2, 3), y: [])],\n  b: None, c: 4)";
        let field = |name: &str| Step::Field(name.into());
        for (path, wanted) in [
            (vec![field("texts"), Step::Item(1)], Some((3, 19))),
            (vec![field("all"), Step::Item(1)], Some((4, 17))),
            (vec![field("all"), Step::Item(2), field("x"), Step::Item(1)], Some((4, 34))),
            (vec![field("all"), Step::Item(3)], None),
            (vec![field("b")], Some((5, 6))),
            (vec![field("b"), Step::Item(0)], None),
            (vec![field("c")], Some((5, 15))),
            (vec![field("d")], None),
        ] {
            assert_eq!(place(text, &path), wanted, "{path:?}");
        }
        assert_eq!(place("", &[field("a")]), None);
    }
}

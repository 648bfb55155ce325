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
    let at = offset(text, path)?;
    let line = text[..at].rsplit('\n').next().unwrap_or_default();
    Some((text[..at].matches('\n').count() + 1, line.chars().count() + 1))
}

/// Returns the number in a top-level field of the RON `text`, without parsing the rest.
pub fn number(text: &str, field: &str) -> Option<u32> {
    let value = &text[offset(text, &[Step::Field(field.into())])?..];
    value.split(|ch: char| !ch.is_ascii_digit()).next()?.parse().ok()
}

/// Returns the first string in the value at a path of fields in the RON `text`, without parsing the rest. It must have no escapes.
pub fn first_string<'a>(text: &'a str, fields: &[&str]) -> Option<&'a str> {
    let path = Vec::from_iter(fields.iter().map(|field| Step::Field((*field).into())));
    let value = &text[offset(text, &path)?..];
    let (wrapper, rest) = value.split_once('"')?;
    let (string, _) = rest.split_once('"')?;
    (!wrapper.contains([',', ')'])).then_some(string)
}

fn offset(text: &str, path: &[Step]) -> Option<usize> {
    let mut at = 0;
    for step in path {
        let children = children(text, at);
        at = match step {
            Step::Item(number) => *children.get(*number)?,
            // A field's value starts after its name and a colon.
            Step::Field(name) => children.into_iter().find_map(|part| {
                let rest = text[part..].strip_prefix(name.as_str())?.trim_start();
                rest.strip_prefix(':').map(|value| text.len() - value.trim_start().len())
            })?,
        };
    }
    Some(at)
}

/// Returns the start offsets of the children of the value at offset `from`.
fn children(text: &str, from: usize) -> Vec<usize> {
    let mut children = Vec::new();
    let mut depth = 0_usize;
    let mut expects_child = false;
    let mut at = from;

    while let Some(ch) = text[at..].chars().next() {
        let (size, is_blank) = token(&text[at..]);
        let ends = matches!(ch, ')' | ']' | '}');
        if !is_blank {
            // A child starts at the first token after the value's opening bracket, or after one of its own commas.
            if depth == 1 && expects_child && !ends && ch != ',' {
                children.push(at);
                expects_child = false;
            }

            match ch {
                '(' | '[' | '{' => {
                    depth += 1;
                    expects_child |= depth == 1;
                }
                _ if ends => depth = depth.saturating_sub(1),
                ',' => expects_child |= depth == 1,
                _ => {}
            }

            // The value has ended, or has no children.
            if depth == 0 && (ends || ch == ',') {
                break;
            }
        }
        at += size;
    }
    children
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

    let ch = text.chars().next().unwrap_or_default();
    if ch != '"' {
        return (ch.len_utf8(), ch.is_whitespace());
    }

    // A string ends at the next quote that no backslash escapes.
    let mut is_escaped = false;
    let end = text[1..].find(|ch| {
        let ends = ch == '"' && !is_escaped;
        is_escaped = ch == '\\' && !is_escaped;
        ends
    });
    (end.map_or(text.len(), |end| end + 2), false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_lookup_skips_comments_strings_and_nested_values() {
        let text = "// a list: [\nScenario(\n  texts: [\"a, ]\", \"\\\"(\"], /* b: 1 */\n  \
                    all: [(x: 1), Kill(3), (x: (2, 3), y: [])],\n  b: None, c: 4)";
        let field = |name: &str| Step::Field(name.into());
        for (path, expected) in [
            (vec![field("texts"), Step::Item(1)], Some((3, 19))),
            (vec![field("all"), Step::Item(1)], Some((4, 17))),
            (vec![field("all"), Step::Item(2), field("x"), Step::Item(1)], Some((4, 34))),
            (vec![field("all"), Step::Item(3)], None),
            (vec![field("b")], Some((5, 6))),
            (vec![field("b"), Step::Item(0)], None),
            (vec![field("c")], Some((5, 15))),
            (vec![field("d")], None),
        ] {
            assert_eq!(place(text, &path), expected, "{path:?}");
        }
        assert_eq!(place("", &[field("a")]), None);
    }
}

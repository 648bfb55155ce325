//! Text within XML and HTML.

use super::text::one_line;

/// Escapes text for an attribute or an element.
pub fn escaped(text: &str) -> String {
    quick_xml::escape::escape(printable(text)).into_owned()
}

/// Spells out the characters that XML has no way to write: most control characters, U+FFFE and U+FFFF. Line feeds stay.
pub(super) fn printable(text: &str) -> String {
    let lines: Vec<String> = text.split('\n').map(one_line).collect();
    lines.join("\n").replace('\u{fffe}', r"\u{fffe}").replace('\u{ffff}', r"\u{ffff}")
}

/// Returns an element that holds text.
pub fn element(tag: &str, text: &str) -> String {
    format!("<{tag}>{}</{tag}>", escaped(text))
}

/// Like [`element`], with the text between each pair of backticks as code. If one lacks its partner, they all stay.
pub fn element_with_code(tag: &str, text: &str) -> String {
    if !text.matches('`').count().is_multiple_of(2) {
        return element(tag, text);
    }

    let parts = text.split('`').zip([false, true].into_iter().cycle());
    let content: String = parts
        .map(|(part, is_code)| if is_code { element("code", part) } else { escaped(part) })
        .collect();
    format!("<{tag}>{content}</{tag}>")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backticks_become_code_and_all_text_is_escaped() {
        let item = |text| element_with_code("li", text);
        assert_eq!(item("<b> (`<i>`)"), "<li>&lt;b&gt; (<code>&lt;i&gt;</code>)</li>");
        assert_eq!(item("`a` and `b`"), "<li><code>a</code> and <code>b</code></li>");
        assert_eq!(item("cannot open `<a>'"), "<li>cannot open `&lt;a&gt;&apos;</li>");
    }
}

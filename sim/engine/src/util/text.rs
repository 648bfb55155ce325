//! Text formatting and wrapping for terminals.

use std::{
    collections::BTreeSet,
    fmt::Display,
    io::Write as _,
    path::Path,
    sync::{Mutex, PoisonError},
};

use textwrap::{
    Options, WordSeparator, WordSplitter, WrapAlgorithm, core::Word,
    wrap_algorithms::wrap_first_fit,
};

/// The width to assume when there is no terminal.
const DEFAULT_WIDTH: usize = 80;
/// The bounds on the width, whatever the terminal reports.
const MIN_WIDTH: usize = 40;
const MAX_WIDTH: usize = 160;

/// Returns the output width in characters, from `COLUMNS` or else from the terminal.
pub fn width() -> usize {
    width_or(DEFAULT_WIDTH)
}

/// Like [`width`], with the width to assume when there is no terminal.
pub fn width_or(default: usize) -> usize {
    let from_env = std::env::var("COLUMNS").ok().and_then(|columns| columns.parse().ok());
    let from_terminal = || comfy_table::Table::new().width().map(usize::from);
    from_env.or_else(from_terminal).unwrap_or(default).clamp(MIN_WIDTH, MAX_WIDTH)
}

/// Prints a line to stdout. Ignores a broken pipe, and returns any other write error.
pub fn print(text: &str) -> std::io::Result<()> {
    match writeln!(std::io::stdout(), "{text}") {
        Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => Err(error),
        _ => Ok(()),
    }
}

/// Prints a status line to stderr. Ignores write errors, because the result and the exit code do not depend on it.
pub fn print_stderr(line: &str) {
    let _ = writeln!(std::io::stderr(), "{line}");
}

/// Word-wraps a line to `width`, and appends a newline. Continuation lines are indented by `indent` spaces.
pub fn wrapped(line: &str, width: usize, indent: usize) -> String {
    let words = line.trim_start();
    let first_indent = &line[..line.len() - words.len()];
    let indent = " ".repeat(indent);

    // Lines break only at spaces, so that a path or a flag can be copied. The defaults depend on the features of `textwrap`.
    let options = Options::new(width)
        .initial_indent(first_indent)
        .subsequent_indent(&indent)
        .break_words(false)
        .word_separator(WordSeparator::AsciiSpace)
        .word_splitter(WordSplitter::NoHyphenation)
        .wrap_algorithm(WrapAlgorithm::FirstFit);
    textwrap::fill(words, options).trim_end().to_owned() + "\n"
}

/// Joins items with commas, and wraps between items at `width`. An item longer than a line is word-wrapped.
pub fn listed(items: &[String], width: usize) -> String {
    let comma = |index| if index + 1 < items.len() { "," } else { "" };
    let items: Vec<String> =
        items.iter().enumerate().map(|(index, item)| format!("{item}{} ", comma(index))).collect();
    let words: Vec<Word<'_>> = items.iter().map(|item| Word::from(item)).collect();

    let lines = wrap_first_fit(&words, &[width as f64]).into_iter().map(|line| {
        let items: Vec<&str> = line.iter().map(|item| item.word).collect();
        wrapped(&items.join(" "), width, 2)
    });
    lines.collect::<String>().trim_end().to_string()
}

/// The maximum number of characters shown of a key or value.
const MAX_QUOTED_CHARS: usize = 24;

/// A non-breaking space, which keeps a number and its unit on one line.
pub const TIED: char = '\u{a0}';

/// Formats a duration given in microseconds, in a suitable unit.
pub fn length(us: u64) -> String {
    match us {
        0..1_000 => format!("{us}{TIED}us"),
        1_000..1_000_000 => format!("{:.1}{TIED}ms", us as f64 / 1e3),
        1_000_000.. => format!("{:.1}{TIED}s", us as f64 / 1e6),
    }
}

/// Formats a time given in microseconds as milliseconds with three decimals.
pub fn ms(us: u64) -> String {
    format!("{}.{:03}", us / 1_000, us % 1_000)
}

/// Formats a count with its noun: `1 seed`, `2 seeds`.
pub fn count<N: Display + PartialEq + From<u8>>(number: N, one: &str) -> String {
    let plural = if number == N::from(1) { "" } else { "s" };
    format!("{number} {one}{plural}")
}

/// Formats a list of nodes: `n1, n2 and n3`.
pub fn nodes(ids: &[u32]) -> String {
    let names: Vec<String> = ids.iter().map(|node| format!("n{node}")).collect();
    match names.split_last() {
        Some((last, [])) => last.clone(),
        Some((last, others)) => format!("{} and {last}", others.join(", ")),
        None => "no node".into(),
    }
}

/// Quotes a string, truncating it if it is long.
pub fn quoted(text: &str) -> String {
    if text.chars().count() > MAX_QUOTED_CHARS {
        format!("{:?}…", text.chars().take(MAX_QUOTED_CHARS).collect::<String>())
    } else {
        format!("{text:?}")
    }
}

/// Returns a text or a path as one word of a command that the user can paste into a shell.
pub fn shell_word(word: &Path) -> String {
    let word = word.to_string_lossy();
    shlex::try_quote(&word).map_or_else(|_| word.to_string(), String::from)
}

/// Returns a property's name as the static string that a violation needs. Leaks each distinct name once.
pub fn intern(name: String) -> &'static str {
    static NAMES: Mutex<BTreeSet<&'static str>> = Mutex::new(BTreeSet::new());

    let mut names = NAMES.lock().unwrap_or_else(PoisonError::into_inner);
    names.get(name.as_str()).copied().unwrap_or_else(|| {
        let name: &'static str = name.leak();
        names.insert(name);
        name
    })
}

/// Escapes control characters, so that a node's text can neither forge a line nor control the terminal.
#[doc(hidden)]
pub fn one_line(text: &str) -> String {
    let changes_direction = |c| matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    let is_escaped = |c: char| c.is_control() || changes_direction(c);

    // Every line of a program's log and of its trace passes through here, and nearly all are plain.
    if text.bytes().all(|byte| matches!(byte, b' '..=b'~')) {
        return text.into();
    }

    let mut line = String::with_capacity(text.len());
    for c in text.chars() {
        if is_escaped(c) {
            line.extend(c.escape_default());
        } else {
            line.push(c);
        }
    }
    line
}

/// The number of characters of an input that a message quotes.
const MAX_EXCERPT: usize = 200;

/// The Jaro-Winkler similarity above which a name is taken for a misspelling of another.
const MIN_SIMILARITY: f64 = 0.7;

/// Returns the start of `bytes` as one line without control characters.
pub fn excerpt(bytes: &[u8]) -> String {
    start_of(String::from_utf8_lossy(bytes).trim())
}

fn start_of(text: &str) -> String {
    let mut characters = text.chars();

    let mut excerpt = one_line(&String::from_iter(characters.by_ref().take(MAX_EXCERPT)));
    if characters.next().is_some() {
        excerpt.push_str("...");
    }
    excerpt
}

/// Returns the message for a `name` that is none of `known`. It suggests the nearest one, or else lists them.
pub fn unknown<'a>(kind: &str, name: &str, known: impl IntoIterator<Item = &'a str>) -> String {
    let name = start_of(name);
    let known = Vec::from_iter(known);
    let similarity = |candidate: &str| strsim::jaro_winkler(&name, candidate);
    let nearest = known.iter().max_by(|a, b| similarity(a).total_cmp(&similarity(b)));

    match nearest {
        None => format!("unknown {kind} `{name}`; there is none here"),
        Some(nearest) if similarity(nearest) > MIN_SIMILARITY => {
            format!("unknown {kind} `{name}`; did you mean `{nearest}`?")
        }
        Some(_) => format!("unknown {kind} `{name}`; use one of `{}`", known.join("`, `")),
    }
}

/// The maximum number of characters that [`truncated`] keeps.
const MAX_CHARS: usize = 160;

/// Cuts a long text to `MAX_CHARS` characters and an ellipsis.
pub fn truncated(text: String) -> String {
    truncated_to(text, MAX_CHARS)
}

pub fn truncated_to(mut text: String, max_chars: usize) -> String {
    if let Some((end, _)) = text.char_indices().nth(max_chars) {
        text.truncate(end);
        text.push('…');
    }
    text
}

/// Returns the `Debug` output of a value, cut after about `max_bytes`. The rest is never formatted.
pub fn abridged(value: &dyn std::fmt::Debug, max_bytes: usize) -> String {
    use std::fmt::{Error, Result, Write};

    /// A writer that fails once it is full, which stops the formatting.
    struct Prefix {
        text: String,
        max_bytes: usize,
    }

    impl Write for Prefix {
        fn write_str(&mut self, text: &str) -> Result {
            let end = text.floor_char_boundary(self.max_bytes - self.text.len());
            self.text += &text[..end];
            if end < text.len() { Err(Error) } else { Ok(()) }
        }
    }

    let mut prefix = Prefix { text: String::new(), max_bytes };
    if write!(prefix, "{value:?}").is_err() {
        prefix.text.push('…');
    }
    prefix.text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_wrap_between_words() {
        assert_eq!(wrapped("one two", 7, 2), "one two\n");
        assert_eq!(wrapped("one two three", 7, 2), "one two\n  three\n");
        assert_eq!(wrapped("one two three four", 9, 2), "one two\n  three\n  four\n");
        assert_eq!(wrapped("  a-very-long-word", 5, 2), "  a-very-long-word\n");
        assert_eq!(wrapped("", 5, 2), "\n");
        assert_eq!(wrapped(">  1  op 3  one two", 14, 6), ">  1  op 3\n      one two\n");
        assert_eq!(wrapped(">  1  op 3  one two", 16, 6), ">  1  op 3  one\n      two\n");
        assert_eq!(wrapped("äöü äöü", 4, 0), "äöü\näöü\n");
    }

    #[test]
    fn durations_use_a_suitable_unit() {
        assert_eq!(length(999), "999\u{a0}us");
        assert_eq!(length(1_250), "1.2\u{a0}ms");
        assert_eq!(length(2_000_000), "2.0\u{a0}s");
        assert_eq!(nodes(&[1, 2, 3]), "n1, n2 and n3");
        assert_eq!(nodes(&[]), "no node");
    }

    #[test]
    fn lists_wrap_between_items() {
        let items = ["lost 3", "cut 14", "doubled 7"].map(str::to_string);
        assert_eq!(listed(&items, 40), "lost 3, cut 14, doubled 7");
        assert_eq!(listed(&items, 15), "lost 3, cut 14,\ndoubled 7");
        assert_eq!(listed(&items, 7), "lost 3,\ncut 14,\ndoubled\n  7");
        assert_eq!(listed(&[], 7), "");
    }
}

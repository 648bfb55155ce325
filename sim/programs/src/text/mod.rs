//! Text for messages that quote a user's or a program's input.

pub(crate) mod date;
pub(crate) mod file;
pub(crate) mod path;

use harness::low_level::text::{TIED, one_line};

/// The number of characters of an input that a message quotes.
const MAX_EXCERPT: usize = 200;

/// The Jaro-Winkler similarity above which a name is taken for a misspelling of another.
const MIN_SIMILARITY: f64 = 0.7;

/// Returns the start of `bytes` as one line without control characters.
pub(crate) fn excerpt(bytes: &[u8]) -> String {
    abridged(String::from_utf8_lossy(bytes).trim())
}

fn abridged(text: &str) -> String {
    let mut characters = text.chars();

    let mut excerpt = one_line(&String::from_iter(characters.by_ref().take(MAX_EXCERPT)));
    if characters.next().is_some() {
        excerpt.push_str("...");
    }
    excerpt
}

/// Replaces each word that has a digit. Counts, times and addresses differ between two runs with the same failure.
pub(crate) fn masked(text: &str) -> String {
    let mask = |word| {
        if str::contains(word, |character: char| character.is_ascii_digit()) { "#" } else { word }
    };
    Vec::from_iter(text.split_whitespace().map(mask)).join(" ")
}

/// Gives the source files below the current directory their relative paths, in a line that describes a thread.
pub(crate) fn with_relative_paths(line: &str) -> String {
    let here = std::env::current_dir().map(|directory| format!(" at {}/", directory.display()));
    here.map_or_else(|_| line.into(), |here| line.replace(&here, " at ")).replace(TIED, " ")
}

/// Returns a path without the characters that would control a terminal.
pub(crate) fn file_name(path: &std::path::Path) -> String {
    one_line(&path.to_string_lossy())
}

/// Returns the message for a `name` that is none of `known`. It suggests the nearest one, or else lists them.
pub(crate) fn unknown<'a>(
    kind: &str,
    name: &str,
    known: impl IntoIterator<Item = &'a str>,
) -> String {
    let name = abridged(name);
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

/// Prints a line to the standard output.
pub(crate) fn print(text: &str) -> Result<(), String> {
    harness::low_level::text::print(text)
        .map_err(|error| format!("cannot write the output: {error}"))
}

/// Returns a path as one word of a command that the user can paste into a shell.
pub(crate) fn shell_word(path: &std::path::Path) -> String {
    let path = path.to_string_lossy();
    shlex::try_quote(&path).map_or_else(|_| path.to_string(), String::from)
}

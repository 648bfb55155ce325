//! Text for messages that quote a user's or a program's input.

pub mod date;
pub mod file;
pub mod path;

pub use harness::low_level::text::shell_word;
use harness::low_level::text::{TIED, one_line};

/// Replaces each word that has a digit. Counts, times and addresses differ between two runs with the same failure.
pub fn masked(text: &str) -> String {
    let mask = |word| {
        if str::contains(word, |character: char| character.is_ascii_digit()) { "#" } else { word }
    };
    Vec::from_iter(text.split_whitespace().map(mask)).join(" ")
}

/// Gives the source files below the current directory their relative paths, in a line that describes a thread.
pub fn with_relative_paths(line: &str) -> String {
    let here = std::env::current_dir().map(|directory| format!(" at {}/", directory.display()));
    here.map_or_else(|_| line.into(), |here| line.replace(&here, " at ")).replace(TIED, " ")
}

/// Returns a path without the characters that would control a terminal.
pub fn file_name(path: &std::path::Path) -> String {
    one_line(&path.to_string_lossy())
}

/// Prints a line to the standard output.
pub fn print(text: &str) -> Result<(), String> {
    harness::low_level::text::print(text)
        .map_err(|error| format!("cannot write the output: {error}"))
}

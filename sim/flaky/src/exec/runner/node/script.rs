//! The part of the shell's language that most scripts of a `package.json` use: words, quotes, `*`, and `&&`.

use std::{fs, mem, path::Path};

use glob::{MatchOptions, Pattern};

/// A longer script is left to the package manager.
const MAX_SCRIPT_BYTES: usize = 4_096;
/// The number of paths that a pattern may have, at each of its components.
const MAX_MATCHES: usize = 10_000;

#[derive(Default)]
struct Word {
    text: String,
    has_star: bool,
    has_quotes: bool,
}

/// One of the commands that `&&` joins.
pub(super) struct SimpleCommand {
    /// As the script has it.
    pub(super) text: String,
    /// With their patterns expanded.
    pub(super) words: Vec<String>,
}

/// Returns the commands of a script, or `None` if it needs a shell.
pub(super) fn commands_of(script: &str, directory: &Path) -> Option<Vec<SimpleCommand>> {
    if script.len() > MAX_SCRIPT_BYTES {
        return None;
    }

    // The suffix ends the last command.
    let script = format!("{} &&", script.trim());
    let mut characters = script.chars();
    let mut start = 0;

    let mut commands = Vec::new();
    let mut words = Vec::new();
    let mut word = Word::default();
    while let Some(character) = characters.next() {
        match character {
            ' ' | '\t' => words.extend(expand(mem::take(&mut word), directory)?),
            '&' if characters.next() == Some('&') => {
                words.extend(expand(mem::take(&mut word), directory)?);
                let end = script.len() - characters.as_str().len();
                let text = script[start..end - "&&".len()].trim().into();
                commands.push(SimpleCommand { text, words: mem::take(&mut words) });
                start = end;
            }
            '\'' | '"' => {
                word.text += &read_quoted(&mut characters, character)?;
                word.has_quotes = true;
            }
            '&' | '|' | ';' | '<' | '>' | '(' | ')' | '$' | '`' | '\\' | '?' | '[' | '#' | '~'
            | '\n' => return None,
            _ => {
                word.text.push(character);
                word.has_star |= character == '*';
            }
        }
    }
    commands.iter().all(|command| !command.words.is_empty()).then_some(commands)
}

fn read_quoted(characters: &mut impl Iterator<Item = char>, quote: char) -> Option<String> {
    let mut text = String::new();
    loop {
        match characters.next()? {
            character if character == quote => return Some(text),
            '$' | '`' | '\\' if quote == '"' => return None,
            character => text.push(character),
        }
    }
}

/// As in `sh`, `**` is the same as `*`, and a pattern without a match stays as it is.
fn expand(word: Word, directory: &Path) -> Option<Vec<String>> {
    if !word.has_star {
        return Some(Vec::from_iter(
            (word.has_quotes || !word.text.is_empty()).then_some(word.text),
        ));
    }
    if word.has_quotes {
        return None;
    }

    // Each path ends with a slash until the last step.
    let mut paths = vec![String::new()];
    for pattern in word.text.split('/') {
        let below = |parent: &String| {
            let names = names_in(&directory.join(parent), pattern);
            Vec::from_iter(names.iter().map(|name| format!("{parent}{name}/")))
        };
        paths = paths.iter().flat_map(below).take(MAX_MATCHES + 1).collect();
        if paths.len() > MAX_MATCHES {
            return None;
        }
    }

    for path in &mut paths {
        path.pop();
    }
    paths.retain(|path| directory.join(path).exists());
    paths.sort();
    Some(if paths.is_empty() { vec![word.text] } else { paths })
}

/// Returns the names in a directory that match one component of a pattern.
pub(super) fn names_in(directory: &Path, pattern: &str) -> Vec<String> {
    if !pattern.contains('*') {
        return vec![pattern.into()];
    }

    let mut characters: Vec<char> = pattern.chars().collect();
    characters.dedup_by(|a, b| *a == '*' && *b == '*');
    let Ok(pattern) = Pattern::new(&String::from_iter(characters)) else { return Vec::new() };
    let options = MatchOptions { require_literal_leading_dot: true, ..MatchOptions::new() };

    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    names.filter(|name| pattern.matches_with(name, options)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn script_is_split_as_by_the_shell() {
        let directory = tempfile::tempdir().unwrap();
        fs::create_dir_all(directory.path().join("t/u")).unwrap();
        for name in ["t/b.test.js", "t/a.test.js", "t/.c.test.js", "t/d.js", "t/u/e.js"] {
            fs::write(directory.path().join(name), "").unwrap();
        }

        for (script, expected) in [
            ("a  'b c'&&d \"\" x=\"y\"", Some("a,b c;d,,x=y")),
            ("a t/*.test.js 't/*.js'", Some("a,t/a.test.js,t/b.test.js,t/*.js")),
            ("a ./t/**/*.js none/*", Some("a,./t/u/e.js,none/*")),
            ("a | b", None),
            ("a & b", None),
            ("a \"$HOME\"", None),
            ("a 'b", None),
            ("a &&", None),
        ] {
            let commands = commands_of(script, directory.path());
            let text = commands.map(|commands| {
                Vec::from_iter(commands.iter().map(|command| command.words.join(","))).join(";")
            });
            assert_eq!(text.as_deref(), expected, "{script}");
        }
    }
}

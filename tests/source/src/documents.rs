//! The pages of the manual, and the commands that they show.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

/// The programs whose invocations count as documented commands.
const PROGRAMS: [&str; 4] = ["cargo", "orrery", "target/release/orrery", "redis-cli"];
/// Prefix of the manual's shorthand for running a benchmark: `--example NAME`.
const EXAMPLE: &str = "--example ";
/// The list of the store's monitors, which stands beside their code.
pub const MONITORS: &str = "sim/store/src/invariants/README.md";

/// Returns the root of the repository.
pub fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("a workspace").into()
}

/// Returns the text of a file, given its path from the root.
pub fn read(path: &str) -> String {
    fs::read_to_string(root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// Returns the text of every manual page, keyed by its path from the root: the top-level Markdown files, all under
/// `docs/`, and [`MONITORS`].
pub fn pages() -> BTreeMap<PathBuf, String> {
    let mut pages = BTreeMap::from([(PathBuf::from(MONITORS), read(MONITORS))]);
    let mut directories = vec![PathBuf::new()];
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(root().join(&directory)).expect("a readable directory") {
            let entry = entry.expect("a directory entry");
            let path = directory.join(entry.file_name());
            if path.starts_with("docs") && entry.path().is_dir() {
                directories.push(path);
            } else if path.extension().is_some_and(|extension| extension == "md") {
                pages.insert(path, fs::read_to_string(entry.path()).expect("a readable page"));
            }
        }
    }
    pages
}

/// Returns every command that the manual shows, with single spaces and without comments.
pub fn commands() -> BTreeSet<String> {
    pages().values().flat_map(|text| commands_of(text)).collect()
}

/// Returns the inline code spans outside code blocks.
pub fn code_spans(text: &str) -> Vec<String> {
    prose(text).split('`').skip(1).step_by(2).map(String::from).collect()
}

/// Returns a page without its code blocks.
pub fn prose(text: &str) -> String {
    split(text).1
}

/// Returns the commands in a page's indented blocks, fenced blocks and inline code spans.
pub fn commands_of(text: &str) -> Vec<String> {
    let (blocks, _) = split(text);
    let spans = code_spans(text).into_iter().map(|span| normalize(&span));
    let spans = spans.map(|span| {
        if span.starts_with(EXAMPLE) { format!("cargo run --release -p kv {span}") } else { span }
    });
    blocks.iter().map(|line| normalize(line)).chain(spans).filter(|text| is_command(text)).collect()
}

fn is_command(text: &str) -> bool {
    let first = text.split(' ').next().unwrap_or_default();
    // A line of output may begin with the command that it is about, as in `cargo test: 200 tests`.
    let is_output = text.split(' ').nth(1).is_some_and(|word| word.ends_with(':'));

    // A bare program name is a mention, not a command.
    PROGRAMS.contains(&first) && text != first && !is_output
}

/// Collapses white space, and strips the shell prompt and any comment.
fn normalize(text: &str) -> String {
    let text = text.strip_prefix("$ ").unwrap_or(text);
    let words = text.split_whitespace().take_while(|word| *word != "#");
    words.collect::<Vec<_>>().join(" ")
}

/// Splits a page into code lines, with backslash continuations joined, and prose.
fn split(text: &str) -> (Vec<String>, String) {
    let mut blocks = Vec::new();
    let mut prose = String::new();
    let mut is_fenced = false;
    let mut is_continuation = false;
    for line in text.lines() {
        if line.trim_start().starts_with("```") {
            is_fenced = !is_fenced;
            continue;
        }
        let is_code = is_fenced || line.starts_with("    ");
        if !is_code {
            prose.push_str(line);
            prose.push('\n');
            is_continuation = false;
            continue;
        }
        let code = line.strip_suffix('\\').unwrap_or(line);
        match blocks.last_mut().filter(|_| is_continuation) {
            Some(last) => *last = format!("{last} {code}"),
            None => blocks.push(code.to_string()),
        }
        is_continuation = line.ends_with('\\');
    }
    (blocks, prose)
}

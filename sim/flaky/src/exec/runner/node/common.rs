//! The handling of commands, plug-ins and output that the JavaScript runners share.

use std::path::Path;

use sim_linux::supervision::watch::SUPPORT_DIRECTORY;

use crate::exec::runner::{
    interface::{Abilities, Instrumentation, Invocation, number_of, words_of},
    report::{Mention, PlugInReader},
};

/// The options of a runner that would hide or fake a result, or that collide with ours.
pub(super) struct Unwanted {
    /// These take no value, or else a number or a boolean.
    pub(super) switches: &'static [&'static str],
    pub(super) with_value: &'static [&'static str],
}

impl Unwanted {
    /// Returns the arguments with `additions` in the place of these options. Those before `start` are not the runner's.
    pub(super) fn replace(
        &self,
        arguments: &[String],
        start: usize,
        additions: Vec<String>,
    ) -> Vec<String> {
        let (launcher, own) = arguments.split_at(start);
        let (options, rest) =
            own.split_at(own.iter().position(|word| word == "--").unwrap_or(own.len()));

        let mut kept = launcher.to_vec();
        let mut words = options.iter().peekable();
        while let Some(word) = words.next() {
            let takes_value = is_one_of(word, self.with_value);
            if !takes_value && !is_one_of(word, self.switches) {
                kept.push(word.clone());
            } else if !word.contains('=') {
                let is_setting =
                    |next: &str| matches!(next, "true" | "false") || number_of(next).is_some();
                words.next_if(|next| takes_value || is_setting(next));
            }
        }

        kept.extend(additions);
        kept.extend_from_slice(rest);
        kept
    }
}

/// Returns whether a word is one of these options, in any spelling that the parsers of the runners accept.
pub(super) fn is_one_of(word: &str, options: &[&str]) -> bool {
    let name = word.split(['=', '.']).next().unwrap_or(word);
    let Some(long) = name.strip_prefix("--") else { return options.contains(&name) };

    let plain = |name: &str| name.replace('-', "").to_lowercase();
    let long = plain(long.strip_prefix("no-").unwrap_or(long));
    options
        .iter()
        .filter_map(|option| option.strip_prefix("--"))
        .any(|option| plain(option) == long)
}

pub(super) fn file_name(path: &str) -> &str {
    Path::new(path).file_name().and_then(|name| name.to_str()).unwrap_or(path)
}

/// Returns the index of the first argument of `tool`, if a command starts that, by itself or through a launcher such as `npx`.
pub(super) fn start_of(tool: &str, program: &str, arguments: &[String]) -> Option<usize> {
    let is_tool = |word: &str| {
        let name = file_name(word).trim_start_matches('_');
        name.strip_prefix(tool).is_some_and(|rest| matches!(rest, "" | ".js" | ".mjs"))
    };
    let mut operands = arguments.iter().enumerate().filter(|(_, word)| !word.starts_with('-'));

    let (index, word) = match file_name(program) {
        "node" => operands.find(|(_, word)| word.contains("node_modules/") && is_tool(word))?,
        "npx" => operands.next()?,
        "pnpm" | "yarn" => operands.find(|(_, word)| *word != "exec")?,
        _ => return is_tool(program).then_some(0),
    };
    is_tool(word).then_some(index + 1)
}

/// Returns an option whose value is a plug-in.
pub(super) fn plug_in(option: &str, file: &str) -> String {
    format!("{option}={SUPPORT_DIRECTORY}/{file}")
}

pub(super) fn instrumentation(
    arguments: Vec<String>,
    plug_ins: &[(&'static str, &str)],
    selection: Vec<u8>,
) -> Instrumentation {
    let mut files =
        vec![("selection.json", selection), ("events.cjs", include_bytes!("events.cjs").to_vec())];
    files.extend(plug_ins.iter().map(|(name, text)| (*name, text.as_bytes().to_vec())));
    Instrumentation {
        arguments,
        variables: Vec::new(),
        files,
        report_path: None,
        reader: Box::new(PlugInReader),
    }
}

pub(super) fn abilities(runs_side_by_side: bool) -> Abilities {
    Abilities {
        reports_begin: true,
        selects: true,
        shuffles: true,
        runs_side_by_side,
        ..Abilities::default()
    }
}

pub(super) fn has_option(invocation: &Invocation, options: &[&str]) -> bool {
    invocation.arguments.iter().any(|word| is_one_of(word, options))
}

pub(super) fn variables() -> Vec<(&'static str, String)> {
    vec![("npm_config_update_notifier", "false".into())]
}

/// Reads a line of the ordinary output. Each of `failure_readers` knows the failed tests in that of one runner.
pub(super) fn mention_in(
    line: &str,
    failure_readers: &[fn(&str) -> Option<String>],
) -> Option<Mention> {
    let failure = || failure_readers.iter().find_map(|read| read(line)).map(Mention::FailedTest);
    passes_in(line).map(Mention::Passes).or_else(failure)
}

/// Reads the summary of any of the runners, since each can have a reporter that imitates another.
fn passes_in(line: &str) -> Option<i64> {
    let words = words_of(line);

    // These are the summaries of Node's own runner and of TAP, of Mocha, and of Jest and Vitest.
    match words[..] {
        ["#" | "ℹ", "pass", passed] | [passed, "passing", _] => number_of(passed),
        ["Tests:" | "Tests", ..] if words.contains(&"passed") => Some(1),
        ["Tests:" | "Tests", _, "skipped", ..] => Some(0),
        ["No", "tests", "found", ..] | ["No", "test", "files", "found", ..] => Some(0),
        _ => None,
    }
}

/// Returns the name in a line of TAP such as `not ok 3 - name`.
pub(super) fn tap_failure_in(line: &str) -> Option<String> {
    let (_, name) = line.strip_prefix("not ok ")?.split_once(' ')?;
    (!name.contains(" # TODO")).then(|| name.trim_start_matches("- ").to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unwanted_option_is_removed_in_every_spelling() {
        let unwanted =
            Unwanted { switches: &["--bail", "-b", "--coverage"], with_value: &["--max-workers"] };

        for (given, expected) in [
            ("-b jest -b a --bail 2 --bail=3 b", "-b jest a b --ours"),
            ("-y jest --maxWorkers 50% --max-workers=2 a -B", "-y jest a -B --ours"),
            ("-y jest --no-coverage --coverage.all=true -- --bail", "-y jest --ours -- --bail"),
        ] {
            let words = Vec::from_iter(given.split(' ').map(String::from));
            assert_eq!(unwanted.replace(&words, 2, vec!["--ours".into()]).join(" "), expected);
        }
    }
}

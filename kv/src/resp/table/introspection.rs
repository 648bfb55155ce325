//! Replies to COMMAND and its subcommands, generated from the command table.

use super::{
    COMMANDS,
    spec::{Argument, CommandSpec, Keys},
};
use crate::resp::{
    codec::{
        args::Args,
        reply::{self, Dialect},
    },
    error::CommandError,
    glob::{MAX_PATTERN_BYTES, Pattern},
};

/// Encodes the reply to `COMMAND`, and to `COMMAND INFO` without names.
pub fn all(out: &mut Vec<u8>, dialect: Dialect) {
    reply::array(out, COMMANDS.len());
    for entry in COMMANDS.iter() {
        details(out, dialect, entry);
    }
}

/// Encodes the reply to `COMMAND INFO name …`, with a null for each unknown name.
pub fn some(out: &mut Vec<u8>, dialect: Dialect, entries: &[Option<&'static CommandSpec>]) {
    reply::array(out, entries.len());
    for entry in entries {
        match entry {
            Some(entry) => details(out, dialect, entry),
            None => reply::null(out, dialect),
        }
    }
}

/// Encodes the reply to `COMMAND LIST`. As in Redis, it includes subcommands.
pub fn names(out: &mut Vec<u8>) {
    reply::array(out, CommandSpec::all().count());
    for entry in CommandSpec::all() {
        reply::bulk(out, entry.name.as_bytes());
    }
}

/// Returns the names that `COMMAND LIST FILTERBY kind argument` selects. Case is ignored.
pub(crate) fn filtered_names(args: Args<'_>) -> Result<Vec<&'static [u8]>, CommandError> {
    let is = |at: usize, word: &str| args.get(at).eq_ignore_ascii_case(word.as_bytes());
    if args.len() != 5 || !is(2, "FILTERBY") {
        return Err(CommandError::Syntax);
    }
    let name = |entry: &'static CommandSpec| entry.name.as_bytes();
    if is(3, "MODULE") {
        Ok(Vec::new())
    } else if is(3, "ACLCAT") {
        let is_wanted = |category: &&str| is(4, category.trim_start_matches('@'));
        Ok(CommandSpec::all()
            .filter(|entry| entry.categories.iter().any(is_wanted))
            .map(name)
            .collect())
    } else if is(3, "PATTERN") {
        let pattern = Pattern::new(&args.get(4).to_ascii_lowercase()).map_err(|too_long| {
            let option =
                format!("PATTERN of {} bytes (the limit is {MAX_PATTERN_BYTES})", too_long.0);
            CommandError::Option { command: "COMMAND LIST", option }
        })?;
        Ok(CommandSpec::all().map(name).filter(|name| pattern.matches(name)).collect())
    } else {
        Err(CommandError::Syntax)
    }
}

/// Encodes the reply to `COMMAND DOCS` for `entries`, or for all commands if it is `None`.
pub fn docs(out: &mut Vec<u8>, dialect: Dialect, entries: Option<&[&'static CommandSpec]>) {
    let all: Vec<&CommandSpec> = match entries {
        Some(entries) => entries.to_vec(),
        None => COMMANDS.iter().collect(),
    };
    reply::map(out, all.len(), dialect);
    for entry in all {
        command_docs(out, dialect, entry);
    }
}

fn details(out: &mut Vec<u8>, dialect: Dialect, entry: &CommandSpec) {
    reply::array(out, 10);
    reply::bulk(out, entry.name.as_bytes());
    reply::signed(out, entry.arity.into());
    words(out, dialect, entry.flags);
    let (first, last, step) = entry.key_positions();
    for position in [first, last, step] {
        reply::signed(out, position);
    }
    words(out, dialect, entry.categories);
    reply::set(out, entry.tips.len(), dialect);
    for tip in entry.tips.iter() {
        reply::bulk(out, tip.as_bytes());
    }
    let script_access = entry.script_key_access();
    reply::set(out, usize::from(entry.keys.is_some() || script_access.is_some()), dialect);
    for access in script_access.iter() {
        script_key_spec(out, dialect, access);
    }
    for keys in entry.keys.iter() {
        key_spec(out, dialect, *keys);
    }
    // Redis sends an array here in both protocol versions, but a set if it is empty.
    match entry.subcommands {
        [] => reply::set(out, 0, dialect),
        subcommands => {
            reply::array(out, subcommands.len());
            for entry in subcommands.iter() {
                details(out, dialect, entry);
            }
        }
    }
}

fn key_spec(out: &mut Vec<u8>, dialect: Dialect, keys: Keys) {
    reply::map(out, 3, dialect);
    reply::bulk(out, b"flags");
    words(out, dialect, keys.access);
    reply::bulk(out, b"begin_search");
    spec(out, dialect, "index", &[("index", keys.first.into())]);
    reply::bulk(out, b"find_keys");
    // `lastkey` is relative to the first key, unless it counts from the end.
    let last = i64::from(if keys.last > 0 { keys.last - keys.first } else { keys.last });
    spec(out, dialect, "range", &[("lastkey", last), ("keystep", keys.step.into()), ("limit", 0)]);
}

fn script_key_spec(out: &mut Vec<u8>, dialect: Dialect, access: &'static [&'static str]) {
    reply::map(out, 3, dialect);
    reply::bulk(out, b"flags");
    words(out, dialect, access);
    reply::bulk(out, b"begin_search");
    spec(out, dialect, "index", &[("index", 2)]);
    reply::bulk(out, b"find_keys");
    spec(out, dialect, "keynum", &[("keynumidx", 0), ("firstkey", 1), ("keystep", 1)]);
}

fn spec(out: &mut Vec<u8>, dialect: Dialect, kind: &str, values: &[(&str, i64)]) {
    reply::map(out, 2, dialect);
    text(out, "type", kind);
    reply::bulk(out, b"spec");
    reply::map(out, values.len(), dialect);
    for (name, value) in values {
        reply::bulk(out, name.as_bytes());
        reply::signed(out, *value);
    }
}

fn command_docs(out: &mut Vec<u8>, dialect: Dialect, entry: &CommandSpec) {
    reply::bulk(out, entry.name.as_bytes());
    let optional_fields = [!entry.arguments.is_empty(), !entry.subcommands.is_empty()];
    reply::map(out, 4 + optional_fields.iter().filter(|is_present| **is_present).count(), dialect);
    text(out, "summary", entry.summary);
    text(out, "since", entry.since);
    text(out, "group", entry.group);
    text(out, "complexity", entry.complexity);
    arguments(out, dialect, entry.arguments);
    if !entry.subcommands.is_empty() {
        reply::bulk(out, b"subcommands");
        reply::map(out, entry.subcommands.len(), dialect);
        for entry in entry.subcommands.iter() {
            command_docs(out, dialect, entry);
        }
    }
}

/// Encodes the `arguments` field of a command or of a nested argument, unless there are none.
fn arguments(out: &mut Vec<u8>, dialect: Dialect, all: &[Argument]) {
    if all.is_empty() {
        return;
    }
    reply::bulk(out, b"arguments");
    reply::array(out, all.len());
    for argument in all {
        let flags = [(argument.is_optional, "optional"), (argument.is_multiple, "multiple")];
        let flags: Vec<&str> =
            flags.into_iter().filter(|(is_set, _)| *is_set).map(|(_, flag)| flag).collect();
        let is_key = argument.kind == "key";
        let optional_fields =
            [is_key, argument.token.is_some(), !flags.is_empty(), !argument.parts.is_empty()];
        reply::map(
            out,
            2 + optional_fields.iter().filter(|is_present| **is_present).count(),
            dialect,
        );
        text(out, "name", argument.name);
        text(out, "type", argument.kind);
        if is_key {
            reply::bulk(out, b"key_spec_index");
            reply::integer(out, 0);
        }
        for token in argument.token.iter() {
            text(out, "token", token);
        }
        if !flags.is_empty() {
            reply::bulk(out, b"flags");
            words(out, dialect, &flags);
        }
        arguments(out, dialect, argument.parts);
    }
}

fn text(out: &mut Vec<u8>, name: &str, value: &str) {
    reply::bulk(out, name.as_bytes());
    reply::bulk(out, value.as_bytes());
}

fn words(out: &mut Vec<u8>, dialect: Dialect, words: &[&str]) {
    reply::set(out, words.len(), dialect);
    for word in words.iter() {
        reply::simple(out, word);
    }
}

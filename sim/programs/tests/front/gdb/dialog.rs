//! Drives the real gdb with a *dialog*: lines that begin with its prompt are commands, and each other line is a text that the reply to
//! the preceding command must contain, in that order. Texts before the first command belong to gdb's greeting.

use std::process::Command;

use crate::front::command::{Directory, Output, find};

const PROMPT: &str = "(gdb) ";
/// Without the host's separate debug symbols, gdb starts sooner and prints the same on each host.
const FLAGS: &str = "-nx -iex 'set width 0' -iex 'set confirm off' -iex 'set debug-file-directory'";
/// A session that hangs fails after this time.
const TIMEOUT: &str = "15m";

/// Runs `orrery-sim` with arguments that start gdb, and asserts that the dialog takes place without an error.
#[track_caller]
pub(super) fn converse(directory: &Directory, arguments: &str, dialog: &str) -> Output {
    converse_with(directory, directory.command(arguments), dialog)
}

#[track_caller]
pub(super) fn converse_with(directory: &Directory, mut command: Command, dialog: &str) -> Output {
    let gdb = find("gdb").unwrap();
    let wrapper = format!(
        "exec timeout -s KILL {TIMEOUT} {gdb:?} {FLAGS} \"$@\" 2>&1 <<END\n$GDB_COMMANDS\nEND"
    );
    directory.write_script("bin/gdb", &wrapper);

    let lines = Vec::from_iter(dialog.lines().map(str::trim).filter(|line| !line.is_empty()));
    let commands = Vec::from_iter(lines.iter().filter_map(|line| line.strip_prefix(PROMPT)));
    command.env("GDB_COMMANDS", commands.join("\n")).env_remove("DEBUGINFOD_URLS");
    let output = Output::of(&mut command);

    let mut replies = output.stdout.split(PROMPT);
    let mut reply = replies.next().unwrap();
    let mut transcript = format!("{}{reply}", output.stderr);
    for line in lines {
        if line.starts_with(PROMPT) {
            reply = replies.next().unwrap_or_else(|| panic!("gdb has ended after:\n{transcript}"));
            transcript += &format!("{line}\n{reply}");
        } else if let Some((_, rest)) = reply.split_once(line) {
            reply = rest;
        } else {
            panic!("expected {line:?} in the last reply of:\n{transcript}");
        }
    }

    assert!(!output.stdout.contains("orrery-sim: error"), "{transcript}");
    assert!(!output.stderr.lines().any(|line| line.starts_with("error:")), "{transcript}");
    output
}

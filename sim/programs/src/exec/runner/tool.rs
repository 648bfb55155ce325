//! The tools that run on the host, before any seed.

use std::process::{Command, Output, Stdio};

/// Runs a tool on the host. The input belongs to the tests.
pub(super) fn run_tool(tool: &mut Command) -> Result<Output, String> {
    let output = tool.stdin(Stdio::null()).output();
    output.map_err(|error| format!("cannot run {:?}: {error}", tool.get_program()))
}

/// Returns the error for a tool that has failed.
pub(super) fn build_failure(tool: &str, output: &Output) -> String {
    format!("{tool} could not build the tests ({}), so no seed has run", output.status)
}

/// Returns whether a word is one of some flags, with or without its value.
pub(super) fn is_flag(word: &str, flags: &[&str]) -> bool {
    flags.contains(&word.split_once('=').map_or(word, |(name, _)| name))
}

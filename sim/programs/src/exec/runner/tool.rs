//! The common parts of the runners whose tools build the tests on the host, before any seed.

use std::process::{Command, Output, Stdio};

/// The number of tests that run side by side, unless the user wants more. The machines of CI commonly have as many cores.
pub(super) const MIN_SIDE_BY_SIDE: usize = 4;
/// The size of a failure's message, as for a plug-in.
pub(super) const MAX_MESSAGE_BYTES: usize = 16 << 10;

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

/// Returns the start of a failure's message, without the space around it.
pub(super) fn bounded_message(message: &str) -> String {
    let message = message.trim();
    message[..message.floor_char_boundary(MAX_MESSAGE_BYTES)].into()
}

//! The common parts of the runners whose tools build the tests on the host, before any seed.

use std::{
    fs::{self, File},
    io,
    path::Path,
    process::{Command, Output, Stdio},
    time::SystemTime,
};

use super::report::TestEvent;
use crate::exec::outcome::Ending;

/// The number of tests that run side by side, unless the user wants more. The machines of CI commonly have as many cores.
pub(super) const MIN_SIDE_BY_SIDE: usize = 4;
/// The size of a failure's message, as for a plug-in.
pub(super) const MAX_MESSAGE_BYTES: usize = 16 << 10;
/// The size of the end of an output that a message shows.
const MAX_OUTPUT_BYTES: usize = 3 << 10;

/// The end of an output of any size.
#[derive(Default)]
pub(super) struct OutputEnd {
    pub(super) text: String,
}

impl OutputEnd {
    pub(super) fn push(&mut self, line: &str) {
        self.text.push_str(line);
        self.text.push('\n');
        let excess = self.text.len().saturating_sub(MAX_OUTPUT_BYTES);
        self.text.drain(..self.text.floor_char_boundary(excess));
    }

    /// Returns the error of a program that has ended outside its tests. Its first line is the same in each run.
    pub(super) fn error_outside_tests(&self, subject: &str, ending: &Ending) -> TestEvent {
        let message = format!("{subject} has failed outside its tests\n{ending}\n{}", self.text);
        TestEvent::Error { message }
    }
}

/// Runs a tool on the host. The input belongs to the tests.
pub(super) fn run_tool(tool: &mut Command) -> Result<Output, String> {
    let output = tool.stdin(Stdio::null()).output();
    output.map_err(|error| format!("cannot run {:?}: {error}", tool.get_program()))
}

/// Returns the error for a tool that has failed.
pub(super) fn build_failure(tool: &str, output: &Output) -> String {
    format!("{tool} could not build the tests ({}), so no seed has run", output.status)
}

/// Writes an executable file in one step, because another search may be about to run it.
pub(super) fn install(path: &Path, bytes: &[u8]) -> io::Result<()> {
    // That search needs a program that it is running to keep its name.
    if fs::read(path).is_ok_and(|present| present == bytes) {
        return File::open(path)?.set_modified(SystemTime::now());
    }

    // The cache knows its files by their extension, and so also removes one that a killed process has left.
    let suffix = format!(".{}", path.extension().unwrap_or_default().to_string_lossy());
    let file = tempfile::NamedTempFile::with_suffix_in(suffix, path.parent().unwrap_or(path))?;
    fs::write(file.path(), bytes)?;
    #[cfg(unix)]
    fs::set_permissions(file.path(), std::os::unix::fs::PermissionsExt::from_mode(0o755))?;
    file.persist(path)?;
    Ok(())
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

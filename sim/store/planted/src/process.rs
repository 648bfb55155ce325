//! Child processes with a timeout, because a planted bug may make a program hang.

use std::{
    fs::File,
    io::{Read as _, Seek as _},
    process::{Command, ExitStatus, Stdio},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail};
use serde_json::Value;

const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// The part of each output stream that is read.
const MAX_OUTPUT_BYTES: u64 = 256 << 20;

/// The result of a program that has exited.
pub struct Output {
    pub status: ExitStatus,
    pub stdout: String,
    pub elapsed: Duration,
    stderr: String,
}

impl Output {
    /// Describes why the program failed.
    pub fn error(&self) -> String {
        let error = self.stderr.lines().find_map(|line| line.strip_prefix("error: "));
        let last = || self.stderr.lines().last().unwrap_or_default();
        error.map_or_else(|| format!("{} {}", self.status, last()), String::from)
    }
}

/// Runs a program to its end, or kills it after `timeout`.
pub fn run(command: &mut Command, timeout: Duration) -> Result<Output> {
    let stdout = tempfile::tempfile()?;
    let stderr = tempfile::tempfile()?;
    // Backtraces of the expected failures would take most of the time.
    command.env("RUST_BACKTRACE", "0").stdin(Stdio::null());
    command.stdout(stdout.try_clone()?).stderr(stderr.try_clone()?);
    let started = Instant::now();
    let mut child = command.spawn().context("cannot run the program")?;
    loop {
        let elapsed = started.elapsed();
        if let Some(status) = child.try_wait()? {
            return Ok(Output { status, stdout: read(stdout)?, stderr: read(stderr)?, elapsed });
        }
        if elapsed > timeout {
            child.kill()?;
            child.wait()?;
            bail!("timed out after {} s", timeout.as_secs());
        }
        thread::sleep(POLL_INTERVAL);
    }
}

/// Runs a program with `--json`, and parses its output.
pub fn json(command: &mut Command, timeout: Duration) -> Result<Value> {
    let output = run(command.arg("--json"), timeout)?;
    serde_json::from_str(&output.stdout).ok().with_context(|| output.error())
}

fn read(mut file: File) -> Result<String> {
    let mut bytes = Vec::new();
    file.rewind()?;
    file.take(MAX_OUTPUT_BYTES).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeout_kills_a_program_that_hangs() {
        let error = run(Command::new("sleep").arg("600"), Duration::ZERO).err().unwrap();
        assert_eq!(error.to_string(), "timed out after 0 s");
    }
}

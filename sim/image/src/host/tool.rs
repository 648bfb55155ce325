//! Runs a tool of the host, such as `docker`, for its output.

use std::{
    io::{
        Read, {self},
    },
    process::{Command, Stdio},
    sync::mpsc::{
        Receiver, {self},
    },
    thread,
    time::{Duration, Instant},
};

/// The real time within which a tool must answer, and the maximum size of each of its outputs.
const TIMEOUT: Duration = Duration::from_secs(60);
const MAX_OUTPUT_MEBIBYTES: u64 = 16;

/// Why a tool has given no answer.
pub enum ToolError {
    NotInstalled,
    /// It has failed, with this standard error or this cause.
    Failed(String),
}

pub struct Answer {
    pub stdout: Vec<u8>,
    pub stderr: String,
}

fn failure_to_start(error: &io::Error) -> ToolError {
    if error.kind() == io::ErrorKind::NotFound {
        ToolError::NotInstalled
    } else {
        ToolError::Failed(error.to_string())
    }
}

/// Reads an output on a thread of its own, up to one byte beyond the limit.
fn collect(output: Option<impl Read + Send + 'static>) -> Receiver<Vec<u8>> {
    let output = output.expect("the output is piped");
    let (sender, receiver) = mpsc::channel();
    thread::spawn(move || {
        let mut bytes = Vec::new();
        let _ = output.take((MAX_OUTPUT_MEBIBYTES << 20) + 1).read_to_end(&mut bytes);
        let _ = sender.send(bytes);
    });
    receiver
}

/// Runs a tool that answers quickly.
pub fn query(command: &mut Command) -> Result<Answer, ToolError> {
    query_with(command, Stdio::null())
}

/// Like [`query`], with a standard input.
pub fn query_with(command: &mut Command, input: Stdio) -> Result<Answer, ToolError> {
    command.stdin(input).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().map_err(|error| failure_to_start(&error))?;
    let outputs = [collect(child.stdout.take()), collect(child.stderr.take())];

    let deadline = Instant::now() + TIMEOUT;
    let [stdout, stderr] = outputs.map(|output| {
        let bytes = output.recv_timeout(deadline.saturating_duration_since(Instant::now()));
        match bytes {
            Ok(bytes) if bytes.len() as u64 <= MAX_OUTPUT_MEBIBYTES << 20 => Ok(bytes),
            Ok(_) => Err(format!("it has written more than {MAX_OUTPUT_MEBIBYTES} MiB")),
            Err(_) => Err(format!("it has not ended within {TIMEOUT:?}")),
        }
    });
    if stdout.is_err() || stderr.is_err() {
        let _ = child.kill();
    }

    let status = child.wait().map_err(|error| ToolError::Failed(error.to_string()))?;
    let stdout = stdout.map_err(ToolError::Failed)?;
    let stderr = String::from_utf8_lossy(&stderr.map_err(ToolError::Failed)?).trim().to_owned();
    if status.success() {
        Ok(Answer { stdout, stderr })
    } else {
        Err(ToolError::Failed(if stderr.is_empty() { status.to_string() } else { stderr }))
    }
}

/// Runs a tool that may take long. It shows its own progress and errors, on our standard error.
pub(crate) fn run(command: &mut Command) -> Result<(), ToolError> {
    let status = command.stdin(Stdio::null()).stdout(io::stderr()).status();
    match status.map_err(|error| failure_to_start(&error))? {
        status if status.success() => Ok(()),
        status => Err(ToolError::Failed(status.to_string())),
    }
}

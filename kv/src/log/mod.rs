//! Logging and other diagnostic output. A slow or broken reader never blocks the process.

mod escape;
mod filter;
mod rate_limit;
mod writer;

use std::{
    io::{self, IsTerminal as _},
    panic::PanicHookInfo,
    sync::OnceLock,
    time::Duration,
};

use anyhow::{Context as _, Result};
use tracing_subscriber::{
    fmt::{MakeWriter, format},
    layer::SubscriberExt as _,
    util::SubscriberInitExt as _,
};

pub(crate) use self::escape::Escaped;
pub use self::writer::{Lines, Lost};
use self::{filter::Filter, rate_limit::Seldom};

/// Maximum time that an exiting process waits for queued lines to be written.
const LAST_WORDS: Duration = Duration::from_secs(1);

/// The writer for standard error. `None` if its thread could not be spawned.
static STANDARD_ERROR: OnceLock<Option<Lines>> = OnceLock::new();

impl Lines {
    /// Spawns a writer for standard output.
    ///
    /// # Errors
    ///
    /// The thread cannot be spawned.
    pub fn to_standard_output() -> Result<Self> {
        Lines::to("output", io::stdout(), || {}).context("failed to spawn the output thread")
    }
}

/// Starts logging to standard error, filtered by `ORRERY_LOG` or else by `RUST_LOG`.
///
/// # Errors
///
/// `ORRERY_LOG` is malformed, or the writer thread cannot be spawned.
pub fn start() -> Result<Lines> {
    let Filter { filter, ignored } = Filter::from_env()?;
    let seldom = Seldom::default();
    let rest = seldom.clone();
    let lines = Lines::to("log", io::stderr(), move || rest.tell());
    let lines = lines.context("failed to spawn the output thread")?;
    let to_people = tracing_subscriber::fmt::layer()
        .with_writer(ToLines(lines.clone()))
        .fmt_fields(format::debug_fn(rate_limit::write_field))
        .with_ansi(io::stderr().is_terminal() && allows_color());
    let _ = tracing_subscriber::registry().with(to_people).with(seldom).with(filter).try_init();
    let _ = STANDARD_ERROR.set(Some(lines.clone()));
    for directive in ignored {
        tracing::warn!(
            directive,
            "ignoring unknown level or target in ORRERY_LOG; use off, error, warn, info, debug or trace"
        );
    }
    Ok(lines)
}

fn allows_color() -> bool {
    std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty())
}

/// Queues a line for standard error. Never blocks.
pub fn tell(line: &str) {
    let lines = STANDARD_ERROR.get_or_init(|| Lines::to("errors", io::stderr(), || {}).ok());
    if let Some(lines) = lines {
        lines.line(line.as_bytes());
    }
}

/// Waits up to a second for queued lines to reach standard error, so that a blocked reader cannot prevent an exit.
pub fn flush() {
    if let Some(Some(lines)) = STANDARD_ERROR.get() {
        lines.flush(LAST_WORDS);
    }
}

/// Installs a panic hook that aborts the process: a node must not keep running with a broken invariant. The hook aborts
/// even if the panic message cannot be written.
pub fn abort_on_panic() {
    std::panic::set_hook(Box::new(|info| {
        // Line by line, because the writer truncates long lines.
        last_words(info).lines().for_each(tell);
        flush();
        std::process::abort();
    }));
}

fn last_words(info: &PanicHookInfo<'_>) -> String {
    use std::backtrace::{Backtrace, BacktraceStatus};
    let trace = Backtrace::capture();
    let trace = match trace.status() {
        BacktraceStatus::Captured => format!("\n{trace}"),
        _ => String::new(),
    };
    format!("{info}{trace}")
}

/// Adapts a [`NonBlockingWriter`] to `tracing_subscriber`.
struct ToLines(Lines);

impl<'a> MakeWriter<'a> for ToLines {
    type Writer = ToLines;

    fn make_writer(&'a self) -> ToLines {
        ToLines(self.0.clone())
    }
}

impl io::Write for ToLines {
    /// Queues one line. `tracing_subscriber` writes each event with a single call.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.0.line(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

//! Logging and other diagnostic output. A slow or broken reader never blocks the process.

mod escape;
mod filter;
mod format;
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
    Layer as _,
    fmt::{MakeWriter, format::debug_fn},
    layer::SubscriberExt as _,
    util::SubscriberInitExt as _,
};

pub use self::writer::DroppedLines;
pub(crate) use self::{escape::Escaped, format::LogFormat, writer::NonBlockingWriter};
use self::{filter::Filter, rate_limit::RateLimiter};

/// Maximum time that an exiting process waits for queued lines to be written.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// The writer for standard error. `None` if its thread could not be spawned.
static STANDARD_ERROR: OnceLock<Option<NonBlockingWriter>> = OnceLock::new();

impl NonBlockingWriter {
    /// Spawns a writer for standard output.
    ///
    /// # Errors
    ///
    /// The thread cannot be spawned.
    pub fn to_standard_output() -> Result<Self> {
        NonBlockingWriter::spawn("output", io::stdout(), || {})
            .context("failed to spawn the output thread")
    }
}

/// Starts logging to standard error, filtered by `ORRERY_LOG` or else by `RUST_LOG`.
///
/// # Errors
///
/// `ORRERY_LOG` is malformed, or the writer thread cannot be spawned.
pub(crate) fn start(log_format: LogFormat) -> Result<NonBlockingWriter> {
    let is_json = *format::FORMAT.get_or_init(|| log_format) == LogFormat::Json;
    let Filter { filter, ignored } = Filter::from_env()?;
    let limiter = RateLimiter::default();
    let ticker = limiter.clone();
    let lines = NonBlockingWriter::spawn("log", io::stderr(), move || ticker.log_summaries());
    let lines = lines.context("failed to spawn the output thread")?;
    let json = tracing_subscriber::fmt::layer().with_writer(LogWriter(lines.clone())).json();
    let json = json.flatten_event(true).with_current_span(false).with_span_list(false);
    let text = tracing_subscriber::fmt::layer()
        .with_writer(LogWriter(lines.clone()))
        .fmt_fields(debug_fn(rate_limit::write_field))
        .with_ansi(io::stderr().is_terminal() && allows_color());
    let fmt_layer = if is_json { json.boxed() } else { text.boxed() };
    let _ = tracing_subscriber::registry().with(fmt_layer).with(limiter).with(filter).try_init();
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
pub(crate) fn print_stderr(line: &str) {
    let lines =
        STANDARD_ERROR.get_or_init(|| NonBlockingWriter::spawn("errors", io::stderr(), || {}).ok());
    if let Some(lines) = lines {
        lines.line(format::wrap("ERROR", line).as_bytes());
    }
}

/// Waits up to a second for queued lines to reach standard error, so that a blocked reader cannot prevent an exit.
pub(crate) fn flush() {
    if let Some(Some(lines)) = STANDARD_ERROR.get() {
        lines.flush(FLUSH_TIMEOUT);
    }
}

/// Installs a panic hook that aborts the process: a node must not keep running with a broken invariant. The hook aborts
/// even if the panic message cannot be written.
pub fn abort_on_panic() {
    std::panic::set_hook(Box::new(|info| {
        // Line by line, because the writer truncates long lines.
        panic_report(info).lines().for_each(print_stderr);
        flush();
        std::process::abort();
    }));
}

fn panic_report(info: &PanicHookInfo<'_>) -> String {
    use std::backtrace::{Backtrace, BacktraceStatus};
    let trace = Backtrace::capture();
    let trace = match trace.status() {
        BacktraceStatus::Captured => format!("\n{trace}"),
        _ => String::new(),
    };
    format!("{info}{trace}")
}

/// Adapts a [`NonBlockingWriter`] to `tracing_subscriber`.
struct LogWriter(NonBlockingWriter);

impl<'a> MakeWriter<'a> for LogWriter {
    type Writer = LogWriter;

    fn make_writer(&'a self) -> LogWriter {
        LogWriter(self.0.clone())
    }
}

impl io::Write for LogWriter {
    /// Queues one line. `tracing_subscriber` writes each event with a single call.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if line.len() > writer::MAX_LINE_BYTES && format::is_json() {
            // The writer would cut the object short.
            self.0.line(format::wrap("WARN", &String::from_utf8_lossy(line)).as_bytes())
        } else {
            self.0.line(line)
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

//! A non-blocking line writer, backed by a thread. Callers never wait for the reader, and never see a write error.
//!
//! Lines that overflow the bounded queue or cannot be written are dropped and counted. The count is reported as soon as
//! the output accepts a line again.
//!
//! `tracing-appender` does not suffice: it bounds lines rather than bytes, and does not count
//! failed writes.

#![allow(
    clippy::disallowed_types,
    reason = "counters beside a channel of std; an error only drops a line"
)]

use std::{
    io::{ErrorKind, Write},
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering},
        mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel},
    },
    thread,
    time::{Duration, Instant},
};

/// Capacity of the queue, in lines and in bytes.
const MAX_QUEUED_LINES: usize = 4_096;
const MAX_QUEUED_BYTES: usize = 1024 * 1024;
/// Longer lines are truncated.
pub(super) const MAX_LINE_BYTES: usize = 8 * 1024;
/// Interval at which the thread calls `tick` and, if idle, reports dropped lines.
const TICK: Duration = Duration::from_millis(200);
/// Delay before retrying a write that would block.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// A shared counter of lines that were dropped because the queue was full or the output failed.
#[derive(Clone, Debug, Default)]
pub struct DroppedLines(Arc<AtomicU64>);

impl DroppedLines {
    /// Returns the number of lines dropped so far.
    pub fn count(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    fn add(&self, lines: u64) {
        self.0.fetch_add(lines, Ordering::Relaxed);
    }
}

/// A handle that queues lines for a writer thread. Clones share the thread.
#[derive(Clone, Debug)]
pub struct NonBlockingWriter {
    queue: SyncSender<Vec<u8>>,
    /// Bytes queued and not yet written.
    queued_bytes: Arc<AtomicUsize>,
    dropped: DroppedLines,
}

impl NonBlockingWriter {
    /// Spawns a thread called `name` that writes to `output`. The thread calls `tick` periodically, between lines.
    ///
    /// # Errors
    ///
    /// The thread cannot be spawned.
    pub fn spawn(
        name: &str,
        output: impl Write + Send + 'static,
        tick: impl FnMut() + Send + 'static,
    ) -> std::io::Result<Self> {
        let (queue, lines) = sync_channel(MAX_QUEUED_LINES);
        let queued_bytes = Arc::new(AtomicUsize::new(0));
        let dropped = DroppedLines::default();
        let writer = Writer { output, is_mid_line: false, dropped: dropped.clone(), reported: 0 };
        let counted = queued_bytes.clone();
        let run = move || writer.run(&lines, &counted, tick);
        thread::Builder::new().name(name.into()).spawn(run)?;
        Ok(Self { queue, queued_bytes, dropped })
    }

    /// Queues a line, with or without its trailing newline. Never blocks; drops the line if the queue is full.
    pub fn line(&self, text: &[u8]) {
        let mut line = text.strip_suffix(b"\n").unwrap_or(text).to_vec();
        if line.len() > MAX_LINE_BYTES {
            // Truncate at a character boundary, so that the log stays valid UTF-8.
            let starts_character = |at: &usize| line[*at] & 0xc0 != 0x80;
            line.truncate((0..=MAX_LINE_BYTES).rfind(starts_character).unwrap_or(MAX_LINE_BYTES));
            line.extend_from_slice("…".as_bytes());
        }
        line.push(b'\n');
        let size = line.len();
        let before = self.queued_bytes.fetch_add(size, Ordering::AcqRel);
        if before + size > MAX_QUEUED_BYTES || self.queue.try_send(line).is_err() {
            self.queued_bytes.fetch_sub(size, Ordering::AcqRel);
            self.dropped.add(1);
        }
    }

    /// Returns the counter of dropped lines.
    pub fn dropped(&self) -> DroppedLines {
        self.dropped.clone()
    }

    /// Waits until every queued line is written or dropped. Returns false on timeout.
    pub fn flush(&self, timeout: Duration) -> bool {
        let deadline = Instant::now() + timeout;
        while self.queued_bytes.load(Ordering::Acquire) > 0 {
            if Instant::now() >= deadline {
                return false;
            }
            thread::sleep(Duration::from_millis(2));
        }
        true
    }
}

/// The state of the writer thread, which runs until the last handle is dropped.
struct Writer<W> {
    output: W,
    /// Whether the last line was written only in part.
    is_mid_line: bool,
    dropped: DroppedLines,
    /// The number of dropped lines already reported.
    reported: u64,
}

impl<W: Write> Writer<W> {
    fn run(
        mut self,
        lines: &Receiver<Vec<u8>>,
        queued_bytes: &AtomicUsize,
        mut tick: impl FnMut(),
    ) {
        let mut last_tick = Instant::now();
        loop {
            let line = lines.recv_timeout(TICK);
            match &line {
                Ok(line) => {
                    // Report drops first: they came before this line, or their order is unknown.
                    self.report_dropped();
                    if !self.write(line) {
                        self.dropped.add(1);
                    }
                    queued_bytes.fetch_sub(line.len(), Ordering::AcqRel);
                }
                Err(RecvTimeoutError::Timeout) => self.report_dropped(),
                Err(RecvTimeoutError::Disconnected) => return,
            }
            if last_tick.elapsed() >= TICK {
                last_tick = Instant::now();
                tick();
            }
        }
    }

    fn report_dropped(&mut self) {
        let dropped = self.dropped.count();
        let unreported = dropped - self.reported;
        if unreported == 0 {
            return;
        }
        let line = format!("failed to write some lines dropped={unreported} total={dropped}");
        let line = super::format::wrap("WARN", &line) + "\n";
        if self.write(line.as_bytes()) {
            self.reported = dropped;
        }
    }

    /// Writes a line, and returns whether all of it was written.
    fn write(&mut self, line: &[u8]) -> bool {
        if self.is_mid_line && !self.write_all(b"\n") {
            return false;
        }
        self.is_mid_line = false;
        self.write_all(line)
    }

    fn write_all(&mut self, mut bytes: &[u8]) -> bool {
        while !bytes.is_empty() {
            match self.output.write(bytes) {
                Ok(0) => return false,
                Ok(size) => {
                    bytes = &bytes[size..];
                    self.is_mid_line = !bytes.is_empty();
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                // Another process that shares the descriptor made it non-blocking. Only this thread waits.
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    thread::sleep(RETRY_INTERVAL)
                }
                Err(_) => return false,
            }
        }
        self.output.flush().is_ok()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Mutex, MutexGuard};

    use super::*;

    /// A stand-in for a file or a pipe.
    #[derive(Clone, Default)]
    struct Output {
        written: Arc<Mutex<Vec<u8>>>,
        /// Bytes that it accepts before it is full. `None` means unlimited.
        free_space: Arc<Mutex<Option<usize>>>,
    }

    impl Output {
        fn text(&self) -> String {
            String::from_utf8(self.written.lock().unwrap().clone()).unwrap()
        }

        fn free_space(&self) -> MutexGuard<'_, Option<usize>> {
            self.free_space.lock().unwrap()
        }
    }

    impl Write for Output {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            let mut free_space = self.free_space.lock().unwrap();
            let size = free_space.map_or(bytes.len(), |free_space| free_space.min(bytes.len()));
            if size == 0 {
                return Err(ErrorKind::StorageFull.into());
            }
            *free_space = free_space.map(|free_space| free_space - size);
            self.written.lock().unwrap().extend_from_slice(&bytes[..size]);
            Ok(size)
        }

        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }

    const TIMEOUT: Duration = Duration::from_secs(60);

    #[test]
    fn lines_dropped_on_full_disk_are_counted_and_reported_later() {
        let output = Output::default();
        let lines = NonBlockingWriter::spawn("test", output.clone(), || {}).unwrap();
        lines.line(b"one\n");
        assert!(lines.flush(TIMEOUT));
        *output.free_space() = Some(2);
        for _ in 0..3 {
            lines.line(b"not written in full");
        }
        assert!(lines.flush(TIMEOUT));
        assert_eq!(lines.dropped().count(), 3);
        *output.free_space() = None;
        lines.line(b"two");
        assert!(lines.flush(TIMEOUT));
        let expected = "one\nno\nfailed to write some lines dropped=3 total=3\ntwo\n";
        assert_eq!(output.text(), expected);
    }

    #[test]
    fn blocked_output_never_blocks_callers_and_queue_is_bounded() {
        let output = Output::default();
        let lines = NonBlockingWriter::spawn("test", output.clone(), || {}).unwrap();
        let held = output.free_space();
        let long = [b'x'; MAX_LINE_BYTES + 1];
        let many = 2 * MAX_QUEUED_BYTES / MAX_LINE_BYTES;
        for _ in 0..many {
            lines.line(&long);
        }
        for _ in 0..2 * MAX_QUEUED_LINES {
            lines.line(b"");
        }
        assert!(!lines.flush(Duration::ZERO));
        assert!(lines.queued_bytes.load(Ordering::Relaxed) <= MAX_QUEUED_BYTES);
        let dropped = lines.dropped().count();
        drop(held);
        assert!(lines.flush(TIMEOUT));
        let written = output.text().lines().filter(|line| !line.contains("dropped=")).count();
        assert_eq!(written as u64 + dropped, (many + 2 * MAX_QUEUED_LINES) as u64);
        assert!(dropped > many as u64 / 3, "{dropped} dropped");
    }

    #[test]
    fn long_line_is_truncated_between_two_characters() {
        let output = Output::default();
        let lines = NonBlockingWriter::spawn("test", output.clone(), || {}).unwrap();
        lines.line(format!("x{}", "é".repeat(MAX_LINE_BYTES)).as_bytes());
        assert!(lines.flush(TIMEOUT));
        assert_eq!(output.text(), format!("x{}…\n", "é".repeat(MAX_LINE_BYTES / 2 - 1)));
    }
}

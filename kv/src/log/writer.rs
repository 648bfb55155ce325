//! A non-blocking line writer, backed by a thread. Callers never wait for the reader, and never see a write error.
//!
//! Lines that overflow the bounded queue or cannot be written are dropped and counted. The count is reported as soon as
//! the output accepts a line again.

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
const MOST_LINES: usize = 4_096;
const MOST_BYTES: usize = 1024 * 1024;
/// Longer lines are truncated.
const LONGEST_LINE: usize = 8 * 1024;
/// Interval at which the thread calls `tick` and, if idle, reports dropped lines.
const TICK: Duration = Duration::from_millis(200);
/// Delay before retrying a write that would block.
const RETRY: Duration = Duration::from_millis(20);

/// A shared counter of lines that were dropped because the queue was full or the output failed.
#[derive(Clone, Debug, Default)]
pub struct Lost(Arc<AtomicU64>);

impl Lost {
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
pub struct Lines {
    queue: SyncSender<Vec<u8>>,
    /// Bytes queued and not yet written.
    waiting: Arc<AtomicUsize>,
    lost: Lost,
}

impl Lines {
    /// Spawns a thread called `name` that writes to `output`. The thread calls `tick` periodically, between lines.
    ///
    /// # Errors
    ///
    /// The thread cannot be spawned.
    pub fn to(
        name: &str,
        output: impl Write + Send + 'static,
        tick: impl FnMut() + Send + 'static,
    ) -> std::io::Result<Self> {
        let (queue, lines) = sync_channel(MOST_LINES);
        let (waiting, lost) = (Arc::new(AtomicUsize::new(0)), Lost::default());
        let writer = Writer { output, is_within_line: false, lost: lost.clone(), told: 0 };
        let counted = waiting.clone();
        let run = move || writer.run(&lines, &counted, tick);
        thread::Builder::new().name(name.into()).spawn(run)?;
        Ok(Self { queue, waiting, lost })
    }

    /// Queues a line, with or without its trailing newline. Never blocks; drops the line if the queue is full.
    pub fn line(&self, text: &[u8]) {
        let mut line = text.strip_suffix(b"\n").unwrap_or(text).to_vec();
        if line.len() > LONGEST_LINE {
            // Truncate at a character boundary, so that the log stays valid UTF-8.
            let starts_character = |at: &usize| line[*at] & 0xc0 != 0x80;
            line.truncate((0..=LONGEST_LINE).rfind(starts_character).unwrap_or(LONGEST_LINE));
            line.extend_from_slice("…".as_bytes());
        }
        line.push(b'\n');
        let size = line.len();
        let before = self.waiting.fetch_add(size, Ordering::AcqRel);
        if before + size > MOST_BYTES || self.queue.try_send(line).is_err() {
            self.waiting.fetch_sub(size, Ordering::AcqRel);
            self.lost.add(1);
        }
    }

    /// Returns the counter of dropped lines.
    pub fn lost(&self) -> Lost {
        self.lost.clone()
    }

    /// Waits until every queued line is written or dropped. Returns false on timeout.
    pub fn flush(&self, patience: Duration) -> bool {
        let until = Instant::now() + patience;
        while self.waiting.load(Ordering::Acquire) > 0 {
            if Instant::now() >= until {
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
    is_within_line: bool,
    lost: Lost,
    /// The number of dropped lines already reported.
    told: u64,
}

impl<W: Write> Writer<W> {
    fn run(mut self, lines: &Receiver<Vec<u8>>, waiting: &AtomicUsize, mut tick: impl FnMut()) {
        let mut last_tick = Instant::now();
        loop {
            let line = lines.recv_timeout(TICK);
            match &line {
                Ok(line) => {
                    // Report drops first: they came before this line, or their order is unknown.
                    self.tell_of_lost();
                    if !self.write(line) {
                        self.lost.add(1);
                    }
                    waiting.fetch_sub(line.len(), Ordering::AcqRel);
                }
                Err(RecvTimeoutError::Timeout) => self.tell_of_lost(),
                Err(RecvTimeoutError::Disconnected) => return,
            }
            if last_tick.elapsed() >= TICK {
                last_tick = Instant::now();
                tick();
            }
        }
    }

    fn tell_of_lost(&mut self) {
        let lost = self.lost.count();
        let more = lost - self.told;
        if more == 0 {
            return;
        }
        let line = format!("failed to write some lines dropped={more} total={lost}\n");
        if self.write(line.as_bytes()) {
            self.told = lost;
        }
    }

    /// Writes a line, and returns whether all of it was written.
    fn write(&mut self, line: &[u8]) -> bool {
        if self.is_within_line && !self.write_all(b"\n") {
            return false;
        }
        self.is_within_line = false;
        self.write_all(line)
    }

    fn write_all(&mut self, mut bytes: &[u8]) -> bool {
        while !bytes.is_empty() {
            match self.output.write(bytes) {
                Ok(0) => return false,
                Ok(size) => {
                    bytes = &bytes[size..];
                    self.is_within_line = !bytes.is_empty();
                }
                Err(why) if why.kind() == ErrorKind::Interrupted => {}
                // Another process that shares the descriptor made it non-blocking. Only this thread waits.
                Err(why) if why.kind() == ErrorKind::WouldBlock => thread::sleep(RETRY),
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
        room: Arc<Mutex<Option<usize>>>,
    }

    impl Output {
        fn text(&self) -> String {
            String::from_utf8(self.written.lock().unwrap().clone()).unwrap()
        }

        fn room(&self) -> MutexGuard<'_, Option<usize>> {
            self.room.lock().unwrap()
        }
    }

    impl Write for Output {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            let mut room = self.room.lock().unwrap();
            let size = room.map_or(bytes.len(), |room| room.min(bytes.len()));
            if size == 0 {
                return Err(ErrorKind::StorageFull.into());
            }
            *room = room.map(|room| room - size);
            self.written.lock().unwrap().extend_from_slice(&bytes[..size]);
            Ok(size)
        }

        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }

    const PATIENCE: Duration = Duration::from_secs(60);

    #[test]
    fn lines_that_a_full_disk_does_not_take_are_counted_and_told_of_once_it_does() {
        let output = Output::default();
        let lines = Lines::to("test", output.clone(), || {}).unwrap();
        lines.line(b"one\n");
        assert!(lines.flush(PATIENCE));
        *output.room() = Some(2);
        (0..3).for_each(|_| lines.line(b"not written in full"));
        assert!(lines.flush(PATIENCE));
        assert_eq!(lines.lost().count(), 3);
        *output.room() = None;
        lines.line(b"two");
        assert!(lines.flush(PATIENCE));
        let told = "one\nno\nfailed to write some lines dropped=3 total=3\ntwo\n";
        assert_eq!(output.text(), told);
    }

    #[test]
    fn whoever_says_something_waits_for_nobody_and_the_buffer_is_bounded() {
        let output = Output::default();
        let lines = Lines::to("test", output.clone(), || {}).unwrap();
        let held = output.room();
        let (long, many) = ([b'x'; LONGEST_LINE + 1], 2 * MOST_BYTES / LONGEST_LINE);
        (0..many).for_each(|_| lines.line(&long));
        (0..2 * MOST_LINES).for_each(|_| lines.line(b""));
        assert!(!lines.flush(Duration::ZERO));
        assert!(lines.waiting.load(Ordering::Relaxed) <= MOST_BYTES);
        let lost = lines.lost().count();
        drop(held);
        assert!(lines.flush(PATIENCE));
        let written = output.text().lines().filter(|line| !line.contains("dropped=")).count();
        assert_eq!(written as u64 + lost, (many + 2 * MOST_LINES) as u64);
        assert!(lost > many as u64 / 3, "{lost} dropped");
    }

    #[test]
    fn long_line_is_truncated_between_two_characters() {
        let output = Output::default();
        let lines = Lines::to("test", output.clone(), || {}).unwrap();
        lines.line(format!("x{}", "é".repeat(LONGEST_LINE)).as_bytes());
        assert!(lines.flush(PATIENCE));
        assert_eq!(output.text(), format!("x{}…\n", "é".repeat(LONGEST_LINE / 2 - 1)));
    }
}

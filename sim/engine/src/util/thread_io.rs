//! The real reads and writes of a thread, as Linux counts them. They show a node that uses real files, even without
//! hooks.

use std::{cell::Cell, fs::File, io::Read as _};

/// Numbers of system calls.
#[derive(Clone, Copy, Default)]
pub struct ThreadIo {
    pub reads: u64,
    pub writes: u64,
}

thread_local! {
    /// The kernel's counters when they were last taken, with the read that took them.
    static TAKEN: Cell<ThreadIo> = const { Cell::new(ThreadIo { reads: 0, writes: 0 }) };
    /// The calls that other threads have made for this one.
    static DELEGATED: Cell<ThreadIo> = const { Cell::new(ThreadIo { reads: 0, writes: 0 }) };
}

impl ThreadIo {
    /// Returns this thread's calls since it started or last called this. There are none where the system does not count
    /// them.
    pub fn take() -> Self {
        let mut calls = DELEGATED.take();
        if let Some(total) = Self::read_counters() {
            let before = TAKEN.replace(Self { reads: total.reads + 1, writes: total.writes });
            calls.reads += total.reads.saturating_sub(before.reads);
            calls.writes += total.writes.saturating_sub(before.writes);
        }
        calls
    }

    /// Adds the calls of another thread to those of this one.
    pub fn adopt(self) {
        let Self { reads, writes } = DELEGATED.get();
        DELEGATED.set(Self { reads: reads + self.reads, writes: writes + self.writes });
    }

    fn read_counters() -> Option<Self> {
        let mut buffer = [0; 256];
        let length = File::open("/proc/thread-self/io").ok()?.read(&mut buffer).ok()?;
        let text = str::from_utf8(&buffer[..length]).ok()?;

        let counter = |name| text.lines().find_map(|line| line.strip_prefix(name)?.parse().ok());
        Some(Self { reads: counter("syscr: ")?, writes: counter("syscw: ")? })
    }
}

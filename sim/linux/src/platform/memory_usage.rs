//! The real memory of processes and of the host, as `/proc` reports it.

use std::fs;

use super::ptrace::RealThread;

/// The memory that a process has touched, in bytes. The pages of the host's files are left out, because the host can drop them.
#[derive(Clone, Copy, Default)]
pub(super) struct TouchedMemory {
    /// Its anonymous pages and its page tables.
    pub(super) private: u64,
    /// The pages of shared memory that it has mapped.
    pub(super) shared: u64,
}

/// Adds up some fields of a file whose lines are like `RssAnon:   12 kB`. Returns `None` if it lacks one.
fn sum_of(text: &str, fields: &[&str]) -> Option<u64> {
    let bytes_of = |field: &&str| {
        let value = text.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'))?;
        value.trim_end_matches("kB").trim().parse::<u64>().ok().map(|kib| kib << 10)
    };
    fields.iter().map(bytes_of).sum()
}

impl TouchedMemory {
    /// Counts a page for each process that has it. That takes constant time.
    pub(super) fn upper_bound(process: RealThread) -> Self {
        let status = process.proc_file("status").unwrap_or_default();
        let field = |name| sum_of(&status, &[name]).unwrap_or(0);

        // Some sandboxes report only the sum of all resident pages.
        let anonymous = sum_of(&status, &["RssAnon"]).unwrap_or_else(|| field("VmRSS"));
        Self { private: anonymous + field("VmSwap") + field("VmPTE"), shared: field("RssShmem") }
    }

    /// Divides each page among the processes that have it, as after a fork. That walks all page tables.
    pub(super) fn proportional(process: RealThread) -> Self {
        let measure = || {
            let rollup = process.proc_file("smaps_rollup").ok()?;
            let tables = sum_of(&process.proc_file("status").ok()?, &["VmPTE"])?;
            let private = sum_of(&rollup, &["Pss_Anon", "SwapPss"])? + tables;
            Some(Self { private, shared: sum_of(&rollup, &["Pss_Shmem"])? })
        };
        measure().unwrap_or_else(|| Self::upper_bound(process))
    }
}

/// Returns the memory that the host can still supply, if it reports that.
pub(super) fn available_bytes() -> Option<u64> {
    sum_of(&fs::read_to_string("/proc/meminfo").ok()?, &["MemAvailable", "SwapFree"])
}

//! The memory that `/proc` shows for a process.
//!
//! Which pages are resident depends on the host, so a program must never see that. The figures are an estimate from the
//! process's mappings instead: they repeat, and they grow and shrink with its heap.

use std::{fmt::Write as _, ops::Range};

use crate::abi::{PAGE_BYTES, SECOND_NS, STACK_BYTES};

/// The size at which a stack is counted. Linux starts the main one with this much, and few threads touch more.
const USED_STACK_BYTES: u64 = 132 << 10;
/// An inaccessible mapping up to this length is the guard of a thread's stack. musl and glibc use one or two pages.
const MAX_GUARD_BYTES: u64 = 64 << 10;
/// The greatest size at which a mapping of a file is counted, because a program touches little of a large library or database.
const MAX_FILE_BYTES: u64 = 1 << 20;
/// Anonymous memory of this length only reserves addresses, as a sanitizer's shadow does.
const MIN_RESERVATION_BYTES: u64 = 1 << 30;
/// A process claims at most this part of the machine, so that an estimate never sets off a server's alarm on memory.
const SHARES_OF_MACHINE: u64 = 8;
/// The number of a process's estimates that are always fresh. A test asks a few times, and a server's monitor without end.
const FRESH_ESTIMATES: u64 = 32;
/// How long a later one is reused. Redis reads `stat` ten times a second, and fresh ones would add a tenth to its cost.
const MAX_AGE_NS: u64 = 5 * SECOND_NS;

/// The estimates that `/proc` has shown for one program.
#[derive(Clone, Copy, Default)]
pub(crate) struct UsageHistory {
    pub(crate) peak_mapped_bytes: u64,
    pub(crate) peak_resident_bytes: u64,
    latest: MemoryUsage,
    /// The uptime of the latest.
    latest_at: u64,
    count: u64,
}

impl UsageHistory {
    pub(crate) fn with(self, usage: MemoryUsage, now: u64) -> Self {
        Self {
            peak_mapped_bytes: self.peak_mapped_bytes.max(usage.mapped_bytes),
            peak_resident_bytes: self.peak_resident_bytes.max(usage.resident_bytes()),
            latest: usage,
            latest_at: now,
            count: self.count + 1,
        }
    }

    /// Returns the latest estimate, if that will do for a process that is polled.
    pub(crate) fn reusable(self, now: u64) -> Option<MemoryUsage> {
        (self.count >= FRESH_ESTIMATES && now < self.latest_at + MAX_AGE_NS).then_some(self.latest)
    }
}

#[derive(Clone, Copy, Default)]
pub(crate) struct MemoryUsage {
    pub(crate) mapped_bytes: u64,
    /// The resident bytes without a file, and those with one.
    pub(crate) anonymous_bytes: u64,
    pub(crate) file_bytes: u64,
}

impl MemoryUsage {
    /// Adds up the mappings in the text of `maps`.
    pub(crate) fn of(maps: &str, machine_bytes: u64) -> Self {
        estimate(maps, machine_bytes).into_iter().fold(Self::default(), |total, (_, usage)| Self {
            mapped_bytes: total.mapped_bytes + usage.mapped_bytes,
            anonymous_bytes: total.anonymous_bytes + usage.anonymous_bytes,
            file_bytes: total.file_bytes + usage.file_bytes,
        })
    }

    pub(crate) fn resident_bytes(self) -> u64 {
        self.anonymous_bytes + self.file_bytes
    }

    /// Formats the fields that `smaps` and `smaps_rollup` share.
    fn fields(self) -> String {
        let fields = [
            ("Rss:", self.resident_bytes()),
            ("Pss:", self.resident_bytes()),
            ("Shared_Clean:", 0),
            ("Shared_Dirty:", 0),
            ("Private_Clean:", self.file_bytes),
            ("Private_Dirty:", self.anonymous_bytes),
            ("Referenced:", self.resident_bytes()),
            ("Anonymous:", self.anonymous_bytes),
            ("AnonHugePages:", 0),
            ("Swap:", 0),
            ("SwapPss:", 0),
            ("Locked:", 0),
        ];
        fields.map(|(name, bytes)| format!("{name:16}{:8} kB\n", bytes >> 10)).concat()
    }
}

/// A line of `maps`.
struct Mapping<'a> {
    line: &'a str,
    addresses: Range<u64>,
    access: &'a str,
    file: Option<&'a str>,
}

impl<'a> Mapping<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        let mut fields = line.splitn(6, ' ');
        let (start, end) = fields.next()?.split_once('-')?;
        let access = fields.next()?;
        let name = fields.nth(3).unwrap_or_default();

        // The real length of the main stack depends on where the supervisor has interrupted the thread.
        let end = u64::from_str_radix(end, 16).ok()?;
        let start = if name == "[stack]" {
            end - USED_STACK_BYTES
        } else {
            u64::from_str_radix(start, 16).ok()?
        };
        Some(Self {
            line,
            addresses: start..end,
            access,
            file: name.starts_with('/').then_some(name),
        })
    }

    fn length(&self) -> u64 {
        self.addresses.end - self.addresses.start
    }

    fn is_continued_by(&self, next: &Self) -> bool {
        self.addresses.end == next.addresses.start
            && self.access == next.access
            && self.file == next.file
    }
}

/// Returns the lines of `maps`, each with its usage.
fn estimate(maps: &str, machine_bytes: u64) -> Vec<(&str, MemoryUsage)> {
    let mappings = Vec::from_iter(maps.lines().filter_map(Mapping::parse));
    let mut allowance = machine_bytes / SHARES_OF_MACHINE / PAGE_BYTES * PAGE_BYTES;
    let mut follows_guard = false;
    let mut lines = Vec::new();

    // Whether the real kernel merges neighbors depends on its version, and on a fork from a snapshot. So they count as one.
    for region in mappings.chunk_by(Mapping::is_continued_by) {
        let length: u64 = region.iter().map(Mapping::length).sum();
        let is_accessible = !region[0].access.starts_with("---");
        let has_file = region[0].file.is_some();

        let mut resident = match length {
            _ if !is_accessible => 0,
            _ if has_file => length.min(MAX_FILE_BYTES),
            MIN_RESERVATION_BYTES.. => 0,
            _ if follows_guard => length.min(USED_STACK_BYTES) + length.saturating_sub(STACK_BYTES),
            _ => length,
        };
        follows_guard = !is_accessible && !has_file && length <= MAX_GUARD_BYTES;

        for mapping in region {
            let mapped_bytes = mapping.length();
            let share = mapped_bytes.min(resident).min(allowance);
            resident -= share;
            allowance -= share;

            let file_bytes = if has_file { share } else { 0 };
            let usage =
                MemoryUsage { mapped_bytes, anonymous_bytes: share - file_bytes, file_bytes };
            lines.push((mapping.line, usage));
        }
    }
    lines
}

/// Formats `smaps`, given the text of `maps`.
pub(crate) fn detailed_maps(maps: &str, machine_bytes: u64) -> String {
    let mut text = String::new();
    for (line, usage) in estimate(maps, machine_bytes) {
        let kib = usage.mapped_bytes >> 10;
        let _ = write!(text, "{line}\n{:16}{kib:8} kB\n{}", "Size:", usage.fields());
    }
    text
}

/// Formats `smaps_rollup`, given the text of `maps`.
pub(crate) fn summed_maps(maps: &str, machine_bytes: u64) -> String {
    let start = maps.split('-').next().unwrap_or_default();
    let end = maps.lines().last().and_then(|line| line.split(['-', ' ']).nth(1));
    let fields = MemoryUsage::of(maps, machine_bytes).fields();
    format!("{start}-{} ---p 00000000 00:00 0 [rollup]\n{fields}", end.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resident_kib(mappings: &[&str]) -> u64 {
        let maps: String =
            mappings.iter().map(|start| format!("{start} 00000000 00:00 0 \n")).collect();
        MemoryUsage::of(&maps, 2 << 30).resident_bytes() >> 10
    }

    #[test]
    fn estimate_does_not_depend_on_merged_mappings() {
        let merged = ["1000-2000 ---p", "2000-902000 rw-p"];
        let apart = ["1000-2000 ---p", "2000-802000 rw-p", "802000-902000 rw-p"];
        assert_eq!(resident_kib(&merged), 132 + 1_024);
        assert_eq!(resident_kib(&apart), 132 + 1_024);
    }

    #[test]
    fn estimate_omits_reservations_and_is_bounded() {
        assert_eq!(resident_kib(&["0-40000000 rw-p"]), 0);
        assert_eq!(resident_kib(&["0-20000000 rw-p"]), 256 << 10);
    }
}

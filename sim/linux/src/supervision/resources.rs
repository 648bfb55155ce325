//! The disk, the memory and the cores of a node, and their bounds.

use std::ops::RangeInclusive;

/// The default number of cores of a machine.
pub const CORES: u64 = 2;
/// A program's masks of cores are read as one byte.
const MAX_CORES: u64 = 8;

const DEFAULT_DISK_BYTES: u64 = 512 << 20;
/// The memory that a machine claims to have by default, and that its processes may use. Runtimes size their heaps by the
/// first, and need more than their heaps.
const DEFAULT_VISIBLE_MEMORY_BYTES: u64 = 2 << 30;
const DEFAULT_MAX_MEMORY_BYTES: u64 = 4 << 30;

/// The maximum of a disk and of a memory. The host's memory holds what is used of both.
pub(crate) const MAX_SIZE_BYTES: u64 = 128 << 30;
const DISK_SIZES: RangeInclusive<u64> = 1 << 20..=MAX_SIZE_BYTES;
const MEMORY_SIZES: RangeInclusive<u64> = 16 << 20..=MAX_SIZE_BYTES;

/// What a user has set. `None` is the default.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Resources {
    pub disk_bytes: Option<u64>,
    pub memory_bytes: Option<u64>,
    pub cores: Option<u64>,
}

impl Resources {
    pub(crate) fn validate(&self) -> Result<(), String> {
        self.disk_bytes.map(check_disk).transpose()?;
        self.memory_bytes.map(check_memory).transpose()?;
        self.cores.map(check_cores).transpose()?;
        Ok(())
    }

    /// Returns the maximum data in the files of `/data`, and in those of the temporary directories.
    pub(crate) fn max_disk_bytes(&self) -> u64 {
        self.disk_bytes.unwrap_or(DEFAULT_DISK_BYTES)
    }

    /// Returns the memory that the machine claims to have.
    pub(crate) fn visible_memory_bytes(&self) -> u64 {
        self.memory_bytes.unwrap_or(DEFAULT_VISIBLE_MEMORY_BYTES)
    }

    /// Returns the memory that all its processes together may touch.
    pub(crate) fn max_memory_bytes(&self) -> u64 {
        self.memory_bytes.unwrap_or(DEFAULT_MAX_MEMORY_BYTES)
    }
}

pub fn check_disk(bytes: u64) -> Result<u64, String> {
    check_size("disk", bytes, &DISK_SIZES)
}

pub fn check_memory(bytes: u64) -> Result<u64, String> {
    check_size("memory", bytes, &MEMORY_SIZES)
}

pub fn check_cores(count: u64) -> Result<u64, String> {
    if (1..=MAX_CORES).contains(&count) {
        Ok(count)
    } else {
        Err(format!("`cores` must be from 1 to {MAX_CORES}, but is {count}"))
    }
}

fn check_size(key: &str, bytes: u64, bounds: &RangeInclusive<u64>) -> Result<u64, String> {
    if bounds.contains(&bytes) {
        return Ok(bytes);
    }
    let [min, max, given] = [*bounds.start(), *bounds.end(), bytes].map(format_size);
    Err(format!("`{key}` must be from {min} to {max}, but is {given}"))
}

/// Reads a size such as `4GiB`, in bytes.
pub fn parse_size(text: &str) -> Result<u64, String> {
    parse_size::parse_size(text)
        .map_err(|_| r#"expected a size with its unit, such as "512MiB" or "4GiB""#.into())
}

/// Formats a size in GiB if that is exact, and otherwise in MiB, rounded up.
pub(crate) fn format_size(bytes: u64) -> String {
    if bytes < 1 << 20 {
        format!("{bytes} bytes")
    } else if bytes.is_multiple_of(1 << 30) {
        format!("{} GiB", bytes >> 30)
    } else {
        format!("{} MiB", bytes.div_ceil(1 << 20))
    }
}

/// Returns the sentence that follows the description of a limit, and names the key that raises it.
pub(crate) fn remedy(key: &str, is_command: bool) -> String {
    let means = if is_command {
        format!("--{key} (`{key}` in Rust)")
    } else {
        format!("the role's `{key}`")
    };
    format!("That is a limit of the simulation; raise it with {means}")
}

/// The sentence that follows the description of any other limit.
pub(crate) const NO_REMEDY: &str = "That is a limit of the simulation, which no key raises";

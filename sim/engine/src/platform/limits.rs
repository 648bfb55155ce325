//! The limits that stop a runaway node: on the effects of a step, on traffic, and on pending events.

use std::{
    cell::Cell,
    fmt::{self, Debug, Write as _},
    hash::{Hash, Hasher},
};

use crate::{check::violation::Violation, run::RUNAWAY, util::text::abridged};

/// The default number of steps in a run. A test that raises it raises the next two limits in proportion.
pub const MAX_STEPS: u64 = 500_000;
/// The maximum number of effects of one step, and of pending events in a small cluster.
pub const MAX_EFFECTS: u64 = 100_000;
/// The maximum traffic for each node and simulated second, in bytes of `Debug` output.
pub const MAX_TRAFFIC: u64 = 16 << 20;
/// The same in a cluster with programs, whose snapshots and backups have real sizes.
pub const MAX_PROGRAM_TRAFFIC: u64 = 256 << 20;
/// A message counts for this fraction of its size, unless it is the largest so far. Large messages are fine; growing ones are not.
const STEADY_DIVISOR: usize = 16;

thread_local! {
    /// The bytes of the messages that this thread has hashed. The event log hashes each once, so measuring is free.
    pub static TRAFFIC: Cell<u64> = const { Cell::new(0) };
    pub static LARGEST_MESSAGE: Cell<usize> = const { Cell::new(0) };
}

/// A message that is hashed by its `Debug` output, so that it need not implement `Hash`.
#[derive(Clone)]
pub struct Hashed<M>(pub M);

impl<M: Debug> Debug for Hashed<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A writer that hashes its text, and counts the bytes.
struct HashingWriter<'a, H> {
    hasher: &'a mut H,
    bytes: usize,
}

impl<H: Hasher> fmt::Write for HashingWriter<'_, H> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.hasher.write(text.as_bytes());
        self.bytes += text.len();
        Ok(())
    }
}

impl<M: Debug> Hash for Hashed<M> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        let mut writer = HashingWriter { hasher, bytes: 0 };
        let _ = write!(writer, "{:?}", self.0);
        let bytes = writer.bytes;

        let earlier_max = LARGEST_MESSAGE.replace(LARGEST_MESSAGE.get().max(bytes));
        count_traffic(if bytes > earlier_max { bytes } else { bytes / STEADY_DIVISOR });
    }
}

/// Counts bytes against [`MAX_TRAFFIC`].
pub(super) fn count_traffic(bytes: usize) {
    TRAFFIC.set(TRAFFIC.get() + bytes as u64);
}

/// Returns the extra weight of a message that follows `earlier` ones in its step. A sample of them counts by size, so that
/// the default limit on effects allows about 256 MiB.
pub fn sampled_weight(earlier: usize, message: &dyn Debug) -> u64 {
    if earlier % 64 == 63 { abridged(message, 64 << 20).len() as u64 / 42 } else { 0 }
}

/// Returns the violation of a step with more than `limit` effects.
pub fn too_many_effects(node: u32, limit: u64) -> Violation {
    let message = format!(
        "n{node} exceeded {limit} messages, timers, records and other effects in one step, where a large message counts as several"
    );
    Violation::new(RUNAWAY, message)
}

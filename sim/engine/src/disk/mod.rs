//! A simulated disk: one directory of files, with a page cache, power failures and storage faults.
//!
//! A system writes its journal to the disk as bytes, and recovers what is left at its next start. The disk knows
//! nothing about entries. It draws only from the random streams that it is given, so a seed always yields the same
//! bytes.
//!
//! A `Node` reaches such a disk through `fs`, which adds directories and `set_len`.
//!
//! # Example
//!
//! A program writes a file without fsync. After a power failure, the contents are missing in some runs:
//!
//! ```
//! use harness::{Random, low_level::disk::Disk};
//!
//! fn write_greeting(disk: &Disk, fsync: bool) -> std::io::Result<()> {
//!     let file = disk.create("greeting")?;
//!     file.write_at(0, b"hello")?;
//!     if fsync {
//!         file.sync()?;
//!         disk.sync_names()?;
//!     }
//!     Ok(())
//! }
//!
//! let survives = |seed: u64, fsync: bool| {
//!     let disk = Disk::default();
//!     write_greeting(&disk, fsync).unwrap();
//!     disk.power_off(&mut Random::new(seed, "power"));
//!     disk.seen().get("greeting").is_some_and(|text| text == b"hello")
//! };
//! assert!((0..100).all(|seed| survives(seed, true)));
//! assert!((0..100).any(|seed| survives(seed, false)), "unsynced data may survive");
//! assert!(!(0..100).all(|seed| survives(seed, false)), "but not always");
//! ```
//!
//! # Durability
//!
//! Reads see the page cache. Only the *platter*, the persistent medium, survives a power failure.
//!
//! - [`File::sync`] (fsync) makes the file's contents and length durable. It does not make the directory entry durable,
//!   although some file systems do.
//! - [`Disk::sync_names`] (fsync of the directory) makes all directory entries durable, but no file contents: a new
//!   file that was renamed over an old one may be empty after a crash.
//! - [`Disk::kill`] kills the process. Its writes stay visible, and are no more or less durable than before.
//! - [`Disk::power_off`] simulates a power failure, which also kills the process.
//!
//! # Fault model
//!
//! **Crashes**, on any number of nodes at once, including all. Durable data survives. Unsynced data is subject to:
//!
//! - *Lost and reordered writes.* Each sector written since the last fsync independently keeps its synced contents, or
//!   the result of any of the last four writes to it.
//! - *Torn writes.* In one sector per file, a prefix or suffix is new and the rest is old. Bytes that the write did not
//!   change are preserved (SQLite calls this "powersafe overwrite").
//! - *Truncation and zero fill.* A file that grew has any length between its synced length and its latest one. Lost
//!   sectors in the new part read as zeros, never as another file's data: ext4 (`data=ordered`) and xfs prevent that.
//! - *Lost directory operations.* Only a prefix of the operations since the last directory fsync survives: a new file
//!   may vanish, and a removed or renamed one may reappear. File systems that journal their metadata (ext4, xfs)
//!   preserve this order, but POSIX does not promise it.
//!
//! **Silent corruption**, on few enough nodes that an intact copy of every record remains. A system must detect it, and
//! must not serve corrupt data. [`Disk::damaged`] reports what is corrupt, so that a scenario can respect this limit.
//!
//! - *Corruption at rest.* A bit flips ([`Disk::flip_bit`]), or two sectors are swapped ([`Disk::swap_sectors`]). Reads
//!   see it immediately, because data at rest is not cached.
//! - *Misdirected writes* ([`Disk::misdirect_next_write`]) land at another location, and overwrite its data.
//! - *Lost writes* ([`Disk::lose_next_write`]) are reported as durable, but never reach the platter. After a lost or
//!   misdirected write, reads see the new data until the power fails or the cache is dropped ([`Disk::drop_cache`]).
//!
//! **Detectable failures**, on any number of nodes. They stop or delay the process, but lose no acknowledged data.
//!
//! - *A full disk* ([`Disk::set_capacity`]) rejects new files. A write that does not fit fails after writing the part
//!   that does. Overwriting in place needs no space.
//! - *A failed fsync* ([`Disk::fail_next_sync`]) persists only some sectors. The kernel marks the others clean: reads
//!   still see them, but no later fsync persists them unless they are rewritten, so a retried fsync falsely succeeds.
//!   Source: Rebello et al., "Can Applications Recover from fsync Failures?" (2020), and PostgreSQL's experience in
//!   2018. A failed directory fsync changes nothing.
//! - *A slow disk* ([`Disk::set_latency_us`]). The simulation reads the latency, and delays each fsync by it.

pub(crate) mod activity;
pub mod base;
mod base_lookup;
mod content;
pub(crate) mod crash_points;
mod damage;
mod faults;
mod file_sites;
mod guest;
mod handle;
mod image;
pub mod inode;
mod lengths;
mod names;
mod operation;
pub(crate) mod power_report;
mod quota;
mod sector;
mod sharing;
mod sparse;
mod state;
pub mod status;
#[cfg(test)]
mod tests;
pub(crate) mod tree;
pub mod volume;
mod write_back;

pub use self::{
    damage::{Counts, Damage, Extent, PowerLoss},
    handle::{Disk, File},
};

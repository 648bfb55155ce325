//! Support for a system's own journal (write-ahead log): its real code, run on a simulated byte-level
//! [`disk`](crate::low_level::disk).
//!
//! By default, a node's journal is an ideal list of entries ([`world::disk`](crate::low_level::world::disk)). If the
//! system has its own journal, that list serves as the reference model: at each start, the harness compares the
//! recovered entries with it.
//!
//! # Checked properties
//!
//! - Every entry covered by a completed fsync survives any crash, even of all nodes at once.
//! - Of the unsynced entries, recovery returns a prefix. It ends at a write boundary, unless the recovered mark lies
//!   between the marks of two writes.
//! - The recovered entries are equivalent to that prefix of the list, however much was compacted.
//! - An intact disk is never reported as corrupt.

use strum::{IntoStaticStr, VariantArray};

pub use crate::input::disks::Disks;
use crate::record::tally::{CoverageAssertion, Tally, Topic};

/// An open journal that the system under test implements.
pub trait OwnJournal<E> {
    /// Performs one increment of maintenance: preallocates space, or compacts if the journal is large relative to
    /// `live`, its approximate number of live bytes. Returns the entries being compacted; the node must re-append the
    /// live ones before the next write.
    ///
    /// # Errors
    ///
    /// Fails if the disk fails.
    fn tidy(&mut self, live: u64, tally: &mut Tally) -> Result<Vec<E>, Failed>;

    /// Writes `entries`, which become durable at the next sync. With no entries, records that all earlier writes are
    /// durable, unless the disk already has that record. Returns a *mark*, the position of this write; recovery reports
    /// the mark up to which it found everything.
    ///
    /// # Errors
    ///
    /// Fails if the disk fails.
    fn write(&mut self, entries: &[E], tally: &mut Tally) -> Result<u64, Failed>;

    /// Makes all written entries durable (fsync).
    ///
    /// # Errors
    ///
    /// Fails if the disk fails.
    fn sync(&mut self) -> Result<(), Failed>;
}

/// A disk error that forces the process to exit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failed {
    /// The disk is full. Nothing is lost, and a process that starts once there is space can continue.
    Full,
    /// Any other I/O error, with its message.
    Broken(String),
}

/// The result of recovery: an open journal and its contents.
pub struct Opened<E> {
    /// The open journal.
    pub journal: Box<dyn OwnJournal<E>>,
    /// The recovered entries in order, without those that compaction removed.
    pub entries: Vec<E>,
    /// The mark up to which all writes were recovered. Zero for a new journal.
    pub mark: u64,
}

/// An error from opening a journal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OpenError<E> {
    /// The disk failed. The process must exit, and the next start may succeed.
    Failed(Failed),
    /// Durable data is corrupt: a description of the corruption, and the entries that can be salvaged.
    Damaged(String, Vec<E>),
}

/// Coverage events ("sometimes assertions") for systems with their own journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, VariantArray, IntoStaticStr)]
pub enum Sometimes {
    /// Entries were written.
    #[strum(serialize = "journal written")]
    Written,
    /// Written entries were fsynced.
    #[strum(serialize = "journal synced")]
    Synced,
    /// A node recovered from its journal.
    #[strum(serialize = "started from a journal on a disk")]
    Started,
    /// Unsynced entries survived a crash.
    #[strum(serialize = "what was not synced survived a crash")]
    Survived,
    /// Unsynced entries were lost in a power failure.
    #[strum(serialize = "what was not synced was lost with the power")]
    Lost,
    /// Recovery truncated a torn write at the end of the journal.
    #[strum(serialize = "a torn end of a journal was cut")]
    TailCut,
    /// A segment was recycled.
    #[strum(serialize = "a segment was used again")]
    Reused,
    /// Compaction rewrote the live entries of the oldest segment.
    #[strum(serialize = "a journal was cleaned")]
    Cleaned,
    /// An fsync failed, and the process exited.
    #[strum(serialize = "a sync failed")]
    FailedSync,
    /// A write found the disk full, and the process exited.
    #[strum(serialize = "a process ended because its disk was full")]
    FullDisk,
    /// A node started although its disk was full.
    #[strum(serialize = "a node started on a full disk")]
    StartedFull,
    /// Two sectors of a disk were swapped.
    #[strum(serialize = "a sector of a disk was put elsewhere")]
    Swapped,
    /// Recovery detected a corrupt journal.
    #[strum(serialize = "a journal was found to be damaged")]
    Damaged,
    /// A node started with the entries salvaged from a corrupt journal.
    #[strum(serialize = "a node began with what could be read of a damaged journal")]
    HeadStart,
    /// The power failed during recovery.
    #[strum(serialize = "the power failed while a journal was opened")]
    CutStart,
}

/// Returns the coverage assertions for systems with their own journal.
///
/// [`Sometimes::TailCut`] is excluded, because it occurs in only one of several hundred runs. The journal's own tests
/// must cover it.
pub fn coverage_assertions() -> Vec<CoverageAssertion> {
    let name = |name: &Sometimes| CoverageAssertion::new(Topic::Event, <&str>::from(name));
    let asserted = Sometimes::VARIANTS.iter().filter(|event| **event != Sometimes::TailCut);
    asserted.map(name).collect()
}

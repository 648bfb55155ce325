//! The journal of `kv`, unchanged, on the harness's simulated disks. It is driven the way the server's writer thread
//! drives it.

use kv::{
    core::env::Entry,
    journal::{
        Error, MaintenanceStep,
        format::{PAGE, Pending},
        log::{Counts, Log, Settings},
    },
    node::durability::recovery::Recovered,
};
use serde::{Deserialize, Serialize};
use sim_engine::low_level::{
    disk::Disk,
    journal::{Disks, Failed, OpenError, Opened, OwnJournal, Sometimes},
    scenario::validation::{Validation, invalid, within},
    tally::Tally,
};

use super::disk::{SimDisk, with_weak_sectors};

const DEFAULT_SYNC_FAILS_ONE_IN: u32 = 200;

/// The journal settings and disk faults of a scenario.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct JournalSpec {
    /// The number of pages in a segment. Small segments are compacted and recycled constantly.
    pub segment_pages: u32,
    /// The sector size in bytes. Each sector is written independently.
    pub sector_bytes: u32,
    /// The maximum number of failed fsyncs.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub sync_fails: u32,
    /// One in this many fsyncs fails, until `sync_fails` is reached. The default is 200.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sync_fails_one_in: Option<u32>,
    /// The maximum number of starts that a power failure interrupts.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub cut_starts: u32,
}

#[allow(clippy::trivially_copy_pass_by_ref, reason = "serde requires a reference")]
fn is_zero(number: &u32) -> bool {
    *number == 0
}

impl JournalSpec {
    /// Returns the disk settings for the harness.
    pub fn disks(&self) -> Disks {
        Disks {
            sector_bytes: self.sector_bytes as usize,
            sync_fails: self.sync_fails,
            sync_fails_one_in: self.sync_fails_one_in.unwrap_or(DEFAULT_SYNC_FAILS_ONE_IN),
            cut_starts: self.cut_starts,
        }
    }

    /// Returns the maximum number of failed fsyncs, and the N of their one-in-N rate.
    #[cfg(madsim)]
    pub(crate) fn failing_syncs(&self) -> (u32, u32) {
        (self.sync_fails, self.disks().sync_fails_one_in)
    }

    /// Returns the settings for the journal.
    pub fn settings(&self) -> Settings {
        Settings { segment_bytes: u64::from(self.segment_pages) * PAGE as u64 }
    }

    /// Validates the settings.
    ///
    /// # Errors
    ///
    /// A setting is out of range.
    pub fn check(&self) -> Validation {
        // One page for the header and two for batches. With only one, compaction uses as much space as it frees.
        within("cluster.journal.segment_pages", self.segment_pages, 3..=1_024)?;
        within("cluster.journal.sector_bytes", self.sector_bytes, 8..=4_096)?;
        within("cluster.journal.sync_fails_one_in", self.disks().sync_fails_one_in, 1..=1_000_000)?;

        if self.sector_bytes.is_power_of_two() {
            Ok(())
        } else {
            invalid("cluster.journal.sector_bytes must be a power of two")
        }
    }
}

/// An open journal.
struct StoreJournal {
    log: Log<SimDisk>,
    /// The entries of the next write.
    pending: Pending,
    /// Whether the next write includes all remaining live records of the oldest segment.
    finishes_compaction: bool,
    /// The log's counts when its events were last tallied.
    counted: Counts,
}

/// Opens a node's journal.
///
/// # Errors
///
/// The disk failed, or the journal is corrupt.
pub fn open(
    spec: &JournalSpec,
    node: u32,
    disk: Disk,
    tally: &mut Tally,
) -> Result<Opened<Entry>, OpenError<Entry>> {
    let settings = spec.settings();
    let mut entries = Vec::new();
    // Recovery must give the same result when it has to retry its reads, so every third node has to.
    let has_weak_sectors = node.is_multiple_of(3);
    let opened = with_weak_sectors(has_weak_sectors, || {
        Log::open(SimDisk(disk), settings, u64::from(node), |entry| entries.push(entry))
    });

    let log = match opened {
        Ok(log) => log,
        Err(error @ (Error::Disk { .. } | Error::Full { .. } | Error::Failed)) => {
            return Err(OpenError::Failed(to_failure(error)));
        }
        Err(
            error @ (Error::Damaged(_)
            | Error::Unreadable { .. }
            | Error::Newer { .. }
            | Error::Foreign { .. }
            | Error::ForeignMark { .. }
            | Error::NotOurs { .. }
            | Error::Changed),
        ) => return Err(OpenError::Damaged(error.to_string(), entries)),
    };

    if log.counts().cut_pages > 0 {
        tally.sometimes(Sometimes::TailCut);
    }

    let mark = log.last();
    let counted = log.counts();
    let journal =
        StoreJournal { log, pending: Pending::default(), finishes_compaction: false, counted };
    Ok(Opened { journal: Box::new(journal), entries, mark })
}

/// Returns whether two sequences of entries recover to the same state.
pub(crate) fn journals_equivalent(found: &[Entry], appended: &[Entry]) -> bool {
    let replay = |entries: &[Entry]| Recovered::replay(entries.iter().cloned());
    replay(found) == replay(appended)
}

impl StoreJournal {
    /// Tallies whether a segment was reused or compacted since the last call.
    fn count_events(&mut self, tally: &mut Tally) {
        let now = self.log.counts();
        if now.reused > self.counted.reused {
            tally.sometimes(Sometimes::Reused);
        }
        if now.cleaned > self.counted.cleaned {
            tally.sometimes(Sometimes::Cleaned);
        }
        self.counted = now;
    }

    /// Writes entries without an fsync. Returns the mark that identifies the end of the log.
    fn write_entries(&mut self, entries: &[Entry]) -> Result<u64, Error> {
        for entry in entries {
            self.pending.push(entry);
        }
        if self.finishes_compaction {
            self.finishes_compaction = false;
            self.log.finish_compaction(&mut self.pending);
        }

        self.log.write(&mut self.pending)?;
        Ok(self.log.last())
    }

    /// Runs a step of maintenance, and returns the entries to append again if they are still live.
    fn compact(&mut self, live_bytes: u64) -> Result<Vec<Entry>, Error> {
        let is_busy = false;
        let mut entries = Vec::new();
        let step = self.log.maintain(
            is_busy,
            || live_bytes,
            // Every record passes as current here, because the node filters them when it appends them again.
            |records| vec![true; records.len()],
            |entry| entries.push(entry),
        )?;

        if let MaintenanceStep::Cleaned(is_last) = step {
            self.finishes_compaction |= is_last;
        }
        Ok(entries)
    }
}

impl OwnJournal<Entry> for StoreJournal {
    fn tidy(&mut self, live: u64, _: &mut Tally) -> Result<Vec<Entry>, Failed> {
        self.compact(live).map_err(to_failure)
    }

    fn write(&mut self, entries: &[Entry], tally: &mut Tally) -> Result<u64, Failed> {
        let result = self.write_entries(entries).map_err(to_failure);
        self.count_events(tally);
        result
    }

    fn sync(&mut self) -> Result<(), Failed> {
        self.log.sync().map_err(to_failure)
    }
}

fn to_failure(error: Error) -> Failed {
    match error {
        Error::Full { .. } => Failed::Full,
        error => Failed::Broken(error.to_string()),
    }
}

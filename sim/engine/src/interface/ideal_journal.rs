//! The ideal journal: fsynced entries survive a crash, and all others are lost.
//!
//! If the system has its own journal ([`journal`](crate::low_level::journal)), this one is the reference model, and
//! recovery determines which unsynced entries survived.

/// An ideal journal: a list of entries with a durable prefix.
#[derive(Debug)]
pub struct Journal<E> {
    entries: Vec<E>,
    durable: usize,
    /// The number of entries that will be durable when the fsync in progress completes.
    syncing: Option<usize>,
}

impl<E> Journal<E> {
    /// Appends an entry, and returns its 1-based position.
    pub fn append(&mut self, entry: E) -> u64 {
        self.entries.push(entry);
        self.entries.len() as u64
    }

    /// Returns the number of durable entries.
    pub fn durable(&self) -> u64 {
        self.durable as u64
    }

    /// Returns whether there are unsynced entries and no fsync is in progress.
    pub fn needs_sync(&self) -> bool {
        self.syncing.is_none() && self.durable < self.entries.len()
    }

    /// Begins an fsync of all appended entries if [`Journal::needs_sync`], and returns whether it did.
    pub fn begin_sync(&mut self) -> bool {
        let needed = self.needs_sync();
        if needed {
            self.syncing = Some(self.entries.len());
        }
        needed
    }

    /// Completes the fsync in progress.
    pub fn end_sync(&mut self) {
        if let Some(upto) = self.syncing.take() {
            self.durable = upto;
        }
    }

    /// Makes the first `upto` entries durable without an fsync, as the writeback of a page cache does.
    pub(crate) fn write_back(&mut self, upto: u64) {
        self.durable = usize::try_from(upto).expect("fits in usize");
    }

    /// Simulates a power failure: discards the unsynced entries, and returns their number.
    pub fn crash(&mut self) -> usize {
        let lost = self.entries.len() - self.durable;
        self.entries.truncate(self.durable);
        self.syncing = None;
        lost
    }

    /// Simulates a crash whose losses recovery will determine. Returns the number of unsynced entries, and keeps them.
    pub fn stop(&mut self) -> usize {
        self.syncing = None;
        self.entries.len() - self.durable
    }

    /// Applies the result of recovery: the first `upto` entries are durable, and the rest are lost. Returns the
    /// previous number of durable entries, and the number lost.
    pub fn found(&mut self, upto: u64) -> (u64, usize) {
        let before = self.durable();
        self.durable = usize::try_from(upto).expect("fits in usize");
        (before, self.crash())
    }

    /// Returns the entries from index `from` on.
    pub fn since(&self, from: usize) -> &[E] {
        &self.entries[from..]
    }

    /// Returns the number of entries.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns whether the journal has no entries.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }
}

impl<E> Default for Journal<E> {
    fn default() -> Self {
        Self { entries: Vec::new(), durable: 0, syncing: None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn crash_loses_entries_without_a_completed_fsync() {
        let mut journal = Journal::default();
        assert_eq!(journal.append('a'), 1);
        assert!(journal.begin_sync());
        assert!(!journal.begin_sync());

        journal.append('b');
        journal.end_sync();
        assert_eq!(journal.durable(), 1, "b was appended after the fsync began");

        assert!(journal.begin_sync());
        assert_eq!(journal.crash(), 1);
        assert_eq!(journal.since(0), ['a']);
        assert!(!journal.begin_sync(), "no entry is unsynced");
    }

    #[test]
    fn recovered_entries_are_durable_even_if_unsynced() {
        let mut journal = Journal::default();
        for entry in ['a', 'b', 'c'] {
            journal.append(entry);
        }

        assert_eq!(journal.stop(), 3);
        assert_eq!(journal.found(2), (0, 1));
        assert_eq!((journal.since(0), journal.durable()), (&['a', 'b'][..], 2));
    }
}

//! The servers' journals, as a story shows them: the records that each node appends, and the fsyncs that cover them.
//!
//! A story is the trace of a failed run. A record's position is its number among all that its node has appended, and is
//! never reused.

use std::collections::BTreeMap;

use kv::core::env::Entry;
use sim_engine::low_level::annotation::Annotation;

use crate::text::entries;

/// An event of a server's journal, as its simulated platform reports it.
#[derive(Clone, Debug)]
pub enum JournalEvent {
    /// An entry joined the pending group commit.
    Append(Entry),
    /// The file with this inode was written.
    Write(u64),
    /// The latest write completed a group commit, which has all entries so far.
    Commit,
    /// The file with this inode was fsynced.
    Fsync(u64),
}

/// The progress of one node's journal.
#[derive(Debug, Default)]
pub struct Journal {
    /// The position of the last record.
    appended: u64,
    /// The position up to which no record awaits an fsync.
    durable: u64,
    /// The inode of the latest write.
    last_file: Option<u64>,
    /// By inode, the position up to which an fsync of that file makes the records durable.
    written: BTreeMap<u64, u64>,
}

impl Journal {
    /// Applies an event, and returns its annotation if it has one.
    pub fn apply(&mut self, node: u32, event: JournalEvent) -> Option<Annotation> {
        match event {
            JournalEvent::Append(entry) => {
                self.appended += 1;
                let text = entries::entry(&entry);
                Some(Annotation::Append { node, position: self.appended, text })
            }
            JournalEvent::Write(file) => {
                self.last_file = Some(file);
                None
            }
            JournalEvent::Commit => {
                let file = self.last_file?;
                self.written.insert(file, self.appended);
                None
            }
            JournalEvent::Fsync(file) => {
                // A story shows only the fsyncs that make more records durable.
                let upto = self.written.remove(&file)?;
                if upto <= self.durable {
                    return None;
                }
                self.durable = upto;
                Some(Annotation::Fsync { node, upto })
            }
        }
    }

    /// Drops the records of a process that has ended. Returns how many of them were not durable.
    pub fn stop(&mut self) -> usize {
        let unsynced = self.appended - self.durable;
        // The next process continues the numbering, with no record pending.
        *self = Self { appended: self.appended, durable: self.appended, ..Self::default() };
        usize::try_from(unsynced).expect("fits in usize")
    }
}

#[cfg(test)]
mod tests {
    use kv::core::types::NodeId;

    use super::{JournalEvent::*, *};

    #[test]
    fn fsync_covers_only_the_committed_records_of_its_file() {
        let mut journal = Journal::default();
        let append = || Append(Entry::Member(NodeId(1)));
        for event in [append(), Write(7), Commit, append(), Write(8)] {
            journal.apply(1, event);
        }

        assert_eq!(journal.apply(1, Fsync(8)), None, "preallocation makes no record durable");
        assert_eq!(journal.apply(1, Fsync(7)), Some(Annotation::Fsync { node: 1, upto: 1 }));
        assert_eq!([journal.stop(), journal.stop()], [1, 0]);
    }
}

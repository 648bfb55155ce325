//! The replicated log, and the records that make a node's state durable.

use harness::{
    node::{NodeId, RequestId},
    specs::KvRequest,
};

pub(super) type Term = u64;
/// The index of an entry, from 1. Index 0 precedes the first entry, and has term 0.
pub(super) type Index = usize;

/// A client request, with the term in which a leader received it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Entry {
    pub(super) term: Term,
    pub(super) id: RequestId,
    pub(super) request: KvRequest,
}

/// A change to the persistent state.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Record {
    /// Sets the current term, and the vote in it.
    Term { term: Term, voted_for: Option<NodeId> },
    /// Adds an entry to the end of the log.
    Entry(Entry),
    /// Drops the entries after an index.
    Truncate { after: Index },
}

#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct Log(Vec<Entry>);

impl Log {
    pub(super) fn last_index(&self) -> Index {
        self.0.len()
    }

    pub(super) fn last_term(&self) -> Term {
        self.0.last().map_or(0, |entry| entry.term)
    }

    pub(super) fn get(&self, index: Index) -> Option<&Entry> {
        self.0.get(index.checked_sub(1)?)
    }

    pub(super) fn term_at(&self, index: Index) -> Option<Term> {
        if index == 0 { Some(0) } else { self.get(index).map(|entry| entry.term) }
    }

    pub(super) fn entries_after(&self, index: Index, max: usize) -> Vec<Entry> {
        self.0.iter().skip(index).take(max).cloned().collect()
    }

    /// Returns where a leader should resume after a mismatch at `index`: at the first entry of the
    /// conflicting term, or at the end of a log that is too short.
    pub(super) fn conflict_hint(&self, index: Index) -> Index {
        let term = self.term_at(index);
        self.0.iter().take_while(|entry| Some(entry.term) != term).count() + 1
    }

    pub(super) fn push(&mut self, entry: Entry) {
        self.0.push(entry);
    }

    pub(super) fn truncate(&mut self, after: Index) {
        self.0.truncate(after);
    }
}

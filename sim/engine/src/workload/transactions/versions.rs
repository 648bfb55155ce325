//! The versions of each key, as the reads show them.
//!
//! A version is named by its last element, and each element extends one version. The versions of a key therefore form a
//! tree, which is a chain unless an update was lost.

use std::collections::BTreeMap;

use rustc_hash::FxHashMap;

use super::request::{Access, Operation};
use crate::workload::{anomaly::Anomaly, validation::malformed};

/// The most elements of a list that an explanation shows.
const SHOWN: usize = 4;

/// A state of a key.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Version {
    pub(super) key: u32,
    /// The last element, as an index into [`Versions::elements`]. The initial version has none.
    pub(super) last: Option<usize>,
}

/// An append.
pub(super) struct Element {
    pub(super) key: u32,
    pub(super) value: u64,
    pub(super) writer: usize,
    /// The writer's previous append to the key.
    pub(super) previous: Option<usize>,
    /// The writer's next append to the key.
    pub(super) next: Option<usize>,
    /// The first read of the element by another transaction.
    pub(super) sighting: Option<Sighting>,
    /// The last read that had the element, as an index into [`Versions::reads`].
    last_read: Option<usize>,
}

/// The position of an element in a read.
#[derive(Clone, Copy)]
pub(super) struct Sighting {
    pub(super) reader: usize,
    /// The element before it.
    pub(super) parent: Option<usize>,
}

/// A read, without the reader's own appends. A store may buffer those, so their position is not final.
pub(super) struct Read {
    pub(super) reader: usize,
    pub(super) version: Version,
    /// Whether the reader also appends to the key, earlier or later.
    pub(super) is_update: bool,
}

/// The appends and reads of a history.
pub(super) struct Versions<'a> {
    pub(super) history: &'a [Operation],
    pub(super) elements: Vec<Element>,
    pub(super) reads: Vec<Read>,
    /// The first read that contradicts its own transaction or another read. A dirty read can cause that, and is the
    /// better explanation, so this is reported later.
    pub(super) inconsistency: Option<Anomaly>,
}

/// For each key and value, the index of its element.
type Index = BTreeMap<u32, FxHashMap<u64, usize>>;

impl<'a> Versions<'a> {
    /// Traces each element of each read to its append.
    pub(super) fn infer(history: &'a [Operation]) -> Result<Self, Anomaly> {
        let mut versions =
            Self { history, elements: Vec::new(), reads: Vec::new(), inconsistency: None };

        // All appends are indexed first, because a read may see a transaction that was invoked after its own.
        let mut index = Index::new();
        for op in 0..history.len() {
            versions.check_shape(op)?;
            versions.add_appends(op, &mut index)?;
        }

        for op in 0..history.len() {
            versions.add_reads(op, &index)?;
        }
        Ok(versions)
    }

    /// Formats the end of a version's list.
    pub(super) fn list(&self, mut last: Option<usize>) -> String {
        let mut shown = Vec::new();
        while let Some(element) = last.map(|last| &self.elements[last]) {
            if shown.len() == SHOWN {
                shown.push("...".to_owned());
                break;
            }
            shown.push(element.value.to_string());
            last = element.sighting.and_then(|sighting| sighting.parent);
        }

        shown.reverse();
        format!("[{}]", shown.join(", "))
    }

    /// Describes the position of an element that follows `parent`.
    pub(super) fn position(&self, parent: Option<usize>) -> String {
        match parent {
            Some(parent) => format!("directly after {}", self.elements[parent].value),
            None => "first".to_owned(),
        }
    }

    /// Checks that a successful transaction has returned one list for each of its reads.
    fn check_shape(&self, op: usize) -> Result<(), Anomaly> {
        let operation = &self.history[op];
        let Some(lists) = operation.outcome.answer().map(Vec::len) else { return Ok(()) };

        let accesses = operation.action.0.iter();
        let reads = accesses.filter(|access| matches!(access, Access::Read(_))).count();
        if lists == reads {
            return Ok(());
        }
        let cause =
            format!("op {op} must return one list per read ({reads}), but returned {lists}");
        Err(malformed(cause, [op]))
    }

    /// Adds an element for each append of a transaction, whatever its outcome.
    fn add_appends(&mut self, writer: usize, index: &mut Index) -> Result<(), Anomaly> {
        let mut latest = BTreeMap::new();
        for &access in &self.history[writer].action.0 {
            let Access::Append(key, value) = access else { continue };
            let id = self.elements.len();
            if let Some(twin) = index.entry(key).or_default().insert(value, id) {
                let first = self.elements[twin].writer;
                let cause =
                    format!("{value} is appended to key {key} by op {first} and by op {writer}");
                return Err(malformed(cause, [first, writer]));
            }

            let previous = latest.insert(key, id);
            if let Some(previous) = previous {
                self.elements[previous].next = Some(id);
            }
            self.elements.push(Element {
                key,
                value,
                writer,
                previous,
                next: None,
                sighting: None,
                last_read: None,
            });
        }
        Ok(())
    }

    /// Adds the reads of a transaction, if it has succeeded.
    fn add_reads(&mut self, reader: usize, index: &Index) -> Result<(), Anomaly> {
        let operation = &self.history[reader];
        let Some(lists) = operation.outcome.answer() else { return Ok(()) };

        let first_read = self.reads.len();
        let mut lists = lists.iter();
        let mut appended: BTreeMap<u32, Vec<u64>> = BTreeMap::new();
        // The accesses are replayed in order, so that each read is compared with the appends before it.
        for &access in &operation.action.0 {
            match access {
                Access::Append(key, value) => appended.entry(key).or_default().push(value),
                Access::Read(key) => {
                    let list = lists.next().map_or(&[][..], Vec::as_slice);
                    let own = appended.get(&key).map_or(&[][..], Vec::as_slice);
                    let foreign = self.strip_own(reader, key, list, own);
                    self.add_read(reader, key, foreign, index)?;
                }
            }
        }

        // Only the entire transaction shows which keys it appends to.
        for read in &mut self.reads[first_read..] {
            read.is_update = appended.contains_key(&read.version.key);
        }
        Ok(())
    }

    /// Returns a list without the reader's `own` appends, which must be at its end.
    fn strip_own<'l>(&mut self, op: usize, key: u32, list: &'l [u64], own: &[u64]) -> &'l [u64] {
        if let Some(foreign) = list.strip_suffix(own) {
            return foreign;
        }

        // The explanation names the last of the appends that is not where it belongs.
        let matching = own.iter().rev().zip(list.iter().rev()).take_while(|(a, b)| a == b).count();
        let value = own[own.len() - 1 - matching];
        self.inconsistency.get_or_insert_with(|| {
            let explanation = format!(
                "op {op} appended {value} to key {key}, but its next read does not end with its appends"
            );
            Anomaly::new("internal", explanation).with_operations([op])
        });
        list
    }

    /// Traces each value of a list to its append, and records the version that the list is.
    fn add_read(
        &mut self,
        reader: usize,
        key: u32,
        list: &[u64],
        index: &Index,
    ) -> Result<(), Anomaly> {
        let ids = index.get(&key);
        let mut last = None;
        for value in list {
            let Some(&id) = ids.and_then(|ids| ids.get(value)) else {
                let explanation =
                    format!("op {reader} read {value} in key {key}, but no operation appended it");
                return Err(Anomaly::new("unknown element", explanation).with_operations([reader]));
            };

            // Each element is stamped with the read that last had it, which finds a duplicate without a set for each
            // read.
            let element = &mut self.elements[id];
            if element.last_read.replace(self.reads.len()) == Some(self.reads.len()) {
                let writer = element.writer;
                let explanation = format!(
                    "op {writer} appended {value} to key {key} once, but op {reader} read it twice"
                );
                let anomaly = Anomaly::new("duplicate element", explanation);
                return Err(anomaly.with_operations([writer, reader]));
            }

            self.add_sighting(id, Sighting { reader, parent: last });
            last = Some(id);
        }

        self.reads.push(Read { reader, version: Version { key, last }, is_update: false });
        Ok(())
    }

    /// Records where a read has found an element. All reads must agree on its parent, so the first one stands for all.
    fn add_sighting(&mut self, id: usize, sighting: Sighting) {
        let first = *self.elements[id].sighting.get_or_insert(sighting);
        if self.inconsistency.is_some() {
            return;
        }

        let Element { key, value, writer, .. } = self.elements[id];
        let reader = sighting.reader;
        if writer == reader {
            let explanation =
                format!("op {reader} read {value} in key {key} before it appended it");
            self.inconsistency =
                Some(Anomaly::new("internal", explanation).with_operations([reader]));
        } else if first.parent != sighting.parent {
            let explanation = format!(
                "in key {key}, op {} read {value} {}, but op {reader} read it {}",
                first.reader,
                self.position(first.parent),
                self.position(sighting.parent)
            );
            let anomaly = Anomaly::new("incompatible order", explanation);
            self.inconsistency = Some(anomaly.with_operations([writer, first.reader, reader]));
        }
    }
}

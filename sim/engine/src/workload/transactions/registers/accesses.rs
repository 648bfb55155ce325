//! The writer of each value that was read, and the anomalies that one read shows.

use std::collections::BTreeMap;

use rustc_hash::FxHashMap;

use crate::{
    record::history::RecordedOperation,
    util::sort,
    workload::{
        anomaly::Anomaly,
        transactions::{
            graph::{Edge, Graph, Kind},
            request::{RegisterAccess, RegisterTransaction},
            versions::Version,
        },
        validation::{has_failed, malformed},
    },
};

type Operation = RecordedOperation<RegisterTransaction, Vec<Option<u64>>>;

pub(super) struct Write {
    pub(super) key: u32,
    pub(super) value: u64,
    pub(super) writer: usize,
}

/// A read that precedes its transaction's own writes to the key. Its version names an index into [`Accesses::writes`].
pub(super) struct Read {
    pub(super) reader: usize,
    pub(super) version: Version,
}

pub(super) struct Accesses<'a> {
    pub(super) history: &'a [Operation],
    pub(super) writes: Vec<Write>,
    /// The last write of each transaction to each key.
    pub(super) last_writes: BTreeMap<(usize, u32), usize>,
    /// The reads, sorted by their transactions and keys.
    pub(super) reads: Vec<Read>,
}

/// For each key and value, the index of its write.
type Index = FxHashMap<(u32, u64), usize>;

impl<'a> Accesses<'a> {
    pub(super) fn trace(history: &'a [Operation]) -> Result<Self, Anomaly> {
        let mut accesses =
            Self { history, writes: Vec::new(), last_writes: BTreeMap::new(), reads: Vec::new() };

        let mut index = Index::default();
        for writer in 0..history.len() {
            accesses.add_writes(writer, &mut index)?;
        }
        for reader in 0..history.len() {
            accesses.add_reads(reader, &index)?;
        }

        sort::by_key(&mut accesses.reads, |read| (read.reader, read.version.key));
        Ok(accesses)
    }

    fn add_writes(&mut self, writer: usize, index: &mut Index) -> Result<(), Anomaly> {
        for &access in &self.history[writer].action.accesses {
            let RegisterAccess::Write(key, value) = access else { continue };
            if let Some(twin) = index.insert((key, value), self.writes.len()) {
                let first = self.writes[twin].writer;
                let cause = format!(
                    "{value} is written to key {key} by op {first} and by op {writer}, so no read identifies its writer"
                );
                return Err(malformed(cause, [first, writer]));
            }

            self.last_writes.insert((writer, key), self.writes.len());
            self.writes.push(Write { key, value, writer });
        }
        Ok(())
    }

    fn add_reads(&mut self, reader: usize, index: &Index) -> Result<(), Anomaly> {
        let operation = &self.history[reader];
        let Some(mut values) = operation.outcome.answer().map(|values| values.iter()) else {
            return Ok(());
        };
        let wrong_length =
            || malformed(format!("op {reader} must return one value per read"), [reader]);

        let mut own = BTreeMap::new();
        for &access in &operation.action.accesses {
            match access {
                RegisterAccess::Write(key, value) => _ = own.insert(key, value),
                RegisterAccess::Read(key) => {
                    match (own.get(&key), *values.next().ok_or_else(wrong_length)?) {
                        (Some(&written), value) if value == Some(written) => {}
                        (Some(written), _) => {
                            let explanation = format!(
                                "op {reader} wrote {written} to key {key}, but its next read differs"
                            );
                            return Err(
                                Anomaly::new("internal", explanation).with_operations([reader])
                            );
                        }
                        (None, value) => {
                            let last = value
                                .map(|value| self.origin(reader, key, value, index))
                                .transpose()?;
                            self.reads.push(Read { reader, version: Version { key, last } });
                        }
                    }
                }
            }
        }
        values.next().map_or(Ok(()), |_| Err(wrong_length()))
    }

    /// Returns the write of a value, which must be the last of another transaction that may have committed.
    fn origin(&self, reader: usize, key: u32, value: u64, index: &Index) -> Result<usize, Anomaly> {
        let anomaly = |name, cause: &str| {
            Anomaly::new(name, format!("op {reader} read {value} in key {key}, but {cause}"))
                .with_operations([reader])
        };
        let id = *index
            .get(&(key, value))
            .ok_or_else(|| anomaly("unknown value", "no operation wrote it"))?;

        let writer = self.writes[id].writer;
        let (name, cause) = if writer == reader {
            ("internal", "wrote it only afterwards".into())
        } else if has_failed(&self.history[writer]) {
            ("G1a", format!("op {writer}, which wrote it, failed"))
        } else if self.last_writes[&(writer, key)] != id {
            ("G1b", format!("op {writer}, which wrote it, replaced it before its commit"))
        } else {
            return Ok(id);
        };
        Err(anomaly(name, &cause).with_operations([writer]))
    }

    pub(super) fn add_read_dependencies(&self, graph: &mut Graph) {
        for &Read { reader, version } in &self.reads {
            if let Some(id) = version.last {
                graph.add(Edge {
                    from: self.writes[id].writer,
                    to: reader,
                    kind: Kind::Read,
                    element: Some(id),
                });
            }
        }
    }

    pub(super) fn describe(&self, version: Version) -> String {
        version.last.map_or_else(|| "nothing".into(), |id| self.writes[id].value.to_string())
    }
}

//! The order of the versions of each register, under snapshot isolation or a stronger level.
//!
//! A transaction that reads a version and then writes its key has replaced exactly that version. So the versions form *chains*,
//! which no other write interrupts. One starts with the initial version, and comes first. Each other starts with a blind write.

use std::collections::{BTreeMap, BTreeSet};

use super::accesses::{Accesses, Read};
use crate::{
    util::sort,
    workload::{
        anomaly::Anomaly,
        transactions::{
            graph::{Edge, Graph, Kind},
            reads::LOST_UPDATE,
            versions::Version,
        },
        validation::acknowledged,
    },
};

/// A committed write whose transaction is not known to have read the key.
struct BlindWrite {
    id: usize,
    invoked: u64,
    /// The junction that leads to its writer, and to those of the key's blind writes that were invoked later.
    junction: usize,
}

pub(super) struct VersionOrder<'a> {
    accesses: &'a Accesses<'a>,
    /// The write that has replaced each version, where that is known.
    successors: BTreeMap<Version, usize>,
    /// Each version with each of its readers.
    readers: BTreeSet<(Version, usize)>,
    /// The blind writes of each key, in the order of their invocations.
    blind_writes: BTreeMap<u32, Vec<BlindWrite>>,
}

impl<'a> VersionOrder<'a> {
    pub(super) fn infer(accesses: &'a Accesses<'a>) -> Result<Self, Anomaly> {
        check_repeatable_reads(accesses)?;
        let Accesses { history, writes, last_writes, reads } = accesses;
        let successors = successors(accesses)?;

        // A transaction with an unknown outcome has committed if any of its writes was read.
        let mut is_committed = Vec::from_iter(history.iter().map(|op| acknowledged(op).is_some()));
        for id in reads.iter().filter_map(|read| read.version.last) {
            is_committed[writes[id].writer] = true;
        }

        let informed = sort::set(successors.values());
        let mut blind_writes = BTreeMap::<_, Vec<_>>::new();
        for (&(writer, key), &id) in last_writes {
            if is_committed[writer] && !informed.contains(&id) {
                blind_writes.entry(key).or_default().push(BlindWrite {
                    id,
                    invoked: history[writer].invoked,
                    junction: 0,
                });
            }
        }
        for writes in blind_writes.values_mut() {
            sort::by_key(writes, |write| write.invoked);
        }

        let readers = sort::set(reads.iter().map(|read| (read.version, read.reader)));
        Ok(Self { accesses, successors, readers, blind_writes })
    }

    pub(super) fn unordered_keys(&self) -> usize {
        self.blind_writes.values().filter(|writes| writes.len() > 1).count()
    }

    fn edge(&self, from: usize, kind: Kind, id: usize) -> Edge {
        Edge { from, to: self.accesses.writes[id].writer, kind, element: Some(id) }
    }

    fn readers_of(&self, version: Version) -> impl Iterator<Item = usize> {
        self.readers.range((version, 0)..=(version, usize::MAX)).map(|(_, reader)| *reader)
    }

    /// Adds the dependencies that need no clock.
    pub(super) fn add_dependencies(&mut self, graph: &mut Graph) {
        for &(version, reader) in &self.readers {
            if let Some(&successor) = self.successors.get(&version) {
                graph.add(self.edge(reader, Kind::Anti, successor));
            }
        }

        for write in self.blind_writes.values_mut().flatten() {
            write.junction = graph.add_junction();
        }
        for (&key, writes) in &self.blind_writes {
            for write in writes {
                graph.add(self.edge(write.junction, Kind::Link, write.id));
            }
            for [write, next] in writes.array_windows() {
                graph.add(Edge {
                    from: write.junction,
                    to: next.junction,
                    kind: Kind::Link,
                    element: None,
                });
            }
            self.order_chain(Version { key, last: None }, writes[0].junction, graph);
        }

        for snapshot in self.accesses.reads.chunk_by(|one, next| one.reader == next.reader) {
            self.add_overwrites(snapshot, graph);
        }
    }

    /// Orders the chain that starts with `version` before the writes that a junction leads to.
    fn order_chain(&self, mut version: Version, junction: usize, graph: &mut Graph) {
        while let Some(&successor) = self.successors.get(&version) {
            version.last = Some(successor);
        }

        let edge = |from, kind| Edge { from, to: junction, kind, element: None };
        if let Some(id) = version.last {
            graph.add(edge(self.accesses.writes[id].writer, Kind::Write));
        }
        for reader in self.readers_of(version) {
            graph.add(edge(reader, Kind::Anti));
        }
    }

    /// A snapshot with one write of a transaction includes all its writes, so another value in such a key is a later one.
    fn add_overwrites(&self, snapshot: &[Read], graph: &mut Graph) {
        /// The number of reads of one transaction that are compared. All pairs of a huge one would take too long.
        const MAX_READS: usize = 32;

        // In other keys the chains already give the order.
        let Accesses { writes, last_writes, .. } = self.accesses;
        let seen = || snapshot.iter().filter_map(|read| read.version.last).take(MAX_READS);
        let is_unordered =
            |id: &usize| self.blind_writes.get(&writes[*id].key).is_some_and(|it| it.len() > 1);

        let writers = sort::set(seen().map(|id| writes[id].writer));
        for id in seen().filter(is_unordered) {
            for &writer in writers
                .iter()
                .filter(|writer| last_writes.contains_key(&(**writer, writes[id].key)))
            {
                graph.add(self.edge(writer, Kind::Write, id));
            }
        }
    }

    /// Orders each chain before the blind writes that began after its first version had been acknowledged or read.
    pub(super) fn add_real_time(&self, graph: &mut Graph) {
        for (&key, writes) in &self.blind_writes {
            for write in writes {
                let first = Version { key, last: Some(write.id) };
                let witnesses =
                    self.readers_of(first).chain([self.accesses.writes[write.id].writer]);
                let Some(time) =
                    witnesses.filter_map(|op| acknowledged(&self.accesses.history[op])).min()
                else {
                    continue;
                };

                if let Some(later) =
                    writes.get(writes.partition_point(|other| other.invoked <= time))
                {
                    self.order_chain(first, later.junction, graph);
                }
            }
        }
    }
}

fn check_repeatable_reads(accesses: &Accesses<'_>) -> Result<(), Anomaly> {
    for [Read { reader, version }, next] in accesses.reads.array_windows() {
        if *reader == next.reader && version.key == next.version.key && *version != next.version {
            let explanation = format!(
                "op {reader} read {} in key {}, and then {}",
                accesses.describe(*version),
                version.key,
                accesses.describe(next.version)
            );
            return Err(Anomaly::new("internal", explanation).with_operations([*reader]));
        }
    }
    Ok(())
}

/// Returns the write that has replaced each version. Two are a lost update.
fn successors(accesses: &Accesses<'_>) -> Result<BTreeMap<Version, usize>, Anomaly> {
    let mut successors = BTreeMap::new();
    for &Read { reader, version } in &accesses.reads {
        let Some(&id) = accesses.last_writes.get(&(reader, version.key)) else { continue };

        let first = accesses.writes[*successors.entry(version).or_insert(id)].writer;
        if first != reader {
            let explanation = format!(
                "op {first} and op {reader} both read {} in key {}, and then wrote to it",
                accesses.describe(version),
                version.key
            );
            return Err(Anomaly::new(LOST_UPDATE, explanation).with_operations([first, reader]));
        }
    }
    Ok(successors)
}

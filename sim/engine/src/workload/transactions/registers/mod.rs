//! Transactions on registers.
//!
//! A value shows who wrote it ([`accesses`]), but unlike a list not what it has replaced. That is known only if its writer has
//! read the key first. The other writes are *blind*, and [`order`] infers only a part of their order: to find all of it is
//! NP-complete (Papadimitriou, "The Serializability of Concurrent Database Updates", 1979).

mod accesses;
mod order;

use self::{accesses::Accesses, order::VersionOrder};
use super::{
    dependencies::{CYCLE_HEADLINE, add_real_time, anomaly_of_cycle, classify},
    graph::{Edge, Graph, Kind},
    isolation::Isolation,
    request::{RegisterAccess, RegisterTransaction},
};
use crate::{
    util::random::Random,
    workload::{
        anomaly::Anomaly,
        interface::{OperationOf, Workload},
        validation::check_times,
    },
};

/// A workload of transactions that read and write registers. An aborted transaction must have the outcome `Failed`.
///
/// Its anomalies have the names of those of [`Transactions`](super::Transactions), but for `"unknown value"`. It may miss one
/// that depends on the order of [blind writes](Self::unordered_keys), so it generates none.
#[derive(Clone, Debug)]
pub struct RegisterTransactions {
    isolation: Isolation,
    keys: u32,
}

impl RegisterTransactions {
    /// Creates a workload on three keys, for a store that promises this level.
    pub fn new(isolation: Isolation) -> Self {
        Self { isolation, keys: 3 }
    }

    /// Sets the number of keys, which are `0..keys`.
    ///
    /// # Panics
    ///
    /// Panics if `keys` is zero.
    #[must_use]
    pub fn keys(mut self, keys: u32) -> Self {
        assert!(keys > 0, "transactions need at least one key");
        self.keys = keys;
        self
    }

    /// Returns the number of keys on which the check of a history may miss an anomaly: those that several transactions have
    /// written without reading them first, or without a reply. With none, a pass is exact.
    pub fn unordered_keys(&self, history: &[OperationOf<Self>]) -> usize {
        let count =
            || Some(VersionOrder::infer(&Accesses::trace(history).ok()?).ok()?.unordered_keys());
        (self.isolation > Isolation::ReadCommitted).then(count).flatten().unwrap_or(0)
    }
}

impl Workload for RegisterTransactions {
    type Request = RegisterTransaction;
    type Response = Vec<Option<u64>>;

    fn next_request(&self, random: &mut Random, unique: u64) -> RegisterTransaction {
        let mut accesses = Vec::new();
        for position in 0..random.random_range(1..=3_u64) {
            let key = random.random_range(0..self.keys);
            accesses.push(RegisterAccess::Read(key));
            accesses.extend(
                random
                    .random_bool(0.5)
                    .then_some(RegisterAccess::Write(key, unique * 10 + position)),
            );
        }
        accesses.into()
    }

    fn final_requests(&self) -> Vec<RegisterTransaction> {
        vec![Vec::from_iter((0..self.keys).map(RegisterAccess::Read)).into()]
    }

    fn check_history(&self, history: &[OperationOf<Self>]) -> Result<(), Anomaly> {
        check_times(history)?;
        let accesses = Accesses::trace(history)?;
        let mut graph = Graph::new(history.len());
        let forbid = |cycle: Option<Vec<Edge>>, needs_real_time| {
            cycle.map_or(Ok(()), |cycle| Err(explain(&accesses, &cycle, needs_real_time)))
        };

        // Read committed allows any order of the writes that agrees with the reads.
        accesses.add_read_dependencies(&mut graph);
        forbid(graph.cycle(&[Kind::Read]), false)?;
        if self.isolation == Isolation::ReadCommitted {
            return Ok(());
        }

        let all = [Kind::Write, Kind::Read, Kind::Anti];
        let mut order = VersionOrder::infer(&accesses)?;
        order.add_dependencies(&mut graph);
        forbid(graph.nonadjacent_cycle(&all), false)?;
        if self.isolation >= Isolation::Serializable {
            forbid(graph.cycle(&all), false)?;
        }

        // Real time orders blind writes, which presupposes that no read has seen a later transaction.
        if self.isolation >= Isolation::StrictSerializable {
            add_real_time(history, &mut graph);
            forbid(graph.real_time_cycle(), true)?;
            order.add_real_time(&mut graph);
            forbid(graph.real_time_cycle(), true)?;
        }
        Ok(())
    }
}

fn explain(accesses: &Accesses<'_>, cycle: &[Edge], needs_real_time: bool) -> Anomaly {
    let describe = |&Edge { from, to, kind, element }: &Edge| {
        let Some(write) = element.map(|id| &accesses.writes[id]) else {
            return format!("op {from} completed before op {to} began");
        };

        let written = format!("{} to key {}", write.value, write.key);
        match kind {
            Kind::Read => format!("op {from} wrote {written}, and op {to} read it"),
            Kind::Anti => format!("op {to} wrote {written}, and op {from} read an earlier value"),
            _ => format!(
                "op {to} wrote {written}, which the reads place after the write of op {from}"
            ),
        }
    };

    let lines =
        Vec::from_iter([CYCLE_HEADLINE.to_owned()].into_iter().chain(cycle.iter().map(describe)));
    anomaly_of_cycle(classify(cycle, needs_real_time), &lines, cycle)
}

//! Transactions on lists, checked as in Elle (Kingsbury and Alvaro, "Elle: Inferring Isolation Anomalies from
//! Experimental Observations", 2020).
//!
//! Elements are unique, so a list shows who wrote each version of its key, and in which order ([`versions`]). That
//! gives the dependencies between transactions ([`dependencies`]). An isolation level forbids certain cycles among them
//! (Adya, "Weak Consistency", 1999), which [`graph`] finds. [`reads`] has the anomalies that need no cycle.
//!
//! One rule differs from Elle's. Two appends that extend the same version are a lost update, which read committed
//! allows, and not an incompatible order, which no level allows.

mod dependencies;
mod graph;
mod isolation;
mod reads;
mod registers;
mod request;
mod versions;

use self::{
    graph::{Graph, Kind},
    versions::Versions,
};
pub use self::{
    isolation::Isolation,
    registers::RegisterTransactions,
    request::{Access, RegisterAccess, RegisterTransaction, Transaction},
};
use super::{
    anomaly::Anomaly,
    interface::{OperationOf, Workload},
    validation::check_times,
};
use crate::util::random::Random;

const DEFAULT_KEYS: u32 = 3;
const MAX_ACCESSES: u64 = 4;

/// A workload of transactions that append to and read lists.
///
/// The check reports the most basic anomaly that the level forbids. An aborted transaction must have the outcome
/// `Failed`.
#[derive(Clone, Debug)]
pub struct Transactions {
    isolation: Isolation,
    keys: u32,
    has_fixed_keys: bool,
}

impl Transactions {
    /// Creates a workload on three keys, for a store that promises this level.
    pub fn new(isolation: Isolation) -> Self {
        Self { isolation, keys: DEFAULT_KEYS, has_fixed_keys: false }
    }

    /// Sets the number of keys, which are `0..keys`. Fewer keys cause more conflicts. Without this, runs of programs also move on to
    /// higher keys.
    ///
    /// # Panics
    ///
    /// Panics if `keys` is zero.
    #[must_use]
    pub fn keys(mut self, keys: u32) -> Self {
        assert!(keys > 0, "transactions need at least one key");
        self.keys = keys;
        self.has_fixed_keys = true;
        self
    }
}

impl Workload for Transactions {
    type Request = Transaction;
    type Response = Vec<Vec<u64>>;

    fn next_request(&self, random: &mut Random, unique: u64) -> Transaction {
        let mut accesses = Vec::new();
        for position in 0..random.random_range(1..=MAX_ACCESSES) {
            let key = random.random_range(0..self.keys);
            // In decimal, an element shows its request and its position.
            let append = Access::Append(key, unique * 10 + position);
            accesses.push(if random.random_bool(0.5) { append } else { Access::Read(key) });
        }
        Transaction(accesses)
    }

    fn final_requests(&self) -> Vec<Transaction> {
        vec![Transaction((0..self.keys).map(Access::Read).collect())]
    }

    fn rotate_keys_of(&self, request: &mut Transaction, generation: u32) {
        for Access::Append(key, _) | Access::Read(key) in &mut request.0 {
            *key += if self.has_fixed_keys { 0 } else { generation };
        }
    }

    fn read_back_of(request: &Transaction) -> Option<Transaction> {
        let key = request.0.iter().find_map(|access| match access {
            Access::Append(key @ DEFAULT_KEYS.., _) => Some(*key),
            _ => None,
        })?;
        Some(Transaction(vec![Access::Read(key)]))
    }

    fn check_history(&self, history: &[OperationOf<Self>]) -> Result<(), Anomaly> {
        check_times(history)?;
        let versions = Versions::infer(history)?;
        let mut graph = Graph::new(history.len());

        // Each level adds its checks and its edges to those of the weaker ones, so the most basic anomaly comes first.
        check_read_committed(&versions, &mut graph)?;
        if self.isolation >= Isolation::SnapshotIsolation {
            check_snapshot_isolation(&versions, &mut graph)?;
        }
        if self.isolation >= Isolation::Serializable {
            // A serial order exists only if the dependencies have no cycle at all.
            forbid(&versions, graph.cycle(&[Kind::Write, Kind::Read, Kind::Anti]))?;
        }
        if self.isolation >= Isolation::StrictSerializable {
            check_real_time(&versions, &mut graph)?;
        }
        Ok(())
    }
}

/// Reports a cycle as an anomaly, if there is one.
fn forbid(versions: &Versions<'_>, cycle: Option<Vec<graph::Edge>>) -> Result<(), Anomaly> {
    cycle.map_or(Ok(()), |cycle| Err(dependencies::explain(versions, cycle)))
}

fn check_read_committed(versions: &Versions<'_>, graph: &mut Graph) -> Result<(), Anomaly> {
    // G0: the order of the appends alone has a cycle.
    dependencies::add_observed(versions, graph);
    forbid(versions, graph.cycle(&[Kind::Write]))?;

    // G1a and G1b: a read of what no transaction has committed. Either explains an inconsistent list, so that is
    // reported after them.
    reads::check_aborted(versions)?;
    reads::check_append_order(versions)?;
    reads::check_intermediate(versions)?;
    versions.inconsistency.clone().map_or(Ok(()), Err)?;

    // G1c: information flows in a circle.
    forbid(versions, graph.cycle(&[Kind::Write, Kind::Read]))
}

/// Snapshot isolation allows a cycle only if it has two anti-dependencies in a row (Cerone and Gotsman, "Analysing
/// Snapshot Isolation", 2016).
fn check_snapshot_isolation(versions: &Versions<'_>, graph: &mut Graph) -> Result<(), Anomaly> {
    // Without lost updates each key has one chain of versions, which the inferred edges presuppose.
    reads::check_lost_updates(versions)?;

    dependencies::add_inferred(versions, graph);
    forbid(versions, graph.cycle(&[Kind::Write, Kind::Read]))?;
    forbid(versions, graph.nonadjacent_cycle(&[Kind::Write, Kind::Read, Kind::Anti]))
}

/// Checks that some serial order also agrees with real time.
fn check_real_time(versions: &Versions<'_>, graph: &mut Graph) -> Result<(), Anomaly> {
    dependencies::add_real_time(versions.history, graph);
    forbid(versions, graph.real_time_cycle())
}

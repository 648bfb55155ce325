//! The choice of a workload by its name, in a file or on the command line.

use clap::{Args, ValueEnum};
use harness::workload::{Bank, Isolation, Log, Set};
use serde::Deserialize;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum WorkloadName {
    #[value(alias = "cas-register")]
    Register,
    #[value(alias = "lin-kv")]
    KeyValue,
    Counter,
    #[value(alias = "mutex")]
    Lock,
    #[value(aliases = ["broadcast", "g-set"])]
    Set,
    Log,
    #[value(aliases = ["list-append", "txn-list-append"])]
    Transactions,
    #[value(aliases = ["rw-register", "txn-rw-register"])]
    RegisterTransactions,
    Bank,
    UniqueIds,
}

impl WorkloadName {
    pub fn has_transactions(self) -> bool {
        matches!(self, Self::Transactions | Self::RegisterTransactions)
    }
}

#[derive(Clone, Copy, Debug, Deserialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum IsolationName {
    ReadCommitted,
    SnapshotIsolation,
    Serializable,
    StrictSerializable,
}

/// A workload, with the options of its checker.
#[derive(Clone, Copy, Debug, Args)]
pub struct Choice {
    /// The workload, which determines the checker.
    #[arg(long = "workload", short = 'w', value_name = "NAME")]
    pub name: WorkloadName,
    /// The level that transactions promise [default: strict-serializable].
    #[arg(long, value_name = "LEVEL")]
    pub isolation: Option<IsolationName>,
    /// Whether reads before the final ones may be stale [default: true for a set, false for a counter].
    #[arg(long, value_name = "BOOL")]
    pub stale_reads: Option<bool>,
    /// Whether a log may have a value twice [default: false].
    #[arg(long, value_name = "BOOL")]
    pub duplicates: Option<bool>,
    /// The sum of a bank's balances [default: that of its first read].
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    pub total: Option<i64>,
    /// Whether a bank's balances may be negative [default: false].
    #[arg(long, value_name = "BOOL")]
    pub negative_balances: Option<bool>,
}

impl Choice {
    /// Checks that each option belongs to the workload, so that none is silently ignored.
    pub fn validate(&self) -> Result<(), &'static str> {
        if self.isolation.is_some() && !self.name.has_transactions() {
            return Err("only the workloads of transactions have an isolation level");
        }
        if (self.total.is_some() || self.negative_balances.is_some())
            && self.name != WorkloadName::Bank
        {
            return Err("only the workload `bank` has a total and balances");
        }
        if self.stale_reads.is_some() && self.name != WorkloadName::Set {
            return Err("only the workload `set` has an option for stale reads");
        }
        if self.duplicates.is_some() && self.name != WorkloadName::Log {
            return Err("only the workload `log` has an option for duplicates");
        }
        Ok(())
    }

    pub fn set(&self) -> Set {
        Set::default().stale_reads(self.stale_reads.unwrap_or(true))
    }

    pub fn log(&self) -> Log {
        Log::default().duplicates(self.duplicates.unwrap_or(false))
    }

    pub fn bank(&self) -> Bank {
        let bank = Bank::default().negative_balances(self.negative_balances.unwrap_or(false));
        self.total.into_iter().fold(bank, Bank::total)
    }

    pub fn isolation(&self) -> Isolation {
        match self.isolation {
            Some(IsolationName::ReadCommitted) => Isolation::ReadCommitted,
            Some(IsolationName::SnapshotIsolation) => Isolation::SnapshotIsolation,
            Some(IsolationName::Serializable) => Isolation::Serializable,
            Some(IsolationName::StrictSerializable) | None => Isolation::StrictSerializable,
        }
    }
}

//! The choice of a workload by its name, in a file or on the command line.

use clap::{Args, ValueEnum};
use harness::workload::{Isolation, Log, Set, Transactions};
use serde::Deserialize;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum WorkloadName {
    Register,
    KeyValue,
    Counter,
    Lock,
    Set,
    Log,
    Transactions,
}

#[derive(Clone, Copy, Debug, Deserialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum IsolationName {
    ReadCommitted,
    SnapshotIsolation,
    Serializable,
    StrictSerializable,
}

/// A workload, with the options of its checker.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct Choice {
    /// The workload, which determines the checker.
    #[arg(long = "workload", short = 'w', value_name = "NAME")]
    pub(crate) name: WorkloadName,
    /// The level that transactions promise [default: strict-serializable].
    #[arg(long, value_name = "LEVEL")]
    pub(crate) isolation: Option<IsolationName>,
    /// Whether reads of a set before the final ones may be stale [default: true].
    #[arg(long, value_name = "BOOL")]
    pub(crate) stale_reads: Option<bool>,
    /// Whether a log may have a value twice [default: false].
    #[arg(long, value_name = "BOOL")]
    pub(crate) duplicates: Option<bool>,
}

impl Choice {
    /// Checks that each option belongs to the workload, so that none is silently ignored.
    pub(crate) fn validate(&self) -> Result<(), &'static str> {
        if self.isolation.is_some() && self.name != WorkloadName::Transactions {
            return Err("only the workload `transactions` has an isolation level");
        }
        if self.stale_reads.is_some() && self.name != WorkloadName::Set {
            return Err("only the workload `set` has an option for stale reads");
        }
        if self.duplicates.is_some() && self.name != WorkloadName::Log {
            return Err("only the workload `log` has an option for duplicates");
        }
        Ok(())
    }

    pub(crate) fn set(&self) -> Set {
        Set::default().stale_reads(self.stale_reads.unwrap_or(true))
    }

    pub(crate) fn log(&self) -> Log {
        Log::default().duplicates(self.duplicates.unwrap_or(false))
    }

    pub(crate) fn transactions(&self) -> Transactions {
        Transactions::new(match self.isolation {
            Some(IsolationName::ReadCommitted) => Isolation::ReadCommitted,
            Some(IsolationName::SnapshotIsolation) => Isolation::SnapshotIsolation,
            Some(IsolationName::Serializable) => Isolation::Serializable,
            Some(IsolationName::StrictSerializable) | None => Isolation::StrictSerializable,
        })
    }
}

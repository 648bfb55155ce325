//! The flags of `check` that concern its verdict.

use clap::Args;

use crate::operations::choice::{Choice, WorkloadName};

#[derive(Args)]
pub struct Options {
    #[command(flatten)]
    pub(crate) choice: Choice,
    /// The initial value of a register, of each key or of a counter, as the history would write it.
    #[arg(long, value_name = "VALUE", allow_negative_numbers = true)]
    pub(crate) initial: Option<String>,
    /// The steps of the search for a linearization of each key, in millions. Each million may use 20 MB [default: 20].
    #[arg(long, value_name = "MILLIONS", value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub(crate) budget: Option<u32>,
}

impl Options {
    /// Returns the defaults of a workload, with the least budget.
    pub fn frugal(name: WorkloadName) -> Self {
        let choice = Choice {
            name,
            isolation: None,
            stale_reads: None,
            duplicates: None,
            total: None,
            negative_balances: None,
        };
        Self { choice, initial: None, budget: Some(1) }
    }

    /// Checks that each option belongs to the workload, so that none is silently ignored.
    pub fn validate(&self) -> Result<(), &'static str> {
        use WorkloadName::{Counter, KeyValue, Lock, Register};

        let Choice { name, stale_reads, .. } = self.choice;
        if self.initial.is_some() && !matches!(name, Register | KeyValue | Counter) {
            return Err(
                "only the workloads `register`, `key-value` and `counter` have an initial value",
            );
        }
        if self.budget.is_some() && !matches!(name, Register | KeyValue | Counter | Lock) {
            return Err("only the workloads that are checked for linearizability have a budget");
        }

        // Unlike a simulated counter, a recorded one may be eventually consistent.
        Choice { stale_reads: stale_reads.filter(|_| name != Counter), ..self.choice }.validate()
    }
}

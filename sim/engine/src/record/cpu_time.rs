//! The real CPU time that runs of programs take. It is only reported, and never reaches a run.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

/// A part of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Phase {
    /// Up to the end of the warm-up.
    #[default]
    Boot,
    /// The requests and the faults.
    Load,
    /// The final reads and checks, after the faults have healed.
    Checks,
}

impl Phase {
    pub const NAMES: [&str; 3] = ["boot", "load", "checks"];

    pub fn name(self) -> &'static str {
        Self::NAMES[self as usize]
    }
}

/// The sums over some runs.
#[derive(Clone, Default)]
pub struct CpuUsage {
    pub runs: u32,
    /// The time of the engine and the supervisor.
    pub simulator: Duration,
    /// The time of each role's processes, by phase.
    pub roles: BTreeMap<String, [Duration; Phase::NAMES.len()]>,
    /// The ways in which the user could save time.
    pub advice: BTreeSet<String>,
}

impl CpuUsage {
    pub fn total(&self) -> Duration {
        self.simulator + self.roles.values().flatten().sum::<Duration>()
    }
}

/// The usage of a test, to which all its runs add.
#[derive(Clone, Default)]
pub struct CpuLedger(Arc<Mutex<CpuUsage>>);

impl CpuLedger {
    pub fn usage(&self) -> MutexGuard<'_, CpuUsage> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn add_run(&self, simulator: Duration) {
        let mut usage = self.usage();
        usage.runs += 1;
        usage.simulator += simulator;
    }

    pub fn account(&self, role: &str, phase: Phase) -> CpuAccount {
        CpuAccount { ledger: self.clone(), role: role.into(), phase }
    }
}

/// The CPU time of one role in one phase.
#[derive(Clone)]
pub struct CpuAccount {
    ledger: CpuLedger,
    role: String,
    phase: Phase,
}

impl CpuAccount {
    /// Adds time that the role's processes have used.
    pub fn charge(&self, time: Duration) {
        self.ledger.usage().roles.entry(self.role.clone()).or_default()[self.phase as usize] +=
            time;
    }

    /// Returns the account of the same role for its boot, which may outlast the run's.
    #[must_use]
    pub fn of_boot(&self) -> Self {
        Self { phase: Phase::Boot, ..self.clone() }
    }

    /// Names a waste of time and its remedy, which `doctor` prints.
    pub fn advise(&self, advice: String) {
        self.ledger.usage().advice.insert(advice);
    }
}

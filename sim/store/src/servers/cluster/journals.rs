//! The durable contents of the nodes' journals.

use std::sync::MutexGuard;

use sim_engine::Violation;

use super::Cluster;
use crate::servers::{checks::durability::Ledger, coverage::Exemption};

impl Cluster {
    /// Returns the ledger, with all fsyncs so far.
    pub fn ledger(&self) -> MutexGuard<'_, Ledger> {
        let mut ledger = self.ledger.lock().expect("the lock is not poisoned");
        ledger.update();
        ledger
    }

    /// Checks that every journal would survive a power failure now.
    pub fn audit_journals(&self) {
        for node in self.nodes() {
            self.audit_journal(node);
        }
    }

    pub(super) fn audit_journal(&self, node: u32) {
        let data = self.with(|processes| processes.get(&node)?.settings.data.clone());
        let Some(data) = data else { return };
        let Some(journal) = self.setup.journal else { return };

        // A journal that a fault has corrupted is expected to lose entries.
        if self.outages(node, |outages| outages.is_corrupted) {
            self.recorder.exempt(Exemption::CorruptedJournal);
            return;
        }

        let recovery = self.ledger().check_recovery(&data, journal.settings(), &self.recorder);
        if let Err(loss) = recovery {
            let message = format!("if n{node} lost power now, {loss}");
            self.recorder.violated(Violation::new("P10", message));
        }
    }
}

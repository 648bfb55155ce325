//! The entries of the fault log. Only a run whose checks read it has one.

use crate::{
    input::{fault::FaultKind, fault_table::FaultName},
    record::fault_log::Ending,
    world::{cluster::World, invariant::HasInvariants},
};

impl<S: HasInvariants> World<S> {
    /// Logs the start of the run's fault with this index.
    pub(crate) fn log_fault(&mut self, index: usize, kind: &FaultKind) {
        let Some(log) = &mut self.fault_log else { return };

        // A crash is logged when it strikes, for each node. The others only wait for an effect, or steer the load.
        let is_indirect = matches!(
            kind.fault_name(),
            FaultName::Crash
                | FaultName::CrashAll
                | FaultName::CrashPoint
                | FaultName::FileCrashPoint
                | FaultName::ProcessCrash
                | FaultName::AtSite
                | FaultName::HotSpot
        );
        if !is_indirect {
            let ending =
                if kind.is_instantaneous() { Ending::Immediate } else { Ending::Fault(index) };
            let nodes = match kind {
                FaultKind::OneWay(senders, _) => senders.clone(),
                _ => kind.nodes(),
            };
            log.begin(kind.name(), nodes, self.at, ending);
        }
    }

    pub(super) fn log_downtime(&mut self, name: &'static str, node: u32) {
        // A spare that has never started has nothing to lose.
        if let Some(log) = &mut self.fault_log
            && self.hosts.get(node).is_some_and(|host| host.starts > 0)
        {
            log.begin_downtime(name, node, self.at);
        }
    }

    /// Logs the stall of a thread at a site, which ends with the load at the latest.
    pub(super) fn log_stall(&mut self, node: u32, length_us: u64) {
        let end_us = self.sites.watched_until_us.unwrap_or(self.at).min(self.at + length_us);
        if let Some(log) = &mut self.fault_log {
            log.add_span(FaultName::ThreadStall.name(), node, self.at..end_us);
        }
    }

    pub(crate) fn log_wipe(&mut self, node: u32) {
        if let Some(log) = &mut self.fault_log {
            log.begin("wipe", vec![node], self.at, Ending::Immediate);
        }
    }

    /// Logs the partition of the nodes that stay cut off after healing.
    pub(crate) fn log_cut_off(&mut self, nodes: &[u32]) {
        if let Some(log) = &mut self.fault_log {
            log.begin(FaultName::Partition.name(), nodes.to_vec(), self.at, Ending::Return);
        }
    }

    pub(crate) fn log_ending(&mut self, ending: Ending) {
        if let Some(log) = &mut self.fault_log {
            log.end(ending, self.at);
        }
    }
}

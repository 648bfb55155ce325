//! The end of the faults that belong to the world rather than to an entry of the plan.

use crate::{
    input::scenario::Setup as _,
    world::{cluster::World, invariant::HasInvariants},
};

impl<S: HasInvariants> World<S> {
    /// Ends all network and disk faults.
    pub(crate) fn heal(&mut self) {
        self.network.heal();
        self.network.bounds_latency = self.setup.bounds_healed_latency();
        self.stale = None;
        self.heal_kernels();

        for volume in self.hosts.nodes().filter_map(|node| self.volume(node)) {
            volume.heal();
        }
        if let Some(faults) = &mut self.disk_faults {
            faults.heal();
        }
        for storage in self.hosts.0.iter_mut().filter_map(|host| host.storage.as_mut()) {
            storage.heal();
        }
    }
}

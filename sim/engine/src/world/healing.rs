//! The end of the faults that belong to the world rather than to an entry of the plan.

use crate::world::{cluster::World, invariant::HasInvariants};

impl<S: HasInvariants> World<S> {
    /// Lets no message take longer than its link's latency once the faults have healed. Otherwise links keep their rate of
    /// reordering.
    pub fn bound_healed_latency(&mut self) {
        self.network.bounds_healed_latency = true;
    }

    /// Ends all network and disk faults.
    pub(crate) fn heal(&mut self) {
        self.network.heal();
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

//! Capacity: estimates of the memory that members need for a ring change, from the data that they hold now.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    core::{
        detector::Health,
        ring::{Change, Ring},
        types::NodeId,
    },
    server::{shared::memory_limit::dataset_bytes, state::Server},
};

/// The size of the data, and the members' memory limits.
pub struct Capacity {
    bytes_per_slot: f64,
    /// The `--max-memory` of each connected member that has one.
    pub limits: BTreeMap<NodeId, u64>,
}

/// A member that a change would take above its limit.
#[derive(Debug, thiserror::Error)]
#[error("{member} would hold about {:.2} MiB, but its --max-memory is {:.2} MiB", mebibytes(*.bytes), mebibytes(*.limit))]
pub struct Overflow {
    pub member: String,
    pub bytes: u64,
    pub limit: u64,
}

fn mebibytes(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}

/// Returns the number of slots of which each member is an old or a new replica.
pub fn slots_per_member(ring: &Ring) -> BTreeMap<NodeId, usize> {
    let mut counts = BTreeMap::from_iter(ring.states().keys().map(|id| (id, 0)));
    for (owners, slots) in ring.set_sizes() {
        owners.all().iter().for_each(|id| *counts.entry(*id).or_default() += slots);
    }
    counts
}

impl Capacity {
    pub fn measure(server: &Server, ring: &Ring) -> Self {
        let (me, slots) = (server.node.id(), slots_per_member(ring));
        let own = (dataset_bytes(&server.node), slots.get(&me).copied().unwrap_or(0));
        let (mut total, mut limits) = (own, BTreeMap::from([(me, server.process.max_memory)]));
        for (id, vitals) in slots.keys().filter_map(|id| Some((id, server.links.vitals(*id)?))) {
            total = (total.0 + vitals.dataset_bytes, total.1 + slots[id]);
            limits.insert(*id, vitals.max_memory);
        }
        limits.retain(|_, limit| *limit > 0);
        let density = |(bytes, slots): (u64, usize)| bytes as f64 / slots.max(1) as f64;
        // The peers' reports are up to a second old.
        Self { bytes_per_slot: density(own).max(density(total)), limits }
    }

    /// Estimates the size of this many slots.
    pub fn bytes(&self, slots: usize) -> u64 {
        (self.bytes_per_slot * slots as f64) as u64
    }

    /// Checks that the members that gain slots in a joint ring can hold them, together with those that they have yet to drop.
    ///
    /// # Errors
    ///
    /// The first member that cannot.
    pub fn check(&self, joint: &Ring) -> Result<(), Overflow> {
        let gainers = BTreeSet::from_iter(
            joint
                .owner_sets()
                .flat_map(|owners| owners.members(owners.new_set().without(owners.old()))),
        );
        for (id, slots) in slots_per_member(joint) {
            let bytes = self.bytes(slots);
            if let Some(&limit) =
                self.limits.get(&id).filter(|it| gainers.contains(&id) && bytes > **it)
            {
                return Err(Overflow { member: id.to_string(), bytes, limit });
            }
        }
        Ok(())
    }
}

/// Checks that the other members can take over from those that `changes` remove. It passes a ring without zones and weights,
/// whose members all grow alike, and one that is joint already.
///
/// # Errors
///
/// The first member that cannot.
pub fn check_removal(
    server: &Server,
    ring: &Ring,
    changes: impl IntoIterator<Item = Change>,
) -> Result<(), Overflow> {
    let changes = BTreeSet::from_iter(changes);
    if !ring.has_placements() || ring.is_joint() || changes.is_empty() {
        return Ok(());
    }
    let Some(joint) = ring.after(&changes, false) else { return Ok(()) };
    let capacity = Capacity::measure(server, ring);
    capacity.check(&joint)?;
    // The change would wait for members that are down, and so end by evicting them too.
    let (reporters, down) = (joint.reporters(), down_members(server));
    let blocking = reporters.intersection(&down).map(|id| Change::Evict(*id));
    joint.after(&blocking.collect(), false).map_or(Ok(()), |joint| capacity.check(&joint))
}

/// Returns the members that the failure detector reports as down.
pub fn down_members(server: &Server) -> BTreeSet<NodeId> {
    let health = server.node.health().into_iter();
    health.filter(|(_, health)| *health == Health::Down).map(|(id, _)| id).collect()
}

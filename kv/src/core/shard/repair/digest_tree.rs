//! The anti-entropy hash tree, which finds the slots that differ between two replicas.
//!
//! The tree has three levels: slots, groups of slots, and a root. Equal replicas exchange only the root. If it differs,
//! they compare the group digests, and then the slot digests of the groups that differ. Every digest covers only the
//! slots that both nodes replicate and both shards handle. The peer sends its root first, because only it knows its
//! shard count.
//!
//! Source: DeCandia et al., "Dynamo" (2007), section 4.7, with three levels in place of a binary tree.

use std::collections::{BTreeMap, BTreeSet};

use crate::core::{
    env::{Counter, Env},
    message::{ShardBody, SlotsAnswer, SlotsRequest},
    shard::state::{
        Shard,
        anti_entropy::{Cursor, Pass, gcd, may_share},
    },
    store::{GROUP_SLOTS, GROUPS},
    types::{NodeId, Slot},
};

/// A shard's index, and the shard count of its node.
type ShardIndex = (u16, u16);

/// Returns whether a slot maps to a shard.
fn belongs_to_shard(slot: Slot, (shard, shards): ShardIndex) -> bool {
    shards > 0 && slot.0 % shards == shard
}

impl Shard {
    fn part(&self) -> ShardIndex {
        (self.config.shard, self.config.shards)
    }

    /// Returns whether the cluster is so small that this node and a peer both replicate every slot. On a joint ring,
    /// only the old replica sets count.
    fn shares_all(&self, peer: NodeId) -> bool {
        let members = self.ring.members();
        let is_old = |node| members.get(node).is_some_and(|member| member.state.is_old());
        self.ring.old_members() <= self.ring.replication()
            && [self.config.node, peer].iter().all(is_old)
    }

    /// Returns the group digests over the slots shared with a peer's shard.
    pub(crate) fn groups_shared(&self, peer: NodeId, theirs: ShardIndex) -> [u64; GROUPS] {
        let (shard, shards) = self.part();
        let (their_shard, their_shards) = theirs;

        // The store maintains the digests of all its slots. They serve if the peer's shard has each of those too.
        let covers_our_shard =
            their_shards > 0 && shards % their_shards == 0 && shard % their_shards == their_shard;
        if covers_our_shard && self.shares_all(peer) {
            *self.store.groups()
        } else {
            self.store.groups_of(|slot| belongs_to_shard(slot, theirs) && self.shares(slot, peer))
        }
    }

    /// Returns the slots of a group that are shared with a peer's shard, including empty ones.
    fn slots_shared(
        &self,
        group: u8,
        peer: NodeId,
        theirs: ShardIndex,
    ) -> impl Iterator<Item = Slot> {
        let first = u16::from(group).saturating_mul(GROUP_SLOTS);
        let upto = first.saturating_add(GROUP_SLOTS).min(self.ring.size());
        let is_shared = move |slot: &Slot| {
            self.handles_slot(*slot) && belongs_to_shard(*slot, theirs) && self.shares(*slot, peer)
        };
        (first..upto).map(Slot).filter(is_shared)
    }

    /// Requests a peer's root digest over the shared slots.
    pub(crate) fn request_root_digest(&self, peer: NodeId, pass: u64, env: &mut impl Env) {
        self.send_slots_request(
            peer,
            SlotsRequest::Compare { shards: self.config.shards, pass },
            env,
        );
    }

    /// Returns whether this shard is catching up. Most differences are then about to disappear, so it ignores digest
    /// requests and lets the peer retry.
    fn is_catching_up(&self, env: &impl Env) -> bool {
        self.anti_entropy.is_fetching() || self.has_paused(env.uptime())
    }

    /// Sends a peer's shard the root digest over the shared slots.
    pub(crate) fn send_root_digest(
        &self,
        from: NodeId,
        theirs: ShardIndex,
        pass: u64,
        env: &mut impl Env,
    ) {
        if self.is_catching_up(env) {
            return;
        }

        let digest = root_digest(&self.groups_shared(from, theirs));
        let (part, parts) = self.part();
        let answer = SlotsAnswer::Digest { pass, part, parts, digest };
        let (shard, _) = theirs;
        self.send(from, ShardBody::SlotsAnswer { shard, answer }, env);
    }

    /// Handles the root digest of a peer's shard, and sends our group digests if it differs.
    pub(crate) fn on_root_digest(
        &mut self,
        from: NodeId,
        pass: u64,
        theirs: ShardIndex,
        digest: u64,
        env: &mut impl Env,
    ) {
        if !self.awaits_digests(from, pass, theirs) {
            return;
        }

        // Equal roots end the comparison with this shard of the peer, which is the common case.
        let groups = self.groups_shared(from, theirs);
        if root_digest(&groups) == digest {
            return self.add_differing_slots(from, theirs, BTreeMap::new(), env);
        }

        let (part, parts) = theirs;
        let shards = self.config.shards;
        let request = SlotsRequest::Groups { shards, pass, part, parts, groups: groups.to_vec() };
        self.send_slots_request(from, request, env);
    }

    /// Answers a peer's group digests with our slot digests and record counts for the groups that differ.
    pub(crate) fn compare_groups(
        &self,
        from: NodeId,
        theirs: ShardIndex,
        pass: u64,
        groups: &[u64],
        env: &mut impl Env,
    ) {
        if self.is_catching_up(env) {
            return;
        }

        let ours = (0u8..).zip(self.groups_shared(from, theirs));
        let differing = ours.filter(|(index, ours)| groups.get(usize::from(*index)) != Some(ours));
        let groups: Vec<u8> = differing.map(|(index, _)| index).collect();

        // Empty slots are left out, and the peer takes an absent one for empty. The counts let it estimate how far
        // behind it is.
        let slots = groups.iter().flat_map(|group| self.slots_shared(*group, from, theirs));
        let count = |slot: Slot| u32::try_from(self.store.count(slot)).unwrap_or(u32::MAX);
        let slots = slots.map(|slot| (slot, self.store.digest(slot), count(slot)));
        let slots = slots.filter(|(_, _, count)| *count > 0).collect();

        let (part, parts) = self.part();
        let answer = SlotsAnswer::Differ { pass, part, parts, groups, slots };
        let (shard, _) = theirs;
        self.send(from, ShardBody::SlotsAnswer { shard, answer }, env);
    }

    /// Handles a peer shard's slot digests for the groups that differ.
    pub(crate) fn on_slot_digests(
        &mut self,
        from: NodeId,
        pass: u64,
        theirs: ShardIndex,
        groups: Vec<u8>,
        slots: Vec<(Slot, u64, u32)>,
        env: &mut impl Env,
    ) {
        if !self.awaits_digests(from, pass, theirs) {
            return;
        }

        // Visit every shared slot of the groups, not just the listed ones: a slot that is empty at the peer differs
        // too, if it has records here.
        let peer_slots: BTreeMap<Slot, (u64, u32)> =
            slots.into_iter().map(|(slot, digest, count)| (slot, (digest, count))).collect();
        let mut differing = BTreeMap::new();
        for group in groups.into_iter().collect::<BTreeSet<u8>>() {
            for slot in self.slots_shared(group, from, theirs) {
                let (digest, count) = peer_slots.get(&slot).copied().unwrap_or_default();
                if digest != self.store.digest(slot) {
                    let surplus = (count as usize).saturating_sub(self.store.count(slot)) as u64;
                    differing.insert(slot, Cursor { after: None, surplus });
                }
            }
        }

        if !differing.is_empty() {
            env.note(Counter::SlotDiffered);
        }
        self.add_differing_slots(from, theirs, differing, env);
    }

    /// Returns whether a pass is waiting to learn which slots of a peer's shard differ.
    fn awaits_digests(&self, from: NodeId, number: u64, theirs: ShardIndex) -> bool {
        let (shard, shards) = theirs;
        let is_relevant = shard < shards && may_share(self.part(), theirs);

        let pass = self.anti_entropy.passes.get(&from).filter(|pass| pass.number == number);
        let has_reported =
            |pass: &Pass| pass.peer_shards == shards && pass.reported_shards.contains(&shard);
        is_relevant && pass.is_some_and(|pass| !has_reported(pass))
    }

    /// Adds the differing slots of a peer's shard to the pass, and continues it.
    fn add_differing_slots(
        &mut self,
        from: NodeId,
        (their_shard, their_shards): ShardIndex,
        slots: BTreeMap<Slot, Cursor>,
        env: &mut impl Env,
    ) {
        let Some(pass) = self.anti_entropy.passes.get_mut(&from) else { return };

        // If the peer has restarted with another number of shards, the earlier reports cover other slots.
        if pass.peer_shards != their_shards {
            pass.peer_shards = their_shards;
            pass.reported_shards.clear();
        }

        // Only the peer's shards that can share a slot with this one report.
        let relevant_shards = their_shards / gcd(self.config.shards, their_shards);
        pass.reported_shards.insert(their_shard);
        pass.silent_ticks = 0;
        pass.has_all_diffs = pass.reported_shards.len() == usize::from(relevant_shards);
        pass.slots.extend(slots);
        self.advance_pass(from, env);
    }
}

/// Returns the root digest: the XOR of the group digests.
fn root_digest(groups: &[u64; GROUPS]) -> u64 {
    groups.iter().fold(0, |all, group| all ^ group)
}

//! Anti-entropy's first part: which slots differ.
//!
//! A slot's digest is made of its records, a group's of its slots, and one digest of all groups: equal replicas
//! compare no more than that one. Where it differs, they compare those of the groups, and then those of the slots of
//! the groups that differ. All of them are about the slots that both nodes own and that both shards have. The peer
//! tells its digest first, for only it knows how many shards it has.
//!
//! Source: DeCandia et al., "Dynamo" (2007), section 4.7, with three levels in place of a binary tree.

use std::collections::{BTreeMap, BTreeSet};

use crate::core::{
    env::{Env, Note},
    message::{ShardBody, SlotsAnswer, SlotsRequest},
    shard::state::{
        Shard,
        anti_entropy::{Cursor, Pass, gcd, may_share},
    },
    store::{GROUP_SLOTS, GROUPS},
    types::{NodeId, Slot},
};

/// A shard of a peer: its number, and how many there are.
type Part = (u16, u16);

/// Whether a shard has a slot.
fn is_in(slot: Slot, (part, parts): Part) -> bool {
    parts > 0 && slot.0 % parts == part
}

impl Shard {
    fn part(&self) -> Part {
        (self.config.shard, self.config.shards)
    }

    /// Whether this node and a peer both own every slot, on a joint ring as old owners: there are so few members.
    fn shares_all(&self, peer: NodeId) -> bool {
        let members = self.ring.members();
        let is_old = |node| members.get(node).is_some_and(|member| member.state.is_old());
        self.ring.old_members() <= self.ring.replication()
            && [self.config.node, peer].iter().all(is_old)
    }

    /// The digests of all groups, of the slots that a peer's shard has and owns as well.
    pub(crate) fn groups_shared(&self, peer: NodeId, theirs: Part) -> [u64; GROUPS] {
        let (shard, shards) = self.part();
        let has_ours = theirs.1 > 0 && shards % theirs.1 == 0 && shard % theirs.1 == theirs.0;
        match has_ours && self.shares_all(peer) {
            true => *self.store.groups(),
            false => self.store.groups_of(|slot| is_in(slot, theirs) && self.shares(slot, peer)),
        }
    }

    /// The slots of a group that a peer's shard has and owns as well, with or without records.
    fn slots_shared(&self, group: u8, peer: NodeId, theirs: Part) -> impl Iterator<Item = Slot> {
        let first = u16::from(group).saturating_mul(GROUP_SLOTS);
        let upto = first.saturating_add(GROUP_SLOTS).min(self.ring.size());
        let is_shared =
            move |slot: &Slot| self.has(*slot) && is_in(*slot, theirs) && self.shares(*slot, peer);
        (first..upto).map(Slot).filter(is_shared)
    }

    /// Asks a peer for its digest of all that we share.
    pub(crate) fn ask_digest(&self, peer: NodeId, pass: u64, env: &mut impl Env) {
        self.ask_slots(peer, SlotsRequest::Compare { shards: self.config.shards, pass }, env);
    }

    /// Most of what differs now will not in a moment: nothing is answered, and the peer asks again.
    fn is_catching_up(&self, env: &impl Env) -> bool {
        self.sync.fills() || self.has_paused(env.uptime())
    }

    /// Tells a peer's shard the digest of all that we share.
    pub(crate) fn tell_digest(&self, from: NodeId, theirs: Part, pass: u64, env: &mut impl Env) {
        if self.is_catching_up(env) {
            return;
        }
        let digest = whole(&self.groups_shared(from, theirs));
        let (part, parts) = self.part();
        let answer = SlotsAnswer::Digest { pass, part, parts, digest };
        self.send(from, ShardBody::SlotsAnswer { shard: theirs.0, answer }, env);
    }

    /// One of a peer's shards told its digest of all that we share.
    pub(crate) fn digest_told(
        &mut self,
        from: NodeId,
        pass: u64,
        theirs: Part,
        digest: u64,
        env: &mut impl Env,
    ) {
        if !self.is_awaited(from, pass, theirs) {
            return;
        }
        let groups = self.groups_shared(from, theirs);
        if whole(&groups) == digest {
            return self.listed(from, theirs, BTreeMap::new(), env);
        }
        let ((part, parts), shards) = (theirs, self.config.shards);
        let request = SlotsRequest::Groups { shards, pass, part, parts, groups: groups.to_vec() };
        self.ask_slots(from, request, env);
    }

    /// Answers the digests of a peer's groups with what is here in those that differ.
    pub(crate) fn compare_groups(
        &self,
        from: NodeId,
        theirs: Part,
        pass: u64,
        groups: &[u64],
        env: &mut impl Env,
    ) {
        if self.is_catching_up(env) {
            return;
        }
        let ours = (0u8..).zip(self.groups_shared(from, theirs));
        let differ = ours.filter(|(at, ours)| groups.get(usize::from(*at)) != Some(ours));
        let groups: Vec<u8> = differ.map(|(at, _)| at).collect();
        let slots = groups.iter().flat_map(|group| self.slots_shared(*group, from, theirs));
        let count = |slot: Slot| u32::try_from(self.store.count(slot)).unwrap_or(u32::MAX);
        let slots = slots.map(|slot| (slot, self.store.digest(slot), count(slot)));
        let slots = slots.filter(|(_, _, count)| *count > 0).collect();
        let (part, parts) = self.part();
        let answer = SlotsAnswer::Differ { pass, part, parts, groups, slots };
        self.send(from, ShardBody::SlotsAnswer { shard: theirs.0, answer }, env);
    }

    /// One of a peer's shards told what it has in the groups that differ.
    pub(crate) fn differ(
        &mut self,
        from: NodeId,
        pass: u64,
        theirs: Part,
        (groups, slots): (Vec<u8>, Vec<(Slot, u64, u32)>),
        env: &mut impl Env,
    ) {
        if !self.is_awaited(from, pass, theirs) {
            return;
        }
        let held: BTreeMap<Slot, (u64, u32)> =
            slots.into_iter().map(|(slot, digest, count)| (slot, (digest, count))).collect();
        let mut differ = BTreeMap::new();
        for group in groups.into_iter().collect::<BTreeSet<u8>>() {
            for slot in self.slots_shared(group, from, theirs) {
                let (digest, count) = held.get(&slot).copied().unwrap_or_default();
                if digest != self.store.digest(slot) {
                    let more = (count as usize).saturating_sub(self.store.count(slot)) as u64;
                    differ.insert(slot, Cursor { after: None, more });
                }
            }
        }
        if !differ.is_empty() {
            env.note(Note::SlotDiffered);
        }
        self.listed(from, theirs, differ, env);
    }

    /// Whether a pass waits to hear which slots of a peer's shard differ.
    fn is_awaited(&self, from: NodeId, number: u64, theirs: Part) -> bool {
        let is_part = theirs.0 < theirs.1 && may_share(self.part(), theirs);
        let pass = self.sync.passes.get(&from).filter(|pass| pass.number == number);
        let is_heard = |pass: &Pass| pass.parts == theirs.1 && pass.heard.contains(&theirs.0);
        is_part && pass.is_some_and(|pass| !is_heard(pass))
    }

    /// It is known which slots of a peer's shard differ: the pass goes on with these.
    fn listed(
        &mut self,
        from: NodeId,
        (part, parts): Part,
        slots: BTreeMap<Slot, Cursor>,
        env: &mut impl Env,
    ) {
        let shards = self.config.shards;
        let Some(pass) = self.sync.passes.get_mut(&from) else { return };
        if pass.parts != parts {
            pass.parts = parts;
            pass.heard.clear();
        }
        pass.heard.insert(part);
        pass.silent = 0;
        pass.is_listed = pass.heard.len() == usize::from(parts / gcd(shards, parts));
        pass.slots.extend(slots);
        self.compare_on(from, env);
    }
}

/// The digest of all groups.
fn whole(groups: &[u64; GROUPS]) -> u64 {
    groups.iter().fold(0, |all, group| all ^ group)
}

//! The rules of a ring change's transfers: a page omits nothing, a node reports only after it has stored the pages of enough
//! old replicas, and the change completes only after those reports.
//!
//! During a change the ring is *joint*: each slot has old and new replicas. A node *pulls* the records and
//! registers of the slots that it gains from the old replicas, its *sources*, which respond in *pages*. It then
//! *reports* `Synced`. *Leftovers* are records that it still held from an earlier time as the slot's replica.

use std::collections::{BTreeMap, BTreeSet};

use kv::core::{
    env::Entry,
    message::{
        Body, Message, Paxos, PulledPage, ShardBody, SlotsAnswer, SlotsRequest, TopologyBody,
    },
    ring::Ring,
    time::Timestamp,
    types::{Epoch, Key, NodeId, Slot},
};

use super::{
    context::{BrokenRule, Checked, Context, require},
    register_format::{Page, RegisterBody},
};

/// The pulls of later slots are not followed, because a large ring adds only cost.
const MAX_SLOTS: u16 = 256;

/// One node's part in the change of one epoch.
#[derive(Default)]
struct Transfer {
    /// The length of its journal when the first pull arrived.
    first_pull: Option<u64>,
    /// The slots whose last page each source has sent it.
    pulled: BTreeSet<(Slot, NodeId)>,
    /// Whether each attempt to pull, by slot and attempt number, is outdated. It is once the node has dropped
    /// leftovers of the slot after the attempt's first page.
    attempts: BTreeMap<(Slot, u32), bool>,
    /// The length of its journal when a page first reported each GC horizon of a slot.
    horizons: BTreeMap<(Slot, Timestamp), u64>,
    /// The pages of registers that it has received, each with its source.
    register_pages: Vec<(NodeId, Page)>,
    has_reported: bool,
}

/// The monitor of all transfers.
#[derive(Default)]
pub(super) struct Transfers {
    all: BTreeMap<(Epoch, NodeId), Transfer>,
}

impl Transfers {
    fn of(&mut self, epoch: Epoch, node: NodeId) -> &mut Transfer {
        self.all.entry((epoch, node)).or_default()
    }

    /// Begins an incarnation, whose journal may be shorter.
    pub(super) fn restarted(&mut self, node: NodeId) {
        let own = self.all.iter_mut().filter(|((_, other), _)| *other == node);
        for (_, transfer) in own {
            transfer.first_pull = None;
            transfer.horizons.clear();
        }
    }

    /// Follows a node that drops the leftovers of a slot.
    pub(super) fn appended(&mut self, cx: Context<'_>, entry: &Entry) -> Checked {
        let Entry::Collected(slot, horizon, keys) = entry else { return Ok(()) };
        let Some(epoch) = *cx.own.epoch.latest(&()) else { return Ok(()) };
        let Some(transfer) = self.all.get_mut(&(epoch, cx.me)) else { return Ok(()) };

        if !keys.is_empty() {
            transfer.discount_pages(*slot);
        }

        // An old replica holds no value that a purged tombstone has deleted.
        let is_incoming = cx.rings.at(epoch).is_some_and(|ring| !ring.owners(*slot).is_old(cx.me));
        if is_incoming && horizon > cx.own.horizons.latest(slot) {
            transfer.check_cleared(cx, *slot, *horizon, keys)?;
        }
        Ok(())
    }

    /// Records a pull at its source, or a page at the node that pulls.
    pub(super) fn received(&mut self, cx: Context<'_>, from: NodeId, message: &Message) {
        // Transfers run only on a joint ring.
        if !cx.rings.at(message.epoch).is_some_and(|ring| ring.is_joint()) {
            return;
        }

        let transfer = self.of(message.epoch, cx.me);
        match RegisterBody::of(message) {
            Some(RegisterBody::Pull) => transfer.pull_arrived(cx),
            Some(RegisterBody::Pulled(page)) => transfer.register_pages.push((from, page)),
            _ => {}
        }

        let Body::Shard(body) = &message.body else { return };
        match body {
            ShardBody::SlotsRequest { request: SlotsRequest::Pull { .. }, .. } => {
                transfer.pull_arrived(cx)
            }
            ShardBody::SlotsAnswer { answer: SlotsAnswer::Pulled { parts, .. }, .. } => {
                transfer.pages_arrived(cx, from, parts)
            }
            _ => {}
        }
    }

    /// Checks a page, a node's first report, or a proposal to end the change.
    pub(super) fn sent(&mut self, cx: Context<'_>, to: NodeId, message: &Message) -> Checked {
        let Some(ring) = cx.rings.at(message.epoch) else { return Ok(()) };
        let transfer = self.of(message.epoch, cx.me);

        if let Some(RegisterBody::Pulled(page)) = RegisterBody::of(message) {
            let at = transfer.requested_at(message.epoch)?;
            return check_register_page(cx, ring, to, at, &page);
        }

        match &message.body {
            Body::Shard(ShardBody::SlotsAnswer {
                answer: SlotsAnswer::Pulled { parts, .. },
                ..
            }) => {
                let at = transfer.requested_at(message.epoch)?;
                parts.iter().try_for_each(|page| check_page(cx, at, page))
            }
            Body::Topology(TopologyBody::Synced) if !transfer.has_reported => {
                transfer.check_report(cx, ring)
            }
            Body::Topology(TopologyBody::Paxos(Paxos::Accept { ring: next, .. }))
                if !next.is_joint() =>
            {
                self.check_completion(ring, next)
            }
            _ => Ok(()),
        }
    }

    /// Checks a proposal that ends a change: no replica keeps a slot that it has gained, unless it has pulled it.
    fn check_completion(&mut self, joint: &Ring, next: &Ring) -> Checked {
        for slot in followed_slots(joint) {
            let owners = joint.owners(slot);
            for node in next.owners(slot).all() {
                let had_slot = owners.members(owners.old()).any(|old| old == *node);
                if had_slot {
                    continue;
                }

                let transfer = self.of(joint.epoch(), *node);
                let is_done = transfer.has_reported || transfer.has_pulled(joint, *node, slot);
                require!(
                    is_done,
                    "premature completion",
                    "proposed to end {} before {node} had pulled {slot:?}",
                    joint.epoch()
                );
            }
        }
        Ok(())
    }
}

impl Transfer {
    fn pull_arrived(&mut self, cx: Context<'_>) {
        self.first_pull.get_or_insert(cx.own.appended);
    }

    /// Counts a source for each slot whose last page it has sent, unless the attempt is outdated.
    fn pages_arrived(&mut self, cx: Context<'_>, from: NodeId, pages: &[PulledPage]) {
        for page in pages.iter().filter(|page| page.slot.0 < MAX_SLOTS) {
            if page.horizon > Timestamp::default() {
                self.horizons.entry((page.slot, page.horizon)).or_insert(cx.own.appended);
            }

            let attempt_number = page.begun;
            let is_outdated = *self.attempts.entry((page.slot, attempt_number)).or_insert(false);
            if page.is_last && !is_outdated {
                self.pulled.insert((page.slot, from));
            }
        }
    }

    /// Discounts the pages of a slot whose leftovers are dropped, because they describe what the node held before.
    fn discount_pages(&mut self, slot: Slot) {
        self.pulled.retain(|(other, _)| *other != slot);
        for (_, is_outdated) in self.attempts.range_mut((slot, 0)..=(slot, u32::MAX)) {
            *is_outdated = true;
        }
    }

    /// Checks that a node which adopts a GC horizon has dropped every record up to it that it held when it learned of that
    /// horizon. Such a record is rarely a deleted value, but nothing shows that it is not one.
    fn check_cleared(
        &self,
        cx: Context<'_>,
        slot: Slot,
        horizon: Timestamp,
        dropped: &[Key],
    ) -> Checked {
        let Some(learned_at) = self.horizons.get(&(slot, horizon)) else { return Ok(()) };
        let versions = &cx.own.versions;

        for key in versions.keys().filter(|key| cx.slot_of(key) == slot && !dropped.contains(key)) {
            let held = *versions.latest(key);
            let is_covered = held.is_some_and(|version| version.timestamp <= horizon);
            let mut since = versions.durable_since(key, *learned_at, cx.own.appended);
            require!(
                !is_covered || since.any(|earlier| *earlier != held),
                "leftover kept",
                "adopted the GC horizon {horizon}, but kept its record of {key:?}"
            );
        }
        Ok(())
    }

    /// Returns the journal position that each page must reflect. A page without a pull breaks a rule.
    fn requested_at(&self, epoch: Epoch) -> Result<u64, BrokenRule> {
        self.first_pull.ok_or_else(|| BrokenRule {
            rule: "unfenced request",
            detail: format!("answered a pull at {epoch} that was not requested at that epoch"),
        })
    }

    /// Returns whether the node has a slot's records from enough old replicas, of which it may be one.
    fn has_pulled(&self, ring: &Ring, me: NodeId, slot: Slot) -> bool {
        meets_every_majority(ring, slot, |source| {
            source == me || self.pulled.contains(&(slot, source))
        })
    }

    /// Returns whether the node's durable register of a slot is as new as those of enough old replicas.
    fn has_merged_register(&self, cx: Context<'_>, ring: &Ring, slot: Slot) -> bool {
        let states = cx.own.registers.durable(&slot, cx.own.durable);
        let stored = states.filter_map(|state| state.round()).max();

        meets_every_majority(ring, slot, |source| {
            let mut pages = self
                .register_pages
                .iter()
                .filter(|(from, page)| *from == source && page.covers(slot));
            source == cx.me || pages.any(|(_, page)| page.round_of(slot) <= stored)
        })
    }

    /// Records the node's report, and checks that it has all the records and registers that it must pull.
    fn check_report(&mut self, cx: Context<'_>, ring: &Ring) -> Checked {
        self.has_reported = true;
        let epoch = ring.epoch();

        for slot in followed_slots(ring).filter(|slot| must_pull(ring, *slot, cx.me)) {
            require!(
                self.has_pulled(ring, cx.me, slot),
                "premature report",
                "reported {epoch} before enough old replicas had sent {slot:?}"
            );
            require!(
                !ring.has_conditional_writes() || self.has_merged_register(cx, ring, slot),
                "premature report",
                "reported {epoch} before it had stored the register of {slot:?} from enough old replicas"
            );
        }
        Ok(())
    }
}

fn followed_slots(ring: &Ring) -> impl Iterator<Item = Slot> {
    (0..ring.size().min(MAX_SLOTS)).map(Slot)
}

/// Returns whether a node gains a slot, or stays in a replica set that shrinks.
fn must_pull(ring: &Ring, slot: Slot, node: NodeId) -> bool {
    let owners = ring.owners(slot);
    let old = owners.old();
    let new = owners.new_set();
    let is_in = |set| owners.members(set).any(|owner| owner == node);
    is_in(new) && (!is_in(old) || new.len() < old.len())
}

/// Returns whether the nodes that `counts` selects overlap every majority of a slot's old replicas.
fn meets_every_majority(ring: &Ring, slot: Slot, counts: impl Fn(NodeId) -> bool) -> bool {
    let owners = ring.owners(slot);
    let missing = owners.members(owners.old()).filter(|node| !counts(*node)).count();
    2 * missing <= owners.old().len()
}

/// Checks that a page has the GC horizon and the records that its source held at the position `at`.
fn check_page(cx: Context<'_>, at: u64, page: &PulledPage) -> Checked {
    let own = cx.own;
    let slot = page.slot;
    require!(
        page.horizon >= *own.horizons.at(&slot, at),
        "incomplete page",
        "sent an old GC horizon of {slot:?}"
    );

    // A source may send no records because the digests show that the receiver has the same ones.
    let Some((last, _)) = page.records.last() else { return Ok(()) };

    for key in own.versions.keys() {
        let is_after_start = page.after.as_ref().is_none_or(|after| key > after);
        let is_before_end = page.is_last || key <= last;
        let belongs_in_page = is_after_start && is_before_end && cx.slot_of(key) == slot;
        if !belongs_in_page {
            continue;
        }

        let sent =
            page.records.iter().find(|(other, _)| other == key).map(|(_, record)| record.version);
        let is_current = own.versions.durable_since(key, at, own.durable).any(|held| *held == sent);
        require!(
            is_current,
            "incomplete page",
            "sent a page of {slot:?} without its record of {key:?}"
        );
    }
    Ok(())
}

/// Checks that a page has a durable state, from the position `at` on, of each register that its receiver must pull.
fn check_register_page(cx: Context<'_>, ring: &Ring, to: NodeId, at: u64, page: &Page) -> Checked {
    for slot in cx.own.registers.keys() {
        if !page.covers(*slot) || !must_pull(ring, *slot, to) {
            continue;
        }

        let mut states = cx.own.registers.durable_since(slot, at, cx.own.durable);
        let is_current = states.any(|state| state.accepted.as_ref() == page.registers.get(slot));
        require!(
            is_current,
            "incomplete page",
            "sent {to} a page without its durable register of {slot:?}"
        );
    }
    Ok(())
}

//! The rules of a ring change's transfers: a page omits nothing, a node reports only after it has stored the pages of enough
//! old replicas, and the change completes only after those reports.

use std::collections::{BTreeMap, BTreeSet};

use kv::core::{
    compat::JournalItem,
    env::Entry,
    message::{
        Body, Message, Paxos, PulledPage, ShardBody, SlotsAnswer, SlotsRequest, TopologyBody,
    },
    ring::Ring,
    types::{Epoch, Key, NodeId, Slot},
};

use super::{
    context::{Checked, Context, require},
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
    /// The attempts that have had a response, and whether it has dropped records of their slot since.
    attempts: BTreeMap<(Slot, u32), bool>,
    register_pages: Vec<(NodeId, Page)>,
    has_reported: bool,
}

#[derive(Default)]
pub(super) struct Transfers(BTreeMap<(Epoch, NodeId), Transfer>);

impl Transfers {
    fn of(&mut self, epoch: Epoch, node: NodeId) -> &mut Transfer {
        self.0.entry((epoch, node)).or_default()
    }

    /// Begins an incarnation, whose journal may be shorter.
    pub(super) fn restarted(&mut self, node: NodeId) {
        let own = self.0.iter_mut().filter(|((_, other), _)| *other == node);
        for (_, transfer) in own {
            transfer.first_pull = None;
        }
    }

    /// Discounts the pages of a slot whose leftovers are dropped, because they describe what the node held before.
    pub(super) fn appended(&mut self, cx: Context<'_>, entry: &Entry) {
        if let JournalItem::Purged(slot, _, [_, ..]) = entry.item()
            && let Some(epoch) = cx.own.epoch.latest(&())
            && let Some(transfer) = self.0.get_mut(&(*epoch, cx.me))
        {
            transfer.pulled.retain(|(other, _)| *other != slot);
            let attempts = transfer.attempts.range_mut((slot, 0)..=(slot, u32::MAX));
            for (_, is_outdated) in attempts {
                *is_outdated = true;
            }
        }
    }

    pub(super) fn received(&mut self, cx: Context<'_>, from: NodeId, message: &Message) {
        if !cx.rings.at(message.epoch).is_some_and(|ring| ring.is_joint()) {
            return;
        }
        let transfer = self.of(message.epoch, cx.me);
        match (&message.body, RegisterBody::of(message)) {
            (
                Body::Shard(ShardBody::SlotsRequest { request: SlotsRequest::Pull { .. }, .. }),
                _,
            )
            | (_, Some(RegisterBody::Pull)) => {
                _ = transfer.first_pull.get_or_insert(cx.own.appended)
            }
            (
                Body::Shard(ShardBody::SlotsAnswer {
                    answer: SlotsAnswer::Pulled { parts, .. },
                    ..
                }),
                _,
            ) => {
                for page in parts.iter().filter(|page| page.slot.0 < MAX_SLOTS) {
                    let is_outdated = transfer.attempts.entry((page.slot, page.begun)).or_default();
                    if page.is_last && !*is_outdated {
                        transfer.pulled.insert((page.slot, from));
                    }
                }
            }
            (_, Some(RegisterBody::Pulled(page))) => transfer.register_pages.push((from, page)),
            _ => {}
        }
    }

    pub(super) fn sent(&mut self, cx: Context<'_>, to: NodeId, message: &Message) -> Checked {
        let Some(ring) = cx.rings.at(message.epoch) else { return Ok(()) };
        let transfer = self.of(message.epoch, cx.me);
        let requested_at = || {
            transfer.first_pull.ok_or_else(|| {
                (
                    "unfenced request",
                    format!(
                        "answered a pull at {} that was not requested at that epoch",
                        message.epoch
                    ),
                )
            })
        };
        match (&message.body, RegisterBody::of(message)) {
            (
                Body::Shard(ShardBody::SlotsAnswer {
                    answer: SlotsAnswer::Pulled { parts, .. },
                    ..
                }),
                _,
            ) => {
                let at = requested_at()?;
                parts.iter().try_for_each(|page| check_page(cx, at, page))
            }
            (_, Some(RegisterBody::Pulled(page))) => {
                check_register_page(cx, ring, to, requested_at()?, &page)
            }
            (Body::Topology(TopologyBody::Synced), _) if !transfer.has_reported => {
                transfer.check_report(cx, ring)
            }
            (Body::Topology(TopologyBody::Paxos(Paxos::Accept { ring: next, .. })), _)
                if !next.is_joint() =>
            {
                self.check_completion(ring, next)
            }
            _ => Ok(()),
        }
    }

    /// Checks a proposal that ends a change: no replica keeps a slot that it has gained, unless it has pulled it.
    fn check_completion(&mut self, joint: &Ring, next: &Ring) -> Checked {
        for slot in (0..joint.size().min(MAX_SLOTS)).map(Slot) {
            let owners = joint.owners(slot);
            let is_new = |node: &&NodeId| owners.members(owners.old()).all(|old| old != **node);
            for node in next.owners(slot).all().iter().filter(is_new) {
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
    fn has_pulled(&self, ring: &Ring, me: NodeId, slot: Slot) -> bool {
        meets_every_majority(ring, slot, |source| {
            source == me || self.pulled.contains(&(slot, source))
        })
    }

    fn check_report(&mut self, cx: Context<'_>, ring: &Ring) -> Checked {
        self.has_reported = true;
        let epoch = ring.epoch();
        for slot in
            (0..ring.size().min(MAX_SLOTS)).map(Slot).filter(|slot| must_pull(ring, *slot, cx.me))
        {
            require!(
                self.has_pulled(ring, cx.me, slot),
                "premature report",
                "reported {epoch} before enough old replicas had sent {slot:?}"
            );
            let stored =
                cx.own.registers.durable(&slot, cx.own.durable).filter_map(|it| it.round()).max();
            let is_merged = |source| {
                let pages = self.register_pages.iter().filter(|(from, _)| *from == source);
                source == cx.me
                    || pages
                        .filter_map(|(_, page)| page.round_of(slot))
                        .any(|round| round <= stored)
            };
            require!(
                !ring.has_conditional_writes() || meets_every_majority(ring, slot, is_merged),
                "premature report",
                "reported {epoch} before it had stored the register of {slot:?} from enough old replicas"
            );
        }
        Ok(())
    }
}

/// Returns whether a node gains a slot, or stays in a replica set that shrinks.
fn must_pull(ring: &Ring, slot: Slot, node: NodeId) -> bool {
    let owners = ring.owners(slot);
    let old = owners.old();
    let new = owners.new_set();
    let is_in = |set| owners.members(set).any(|owner| owner == node);
    is_in(new) && (!is_in(old) || new.len() < old.len())
}

/// Returns whether the old replicas that `counts` does not select are no majority.
fn meets_every_majority(ring: &Ring, slot: Slot, counts: impl Fn(NodeId) -> bool) -> bool {
    let owners = ring.owners(slot);
    2 * owners.members(owners.old()).filter(|node| !counts(*node)).count() <= owners.old().len()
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
    // An empty page may stand for equal digests.
    let Some((last, _)) = page.records.last() else { return Ok(()) };
    let is_covered = |key: &&Key| {
        Some(*key) > page.after.as_ref()
            && (page.is_last || *key <= last)
            && cx.slot_of(key) == slot
    };
    for key in own.versions.keys().filter(is_covered) {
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
    let is_covered = |slot: &&Slot| page.round_of(**slot).is_some() && must_pull(ring, **slot, to);
    for slot in cx.own.registers.keys().filter(is_covered) {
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

//! What is under way of listing the keys of a slot.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::resolve::{Heard, doubt, newest};
use crate::core::{
    env::Reply,
    quorum::{Level, Tally},
    record::{Listed, Version, place_of},
    ring::Owners,
    time::Timestamp,
    types::{Key, NodeId, RequestId, Slot},
};

/// Keys of a slot that are being listed.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct List {
    pub(crate) request: RequestId,
    pub(crate) slot: Slot,
    /// The place of the first hash that is meant.
    pub(crate) from: u32,
    /// Who answered, at the epoch at which this round began.
    pub(crate) answered: Tally,
    /// What they answered.
    told: Vec<Told>,
    /// A value up to this timestamp that an owner still has was never deleted.
    sure_upto: Timestamp,
    /// The first hash that somebody left out.
    next: Option<u32>,
    /// How often the hedge timer found it unfinished.
    pub(crate) hedges: u32,
}

/// What an owner has of the slot.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Told {
    is_old: bool,
    horizon: Timestamp,
    /// The version of each key, and whether it has a value.
    keys: BTreeMap<Key, (Version, bool)>,
}

/// What follows once a majority told what it has.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The answer.
    Reply(Reply),
    /// A value may have been deleted by a tombstone up to this timestamp: all are to be asked once more.
    Doubted(Timestamp),
}

impl List {
    pub(crate) fn new(
        (request, slot, from): (RequestId, Slot, u32),
        owners: Arc<Owners>,
        sure_upto: Timestamp,
    ) -> Self {
        let (told, answered) = (Vec::new(), Tally::new(owners));
        Self { request, slot, from, answered, told, sure_upto, next: None, hedges: 0 }
    }

    /// What an owner has.
    pub(crate) fn hear(&mut self, from: NodeId, listed: Listed) {
        if !self.answered.count(from) {
            return;
        }
        let keys = listed.keys.into_iter();
        let keys = keys.map(|(key, version, is_live)| (key, (version, is_live))).collect();
        let is_old = self.answered.owners().is_old(from);
        self.told.push(Told { is_old, horizon: listed.horizon, keys });
        self.next = [self.next, listed.next].into_iter().flatten().min();
    }

    /// The outcome, once a majority told what it has. Beyond what one of them left out nobody knows all keys.
    pub(crate) fn outcome(&self) -> Option<Outcome> {
        if !self.answered.meets(Level::Quorum) {
            return None;
        }
        let is_known = |key: &&Key| self.next.is_none_or(|next| place_of(key.as_bytes()) < next);
        let keys = self.told.iter().flat_map(|told| told.keys.keys()).filter(is_known);
        let (mut live, mut doubted) = (Vec::new(), None);
        for key in keys.collect::<BTreeSet<&Key>>() {
            let Some(version) = self.live_version(key) else { continue };
            let upto = doubt(self.heard(key), version);
            doubted = doubted.max(upto.filter(|_| version.timestamp > self.sure_upto));
            live.push(key.clone());
        }
        Some(doubted.map_or(Outcome::Reply(Reply::Listed(live, self.next)), Outcome::Doubted))
    }

    /// The newest version of a key, if that has a value. A value may be over by the clock of one owner, and not yet by that
    /// of another.
    fn live_version(&self, key: &Key) -> Option<Version> {
        let (version, _) = *self.told[newest(self.heard(key))?].keys.get(key)?;
        let mut all = self.told.iter().filter_map(|told| told.keys.get(key));
        all.all(|(other, is_live)| *is_live || *other != version).then_some(version)
    }

    fn heard<'a>(&'a self, key: &'a Key) -> impl Iterator<Item = Heard> + Clone + 'a {
        self.told.iter().map(|told| {
            let version = told.keys.get(key).map(|(version, _)| *version);
            Heard { is_old: told.is_old, version, horizon: told.horizon }
        })
    }
}

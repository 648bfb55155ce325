//! The coordinator's state for a scan of one slot.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::resolve::{ReplicaResponse, newest, suspect_horizon};
use crate::core::{
    env::Reply,
    quorum::{Level, Tally},
    record::{Listed, Version, scan_position},
    ring::Owners,
    time::Timestamp,
    types::{Key, NodeId, RequestId, Slot},
};

/// A client's request for one page of a slot. It stays the same in every round of the scan.
#[derive(Clone, Copy)]
pub(crate) struct ScanTarget {
    pub(crate) request: RequestId,
    pub(crate) slot: Slot,
    /// The hash position at which the scan starts.
    pub(crate) from: u32,
}

/// A scan in flight.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Scan {
    pub(crate) request: RequestId,
    pub(crate) slot: Slot,
    /// The hash position at which the scan starts.
    pub(crate) from: u32,
    /// The replicas that responded, at the epoch at which this round began.
    pub(crate) answered: Tally,
    /// Their responses.
    responses: Vec<ScanResponse>,
    /// A value up to this timestamp that a replica still holds is known not to have been deleted.
    verified_upto: Timestamp,
    /// The lowest hash position at which a response was truncated.
    next: Option<u32>,
    /// The number of hedge ticks so far.
    pub(crate) hedges: u32,
}

/// One replica's page of the slot.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct ScanResponse {
    is_old: bool,
    horizon: Timestamp,
    /// The version of each key, and whether it is live.
    keys: BTreeMap<Key, (Version, bool)>,
}

/// The result of a scan round once a majority has responded.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The reply to the client.
    Reply(Reply),
    /// A purged tombstone up to this timestamp may have deleted one of the values, so the replicas must be queried
    /// again.
    Recheck(Timestamp),
}

impl Scan {
    pub(crate) fn new(
        (request, slot, from): (RequestId, Slot, u32),
        owners: Arc<Owners>,
        verified_upto: Timestamp,
    ) -> Self {
        let responses = Vec::new();
        let answered = Tally::new(owners);
        Self { request, slot, from, answered, responses, verified_upto, next: None, hedges: 0 }
    }

    pub(crate) fn target(&self) -> ScanTarget {
        ScanTarget { request: self.request, slot: self.slot, from: self.from }
    }

    /// Adds a replica's response, unless it is a duplicate.
    pub(crate) fn add_response(&mut self, from: NodeId, listed: Listed) {
        if !self.answered.count(from) {
            return;
        }

        let keys = listed.keys.into_iter();
        let keys = keys.map(|(key, version, is_live)| (key, (version, is_live))).collect();
        let is_old = self.answered.owners().is_old(from);
        self.responses.push(ScanResponse { is_old, horizon: listed.horizon, keys });
        self.next = [self.next, listed.next].into_iter().flatten().min();
    }

    /// Returns the outcome once a majority has responded. The page ends where the shortest response ends, because the
    /// keys beyond that point are incomplete.
    pub(crate) fn outcome(&self) -> Option<Outcome> {
        if !self.answered.meets(Level::Quorum) {
            return None;
        }

        let is_known =
            |key: &&Key| self.next.is_none_or(|next| scan_position(key.as_bytes()) < next);
        let keys = self.responses.iter().flat_map(|response| response.keys.keys()).filter(is_known);

        // Resolve each key as a read would. A value that a purged tombstone may have deleted makes the entire page
        // suspect, unless an earlier round has verified its timestamp.
        let mut live = Vec::new();
        let mut recheck_horizon = None;
        for key in keys.collect::<BTreeSet<&Key>>() {
            let Some(version) = self.live_version(key) else { continue };
            let upto = suspect_horizon(self.responses_for(key), version);
            recheck_horizon =
                recheck_horizon.max(upto.filter(|_| version.timestamp > self.verified_upto));
            live.push(key.clone());
        }

        Some(match recheck_horizon {
            Some(horizon) => Outcome::Recheck(horizon),
            None => Outcome::Reply(Reply::Listed(live, self.next)),
        })
    }

    /// Returns a key's newest version if it is live. Replicas' clocks may disagree on whether a value has expired; it
    /// counts as expired if any replica reports so.
    fn live_version(&self, key: &Key) -> Option<Version> {
        let (version, _) = *self.responses[newest(self.responses_for(key))?].keys.get(key)?;
        let mut all = self.responses.iter().filter_map(|response| response.keys.get(key));
        all.all(|(other, is_live)| *is_live || *other != version).then_some(version)
    }

    fn responses_for<'a>(
        &'a self,
        key: &'a Key,
    ) -> impl Iterator<Item = ReplicaResponse> + Clone + 'a {
        self.responses.iter().map(|response| {
            let version = response.keys.get(key).map(|(version, _)| *version);
            ReplicaResponse { is_old: response.is_old, version, horizon: response.horizon }
        })
    }
}

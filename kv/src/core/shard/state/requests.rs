//! The coordinator's state for puts and gets in flight.

use std::sync::Arc;

use super::resolve::{self, ReplicaResponse};
use crate::core::{
    clock::ClockGuard,
    env::{Counter, Env, Failure, Reply},
    message::KeyRequest,
    quorum::{Level, Tally},
    record::{Record, Version},
    ring::{NodeSet, Owners},
    time::Timestamp,
    types::{Key, NodeId, OpId, RequestId, Slot, Value},
};

/// A put in flight.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Put {
    pub(crate) request: RequestId,
    pub(crate) key: Key,
    pub(crate) slot: Slot,
    pub(crate) level: Level,
    pub(crate) phase: PutPhase,
    /// The number of hedge ticks so far.
    pub(crate) hedges: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum PutPhase {
    /// The coordinator reads the replicas' versions, and its clock observes them. Nothing is written yet.
    Querying {
        /// The value to write, or `None` for a delete.
        value: Option<Value>,
        /// The replicas that responded, at the epoch at which this round began.
        answered: Tally,
    },
    /// The record has been sent to the replicas.
    Writing {
        /// The record, with its version.
        record: Record,
        /// The replicas that acknowledged this attempt, at the epoch at which this round began.
        acknowledged: Tally,
        /// The current attempt.
        attempt: Attempt,
    },
}

/// The attempt that a write is in, which determines whether it can get another version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Attempt {
    /// The first attempt. No replica has reported a newer version.
    First,
    /// The first attempt, for which a replica reported a newer version. The clock has observed that version.
    Superseded,
    /// The first attempt, coordinated by the key's only old replica. That replica holds every acknowledged write, so
    /// only a concurrent write can supersede this one, which is allowed.
    SoleReplica,
    /// The second and last attempt. Its version is above every write that was acknowledged before this write began.
    Reissued,
    /// A record from a backup, which keeps its original version. The set holds the replicas that rejected it because it
    /// may have been deleted since.
    Restored(NodeSet),
}

impl Attempt {
    /// Returns whether the version is final, whatever the replicas report.
    pub(crate) fn is_last(self) -> bool {
        matches!(self, Self::Reissued | Self::Restored(_))
    }
}

impl Put {
    /// Returns whether the put may still be assigned a version.
    pub(crate) fn awaits_version(&self) -> bool {
        match self.phase {
            PutPhase::Querying { .. } => true,
            PutPhase::Writing {
                attempt: Attempt::First | Attempt::Superseded | Attempt::SoleReplica,
                ..
            } => self.may_reissue(),
            PutPhase::Writing { .. } => false,
        }
    }

    /// Returns whether the put is reissued if a replica holds a newer version. ONE and SESSION promise no write order,
    /// and LINEARIZABLE reads a majority's versions before it assigns one.
    pub(crate) fn may_reissue(&self) -> bool {
        match self.level {
            Level::Quorum | Level::All => true,
            Level::One | Level::Session | Level::Linearizable => false,
        }
    }

    /// Counts a replica's acknowledgement; `newer` is set if the replica holds a newer version. Returns false if the
    /// acknowledgement is for another attempt.
    pub(crate) fn acknowledge(&mut self, from: NodeId, again: bool, newer: bool) -> bool {
        let may_reissue = self.may_reissue();
        let PutPhase::Writing { acknowledged, attempt, .. } = &mut self.phase else { return false };

        // `again` names the attempt. A late acknowledgement of the first version does not show that the replica has the
        // second, so it must not count. A restore has one version, so the acknowledgement of its item in a batch counts
        // too.
        if again != attempt.is_last() && !matches!(attempt, Attempt::Restored(_)) {
            return false;
        }

        // A newer version only marks the put. The reissue waits until the level is met, so that it outranks what any of
        // the counted replicas has reported.
        acknowledged.count(from);
        if newer && may_reissue && *attempt == Attempt::First {
            *attempt = Attempt::Superseded;
        }
        true
    }

    /// Returns the failure to report when the record is at or below a replica's GC horizon. A client write starts with
    /// the current time, so it has been in flight for the entire grace period, and other replicas may have accepted it.
    pub(crate) fn rejection_failure(&self) -> Failure {
        match self.phase {
            PutPhase::Writing { attempt: Attempt::Restored(_), .. } => Failure::TooLate,
            _ => Failure::Timeout,
        }
    }

    /// Records that a replica rejected the record because it may have been deleted since. Returns whether the put has
    /// failed.
    ///
    /// A client write fails at the first rejection. A restore fails only when too few replicas remain that could accept
    /// it. Only old replicas' rejections count: an incoming replica rejects any old record that it lacks, and pulls it
    /// soon if the others have it.
    pub(crate) fn record_rejection(&mut self, by: NodeId) -> bool {
        let PutPhase::Writing { acknowledged, attempt: Attempt::Restored(rejected_by), .. } =
            &mut self.phase
        else {
            return true;
        };

        if let Some(at) = acknowledged.owners().position(by)
            && acknowledged.owners().old().contains(at)
        {
            rejected_by.insert(at);
        }

        // The restore can still succeed if the replicas that have not rejected it would meet the level.
        let mut best_case = acknowledged.clone();
        for (at, owner) in acknowledged.owners().all().iter().enumerate() {
            if !rejected_by.contains(at) {
                best_case.count(*owner);
            }
        }
        !best_case.meets(self.level)
    }

    /// Returns whether the put has a version, in which case replicas may have stored it.
    pub(crate) fn is_writing(&self) -> bool {
        matches!(self.phase, PutPhase::Writing { .. })
    }

    /// Returns the size of the put's payload in bytes.
    pub(crate) fn bytes(&self) -> usize {
        match &self.phase {
            PutPhase::Querying { value, .. } => {
                value.as_ref().map_or(0, |value| value.as_bytes().len())
            }
            PutPhase::Writing { record, .. } => record.bytes(&self.key),
        }
    }

    /// Returns whether enough replicas have acknowledged to meet the consistency level.
    pub(crate) fn is_acknowledged(&self) -> bool {
        match &self.phase {
            PutPhase::Querying { .. } => false,
            PutPhase::Writing { acknowledged, .. } => acknowledged.meets(self.level),
        }
    }

    /// Returns whether all replicas have acknowledged.
    pub(crate) fn is_complete(&self) -> bool {
        match &self.phase {
            PutPhase::Querying { .. } => false,
            PutPhase::Writing { acknowledged, .. } => acknowledged.is_complete(),
        }
    }

    /// Returns the failure and counter for a timeout. A put without a version has written nothing.
    pub(crate) fn timeout_failure(&self) -> (Failure, Counter) {
        match self.phase {
            PutPhase::Querying { .. } => (Failure::Unavailable, Counter::VersionsTimedOut),
            PutPhase::Writing { .. } => (Failure::Timeout, Counter::WriteTimedOut),
        }
    }
}

/// A get in flight.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Get {
    pub(crate) request: RequestId,
    pub(crate) key: Key,
    pub(crate) slot: Slot,
    pub(crate) level: Level,
    /// At SESSION, the oldest version that the client may be returned.
    pub(crate) at_least: Option<Version>,
    /// A value up to this timestamp that a replica still holds is known not to have been deleted.
    pub(crate) verified_upto: Timestamp,
    pub(crate) phase: GetPhase,
    /// Whether only a replica in this zone has been queried, although the level needs more.
    pub(crate) is_zone_local: bool,
    /// The number of hedge ticks so far.
    pub(crate) hedges: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum GetPhase {
    /// The coordinator queries the replicas.
    Querying {
        /// The replicas that responded.
        answered: Tally,
        /// Their responses, in order of arrival.
        answers: Vec<ReadResponse>,
    },
    /// Read repair: the responses differed, and the newest record has been sent to the stale replicas.
    Repairing {
        /// The newest record.
        record: Record,
        /// The replicas known to hold it.
        holding: Tally,
    },
}

impl GetPhase {
    /// Returns the initial phase, with no responses.
    pub(crate) fn querying(owners: Arc<Owners>) -> Self {
        Self::Querying { answered: Tally::new(owners), answers: Vec::new() }
    }
}

/// One replica's response to a read.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct ReadResponse {
    pub(crate) from: NodeId,
    pub(crate) record: Option<Record>,
    /// The replica's GC horizon. If it has no record, it may have purged a tombstone up to this timestamp.
    pub(crate) horizon: Timestamp,
}

impl ReadResponse {
    /// Reduces the response to what version resolution needs.
    fn summary(&self, owners: &Owners) -> ReplicaResponse {
        let version = self.record.as_ref().map(|record| record.version);
        ReplicaResponse { is_old: owners.is_old(self.from), version, horizon: self.horizon }
    }

    /// Returns whether the replica holds this record. A purged tombstone counts as held, and a value does not count as
    /// the tombstone that it has become elsewhere.
    pub(crate) fn has(&self, newest: Option<&Record>, now: Timestamp) -> bool {
        match (&self.record, newest) {
            (None, None) => true,
            (None, Some(newest)) => newest.is_gone(now) && newest.version.timestamp <= self.horizon,
            (Some(record), newest) => newest.is_some_and(|newest| {
                newest.version == record.version
                    && (record.value.is_none() || newest.value.is_some())
            }),
        }
    }
}

/// Returns the newest record among the responses. If it has expired on any replica, that is its tombstone.
pub(crate) fn newest(answers: &[ReadResponse], owners: &Owners) -> Option<Record> {
    let newest = resolve::newest(answers.iter().map(|answer| answer.summary(owners)))?;
    let newest = answers[newest].record.as_ref()?;

    let mut records = answers.iter().filter_map(|answer| answer.record.as_ref());
    let tombstone =
        records.find(|record| record.version == newest.version && record.value.is_none());
    Some(tombstone.unwrap_or(newest).clone())
}

/// Replies to a read. An expired value is returned as deleted, unless the clock by which it has expired is in doubt.
pub(crate) fn reply_found(
    request: RequestId,
    found: Option<Record>,
    guard: &ClockGuard,
    env: &mut impl Env,
) {
    // A proposer checks the clock itself.
    if found.as_ref().is_some_and(|record| record.has_expired(env.now()))
        && !request.is_of_proposer()
        && let Err(error) = guard.check_expired_read(env)
    {
        probe!(crate::knobs::reach("clocks: a read rejected an expiry in doubt"));
        env.note(Counter::ClockRefused);
        return env.reply(request, Reply::Failed(Failure::Clock(error)));
    }

    let found = found.map(|record| record.at(env.now()));
    env.reply(request, Reply::Found(found));
}

/// Returns the GC horizon of a replica that may have purged a tombstone for the newest value, if there is one.
pub(crate) fn suspect_horizon(
    answers: &[ReadResponse],
    owners: &Owners,
    newest: Option<&Record>,
    now: Timestamp,
) -> Option<Timestamp> {
    let value = newest.filter(|newest| !newest.is_gone(now))?;
    resolve::suspect_horizon(answers.iter().map(|answer| answer.summary(owners)), value.version)
}

impl Get {
    /// Builds the read-repair write for a stale replica.
    pub(crate) fn repair_request(&self, op: OpId, record: &Record) -> KeyRequest {
        let key = self.key.clone();
        let record = record.clone();
        let verified_upto = self.verified_upto;
        KeyRequest::Write { op, again: false, key, record, sure_upto: verified_upto }
    }

    /// Returns the counter to increment when this get times out.
    pub(crate) fn timeout_note(&self) -> Counter {
        match self.phase {
            GetPhase::Querying { .. } => Counter::ReadTimedOut,
            GetPhase::Repairing { .. } => Counter::RepairTimedOut,
        }
    }

    /// Counts a replica's acknowledgement of the read repair. Returns whether the get is complete.
    pub(crate) fn on_repair_ack(
        &mut self,
        from: NodeId,
        guard: &ClockGuard,
        env: &mut impl Env,
    ) -> bool {
        if let GetPhase::Repairing { holding, .. } = &mut self.phase {
            holding.count(from);
        }
        self.reply_if_repaired(guard, env)
    }

    /// Replies if a majority of the replicas holds the newest record. Returns whether it replied.
    pub(crate) fn reply_if_repaired(&self, guard: &ClockGuard, env: &mut impl Env) -> bool {
        let GetPhase::Repairing { record, holding } = &self.phase else { return false };
        let enough = holding.meets(Level::Quorum);
        if enough {
            reply_found(self.request, Some(record.clone()), guard, env);
        }
        enough
    }
}

//! Requests under way on their coordinator.

use std::sync::Arc;

use super::resolve::{self, Heard};
use crate::core::{
    env::{Env, Failure, Note, Reply},
    message::KeyRequest,
    quorum::{Level, Tally},
    record::{Record, Version},
    ring::{NodeSet, Owners},
    time::Timestamp,
    types::{Key, NodeId, OpId, RequestId, Slot, Value},
};

/// A put under way.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Put {
    pub(crate) request: RequestId,
    pub(crate) key: Key,
    pub(crate) slot: Slot,
    pub(crate) level: Level,
    pub(crate) phase: PutPhase,
    /// How often the hedge timer found it unfinished.
    pub(crate) hedges: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum PutPhase {
    /// Owners are asked for their versions: nothing is written yet. The clock notes what they tell.
    Asking {
        /// What will be written.
        value: Option<Value>,
        /// Who told, at the epoch at which this round began.
        answered: Tally,
    },
    /// The record is on its way to the owners.
    Writing {
        /// With its version.
        record: Record,
        /// Who acknowledged this issue, at the epoch at which this round began.
        acknowledged: Tally,
        /// Which issue of the write this is.
        issue: Issue,
    },
}

/// How often a write was given a version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Issue {
    /// Once, and no owner told of a newer one.
    First,
    /// Once, and some owner told of a newer one. The clock is past it.
    Beaten,
    /// Once, by the only one who owned the key before the change that is under way: whatever was acknowledged is there, so
    /// nothing can beat this write but what is of the same time, and that may.
    Sole,
    /// Twice, and that is enough: whatever was acknowledged before the write began is older.
    Again,
    /// The record of a backup came with its version, and keeps it. These owners did not take it, for it may have been
    /// deleted since.
    Restored(NodeSet),
}

impl Issue {
    /// Whether the version stays as it is, whatever owners tell.
    pub(crate) fn is_last(self) -> bool {
        matches!(self, Self::Again | Self::Restored(_))
    }
}

impl Put {
    /// Whether it may still be given a version.
    pub(crate) fn awaits_version(&self) -> bool {
        match self.phase {
            PutPhase::Asking { .. } => true,
            PutPhase::Writing { issue: Issue::First | Issue::Beaten | Issue::Sole, .. } => {
                self.may_be_beaten()
            }
            PutPhase::Writing { .. } => false,
        }
    }

    /// Whether it is issued again when owners hold something newer. ONE and SESSION promise no order. At
    /// LINEARIZABLE a majority told its versions before the put had one.
    pub(crate) fn may_be_beaten(&self) -> bool {
        match self.level {
            Level::Quorum | Level::All => true,
            Level::One | Level::Session | Level::Linearizable => false,
        }
    }

    /// An owner has the record, and something newer if it says so. False when it answers another issue.
    pub(crate) fn acknowledge(&mut self, from: NodeId, again: bool, newer: bool) -> bool {
        let may_be_beaten = self.may_be_beaten();
        let PutPhase::Writing { acknowledged, issue, .. } = &mut self.phase else { return false };
        if again != issue.is_last() {
            return false;
        }
        acknowledged.count(from);
        if newer && may_be_beaten && *issue == Issue::First {
            *issue = Issue::Beaten;
        }
        true
    }

    /// What is answered when an owner forgot deletes that are newer. A write begins with the time of now: it was
    /// under way for as long as deletes are remembered, and other owners may have it.
    pub(crate) fn too_late(&self) -> Failure {
        match self.phase {
            PutPhase::Writing { issue: Issue::Restored(_), .. } => Failure::TooLate,
            _ => Failure::Timeout,
        }
    }

    /// Notes that an owner refused the record, because it may have been deleted since. True: the put has failed. A
    /// write fails at the first refusal, the record of a backup only when too few owners are left that may still take
    /// it. Who gains the slot refuses what it lacks, and gets it soon if the others have it: only those know better.
    pub(crate) fn note_refusal(&mut self, by: NodeId) -> bool {
        let PutPhase::Writing { acknowledged, issue: Issue::Restored(late), .. } = &mut self.phase
        else {
            return true;
        };
        if let Some(at) = acknowledged.owners().position(by)
            && acknowledged.owners().old().contains(at)
        {
            late.insert(at);
        }
        let mut at_most = acknowledged.clone();
        for (at, owner) in acknowledged.owners().all().iter().enumerate() {
            if !late.contains(at) {
                at_most.count(*owner);
            }
        }
        !at_most.meets(self.level)
    }

    /// Whether it has a version, which owners may have.
    pub(crate) fn is_writing(&self) -> bool {
        matches!(self.phase, PutPhase::Writing { .. })
    }

    /// The bytes of its record.
    pub(crate) fn bytes(&self) -> usize {
        match &self.phase {
            PutPhase::Asking { value, .. } => {
                value.as_ref().map_or(0, |value| value.as_bytes().len())
            }
            PutPhase::Writing { record, .. } => record.bytes(&self.key),
        }
    }

    /// Whether enough owners have the record.
    pub(crate) fn is_acknowledged(&self) -> bool {
        match &self.phase {
            PutPhase::Asking { .. } => false,
            PutPhase::Writing { acknowledged, .. } => acknowledged.meets(self.level),
        }
    }

    /// Whether all owners have the record.
    pub(crate) fn is_complete(&self) -> bool {
        match &self.phase {
            PutPhase::Asking { .. } => false,
            PutPhase::Writing { acknowledged, .. } => acknowledged.is_complete(),
        }
    }

    /// What it means that this put gave up: before it has a version, nothing happened.
    pub(crate) fn given_up(&self) -> (Failure, Note) {
        match self.phase {
            PutPhase::Asking { .. } => (Failure::Unavailable, Note::VersionsTimedOut),
            PutPhase::Writing { .. } => (Failure::Timeout, Note::WriteTimedOut),
        }
    }
}

/// A get under way.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Get {
    pub(crate) request: RequestId,
    pub(crate) key: Key,
    pub(crate) slot: Slot,
    pub(crate) level: Level,
    /// At SESSION: no older version is an answer.
    pub(crate) at_least: Option<Version>,
    /// A value up to this timestamp that an owner still has was never deleted.
    pub(crate) sure_upto: Timestamp,
    pub(crate) phase: GetPhase,
    /// How often the hedge timer found it unfinished.
    pub(crate) hedges: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum GetPhase {
    /// Owners are asked.
    Asking {
        /// Who answered.
        answered: Tally,
        /// What they answered, in their order.
        answers: Vec<Answer>,
    },
    /// Owners differed: the newest record is on its way to those who lack it.
    Repairing {
        /// The newest record.
        record: Record,
        /// Who has it.
        holding: Tally,
    },
}

impl GetPhase {
    /// Nobody has answered.
    pub(crate) fn asking(owners: Arc<Owners>) -> Self {
        Self::Asking { answered: Tally::new(owners), answers: Vec::new() }
    }
}

/// What an owner holds of a key.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Answer {
    pub(crate) from: NodeId,
    pub(crate) record: Option<Record>,
    /// Where there is no record: it may have been deleted by a tombstone up to this timestamp, which was collected.
    pub(crate) horizon: Timestamp,
}

impl Answer {
    /// What it says of the key's versions.
    fn heard(&self, owners: &Owners) -> Heard {
        let version = self.record.as_ref().map(|record| record.version);
        Heard { is_old: owners.is_old(self.from), version, horizon: self.horizon }
    }

    /// Whether the owner holds this record. To have collected a tombstone is as good as to hold it.
    pub(crate) fn has(&self, newest: Option<&Record>, now: Timestamp) -> bool {
        match (&self.record, newest) {
            (None, None) => true,
            (None, Some(newest)) => newest.is_gone(now) && newest.version.timestamp <= self.horizon,
            (Some(record), newest) => newest.is_some_and(|newest| newest.version == record.version),
        }
    }
}

/// The newest record among the answers.
pub(crate) fn newest(answers: &[Answer], owners: &Owners) -> Option<Record> {
    let newest = resolve::newest(answers.iter().map(|answer| answer.heard(owners)))?;
    answers[newest].record.clone()
}

/// Answers a read. A value whose deadline has passed is none.
pub(crate) fn reply_found(request: RequestId, found: Option<Record>, env: &mut impl Env) {
    let found = found.map(|record| record.at(env.now()));
    env.reply(request, Reply::Found(found));
}

/// Whether this value may have been deleted, and how late the tombstone was at most.
pub(crate) fn doubt(
    answers: &[Answer],
    owners: &Owners,
    newest: Option<&Record>,
    now: Timestamp,
) -> Option<Timestamp> {
    let value = newest.filter(|newest| !newest.is_gone(now))?;
    resolve::doubt(answers.iter().map(|answer| answer.heard(owners)), value.version)
}

impl Get {
    /// The request that writes the newest record back to an owner that lacks it.
    pub(crate) fn written_back(&self, op: OpId, record: &Record) -> KeyRequest {
        let (key, record, sure_upto) = (self.key.clone(), record.clone(), self.sure_upto);
        KeyRequest::Write { op, again: false, key, record, sure_upto }
    }

    /// What it means that this get gave up.
    pub(crate) fn timeout_note(&self) -> Note {
        match self.phase {
            GetPhase::Asking { .. } => Note::ReadTimedOut,
            GetPhase::Repairing { .. } => Note::RepairTimedOut,
        }
    }

    /// An owner acknowledged the write-back. True when the get is answered.
    pub(crate) fn repaired(&mut self, from: NodeId, env: &mut impl Env) -> bool {
        if let GetPhase::Repairing { holding, .. } = &mut self.phase {
            holding.count(from);
        }
        self.answer_if_repaired(env)
    }

    /// Answers if a majority of the owners holds the newest record. True when it did.
    pub(crate) fn answer_if_repaired(&self, env: &mut impl Env) -> bool {
        let GetPhase::Repairing { record, holding } = &self.phase else { return false };
        let enough = holding.meets(Level::Quorum);
        if enough {
            reply_found(self.request, Some(record.clone()), env);
        }
        enough
    }
}

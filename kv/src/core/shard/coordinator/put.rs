//! The coordinator of a put: to all owners at once, answered when enough of them have it durably.
//!
//! Of two puts, one after the other, the later one is to win, whatever the clocks of their coordinators say. At
//! LINEARIZABLE a majority of the owners tells its versions first, so that the put's own is larger. At QUORUM and ALL
//! the put has a version at once, and owners that acknowledge it tell what they hold that is newer. If any of those
//! that were waited for did, the put is issued again, above all that was told. Once is enough: a majority has told, so
//! what was acknowledged by a majority before the put began is older now, and whatever is newer still was written
//! at the same time.
//!
//! Source: Attiya, Bar-Noy and Dolev, "Sharing Memory Robustly in Message-Passing Systems"
//! (1995), with several writers as in Lynch and Shvartsman, "Robust Emulation of Shared Memory" (1997).

use crate::core::{
    env::{Env, Failure, Note, Reply},
    message::KeyRequest,
    quorum::{Level, Tally},
    record::{Record, Version},
    ring::{NodeSet, Owners},
    shard::{
        replica::TooLate,
        state::{
            Pending, Shard,
            requests::{Issue, Put, PutPhase},
        },
    },
    time::{ClockDoubt, Timestamp},
    types::{Key, NodeId, OpId, RequestId, Slot, Value},
};

impl Shard {
    pub(crate) fn put(
        &mut self,
        request: RequestId,
        (key, slot): (Key, Slot),
        value: Option<Value>,
        level: Level,
        env: &mut impl Env,
    ) {
        let op = self.issue_op();
        let owners = self.ring.owners(slot).clone();
        if owners.are_only(self.config.node) {
            let Some(version) = self.first_version(request, env) else { return };
            let record = Record { version, value };
            if let Ok(None) = self.store_write(slot, &key, &record, Timestamp(0), env) {
                return env.reply(request, Reply::Written(version));
            }
            // There is something newer after all: as with several owners.
            let acknowledged = Tally::new(owners);
            let phase = PutPhase::Writing { record, acknowledged, issue: Issue::First };
            let put = Put { request, key, slot, level, phase, hedges: 0 };
            return self.begin_writing(op, put, env);
        }
        let phase = PutPhase::Asking { value, answered: Tally::new(owners) };
        let put = Put { request, key, slot, level, phase, hedges: 0 };
        if level == Level::Linearizable {
            self.ask_versions(op, put, env);
        } else {
            self.write(op, put, env);
        }
    }

    /// A record of a backup goes to all owners with the version that it has.
    pub(crate) fn put_back(
        &mut self,
        request: RequestId,
        (key, slot): (Key, Slot),
        record: Record,
        level: Level,
        env: &mut impl Env,
    ) {
        let doubt = self.guard.judge(self.peers(), &self.clock, env);
        let doubt = doubt.and_then(|()| self.guard.judge_record(record.version.timestamp, env));
        if let Err(doubt) = doubt {
            env.note(Note::ClockRefused);
            env.reply(request, Reply::Failed(Failure::Clock(doubt)));
            return;
        }
        let acknowledged = Tally::new(self.ring.owners(slot).clone());
        // It has its only version: what is newer stays newer.
        let phase =
            PutPhase::Writing { record, acknowledged, issue: Issue::Restored(NodeSet::default()) };
        let put = Put { request, key, slot, level, phase, hedges: 0 };
        let op = self.issue_op();
        self.begin_writing(op, put, env);
    }

    /// Begins anew on the ring that we have now. A put that has a version keeps it; all that was told
    /// at an older epoch is forgotten.
    pub(crate) fn begin_put(&mut self, op: OpId, mut put: Put, env: &mut impl Env) {
        let nobody = Tally::new(self.ring.owners(put.slot).clone());
        // Others may learn of the ring a moment later, and not take what is sent now.
        put.hedges = 0;
        let may_be_beaten = put.may_be_beaten();
        match &mut put.phase {
            PutPhase::Asking { answered, .. } => {
                *answered = nobody;
                self.ask_versions(op, put, env);
            }
            PutPhase::Writing { record, acknowledged, issue } => {
                *acknowledged = nobody;
                match issue {
                    Issue::Restored(late) => *late = NodeSet::default(),
                    // Others may have owned the key since, and have acknowledged something newer.
                    Issue::Sole if !is_sole(acknowledged.owners(), self.config.node) => {
                        // Of two writes of a connection, the first would be issued again above the second.
                        let newest = self.store.version(put.key.as_bytes());
                        let later = newest.filter(|newest| *newest > record.version);
                        let is_ours = later.is_some_and(|later| later.node == self.config.node);
                        if is_ours && may_be_beaten {
                            return env.reply(put.request, Reply::Failed(Failure::Timeout));
                        }
                        *issue = Issue::First;
                    }
                    Issue::First | Issue::Beaten | Issue::Sole | Issue::Again => {}
                }
                self.begin_writing(op, put, env);
            }
        }
    }

    fn ask_versions(&mut self, op: OpId, mut put: Put, env: &mut impl Env) {
        if let PutPhase::Asking { answered, .. } = &mut put.phase {
            // What this node holds is not later than its clock: it need not be looked at.
            answered.count(self.config.node);
            if answered.meets(put.level) {
                self.write(op, put, env);
                return;
            }
        }
        self.send_put(op, &put, env);
        self.keep(op, Pending::Put(put), env);
    }

    /// An owner told its version, and the clock noted it.
    pub(crate) fn version_told(
        &mut self,
        from: NodeId,
        op: OpId,
        mut put: Put,
        env: &mut impl Env,
    ) {
        let PutPhase::Asking { answered, .. } = &mut put.phase else {
            env.note(Note::LateAnswer);
            self.pending.insert(op, Pending::Put(put));
            return;
        };
        answered.count(from);
        if answered.meets(put.level) {
            put.hedges = 0;
            self.write(op, put, env);
        } else {
            self.pending.insert(op, Pending::Put(put));
        }
    }

    /// Issues a version for a request, or refuses it.
    fn first_version(&mut self, request: RequestId, env: &mut impl Env) -> Option<Version> {
        let version = self.issue_version(env);
        if let Err(doubt) = version {
            env.note(Note::ClockRefused);
            env.reply(request, Reply::Failed(Failure::Clock(doubt)));
        }
        version.ok()
    }

    /// A version that is newer than all that this shard has seen, if the clock can be trusted.
    #[inline]
    pub(crate) fn issue_version(&mut self, env: &mut impl Env) -> Result<Version, ClockDoubt> {
        if self.guard.check_for_jump(env) {
            env.note(Note::ClockJumped);
            self.probe(env);
        }
        self.guard.judge(self.peers(), &self.clock, env)?;
        Ok(Version { timestamp: self.clock.issue(env), node: self.config.node })
    }

    /// Issues the first version, and begins to write.
    fn write(&mut self, op: OpId, mut put: Put, env: &mut impl Env) {
        let Some(version) = self.first_version(put.request, env) else { return };
        if let PutPhase::Asking { value, answered } = &mut put.phase {
            let record = Record { version, value: value.take() };
            let owners = answered.owners();
            let is_sole = is_sole(owners, self.config.node);
            let issue = if is_sole { Issue::Sole } else { Issue::First };
            let acknowledged = Tally::new(owners.clone());
            put.phase = PutPhase::Writing { record, acknowledged, issue };
        }
        self.begin_writing(op, put, env);
    }

    fn begin_writing(&mut self, op: OpId, mut put: Put, env: &mut impl Env) {
        let me = self.config.node;
        if let PutPhase::Writing { record, acknowledged, issue } = &put.phase
            && acknowledged.owners().position(me).is_some()
        {
            let again = issue.is_last();
            match self.store_write(put.slot, &put.key, record, Timestamp(0), env) {
                Ok(newer) => drop(put.acknowledge(me, again, newer.is_some())),
                Err(TooLate) if put.note_refusal(me) => {
                    return env.reply(put.request, Reply::Failed(put.too_late()));
                }
                Err(TooLate) => {}
            }
        }
        self.send_put(op, &put, env);
        match put.is_acknowledged() {
            true => self.end_put(op, put, env),
            false => self.keep(op, Pending::Put(put), env),
        }
    }

    /// An owner has it, and perhaps something newer.
    pub(crate) fn written(
        &mut self,
        from: NodeId,
        op: OpId,
        again: bool,
        newer: Option<Version>,
        env: &mut impl Env,
    ) {
        if let Some(newer) = newer {
            self.clock.observe(newer.timestamp, env);
        }
        let is_over = match self.pending.get_mut(&op) {
            Some(Pending::Put(put)) => {
                if !put.acknowledge(from, again, newer.is_some()) {
                    env.note(Note::LateAnswer);
                }
                put.is_acknowledged()
            }
            Some(Pending::Get(get)) => get.repaired(from, env),
            Some(Pending::List(_)) => false,
            None => {
                env.note(Note::LateAnswer);
                self.trailed(from, op, again);
                false
            }
        };
        if is_over && let Some(Pending::Put(put)) = self.pending.remove(&op) {
            self.end_put(op, put, env);
        }
    }

    /// An owner did not take it.
    pub(crate) fn too_late(&mut self, from: NodeId, op: OpId, env: &mut impl Env) {
        if let Some(Pending::Put(put)) = self.pending.get_mut(&op)
            && put.note_refusal(from)
        {
            env.reply(put.request, Reply::Failed(put.too_late()));
            self.pending.remove(&op);
        }
    }

    /// Enough owners have it: answers, or issues it again where something newer was told.
    ///
    /// The second version is just above all that this node has seen, and so above all that was told. The wall clock is
    /// not read for it, so the guard need not judge that: however far ahead of time the version is, some owner holds
    /// one that is as far ahead.
    pub(crate) fn end_put(&mut self, op: OpId, mut put: Put, env: &mut impl Env) {
        let PutPhase::Writing { record, acknowledged, issue } = &mut put.phase else { return };
        if *issue != Issue::Beaten {
            env.reply(put.request, Reply::Written(record.version));
            self.trail(op, put, env);
            return;
        }
        env.note(Note::WriteReissued);
        record.version.timestamp = self.clock.issue_next(env);
        *acknowledged = Tally::new(acknowledged.owners().clone());
        *issue = Issue::Again;
        put.hedges = 0;
        self.begin_writing(op, put, env);
    }

    /// This node refused a record of a backup while it had not pulled the key. Whether it has taken it now, and enough
    /// others have.
    pub(crate) fn takes_it_after_all(&mut self, put: &mut Put, env: &mut impl Env) -> bool {
        let me = self.config.node;
        let PutPhase::Writing { record, acknowledged, issue: Issue::Restored(_) } = &put.phase
        else {
            return false;
        };
        if !acknowledged.missing().any(|owner| owner == me) {
            return false;
        }
        let written = self.store_write(put.slot, &put.key, record, Timestamp(0), env);
        written.is_ok_and(|newer| put.acknowledge(me, true, newer.is_some()))
            && put.is_acknowledged()
    }

    /// Sends again to whom is silent, ever more rarely.
    pub(crate) fn hedge_put(&mut self, op: OpId, put: &mut Put, env: &mut impl Env) {
        put.hedges += 1;
        let bytes = match &put.phase {
            PutPhase::Asking { .. } if put.hedges == 1 => 0,
            // They tell the whole record.
            PutPhase::Asking { .. } => self.ring.limits().value,
            PutPhase::Writing { record, .. } => record.bytes(&put.key),
        };
        if self.is_to_hedge(put.hedges, bytes, put.is_writing()) {
            env.note(match put.phase {
                PutPhase::Asking { .. } => Note::VersionsHedged,
                PutPhase::Writing { .. } => Note::WriteHedged,
            });
            self.send_put(op, put, env);
        }
    }

    /// Asks, or tells, all owners that did not answer.
    fn send_put(&self, op: OpId, put: &Put, env: &mut impl Env) {
        match &put.phase {
            PutPhase::Asking { answered, .. } => {
                for owner in answered.missing() {
                    self.send(owner, KeyRequest::Read { op, key: put.key.clone() }, env);
                }
            }
            PutPhase::Writing { record, acknowledged, issue } => {
                let again = issue.is_last();
                // If this node is missing, it refused the record itself: the others may send it later.
                let me = self.config.node;
                for owner in acknowledged.missing().filter(|owner| *owner != me) {
                    let (key, record) = (put.key.clone(), record.clone());
                    let sure_upto = Timestamp(0);
                    let write = KeyRequest::Write { op, again, key, record, sure_upto };
                    self.send(owner, write, env);
                }
            }
        }
    }
}

/// Whether a node is the only old owner.
fn is_sole(owners: &Owners, node: NodeId) -> bool {
    owners.members(owners.old()).eq([node])
}

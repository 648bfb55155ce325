//! The contents of a register, and the computation of the next contents from batches of commands.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{
    command::Command,
    operation::max_value_bytes,
    small_map::{SmallList, SmallMap},
};
use crate::core::{
    env::Reply,
    record::{MAX_STEP, Record, Version},
    time::{Micros, Timestamp},
    types::{Incarnation, Key, Limits, NodeId},
};

/// A batch is refused once it is this old, or older than a write's lifetime if that is longer. Its replies need not be kept
/// after that.
pub(super) const BATCH_LIFETIME: Micros = Micros::from_millis(5_000);

/// Replies beyond this size are not kept in the register. A batch that is submitted again then times out.
const MAX_KEPT_REPLY_BYTES: usize = 8 * 1024;
/// A batch is split once its results or replies reach this size.
const SPLIT_BATCH_BYTES: usize = 512 * 1024;
/// The approximate size of a reply or a pending record, without its bytes.
const ITEM_OVERHEAD_BYTES: usize = 16;

/// One start of a member's process. Its batch ids increase, whatever its clock did before that start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Process {
    pub node: NodeId,
    pub incarnation: Incarnation,
}

/// Commands of one coordinator on keys of one slot. They run together, in order, at most once. If their values are
/// too large for one message, only the first ones run, and the batch has fewer replies than commands.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Batch {
    pub coordinator: Process,
    /// The coordinator's time when it formed the batch.
    pub id: Timestamp,
    /// Empty in a batch that only completes abandoned writes.
    pub commands: Vec<Command>,
}

/// The id of a batch that has run, and its replies unless they are long.
type AppliedBatch = (Timestamp, Option<Arc<[Reply]>>);

/// The value on which the replicas of a slot agree.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Contents {
    /// The results that are not known to be on a majority.
    pub(super) pending: SmallMap<Key, Record>,
    /// Each coordinator's last batch.
    pub(super) applied: SmallMap<Process, AppliedBatch>,
    /// Batches with ids up to this one are refused.
    pub(super) floor: Timestamp,
}

/// The inputs of a round, apart from the batches.
pub(super) struct Circumstances {
    /// The proposer's wall clock, which decides what has expired.
    pub now: Timestamp,
    /// The lead of the hybrid clock of the slot's shard, by which versions age.
    pub lead: Micros,
    pub gc_grace: Micros,
    pub write_lifetime: Micros,
    pub batch_lifetime: Micros,
    /// The slot's GC horizon at the proposer.
    pub horizon: Timestamp,
    pub limits: Limits,
}

impl Circumstances {
    /// Returns the time that lies this many quarters of the grace period back, or zero if tombstones are kept forever.
    fn grace_ago(&self, quarters: u64) -> Timestamp {
        match self.gc_grace {
            Micros(0) => Timestamp(0),
            grace => before(self.now.plus(self.lead), Micros(grace.0 / 4 * quarters)),
        }
    }

    /// Returns whether a result may follow a version that was read at `read_at` or later, by the wall clock.
    ///
    /// After the last step comes the next timestamp, which passes over any plain write with the same timestamp and a
    /// higher node id. The read must therefore begin after such a write has ended. The second half of the steps is
    /// spread over that time, so that a hot key slows down instead of stopping.
    pub fn may_follow(&self, version: Version, read_at: Timestamp) -> bool {
        let paced_steps = u64::from(version.step().saturating_sub(MAX_STEP / 2));
        let min_age = self.write_lifetime.0 * paced_steps / u64::from(MAX_STEP.div_ceil(2));

        // The wall clock may have been set back since the read.
        let read_at = read_at.min(self.now).plus(self.lead);
        read_at.micros().saturating_sub(version.timestamp.micros()) >= min_age
    }

    /// Returns the version of the result that follows a record. It is above every GC horizon, and below every plain
    /// write that is still in flight.
    pub fn version_after(&self, record: Option<&Record>) -> Version {
        // The horizon is the later one only after the grace period has been lengthened.
        let oldest = self.grace_ago(2).max(self.horizon.successor());
        match record.filter(|record| record.version.timestamp >= oldest) {
            Some(record) => record.version.next_step(),
            None => Version::first_step(oldest),
        }
    }
}

/// Returns the time that lies a duration before another.
fn before(time: Timestamp, duration: Micros) -> Timestamp {
    Timestamp::from_micros(time.micros().saturating_sub(duration.0))
}

impl Contents {
    /// Returns a time that some member's clock has reached. A floor is at least a batch's lifetime behind it.
    pub(super) fn time(&self) -> Timestamp {
        let ids = self.applied.values().map(|(id, _)| *id);
        ids.fold(self.floor.plus(BATCH_LIFETIME), Timestamp::max)
    }

    /// Returns whether nothing remains to be written or answered.
    pub fn is_empty(&self) -> bool {
        self.pending.is_empty() && self.applied.is_empty()
    }

    /// Returns whether a round without commands would have nothing to write or to drop.
    pub(super) fn must_stay(&self, now: Timestamp, batch_lifetime: Micros) -> bool {
        self.pending.is_empty()
            && self.applied.values().all(|(id, _)| id.plus(batch_lifetime) > now)
    }

    /// Returns the approximate size of the pending records, in bytes.
    pub(super) fn pending_bytes(&self) -> usize {
        self.pending.iter().map(|(key, record)| ITEM_OVERHEAD_BYTES + record.bytes(key)).sum()
    }

    /// Returns the approximate size, in bytes.
    pub(super) fn bytes(&self) -> usize {
        let replies =
            self.applied.values().map(|(_, replies)| replies.as_deref().unwrap_or_default());
        self.pending_bytes()
            + replies.map(|replies| ITEM_OVERHEAD_BYTES + size_of_replies(replies)).sum::<usize>()
    }

    pub(super) fn assert_bounds(&self) {
        for replies in self.applied.values().filter_map(|(_, replies)| replies.as_deref()) {
            assert_bound!(
                MAX_KEPT_REPLY_BYTES,
                size_of_replies(replies),
                knob!(MAX_KEPT_REPLY_BYTES)
            );
        }
    }

    /// Drops the replies to batches that can no longer run, and the results that are so old that a purged tombstone may
    /// have deleted them.
    pub(super) fn expire(&mut self, batch_time: Timestamp, at: &Circumstances) {
        // The floor rises as the entries go, so one or the other always keeps a batch from running twice.
        let too_old = before(batch_time, at.batch_lifetime);
        self.floor = self.floor.max(too_old);
        self.applied.retain(|_, (id, _)| !fires!(BATCH_LIFETIME, *id <= too_old));
        self.pending.retain(|_, record| record.version.timestamp >= at.grace_ago(3));
    }

    /// Runs a batch on the newer of each key's pending record and the one that was read at `read_at` or later. Skips a
    /// batch that has run before, is too old, or must be submitted again. Returns its replies, if they are known.
    pub(super) fn run(
        &mut self,
        batch: &Batch,
        read: &SmallMap<Key, Record>,
        read_at: Timestamp,
        at: &Circumstances,
    ) -> Option<Arc<[Reply]>> {
        // A batch runs at most once. A resend gets the same replies, and a batch that its coordinator has since
        // followed with another is obsolete. Below the floor, an entry that recorded the batch may have been dropped.
        match self.applied.get(&batch.coordinator) {
            Some((id, replies)) if *id == batch.id => return replies.clone(),
            Some((id, _)) if *id > batch.id => return None,
            _ if batch.id <= self.floor || batch.commands.is_empty() => return None,
            Some(_) | None => {}
        }

        // The previous result of a key is either still pending, or on a majority, where the read has found it. The
        // newer of the two is thus the current record.
        let newest = |pending: &SmallMap<Key, Record>, key: &Key| {
            let known = pending.get(key).into_iter().chain(read.get(key));
            known.cloned().reduce(Record::merge).map(|record| record.at(at.now))
        };

        // If a key is using up its steps too fast, no command runs, and the coordinator resends the batch later.
        let mut records = batch.commands.iter().filter_map(|it| newest(&self.pending, &it.key));
        if !records.all(|record| at.may_follow(record.version, read_at)) {
            return None;
        }

        let mut changed = SmallMap::new();
        let mut size = BatchSize::default();
        let mut replies = SmallList::with_capacity(batch.commands.len());
        for command in &batch.commands {
            // The coordinator submits the commands without a reply again, in another batch.
            if !size.has_capacity_for(command, &at.limits) {
                break;
            }

            let key = &command.key;
            let current = newest(&self.pending, &command.key);
            // A batch leaves one result for each key.
            let own = current.as_ref().filter(|_| changed.contains_key(key));
            let next = own.map_or_else(|| at.version_after(current.as_ref()), |it| it.version);

            // A guarded command whose key has changed writes nothing. Its reply is filled in below.
            let before = value_bytes(current.as_ref());
            if !command.borrowed().admits(current.as_ref()) {
                size.add_conflict(before);
                replies.push(None);
                continue;
            }

            // The result goes into `pending`, where the next command on its key finds it.
            let (result, reply) = command.borrowed().run(current, next, &at.limits);
            size.add(command, before.max(value_bytes(result.as_ref())), &at.limits);
            if let Some(result) = result {
                changed.insert(key.clone(), ());
                self.pending.insert(key.clone(), result);
            }
            replies.push(Some(reply));
        }

        // A conflict names the record that the batch leaves, because the ones before it share its version.
        let conflict = |command: &Command| Reply::Found(newest(&self.pending, &command.key));
        let replies = replies.into_iter().zip(&batch.commands);
        let replies: Arc<[Reply]> =
            replies.map(|(reply, command)| reply.unwrap_or_else(|| conflict(command))).collect();

        // The same round records the batch and its results, so any later proposer inherits both or neither.
        let kept = Some(replies.clone())
            .filter(|replies| size_of_replies(replies) <= knob!(MAX_KEPT_REPLY_BYTES));
        self.applied.insert(batch.coordinator, (batch.id, kept));
        Some(replies)
    }
}

/// The size of what a batch has produced so far, in bytes.
#[derive(Default)]
struct BatchSize {
    bytes: usize,
    /// The reply to each conflict has the value that the batch leaves, which is at most the largest so far.
    conflicts: usize,
    largest_value: usize,
}

impl BatchSize {
    fn has_capacity_for(&self, command: &Command, limits: &Limits) -> bool {
        let growth = command.operations.iter().map(|operation| operation.growth(limits));
        let largest = (self.largest_value + growth.sum::<usize>()).min(max_value_bytes(limits));
        self.bytes + self.conflicts * largest < knob!(SPLIT_BATCH_BYTES)
    }

    fn add(&mut self, command: &Command, value_bytes: usize, limits: &Limits) {
        self.bytes += command.weight(value_bytes.min(limits.value)).max(value_bytes);
        self.largest_value = self.largest_value.max(value_bytes);
    }

    fn add_conflict(&mut self, value_bytes: usize) {
        self.conflicts += 1;
        self.largest_value = self.largest_value.max(value_bytes);
    }
}

fn value_bytes(record: Option<&Record>) -> usize {
    record.and_then(|record| record.value.as_ref()).map_or(0, |value| value.as_bytes().len())
}

fn size_of_replies(replies: &[Reply]) -> usize {
    let bytes = |reply: &Reply| match reply {
        Reply::Found(record) => value_bytes(record.as_ref()),
        Reply::Written(_) | Reply::Listed(..) | Reply::Failed(_) => 0,
    };
    replies.iter().map(|reply| ITEM_OVERHEAD_BYTES + bytes(reply)).sum()
}

#[cfg(test)]
mod tests {
    use super::{
        super::{
            command::{Mode, Snapshot},
            operation::Operation,
        },
        *,
    };
    use crate::core::types::Value;

    fn circumstances() -> Circumstances {
        Circumstances {
            now: Timestamp(0),
            lead: Micros(0),
            gc_grace: Micros(0),
            write_lifetime: Micros(1_000_000),
            batch_lifetime: BATCH_LIFETIME,
            horizon: Timestamp(0),
            limits: Limits::default(),
        }
    }

    #[test]
    fn step_pacing_starts_halfway_and_ends_at_the_write_lifetime() {
        let may_follow = |step, age_us| {
            let version = (1..step).fold(Version::first_step(Timestamp(0)), |it, _| it.next_step());
            let now = Timestamp::from_micros(age_us);
            let by_wall_clock = Circumstances { now, ..circumstances() };
            let by_lead = Circumstances { lead: Micros(age_us), ..circumstances() };

            let may_follow = by_wall_clock.may_follow(version, now);
            assert_eq!(by_lead.may_follow(version, Timestamp(0)), may_follow);
            may_follow
        };
        assert!(may_follow(MAX_STEP / 2, 0));
        assert!(!may_follow(MAX_STEP / 2 + 1, 0));
        assert!(may_follow(MAX_STEP, 1_000_000));
        assert!(!may_follow(MAX_STEP, 999_999));
    }

    /// Returns the number of commands that run on a value of this length.
    fn commands_run(commands: Vec<(Operation, Mode)>, length: usize) -> usize {
        let key = Key::trusted("k");
        let command =
            |(operation, mode)| Command { key: key.clone(), operations: [operation].into(), mode };
        let coordinator = Process { node: NodeId(1), incarnation: Incarnation(1) };
        let commands = commands.into_iter().map(command).collect();
        let value = Some(Value::trusted(&"1".repeat(length)));
        let read = SmallMap::from_iter([(
            key,
            Record { version: Version::first_step(Timestamp(1)), value },
        )]);
        let at = Circumstances { limits: Limits::MAX, ..circumstances() };
        let batch = Batch { coordinator, id: Timestamp(1), commands };
        Contents::default().run(&batch, &read, Timestamp(1), &at).unwrap().len()
    }

    #[test]
    fn batch_is_split_by_the_size_of_its_values_and_not_by_their_limit() {
        let increments = || vec![(Operation::Increment(1), Mode::Value); 200];
        assert_eq!(commands_run(increments(), 1), 200);
        assert_eq!(commands_run(increments(), 200 * 1024), 3);
    }

    #[test]
    fn batch_is_split_before_a_write_that_would_enlarge_the_replies_to_conflicts() {
        let mut commands = vec![(Operation::Read, Mode::Guarded(Snapshot::of(None))); 100];
        commands.push((Operation::Overwrite(100_000, Value::trusted("1").into()), Mode::Presence));
        assert_eq!(commands_run(commands, 1), 100);
    }

    #[test]
    fn batch_at_the_high_water_mark_is_refused() {
        let command = Command {
            key: Key::trusted("k"),
            operations: [Operation::Read].into(),
            mode: Mode::Value,
        };
        let coordinator = Process { node: NodeId(1), incarnation: Incarnation(1) };
        let mut contents = Contents { floor: Timestamp(7), ..Contents::default() };

        for (id, runs) in [(7, false), (8, true)] {
            let batch = Batch { coordinator, id: Timestamp(id), commands: vec![command.clone()] };
            let replies = contents.run(&batch, &SmallMap::new(), Timestamp(0), &circumstances());
            assert_eq!((replies.is_some(), contents.is_empty()), (runs, !runs));
        }
    }
}

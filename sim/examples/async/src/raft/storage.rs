//! openraft's storage traits, on the harness's log. Votes, entries and snapshots are all records of that one log.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt, io,
    ops::RangeBounds,
    sync::{Arc, Mutex, MutexGuard},
};

use futures_util::{Stream, TryStreamExt as _};
use harness::{
    NodeId,
    service::{Env, Service},
    specs::Kv,
};
use openraft::{
    EntryPayload, Membership, StoredMembership,
    alias::{
        CommittedLeaderIdOf, EntryOf, LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf,
        VoteOf,
    },
    entry::RaftEntry as _,
    storage::{
        EntryResponder, IOFlushed, LogState, RaftLogReader, RaftLogStorage, RaftSnapshotBuilder,
        RaftStateMachine,
    },
};

use super::{
    machine::Machine,
    types::{EARLY_ACKNOWLEDGEMENT, Types, VOLATILE_VOTE},
};

type Snapshot = SnapshotOf<Types, Machine>;

/// A record of a node's log.
#[derive(Clone)]
pub enum Record {
    /// The node's vote.
    Vote(VoteOf<Types>),
    /// An entry of the Raft log.
    Entry(EntryOf<Types>),
    /// Removes the entries from this index on.
    Truncate(u64),
    /// Removes the entries up to this one, which a snapshot covers.
    Purge(LogIdOf<Types>),
    /// A snapshot of the state machine.
    Snapshot(Snapshot),
}

impl fmt::Debug for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Vote(vote) => write!(f, "Vote({vote})"),
            Self::Entry(entry) => write!(f, "Entry({entry})"),
            Self::Truncate(index) => write!(f, "Truncate({index})"),
            Self::Purge(last) => write!(f, "Purge({last})"),
            Self::Snapshot(snapshot) => write!(f, "{snapshot}"),
        }
    }
}

#[derive(Default)]
struct State {
    vote: Option<VoteOf<Types>>,
    entries: BTreeMap<u64, EntryOf<Types>>,
    purged: Option<LogIdOf<Types>>,
    snapshot: Option<Snapshot>,
    /// The state machine, which a restart rebuilds from the snapshot and the entries.
    machine: Machine,
    /// The last entry and the last membership that `machine` has applied.
    applied: SnapshotMetaOf<Types>,
}

impl State {
    fn apply(&mut self, record: Record) {
        match record {
            Record::Vote(vote) => self.vote = Some(vote),
            Record::Entry(entry) => drop(self.entries.insert(entry.log_id.index, entry)),
            Record::Truncate(first) => self.entries.retain(|index, _| *index < first),
            Record::Purge(last) => {
                self.entries.retain(|index, _| *index > last.index);
                self.purged = Some(last);
            }
            Record::Snapshot(snapshot) => self.snapshot = Some(snapshot),
        }
    }
}

pub(super) struct Storage<S: Service> {
    env: Env<S>,
    state: Arc<Mutex<State>>,
}

impl<S: Service> Clone for Storage<S> {
    fn clone(&self) -> Self {
        Self { env: self.env.clone(), state: self.state.clone() }
    }
}

impl<S: Service<Record = Record>> Storage<S> {
    /// Replays `records`, after a first entry with the membership `founders` if there is one.
    pub(super) fn recover(
        env: Env<S>,
        founders: Option<BTreeSet<NodeId>>,
        records: Vec<Record>,
    ) -> Self {
        let mut state = State::default();
        if let Some(founders) = founders {
            let members = Membership::new_with_defaults(vec![founders], []);
            let log_id =
                LogIdOf::<Types>::new(CommittedLeaderIdOf::<Types> { term: 0, node_id: 0 }, 0);
            state.apply(Record::Entry(EntryOf::<Types>::new_membership(log_id, members)));
        }

        for record in records {
            state.apply(record);
        }

        // The state machine restarts from the snapshot. openraft applies the later entries again.
        if let Some(Snapshot { meta, snapshot }) = state.snapshot.clone() {
            env.sometimes("a node restarts from a snapshot", true);
            state.applied = meta;
            state.machine = snapshot;
        }
        Self { env, state: Arc::new(Mutex::new(state)) }
    }

    pub(super) fn contents(&self) -> Kv {
        self.lock().machine.contents().clone()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("lock is not poisoned")
    }

    /// Appends a record and applies it, without waiting for its fsync.
    fn write(&self, record: Record) {
        self.env.append(record.clone());
        self.lock().apply(record);
    }

    /// Like `write`, but returns once the record is durable.
    async fn persist(&self, record: Record) -> io::Result<()> {
        self.write(record);
        self.env.sync().await;
        Ok(())
    }
}

impl<S: Service<Record = Record>> RaftLogReader<Types> for Storage<S> {
    async fn try_get_log_entries<R: RangeBounds<u64> + Send>(
        &mut self,
        range: R,
    ) -> io::Result<Vec<EntryOf<Types>>> {
        Ok(self.lock().entries.range(range).map(|(_, entry)| entry).cloned().collect())
    }

    async fn read_vote(&mut self) -> io::Result<Option<VoteOf<Types>>> {
        Ok(self.lock().vote)
    }
}

impl<S: Service<Record = Record>> RaftLogStorage<Types> for Storage<S> {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let state = self.lock();
        let last = state.entries.values().next_back().map(|entry| entry.log_id);
        Ok(LogState { last_purged_log_id: state.purged, last_log_id: last.or(state.purged) })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &VoteOf<Types>) -> io::Result<()> {
        if self.env.has_flag(VOLATILE_VOTE) {
            self.lock().vote = Some(*vote);
            return Ok(());
        }
        self.persist(Record::Vote(*vote)).await
    }

    async fn append<I>(&mut self, entries: I, flushed: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = EntryOf<Types>> + Send,
    {
        for entry in entries {
            self.write(Record::Entry(entry));
        }

        if self.env.has_flag(EARLY_ACKNOWLEDGEMENT) {
            flushed.io_completed(Ok(()));
            return Ok(());
        }

        // openraft goes on at once, and learns of the fsync through the callback.
        let durable = self.env.sync();
        tokio::spawn(async {
            durable.await;
            flushed.io_completed(Ok(()));
        });
        Ok(())
    }

    async fn truncate_after(&mut self, kept: Option<LogIdOf<Types>>) -> io::Result<()> {
        self.persist(Record::Truncate(kept.map_or(0, |id| id.index + 1))).await
    }

    async fn purge(&mut self, last: LogIdOf<Types>) -> io::Result<()> {
        self.write(Record::Purge(last));
        Ok(())
    }
}

impl<S: Service<Record = Record>> RaftSnapshotBuilder<Types> for Storage<S> {
    type SnapshotData = Machine;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let snapshot = {
            let state = self.lock();
            Snapshot { meta: state.applied.clone(), snapshot: state.machine.clone() }
        };
        self.persist(Record::Snapshot(snapshot.clone())).await?;
        Ok(snapshot)
    }
}

impl<S: Service<Record = Record>> RaftStateMachine<Types> for Storage<S> {
    type SnapshotData = Machine;
    type SnapshotBuilder = Self;

    async fn applied_state(
        &mut self,
    ) -> io::Result<(Option<LogIdOf<Types>>, StoredMembershipOf<Types>)> {
        let applied = self.lock().applied.clone();
        Ok((applied.last_log_id, applied.last_membership))
    }

    async fn apply<E>(&mut self, mut entries: E) -> io::Result<()>
    where
        E: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + Send,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            let State { machine, applied, .. } = &mut *self.lock();
            applied.last_log_id = Some(entry.log_id);

            let response = match entry.payload {
                EntryPayload::Normal(command) => Some(machine.apply(&command)),
                EntryPayload::Membership(members) => {
                    applied.last_membership = StoredMembership::new(applied.last_log_id, members);
                    None
                }
                EntryPayload::Blank => None,
            };

            if let Some(responder) = responder {
                responder.send(response);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMetaOf<Types>,
        contents: Machine,
    ) -> io::Result<()> {
        self.env.sometimes("a follower installs a snapshot", true);
        self.lock().applied = meta.clone();
        self.lock().machine = contents.clone();
        self.persist(Record::Snapshot(Snapshot { meta: meta.clone(), snapshot: contents })).await
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        Ok(self.lock().snapshot.clone())
    }
}

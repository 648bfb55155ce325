//! The server, which validates transactions and logs their writes.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
};

use harness::{
    NodeId,
    service::{Env, Refusal, Service},
    workload::Access,
};

use super::protocol::{Answer, Call, TransactionId};

type Lists = BTreeMap<u32, Vec<u64>>;

/// The server's configured concurrency control. Every mode but the first is a planted bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Mode {
    /// Strictly serializable.
    Correct,
    /// A commit validates only the keys that it has written. This is snapshot isolation.
    WriteSkew,
    /// A commit validates nothing, so it may overwrite another. This is still read committed.
    LostUpdate,
    /// A read returns the writes of a transaction that has not committed.
    DirtyRead,
}

/// The store's only server. It needs a [`Mode`].
pub struct Server {
    env: Env<Self>,
    mode: Mode,
    committed: RefCell<Lists>,
    /// The open transaction of each client.
    open: RefCell<BTreeMap<NodeId, OpenTransaction>>,
}

struct OpenTransaction {
    id: TransactionId,
    snapshot: Lists,
    reads: BTreeSet<u32>,
    /// The entire new list of each key that the transaction has appended to.
    writes: Lists,
}

impl OpenTransaction {
    fn read(&mut self, key: u32) -> Vec<u64> {
        self.reads.insert(key);
        self.writes.get(&key).or(self.snapshot.get(&key)).cloned().unwrap_or_default()
    }

    fn append(&mut self, key: u32, element: u64) {
        let original = || self.snapshot.get(&key).cloned().unwrap_or_default();
        self.writes.entry(key).or_insert_with(original).push(element);
    }
}

impl Server {
    fn begin(&self, client: NodeId) -> Answer {
        let id = TransactionId(self.env.seed());
        let snapshot = self.committed.borrow().clone();
        let transaction =
            OpenTransaction { id, snapshot, reads: BTreeSet::new(), writes: Lists::new() };

        self.open.borrow_mut().insert(client, transaction);
        Answer::Begun(id)
    }

    fn access(&self, client: NodeId, id: TransactionId, access: Access) -> Answer {
        let Some(mut transaction) = self.take(client, id) else { return Answer::NotOpen };

        let answer = match access {
            Access::Read(key) => Answer::List(self.read(&mut transaction, key)),
            Access::Append(key, element) => {
                transaction.append(key, element);
                Answer::Appended
            }
        };

        self.open.borrow_mut().insert(client, transaction);
        answer
    }

    fn read(&self, transaction: &mut OpenTransaction, key: u32) -> Vec<u64> {
        if self.mode == Mode::DirtyRead
            && !transaction.writes.contains_key(&key)
            && let Some(list) = self.open.borrow().values().find_map(|other| other.writes.get(&key))
        {
            return list.clone();
        }
        transaction.read(key)
    }

    async fn commit(&self, client: NodeId, id: TransactionId) -> Answer {
        let Some(transaction) = self.take(client, id) else { return Answer::NotOpen };

        if !transaction.writes.is_empty() {
            if self.has_conflict(&transaction) {
                self.env.sometimes("a conflict aborts a transaction", true);
                return Answer::Conflict;
            }

            // One record holds all writes, so that a crash keeps all or none of them.
            self.env.append(transaction.writes.clone());
            self.committed.borrow_mut().extend(transaction.writes);
        }

        // A reader waits too, because its snapshot may have writes that are not yet durable.
        self.env.sync().await;
        Answer::Committed
    }

    fn has_conflict(&self, transaction: &OpenTransaction) -> bool {
        let OpenTransaction { snapshot, reads, writes, .. } = transaction;
        let committed = self.committed.borrow();
        let has_changed = |key| committed.get(key) != snapshot.get(key);

        match self.mode {
            Mode::Correct | Mode::DirtyRead => writes.keys().chain(reads).any(has_changed),
            Mode::WriteSkew => writes.keys().any(has_changed),
            Mode::LostUpdate => false,
        }
    }

    /// Removes a client's open transaction, unless `id` is that of an earlier one, whose call was delayed.
    fn take(&self, client: NodeId, id: TransactionId) -> Option<OpenTransaction> {
        let mut open = self.open.borrow_mut();
        if open.get(&client)?.id == id { open.remove(&client) } else { None }
    }
}

impl Service for Server {
    type Call = Call;
    type Answer = Answer;
    type Record = Lists;
    type Spec = ();

    async fn start(env: Env<Self>, recovered: Vec<Lists>) -> Self {
        let mut committed = Lists::new();
        for writes in recovered {
            committed.extend(writes);
        }

        let mode = *env.config();
        Self { env, mode, committed: RefCell::new(committed), open: RefCell::default() }
    }

    async fn request(&self, (): ()) -> Result<(), Refusal> {
        Ok(())
    }

    async fn serve(&self, client: NodeId, call: Call) -> Option<Answer> {
        Some(match call {
            Call::Begin => self.begin(client),
            Call::Access(id, access) => self.access(client, id, access),
            Call::Commit(id) => self.commit(client, id).await,
        })
    }
}

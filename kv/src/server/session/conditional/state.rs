//! The state of a connection's transaction: its queued commands, and its watched key.

use std::collections::BTreeMap;

use crate::{
    core::{
        conditional::Snapshot,
        env::Reply,
        types::{Key, Value},
    },
    resp::{acl::User, codec::args::OwnedArgs, table::spec::CommandSpec},
};

/// The state between MULTI and EXEC.
#[derive(Debug, Default)]
pub struct MultiState {
    /// A command in the block was rejected, so EXEC fails.
    pub is_aborted: bool,
    /// The definition and the words of each queued command. EXEC parses them again, so that expiry times count from then.
    pub(super) commands: Vec<(&'static CommandSpec, OwnedArgs)>,
    /// The weight of each key's operations: their size in bytes, plus a share for the work of slow ones.
    pub(super) weights: BTreeMap<Key, usize>,
    /// The bytes by which the operations can lengthen a value.
    pub growth: usize,
    /// The memory use in bytes.
    pub bytes: usize,
}

impl MultiState {
    /// Returns the keys of the queued commands.
    pub(in crate::server::session) fn keys(&self) -> impl Iterator<Item = &Key> {
        self.weights.keys()
    }

    /// Returns the arguments of all queued commands, without the commands' names.
    pub(in crate::server::session) fn args(&self) -> impl Iterator<Item = &[u8]> {
        self.commands.iter().flat_map(|(_, args)| args.args().from(1))
    }

    /// Returns whether a user may run all queued commands.
    pub(in crate::server::session) fn is_permitted(&self, user: &User) -> bool {
        self.commands.iter().all(|(spec, args)| user.check(spec, args.args()).is_ok())
    }
}

/// A watched key. WATCH reads it, and EXEC runs only if it is still as that read found it.
#[derive(Debug)]
pub struct Watch {
    pub(super) key: Key,
    /// The sequence number of the read, while it is in flight.
    pub(super) read: Option<u32>,
    /// The result of the read. Without it, EXEC fails.
    pub(super) seen: Option<Seen>,
}

/// The state of a watched key when WATCH read it.
#[derive(Debug)]
pub(super) struct Seen {
    /// The state that EXEC requires the key to have.
    pub(super) snapshot: Snapshot,
    pub(super) value: Option<Value>,
}

impl Watch {
    /// Returns whether a key is the watched one.
    pub fn covers(&self, key: &Key) -> bool {
        self.key == *key
    }

    /// Takes note of a reply, if it is the one to the read.
    pub fn on_reply(&mut self, sequence: u32, reply: &Reply) {
        if self.read != Some(sequence) {
            return;
        }

        self.read = None;
        if let Reply::Found(record) = reply {
            let snapshot = Snapshot::of(record.as_ref());
            let value = record.clone().and_then(|record| record.value);
            self.seen = Some(Seen { snapshot, value });
        }
    }
}

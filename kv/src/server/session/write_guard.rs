//! Write guard: rejects writes while a replica of their keys is above its memory limit.
//!
//! Every write goes to all replicas, whatever its level, so one full replica is enough to reject it. The coordinator
//! decides before it sends anything, so `OOM` always means that nothing was written.

use std::{collections::BTreeMap, fmt};

use crate::{
    core::types::{Key, NodeId},
    resp::command::Command,
    server::{
        shared::{
            memory_limit::{hard_limit, reclaim_and_count},
            status::Pressure,
        },
        state::Server,
    },
};

/// A command on many keys that may store this many bytes is compared with the free memory of its replicas.
const MIN_BULK_BYTES: usize = 256 * 1024;
/// The approximate memory of a record, beyond its key and its value.
const RECORD_BYTES: usize = 40;

/// The error for a write that a member has no memory for. It starts with the text that Redis sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OutOfMemory(pub NodeId);

impl fmt::Display for OutOfMemory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "OOM command not allowed when used memory > 'maxmemory'. Member {} is full and nothing was written; delete \
             keys, add nodes or raise --max-memory",
            self.0
        )
    }
}

/// Checks that every replica has memory for the values that a command writes.
#[inline]
pub fn check(server: &Server, command: &Command<'_>) -> Result<(), OutOfMemory> {
    if let Command::Mset(pairs) = command {
        let bytes = pairs.iter().map(|(_, value)| value.as_bytes().len()).sum();
        check_bulk(server, pairs.iter().map(|(key, _)| key), bytes)?;
    }
    if !server.is_any_member_full() {
        return Ok(());
    }
    match command {
        Command::Set(key, ..) => check_keys(server, [key], Pressure::Full),
        Command::Mset(pairs) => {
            check_keys(server, pairs.iter().map(|(key, _)| key), Pressure::Full)
        }
        Command::RecordsRestore(key, _) => check_keys(server, [key], Pressure::Full),
        _ => Ok(()),
    }
}

/// Checks that every replica has memory for new values of these keys. The command is charged for a value of the maximum size,
/// because a short command, such as SETRANGE or a script, can store a long value.
#[inline]
pub fn check_values<'a>(
    server: &Server,
    keys: impl IntoIterator<Item = &'a Key>,
) -> Result<(), OutOfMemory> {
    let mut keys = keys.into_iter().peekable();
    if keys.peek().is_some() {
        server.charge_memory(server.node.ring().limits().value);
    }
    match server.is_any_member_full() {
        true => check_keys(server, keys, Pressure::Full),
        false => Ok(()),
    }
}

/// Checks that every replica has memory for the tombstones of keys that turn out to have no value.
pub fn check_tombstones(server: &Server, keys: &[Key]) -> Result<(), OutOfMemory> {
    check_bulk(server, keys.iter(), 0)?;
    match server.is_any_member_full() {
        true => check_keys(server, keys, Pressure::Exhausted),
        false => Ok(()),
    }
}

/// Checks that new records of these keys, with `value_bytes` in all, would take no replica beyond its hard limit. One key
/// is always allowed, as it would be on its own.
pub fn check_bulk<'a>(
    server: &Server,
    keys: impl ExactSizeIterator<Item = &'a Key> + Clone,
    value_bytes: usize,
) -> Result<(), OutOfMemory> {
    let bytes =
        value_bytes + keys.clone().map(|key| RECORD_BYTES + key.as_bytes().len()).sum::<usize>();
    if bytes < MIN_BULK_BYTES {
        return Ok(());
    }
    let (ring, count) = (server.node.ring(), keys.len());
    let mut growth: BTreeMap<NodeId, u64> = BTreeMap::new();
    for owner in keys.skip(1).flat_map(|key| ring.owners(ring.slot_of(key.as_bytes())).all()) {
        *growth.entry(*owner).or_default() += (bytes / count) as u64;
    }
    for (owner, growth) in growth {
        let (used, max) = if owner == server.node.id() {
            let max = server.serving.max_memory();
            (reclaim_and_count(&server.node, max), max)
        } else {
            server.links.vitals(owner).map_or((0, 0), |it| (it.dataset_bytes, it.max_memory))
        };
        if max > 0 && used.saturating_add(growth) > hard_limit(max) {
            return Err(OutOfMemory(owner));
        }
    }
    Ok(())
}

#[cold]
fn check_keys<'a>(
    server: &Server,
    keys: impl IntoIterator<Item = &'a Key>,
    rejects_from: Pressure,
) -> Result<(), OutOfMemory> {
    let mut full = server.links.peers_at(rejects_from);
    // Recount, so that a write succeeds right after a delete has freed memory.
    if server.is_full() && server.count_memory() >= rejects_from {
        full.push(server.node.id());
    }
    let ring = server.node.ring();
    let mut owners =
        keys.into_iter().flat_map(|key| ring.owners(ring.slot_of(key.as_bytes())).all());
    owners.find(|owner| full.contains(owner)).map_or(Ok(()), |owner| Err(OutOfMemory(*owner)))
}

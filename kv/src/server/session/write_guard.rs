//! Write guard: rejects writes while a replica of their keys is above its memory limit.
//!
//! Every write goes to all replicas, whatever its level, so one full replica is enough to reject it. The coordinator
//! decides before it sends anything, so `OOM` always means that nothing was written.

use std::fmt;

use crate::{
    core::types::{Key, NodeId},
    resp::command::Command,
    server::{shared::status::Pressure, state::Server},
};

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
    match server.is_any_member_full() {
        true => check_keys(server, keys, Pressure::Exhausted),
        false => Ok(()),
    }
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

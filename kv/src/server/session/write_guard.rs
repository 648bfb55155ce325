//! Write guard: rejects writes while a replica of their keys is above its memory limit, and throttles large ones.
//!
//! Every write goes to all replicas, whatever its level, so one full replica is enough to reject it. The coordinator
//! decides before it sends anything, so `OOM` always means that nothing was written.
//!
//! The *write budget* limits the bytes of large writes that all connections together have in flight. A command's
//! *share* is the part of it that the command holds until it is complete.
//!
//! A write that has too few responsive replicas for its level would hold its share until it times
//! out, so such writes have a separate budget.

use std::collections::BTreeMap;

use super::{
    Session,
    pipeline::{
        results::OutOfMemory,
        throttle::{Permission, WriteSize, is_throttled, large_arguments},
    },
};
use crate::{
    core::types::{Key, Limits, NodeId},
    resp::{
        codec::args::Args,
        command::{Command, statement::Statement},
        error::integer,
        table::{
            spec::CommandSpec,
            verb::{UpdateVerb, Verb},
        },
    },
    server::{
        shared::{
            memory_limit::{bytes_without_hints, hard_limit, reclaim_and_count},
            status::Pressure,
        },
        state::{
            Server,
            write_budget::{stalled_write_budget_bytes, write_budget_bytes},
        },
    },
};

/// A command on many keys that may store this many bytes is compared with the free memory of its replicas.
const MIN_BULK_BYTES: usize = 256 * 1024;
/// The approximate memory of a record, beyond its key and its value.
const RECORD_BYTES: usize = 40;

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

/// Checks that every replica has memory for what a statement may write. It is charged for that, because a short command,
/// such as SETRANGE or a script, can store a long value.
#[inline]
pub fn check_statement(
    server: &Server,
    statement: &Statement,
    limits: &Limits,
) -> Result<(), OutOfMemory> {
    let growing = statement.operations().iter().filter(|part| part.operation.may_grow());
    let mut largest_growth: usize = 0;
    let mut total_bytes = 0;
    for part in growing.clone() {
        let growth = part.operation.growth(limits);
        largest_growth = largest_growth.max(growth);
        total_bytes += growth + RECORD_BYTES;
    }
    server.largest_value.observe(largest_growth);
    server.charge_memory(total_bytes);

    if server.is_any_member_full() {
        check_keys(server, growing.map(|part| &part.key), Pressure::Full)
    } else {
        Ok(())
    }
}

/// Checks that every replica has memory for the tombstones of keys that turn out to have no value.
pub fn check_tombstones(server: &Server, keys: &[Key]) -> Result<(), OutOfMemory> {
    let value_bytes = 0;
    check_bulk(server, keys.iter(), value_bytes)?;
    if server.is_any_member_full() { check_keys(server, keys, Pressure::Exhausted) } else { Ok(()) }
}

/// Checks that new records of these keys, with `value_bytes` in all, would take no replica beyond its hard limit. One key
/// is always allowed, as it would be on its own.
pub fn check_bulk<'a>(
    server: &Server,
    keys: impl ExactSizeIterator<Item = &'a Key> + Clone,
    value_bytes: usize,
) -> Result<(), OutOfMemory> {
    let record_bytes: usize = keys.clone().map(|key| RECORD_BYTES + key.as_bytes().len()).sum();
    let bytes = value_bytes + record_bytes;
    if bytes < MIN_BULK_BYTES {
        return Ok(());
    }

    // Each key but the first adds a record of average size to each of its replicas.
    let ring = server.node.ring();
    let count = keys.len();
    let mut added_bytes: BTreeMap<NodeId, u64> = BTreeMap::new();
    for key in keys.skip(1) {
        let slot = ring.slot_of(key.as_bytes());
        for owner in ring.owners(slot).all() {
            *added_bytes.entry(*owner).or_default() += (bytes / count) as u64;
        }
    }

    for (owner, added) in added_bytes {
        let (used, max) = if owner == server.node.id() {
            let max = server.serving.max_memory();
            reclaim_and_count(&server.node, max);
            // As in a peer's figures, hints and registers give way to records.
            (bytes_without_hints(&server.node), max)
        } else {
            // A peer that is down, or reports no figures, does not block the write.
            let Some(vitals) = server.links.vitals(owner) else { continue };
            (vitals.dataset_bytes, vitals.max_memory)
        };
        let has_limit = max > 0;
        if has_limit && used.saturating_add(added) > hard_limit(max) {
            return Err(OutOfMemory(owner));
        }
    }
    Ok(())
}

/// Checks that the memory pressure of every replica of these keys is below `rejects_from`.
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
    for key in keys {
        let slot = ring.slot_of(key.as_bytes());
        for owner in ring.owners(slot).all() {
            if full.contains(owner) {
                return Err(OutOfMemory(*owner));
            }
        }
    }
    Ok(())
}

/// A large write fails once it has waited for the write budget for this many request timeouts.
const THROTTLE_TIMEOUTS: u32 = 2;

/// The error for a write that timed out while it waited for its share.
pub(super) const OVERLOADED: &str =
    "BUSY large writes arrive faster than the replicas store them; nothing was done; retry later";

/// Returns whether a command may write. A script may, though Redis flags it only as taking keys.
pub(super) fn is_write(spec: &CommandSpec) -> bool {
    spec.flags.iter().any(|flag| matches!(*flag, "write" | "movablekeys"))
}

/// Returns a size if it needs a share of the write budget, and otherwise zero.
fn throttled_bytes(bytes: usize) -> usize {
    if is_throttled(bytes) { bytes } else { 0 }
}

/// Returns whether seven eighths of the write budget would still be free after `share` is taken.
fn is_budget_plentiful(server: &Server, share: usize) -> bool {
    let reserve = write_budget_bytes() / 8 * 7;
    server.write_budget.available_permits() >= share + reserve
}

/// Parses the offset of SETRANGE. The command itself reports an invalid one.
fn offset(argument: &[u8]) -> usize {
    let offset = integer(argument).ok().and_then(|offset| usize::try_from(offset).ok());
    offset.map_or(0, |offset| offset.min(Limits::MAX.value))
}

/// Returns the argument at the key's position in `EVAL script numkeys [key] [arg ...]`.
fn script_key(args: Args<'_>) -> Option<&[u8]> {
    args.from(3).next()
}

impl Session {
    /// Requests a share of the write budget, if a command needs one. Only large arguments count, because the window bounds
    /// a command of many small ones. A share is at most half the budget, so that one slow command does not stop all others.
    pub(super) fn throttle(
        &mut self,
        spec: &CommandSpec,
        args: Args<'_>,
        command_bytes: usize,
    ) -> Permission {
        let WriteSize { total, largest } = match &self.multi {
            Some(multi) if spec.verb == Verb::Exec => {
                // A block counts as the greatest of three estimates: its arguments, the bytes that it may add, and the
                // stored values that it writes again.
                let arguments = large_arguments(multi.args());
                let growth = throttled_bytes(multi.growth);
                let stored = multi.keys().map(|key| self.stored_bytes(key.as_bytes())).sum();
                WriteSize {
                    total: arguments.total.max(growth).max(stored),
                    largest: arguments.largest,
                }
            }
            // A queued command writes nothing until EXEC.
            Some(_) => WriteSize::default(),
            None => self.written_bytes(spec, args, command_bytes),
        };

        // A command that needs no share may have waited for one, because of a large value that is now gone.
        if total == 0 {
            self.throttle.cancel();
            return Permission::Granted;
        }
        // Without a node, nothing is written.
        let Some(handle) = &self.handle else {
            self.throttle.cancel();
            return Permission::Granted;
        };
        let server = &handle.server;
        server.largest_value.observe(largest);

        // CLIENT DEADLINE can only shorten the wait.
        let timeout = server.settings.node.request_timeout.duration() * THROTTLE_TIMEOUTS;
        let timeout = self.pipeline.deadline.map_or(timeout, |deadline| deadline.min(timeout));

        // A write that lacks replicas holds its share until it times out, so it draws on a separate, smaller budget. Finding
        // that out visits each key's shard, which is needless while the main budget is plentiful.
        let mut budget = &server.write_budget;
        let mut share = total.min(write_budget_bytes() / 2);
        if !is_budget_plentiful(server, share) && self.lacks_replicas(server, spec, args) {
            budget = &server.stalled_write_budget;
            share = share.min(stalled_write_budget_bytes());
        }

        let permission = self.throttle.request(budget, share as u32, timeout);
        if permission == Permission::TimedOut {
            self.counters.busy += 1;
        }
        permission
    }

    /// Returns whether a command writes a key that has too few responsive replicas for the connection's level.
    fn lacks_replicas(&self, server: &Server, spec: &CommandSpec, args: Args<'_>) -> bool {
        let limits = server.node.limits();
        let lacks = |key: &[u8]| {
            let Ok(key) = Key::new(key, &limits) else { return false };
            !server.node.inspect_key(&key, |shard| shard.can_meet(&key, self.write_level))
        };

        if let Some(multi) = &self.multi {
            return multi.keys().any(|key| lacks(key.as_bytes()));
        }
        if matches!(spec.verb, Verb::Script(_)) {
            return script_key(args).is_some_and(lacks);
        }
        let Some(keys) = spec.keys else { return false };
        keys.indices(args.len()).any(|index| lacks(args.get(index)))
    }

    /// Returns the bytes of large values that a command writes, and the size of its largest argument. A conditional write
    /// stores the entire value again, however little it changes.
    #[inline]
    fn written_bytes(&self, spec: &CommandSpec, args: Args<'_>, command_bytes: usize) -> WriteSize {
        // Only conditional commands and scripts have a key whose stored value counts.
        let (key, padding) = match spec.verb {
            // `SETRANGE key offset value` may pad the value with zeros up to the offset.
            Verb::Update(UpdateVerb::SetRange) => (Some(args.get(1)), offset(args.get(2))),
            Verb::Update(_) => (args.from(1).next(), 0),
            Verb::Script(_) => (script_key(args), 0),
            _ => (None, 0),
        };

        let stored = key.map_or(0, |key| self.stored_bytes(key));
        let may_be_large = is_throttled(command_bytes.max(padding).max(stored));
        if !may_be_large || !is_write(spec) {
            return WriteSize::default();
        }

        // Skip the command's name and its first argument, which is a key or a script.
        let WriteSize { total, largest } = large_arguments(args.from(2));
        let rewritten = throttled_bytes(padding).max(stored);
        WriteSize { total: total + rewritten, largest }
    }

    /// Returns the size of this node's value of a key, if it is large.
    #[inline]
    fn stored_bytes(&self, key: &[u8]) -> usize {
        // Skip the lookup, which locks a shard, while no value is known to be large.
        if !is_throttled(self.largest_value()) {
            return 0;
        }

        let Some(handle) = &self.handle else { return 0 };
        let Ok(key) = Key::new(key, &handle.limits) else { return 0 };
        let bytes = handle.server.node.inspect_key(&key, |shard| shard.value_bytes(key.as_bytes()));
        throttled_bytes(bytes)
    }
}

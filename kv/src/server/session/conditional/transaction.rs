//! Transactions: MULTI, EXEC and WATCH. The commands of a block become one conditional command for each key.
//!
//! Clients send MULTI, the commands and EXEC together. A rejected command therefore aborts the block, and none runs.
//!
//! A *block* is the commands between MULTI and EXEC. A *guard* is the state in which WATCH found its key: the
//! block runs only if the key is still in it. An operation's *weight* is its size in bytes, plus a share for
//! its work if it is slow.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
};

use super::{
    Started,
    state::{MultiState, Watch},
    wait_if,
};
use crate::{
    core::{
        conditional::{Command as KeyCommand, Mode, Operation},
        env::Request,
        quorum::Level,
        types::{Key, Limits},
    },
    resp::{
        codec::{
            args::{Args, OwnedArgs},
            reply,
        },
        command::{
            Transaction,
            statement::{KeyOperation, Statement, StatementError},
        },
        error::CommandError,
        table::spec::CommandSpec,
    },
    server::session::{
        Session,
        pipeline::{Access, ReplyKind, block::Block, results::OutOfMemory, unsent::Requests},
        write_guard,
    },
};

/// Maximum number of commands in a block.
const MAX_BLOCK_COMMANDS: usize = 10_000;
/// Maximum weight of the operations on one key, in KiB. They travel in one message.
const MAX_KEY_WEIGHT_KIB: usize = 1_200;
/// The approximate encoded size of an operation without its operands, in bytes.
const OPERATION_BYTES: usize = 16;

const ONE_KEY: &str = "ERR a transaction is atomic on one key only; start the node with --non-atomic-multi to run a block without WATCH as one transaction for each key";
const ONE_WATCHED_KEY: &str =
    "ERR a transaction is atomic on one key only; after WATCH it may name only the watched key";

impl Session {
    /// Runs MULTI, DISCARD or UNWATCH, with Redis's error messages.
    pub(in crate::server::session) fn transaction(&mut self, command: Transaction) {
        let is_in_block = self.multi.is_some();
        match command {
            Transaction::Multi if is_in_block => {
                self.reply_with(|out, _| reply::error(out, "ERR MULTI calls can not be nested"));
            }
            Transaction::Multi => {
                self.multi = Some(MultiState::default());
                self.ok();
            }
            Transaction::Discard if !is_in_block => {
                self.reply_with(|out, _| reply::error(out, "ERR DISCARD without MULTI"));
            }
            // UNWATCH gets here only outside a block. Inside one, it is queued.
            Transaction::Discard | Transaction::Unwatch => {
                self.multi = None;
                self.watch = None;
                self.ok();
            }
            Transaction::Exec | Transaction::Watch => unreachable!("they are conditional commands"),
        }
    }

    /// Rejects an EXEC. As in Redis, that ends its block.
    pub(in crate::server::session) fn refuse_exec(&mut self, reason: &dyn Display) {
        self.multi = None;
        self.watch = None;
        self.refuse_next(&format_args!("EXECABORT Transaction discarded because of: {reason}"));
    }

    /// Runs WATCH: starts the read whose result becomes the guard.
    pub(super) fn watch(&mut self, args: Args<'_>) -> Started {
        if self.multi.is_some() {
            self.reply_with(|out, _| reply::error(out, "ERR WATCH inside MULTI is not allowed"));
            return Ok(());
        }

        let key = Key::new(args.get(1), &self.limits()).map_err(CommandError::from)?;
        let watched = self.watch.as_ref().map_or(&key, |watch| &watch.key);
        if args.from(1).any(|other| other != watched.as_bytes()) {
            // A client that ignores the error must not get a transaction without its guard.
            self.watch = Some(Watch { key, read: None, seen: None });
            return Err("ERR WATCH takes one key only; the next EXEC will fail".into());
        }

        // A second WATCH of the key keeps the guard of the first.
        if self.watch.is_some() {
            self.ok();
            return Ok(());
        }

        // A later read that overtook this one could return a value that the guard does not cover.
        wait_if(self.waits_for(&key, Access::Exclusive))?;

        // WATCH sends one request. Although that is a read, the client gets OK, as for a write.
        let sequence = self.pipeline.begin(ReplyKind::Written, 1);
        self.watch = Some(Watch { key: key.clone(), read: Some(sequence), seen: None });
        let read = Request::Get { key, level: Level::Quorum, at_least: None };
        self.send(sequence, read, Access::Exclusive);
        Ok(())
    }

    /// Parses a command of a block. As in Redis, an invalid argument fails only its own command.
    fn parse_queued(
        &self,
        spec: &CommandSpec,
        args: Args<'_>,
    ) -> Result<Statement, StatementError> {
        match self.parse_statement(spec, args) {
            Err(error) if is_invalid_argument(&error) && spec.keys.is_some() => {
                let mut bytes = Vec::new();
                reply::error(&mut bytes, &error.to_string());
                Ok(Statement::Literal(bytes))
            }
            parsed => parsed,
        }
    }

    /// Checks a command inside MULTI, and adds it to the block.
    pub(super) fn queue(&mut self, spec: &'static CommandSpec, args: Args<'_>) -> Started {
        let statement = self.parse_queued(spec, args)?;
        self.check_memory(&statement)?;
        self.add_to_block(spec, args, &statement)?;

        self.reply_with(|out, _| reply::simple(out, "QUEUED"));
        Ok(())
    }

    /// Adds a command to the open block, if that stays within its limits. An aborted block stores nothing more.
    fn add_to_block(
        &mut self,
        spec: &'static CommandSpec,
        args: Args<'_>,
        statement: &Statement,
    ) -> Result<(), String> {
        let limits = self.limits();
        let max_bytes = self.process.memory.max_command_bytes();
        let largest_value = self.largest_value();
        let is_atomic = !self.process.non_atomic_multi;
        let multi = self.multi.as_mut().expect("the caller is in a block");
        if multi.is_aborted {
            return Ok(());
        }

        let args = OwnedArgs::new(args.from(0));
        multi.bytes += args.bytes();
        if !is_atomic {
            // SETRANGE may pad each of many keys. Those zeros count as if the client had sent them.
            multi.bytes += max_padding(statement, &limits);
        }
        if multi.commands.len() >= MAX_BLOCK_COMMANDS || multi.bytes > max_bytes {
            return Err(format!(
                "ERR a transaction may have {MAX_BLOCK_COMMANDS} commands and {max_bytes} bytes"
            ));
        }

        for part in statement.operations() {
            let is_second_key = multi.keys().next().is_some_and(|first| *first != part.key);
            match &self.watch {
                Some(watch) if !watch.covers(&part.key) => return Err(ONE_WATCHED_KEY.into()),
                None if is_atomic && is_second_key => return Err(ONE_KEY.into()),
                _ => {}
            }

            // The operation is weighed for the longest value that it is expected to work on.
            multi.growth += part.operation.growth(&limits);
            let longest_value = (largest_value + multi.growth).min(limits.value);
            let expected_limits = Limits { value: longest_value, ..limits };
            let weight = multi.weights.entry(part.key.clone()).or_default();
            *weight += OPERATION_BYTES + part.operation.weight(&expected_limits);
            if *weight > MAX_KEY_WEIGHT_KIB * 1024 {
                return Err(format!(
                    "ERR a transaction may send {MAX_KEY_WEIGHT_KIB} KiB to one key"
                ));
            }
        }

        multi.commands.push((spec, args));
        Ok(())
    }

    /// Checks that every replica has memory for a block, which may store `bytes` bytes.
    fn check_block_memory(
        &self,
        statements: &[Statement],
        bytes: usize,
    ) -> Result<(), OutOfMemory> {
        for statement in statements {
            self.check_memory(statement)?;
        }

        let parts = statements.iter().flat_map(Statement::operations);
        let growing = parts.filter(|part| part.operation.may_grow());
        let keys: BTreeSet<&Key> = growing.map(|part| &part.key).collect();
        let Some(server) = self.server() else { return Ok(()) };
        write_guard::check_bulk(&server, keys.iter().copied(), bytes)
    }

    /// Runs EXEC once all earlier commands have completed: sends one conditional command for each key of the
    /// block.
    pub(super) fn exec(&mut self) -> Started {
        wait_if(!self.pipeline.is_empty())?;
        let multi = self.multi.take().ok_or("ERR EXEC without MULTI")?;
        let watch = self.watch.take();
        if multi.is_aborted {
            return Err("EXECABORT Transaction discarded because of previous errors.".into());
        }

        // The commands are parsed again, so that their expiry times count from now.
        let mut statements = Vec::new();
        for (spec, args) in &multi.commands {
            statements.push(self.parse_queued(spec, args.args())?);
        }

        // Memory may have run out since the commands were queued.
        let checked = self.check_block_memory(&statements, multi.bytes);
        checked.map_err(|full| format!("EXECABORT Transaction discarded because of: {full}"))?;

        // The watched key gets a command even if the block does not name it, so that its guard is checked.
        let mut plans: BTreeMap<Key, KeyPlan> = BTreeMap::new();
        if let Some(Watch { key, seen, .. }) = &watch {
            // A WATCH that failed leaves nothing to compare with, which counts as a conflict.
            let Some(seen) = seen else {
                self.reply_with(Block::encode_conflict);
                return Ok(());
            };
            plans.insert(key.clone(), KeyPlan::new(Mode::Guarded(seen.snapshot)));
        }
        for part in statements.iter().flat_map(Statement::operations) {
            let plan = plans.entry(part.key.clone()).or_insert(KeyPlan::new(Mode::Presence));
            plan.add(part);
        }

        let block = Block {
            statements,
            keys: plans.keys().cloned().collect(),
            watched: watch.and_then(|watch| watch.seen).map(|seen| seen.value),
            limits: self.limits(),
            max_reply_bytes: self.process.memory.max_command_bytes(),
            bytes: multi.bytes,
        };
        let first = self.pipeline.begin_conditional(ReplyKind::Block(Box::new(block)), plans.len());

        let commands: Vec<_> =
            plans.into_iter().map(|(key, plan)| plan.into_command(key)).collect();
        self.send_requests(commands.len(), first, Requests::Updates(commands.into_iter()));
        Ok(())
    }
}

/// A block's operations on one key.
struct KeyPlan {
    operations: Vec<Operation>,
    /// The kind of result that the node reports: the key's presence, its value, or whether its guard held.
    mode: Mode,
}

impl KeyPlan {
    fn new(mode: Mode) -> Self {
        Self { operations: Vec::new(), mode }
    }

    /// Adds an operation. `Presence` is the weakest mode, so the operation's own replaces it. Any other mode stays.
    fn add(&mut self, part: &KeyOperation) {
        self.operations.push(part.operation.clone());
        if self.mode == Mode::Presence {
            self.mode = part.mode();
        }
    }

    fn into_command(self, key: Key) -> KeyCommand {
        KeyCommand { key, operations: self.operations.into(), mode: self.mode }
    }
}

/// Returns the number of zeros with which a statement may pad values.
fn max_padding(statement: &Statement, limits: &Limits) -> usize {
    let mut padding = 0;
    for part in statement.operations() {
        if let Operation::Overwrite(offset, _) = part.operation {
            padding += offset.min(limits.value);
        }
    }
    padding
}

/// Returns whether an error fails only its own command at EXEC, instead of aborting the block.
fn is_invalid_argument(error: &StatementError) -> bool {
    matches!(
        error,
        StatementError::Argument(_)
            | StatementError::Command(
                CommandError::Integer | CommandError::Syntax | CommandError::Expiry(_)
            )
    )
}

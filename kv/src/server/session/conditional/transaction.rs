//! Transactions: MULTI, EXEC and WATCH. The commands of a block become one conditional command for each key.
//!
//! Clients send MULTI, the commands and EXEC together. A rejected command therefore aborts the block, and none runs.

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
            statement::{Statement, StatementError},
        },
        error::CommandError,
        table::CommandDef,
    },
    server::session::{
        Session,
        pipeline::{Access, ReplyKind, block::Block, unsent::Requests},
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
        let error = match (command, &self.multi) {
            (Transaction::Multi, Some(_)) => "ERR MULTI calls can not be nested",
            (Transaction::Discard, None) => "ERR DISCARD without MULTI",
            (Transaction::Multi, None) => {
                self.multi = Some(MultiState::default());
                return self.ok();
            }
            (Transaction::Discard | Transaction::Unwatch, _) => {
                self.multi = None;
                self.watch = None;
                return self.ok();
            }
            (Transaction::Exec | Transaction::Watch, _) => {
                unreachable!("they are conditional commands")
            }
        };
        self.reply_with(|out, _| reply::error(out, error));
    }

    /// Rejects an EXEC. As in Redis, that ends its block.
    pub(in crate::server::session) fn refuse_exec(&mut self, reason: &dyn Display) {
        self.multi = None;
        self.watch = None;
        self.refuse_next(&format_args!("EXECABORT Transaction discarded because of: {reason}"));
    }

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
        if self.watch.is_some() {
            self.ok();
            return Ok(());
        }
        // A later read that overtook this one could return a value that the guard does not cover.
        wait_if(self.waits_for(&key, Access::Exclusive))?;
        let sequence = self.pipeline.begin(ReplyKind::Written, 1);
        self.watch = Some(Watch { key: key.clone(), read: Some(sequence), seen: None });
        self.send(
            sequence,
            Request::Get { key, level: Level::Quorum, at_least: None },
            Access::Exclusive,
        );
        Ok(())
    }

    /// Parses a command of a block. As in Redis, an invalid argument fails only its own command.
    fn parse_queued(&self, spec: &CommandDef, args: Args<'_>) -> Result<Statement, StatementError> {
        self.parse_statement(spec, args).or_else(|error| {
            let is_argument = matches!(
                error,
                StatementError::Argument(_)
                    | StatementError::Command(
                        CommandError::Integer | CommandError::Syntax | CommandError::Expiry(_)
                    )
            );
            let mut bytes = Vec::new();
            reply::error(&mut bytes, &error.to_string());
            if is_argument && spec.keys.is_some() {
                Ok(Statement::Literal(bytes))
            } else {
                Err(error)
            }
        })
    }

    pub(super) fn queue(&mut self, spec: &'static CommandDef, args: Args<'_>) -> Started {
        let statement = self.parse_queued(spec, args)?;
        let limits = self.limits();
        self.check_memory(&statement)?;
        let max_bytes = self.process.memory.max_command_bytes();
        let args = OwnedArgs::new(args.from(0));
        let largest_value = self.largest_value();
        let multi = self.multi.as_mut().expect("the caller is in a block");
        if !multi.is_aborted {
            // The zeros with which SETRANGE may pad each key count as if the client had sent them.
            let padding = statement.operations().iter().map(|part| match part.operation {
                Operation::Overwrite(offset, _) if self.process.non_atomic_multi => {
                    offset.min(limits.value)
                }
                _ => 0,
            });
            multi.bytes += args.bytes() + padding.sum::<usize>();
            if multi.commands.len() >= MAX_BLOCK_COMMANDS || multi.bytes > max_bytes {
                return Err(format!(
                    "ERR a transaction may have {MAX_BLOCK_COMMANDS} commands and {max_bytes} bytes"
                )
                .into());
            }
            for part in statement.operations() {
                let is_one_key = self.watch.is_some() || !self.process.non_atomic_multi;
                let first =
                    self.watch.as_ref().map(|watch| &watch.key).or(multi.weights.keys().next());
                if is_one_key && first.is_some_and(|first| *first != part.key) {
                    return Err(if self.watch.is_some() { ONE_WATCHED_KEY } else { ONE_KEY }.into());
                }
                let weight = multi.weights.entry(part.key.clone()).or_default();
                multi.growth += part.operation.growth(&limits);
                let value = (largest_value + multi.growth).min(limits.value);
                *weight += OPERATION_BYTES + part.operation.weight(&Limits { value, ..limits });
                if *weight > MAX_KEY_WEIGHT_KIB << 10 {
                    return Err(format!(
                        "ERR a transaction may send {MAX_KEY_WEIGHT_KIB} KiB to one key"
                    )
                    .into());
                }
            }
            multi.commands.push((spec, args));
        }
        self.reply_with(|out, _| reply::simple(out, "QUEUED"));
        Ok(())
    }

    /// Checks that every replica has memory for a block, which may store `bytes` bytes.
    fn check_block_memory(
        &self,
        statements: &[Statement],
        bytes: usize,
    ) -> Result<(), write_guard::OutOfMemory> {
        statements.iter().try_for_each(|statement| self.check_memory(statement))?;
        let parts = statements.iter().flat_map(Statement::operations);
        let keys = BTreeSet::from_iter(
            parts.filter(|part| part.operation.may_grow()).map(|part| &part.key),
        );
        self.server()
            .map_or(Ok(()), |server| write_guard::check_bulk(&server, keys.iter().copied(), bytes))
    }

    pub(super) fn exec(&mut self) -> Started {
        wait_if(!self.pipeline.is_empty())?;
        let multi = self.multi.take().ok_or("ERR EXEC without MULTI")?;
        let watch = self.watch.take();
        if multi.is_aborted {
            return Err("EXECABORT Transaction discarded because of previous errors.".into());
        }
        let statements =
            multi.commands.iter().map(|(spec, args)| self.parse_queued(spec, args.args()));
        let statements = statements.collect::<Result<Vec<_>, _>>()?;
        // Memory may have run out since the commands were queued.
        let checked = self.check_block_memory(&statements, multi.bytes);
        checked.map_err(|full| format!("EXECABORT Transaction discarded because of: {full}"))?;
        let mut keys: BTreeMap<Key, (Vec<Operation>, Mode)> = BTreeMap::new();
        if let Some(Watch { key, seen, .. }) = &watch {
            let Some(seen) = seen else {
                self.reply_with(Block::encode_conflict);
                return Ok(());
            };
            keys.insert(key.clone(), (Vec::new(), Mode::Guarded(seen.0)));
        }
        for part in statements.iter().flat_map(Statement::operations) {
            let (operations, mode) =
                keys.entry(part.key.clone()).or_insert((Vec::new(), Mode::Presence));
            operations.push(part.operation.clone());
            if *mode == Mode::Presence {
                *mode = part.mode();
            }
        }
        let block = Block {
            statements,
            keys: keys.keys().cloned().collect(),
            watched: watch.and_then(|watch| watch.seen).map(|(_, value)| value),
            limits: self.limits(),
            max_reply_bytes: self.process.memory.max_command_bytes(),
            bytes: multi.bytes,
        };
        let first = self.pipeline.begin_conditional(ReplyKind::Block(Box::new(block)), keys.len());
        let command = |(key, (operations, mode)): (Key, (Vec<_>, _))| KeyCommand {
            key,
            operations: operations.into(),
            mode,
        };
        let commands: Vec<_> = keys.into_iter().map(command).collect();
        self.send_requests(commands.len(), first, Requests::Updates(commands.into_iter()));
        Ok(())
    }
}

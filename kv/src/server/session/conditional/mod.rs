//! Conditional commands, transactions and scripts: the commands that [`Command`] cannot represent, or that need the
//! register machine.
//!
//! A *conditional command*, such as INCR or `SET … NX`, depends on its key's current value. The *register
//! machine* orders such commands by consensus. A *statement* is a command parsed into operations on keys.
//! Each request to the node has a *sequence* number, by which the session's pipeline matches its reply.

mod increments;
mod script_commands;
mod script_runner;
pub(super) mod state;
mod transaction;

use std::{fmt::Display, sync::Arc};

use super::{
    Session,
    admission::Admission,
    pipeline::{Access, ReplyKind, reply_kind::Update, results::OutOfMemory, unsent::Requests},
    write_guard,
};
use crate::{
    core::{
        conditional::{Command as KeyCommand, Mode, Operation},
        quorum::Level,
        types::Key,
    },
    node::{Ports as _, io::delivery::SessionRequest},
    resp::{
        codec::args::Args,
        command::{
            Command, is_conditional_option,
            statement::{Statement, StatementError},
        },
        error::{CommandError, excerpt},
        table::{spec::CommandSpec, verb::Verb},
    },
    server::admin::health::LOADING,
};

/// The reason why a command does not run now.
enum NotStarted {
    /// It must wait for earlier commands.
    MustWait,
    /// It is rejected with this error.
    Refused(String),
}

impl<E: Display> From<E> for NotStarted {
    fn from(error: E) -> Self {
        Self::Refused(error.to_string())
    }
}

/// `Ok` if a command has been answered, queued or sent to the node.
type Started = Result<(), NotStarted>;

/// Lets a caller postpone its command with `?`.
fn wait_if(must_wait: bool) -> Started {
    if must_wait { Err(NotStarted::MustWait) } else { Ok(()) }
}

impl Session {
    /// Returns whether this module runs a command, whose arguments satisfy its arity.
    #[inline]
    pub(super) fn is_conditional(&self, spec: &CommandSpec, args: Args<'_>) -> bool {
        match spec.verb {
            // These run at once even inside MULTI.
            Verb::Multi | Verb::Discard | Verb::Quit | Verb::Reset => false,
            Verb::Exec | Verb::Watch => true,
            Verb::Update(_) | Verb::Script(_) => true,
            // Inside MULTI, every other command is queued.
            _ if self.multi.is_some() => true,
            // The options follow `SET key value`.
            Verb::Set => args.from(3).any(is_conditional_option),
            // Otherwise DEL is a plain write.
            Verb::Del => self.write_level.is_majority() && self.has_conditional_writes(),
            _ => false,
        }
    }

    fn has_conditional_writes(&self) -> bool {
        self.handle.as_ref().is_some_and(|handle| handle.server.check_conditional_writes().is_ok())
    }

    /// Runs or rejects a command for which [`Self::is_conditional`] holds. Returns false if it must wait.
    pub(super) fn start_conditional(&mut self, spec: &'static CommandSpec, args: Args<'_>) -> bool {
        let reply_mode = self.reply_mode;
        self.apply_reply_mode();

        match self.run_conditional(spec, args) {
            Ok(()) => {}
            Err(NotStarted::Refused(error)) => self.refuse(&error),
            Err(NotStarted::MustWait) => {
                // The command starts again later, and a CLIENT REPLY SKIP must still apply to it.
                self.reply_mode = reply_mode;
                return false;
            }
        }
        true
    }

    /// Checks that the connection and the cluster allow a command, and passes it to its handler.
    fn run_conditional(&mut self, spec: &'static CommandSpec, args: Args<'_>) -> Started {
        // A connection beyond the client limit may not access data.
        if self.admission == Admission::Operator {
            self.refuse_connection();
            return Ok(());
        }
        if spec.verb == Verb::Exec {
            return self.exec();
        }

        let server = &self.handle.as_ref().ok_or(LOADING)?.server;
        server.check_conditional_writes().map_err(|reason| match spec.verb {
            // Clients fall back to other commands when they see this text.
            Verb::Update(_) | Verb::Script(_) | Verb::Admin(_) => {
                CommandError::Refused(excerpt(args.get(0)), reason).to_string()
            }
            _ => format!("ERR {reason}; nothing was done"),
        })?;

        match spec.verb {
            Verb::Watch => self.watch(args),
            _ if self.multi.is_some() => self.queue(spec, args),
            Verb::Del => self.delete_exactly(args),
            Verb::Script(verb) => self.script_command(verb, args),
            _ => self.update(spec, args),
        }
    }

    /// Parses a command under the node's limits. Relative expiry times count from now.
    fn parse_statement(
        &self,
        spec: &CommandSpec,
        args: Args<'_>,
    ) -> Result<Statement, StatementError> {
        let handle = self.handle.as_ref().expect("admission requires a serving node");
        Statement::parse(spec, args, &handle.limits, &|| handle.server.node.ports().now())
    }

    /// Checks that every replica has memory for the values that a statement may write.
    fn check_memory(&self, statement: &Statement) -> Result<(), OutOfMemory> {
        let Some(handle) = &self.handle else { return Ok(()) };
        write_guard::check_statement(&handle.server, statement, &handle.limits)
    }

    /// Returns whether this access to a key must wait for the connection's earlier commands.
    fn waits_for(&self, key: &Key, access: Access) -> bool {
        // Even at a key's only replica, only waiting orders a conditional command after a plain one.
        let is_in_order = || false;
        self.pipeline.must_wait(key, access, is_in_order)
    }

    /// Runs a command on one key.
    fn update(&mut self, spec: &CommandSpec, args: Args<'_>) -> Started {
        let statement = self.parse_statement(spec, args)?;
        self.check_memory(&statement)?;
        let Statement::Single(part) = statement else {
            return Err(StatementError::NotAllowed(spec.name).into());
        };
        wait_if(self.waits_for(&part.key, Access::Update))?;

        let command = KeyCommand {
            key: part.key.clone(),
            operations: [part.operation.clone()].into(),
            mode: part.mode(),
        };
        let update = Update { operation: part, limits: self.limits() };
        let request_count = 1;
        let sequence =
            self.pipeline.begin_conditional(ReplyKind::Update(Box::new(update)), request_count);
        self.send_update(sequence, command);
        Ok(())
    }

    /// Runs DEL as one conditional command for each key. At ALL, it then brings each key's record to every replica.
    fn delete_exactly(&mut self, args: Args<'_>) -> Started {
        let Command::Del(mut keys) = Command::parse(args, &self.limits())? else {
            unreachable!("the command is DEL")
        };
        wait_if(keys.iter().any(|key| self.waits_for(key, Access::Update)))?;

        keys.sort_unstable();
        keys.dedup();

        let first_sequence = match self.write_level {
            // Two requests for each key: the delete, then the repair of all replicas.
            Level::All => {
                self.pipeline.begin_conditional(ReplyKind::Del(keys.clone()), 2 * keys.len())
            }
            // The reply counts the keys that had a value, like that of EXISTS.
            _ => self.pipeline.begin_conditional(ReplyKind::Exists, keys.len()),
        };

        let operations = [Operation::Delete].into();
        let delete =
            |key| KeyCommand { key, operations: Arc::clone(&operations), mode: Mode::Presence };
        let commands: Vec<_> = keys.into_iter().map(delete).collect();
        self.send_requests(commands.len(), first_sequence, Requests::Updates(commands.into_iter()));
        Ok(())
    }

    /// Adds a conditional command to the batch.
    pub(super) fn send_update(&mut self, sequence: u32, command: KeyCommand) {
        self.track(sequence, &command.key, Access::Update);
        let handle = self.handle.as_mut().expect("admission requires a serving node");
        let id = SessionRequest { session: handle.session, sequence }.id();
        handle.server.node.command(&mut handle.batch, id, command);
    }
}

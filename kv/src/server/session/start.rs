//! The start of a command: checks its permissions, the write budget and its admission, then runs or rejects it.
//!
//! Each `start` function takes the command's `range` in the input, for the slow log. It returns `None` if the command
//! must wait, and is then called again later. A rejected command counts as started, with [`Execution::Immediate`].

use std::{fmt, ops::Range};

use super::{
    Execution, Session,
    admission::{self, Admission, CommandClass},
    pipeline::throttle::Permission,
    write_guard::{self, OVERLOADED, is_write},
};
use crate::{
    core::{quorum::Level, types::Key},
    resp::{
        codec::{args::Args, reply},
        command::{Command, access::AccessCommand, client::ReplyMode},
        error::{CommandError, MAX_CLIENTS_REACHED},
        table::{Lookup, spec::CommandSpec, verb::Verb},
    },
    server::{
        admin::health::LOADING,
        stats::commands::{CommandLabel, Outcome},
    },
};

impl Session {
    /// Calls [`Session::start`], and measures the command.
    pub(super) fn start_measured(
        &mut self,
        args: Args<'_>,
        range: Range<usize>,
    ) -> Option<Execution> {
        let search = CommandSpec::lookup(args.get(0), args.from(1));
        self.measure(self.label(search), |session| session.start(search, args, range))
    }

    /// Returns the label under which a command is counted.
    fn label(&self, search: Lookup) -> CommandLabel {
        let (Lookup::Entry(spec) | Lookup::NoSubcommand(spec)) = search else {
            return CommandLabel::UNKNOWN;
        };

        let level = match spec.verb {
            Verb::Exec => Some(self.write_level),
            // A queued command has no level: its instant QUEUED replies would distort that level's latency quantiles.
            _ if self.multi.is_some() => None,
            Verb::Watch => Some(self.read_level),
            _ if spec.flags.contains(&"readonly") => Some(self.read_level),
            _ if is_write(spec) => Some(self.write_level),
            _ => None,
        };
        CommandLabel { name: spec.name, level }
    }

    /// Calls `start`, and measures the command unless it returns `None`.
    pub(super) fn measure<T>(
        &mut self,
        label: CommandLabel,
        start: impl FnOnce(&mut Self) -> Option<T>,
    ) -> Option<T> {
        let number = self.pipeline.next_number();
        let reply_start = self.output.len();
        let result = start(self)?;

        // A command that did not enter the pipeline is complete, and any reply to it is in the output.
        if self.pipeline.next_number() > number {
            self.meter.wait(label, number)
        } else {
            let outcome = Outcome::of(&self.output[reply_start..]);
            self.meter.complete(label, outcome, 1)
        }
        Some(result)
    }

    /// Returns whether this node is the key's only replica, and so runs its requests in arrival order: none has to wait
    /// for the reply to another. A LINEARIZABLE write is excluded, because the ring may be changing at this moment, and
    /// the write would then have to query the new replica first.
    pub(in crate::server) fn is_in_order(&self, key: &Key) -> bool {
        let Some(handle) = &self.handle else { return false };
        self.write_level != Level::Linearizable
            && handle.routes.is_settled(&handle.server.node)
            && handle.routes.is_only_owner(key)
    }

    /// Applies the CLIENT REPLY mode to the next command.
    pub(super) fn apply_reply_mode(&mut self) {
        self.pipeline.is_muted = self.reply_mode != ReplyMode::On;
        if self.reply_mode == ReplyMode::Skip {
            self.reply_mode = ReplyMode::On;
        }
    }

    /// Rejects the next command without parsing it.
    pub(super) fn refuse_next(&mut self, error: &impl fmt::Display) {
        self.apply_reply_mode();
        self.refuse(error);
    }

    /// Checks, parses and runs the command at `range` of the input. Returns `None` if it must wait.
    fn start(&mut self, search: Lookup, args: Args<'_>, range: Range<usize>) -> Option<Execution> {
        if !self.auth.is_unrestricted() {
            // `deny` also sends the error.
            let is_denied = self.deny(args);
            if is_denied {
                self.throttle.cancel();
                return Some(Execution::Immediate);
            }
        }

        let spec = match search {
            Lookup::Entry(spec) if spec.takes_count(args.len()) => spec,
            // `Command::parse_as` reports an unknown name or a wrong arity, and recognizes HELP.
            _ => return self.start_basic(search, args, range),
        };

        match self.throttle(spec, args, range.len()) {
            Permission::Granted => {}
            Permission::MustWait => return None,
            Permission::TimedOut => {
                // A rejected EXEC still ends its block.
                if spec.verb == Verb::Exec {
                    self.multi = None;
                    self.watch = None;
                }
                self.refuse_next(&OVERLOADED);
                return Some(Execution::Immediate);
            }
        }

        // The command keeps its share of the write budget until the pipeline entries that it adds are complete.
        let number = self.pipeline.next_number();
        let execution = self.start_valid(spec, args, range)?;
        self.throttle.hold(number..self.pipeline.next_number());
        Some(execution)
    }

    /// Like [`Session::start`], for a command that the user may run, and whose arguments satisfy its arity.
    fn start_valid(
        &mut self,
        spec: &'static CommandSpec,
        args: Args<'_>,
        range: Range<usize>,
    ) -> Option<Execution> {
        if self.is_conditional(spec, args) {
            return self.start_conditional_timed(spec, args, range);
        }

        // Access commands are never timed, so no password reaches the slow log.
        match spec.verb {
            Verb::Access(verb) => match AccessCommand::parse(verb, args) {
                Ok(command) if self.access_must_wait(&command) => return None,
                Ok(command) => {
                    self.apply_reply_mode();
                    self.run_access(command);
                }
                Err(error) => self.refuse_next(&error),
            },
            Verb::Admin(verb) => {
                self.apply_reply_mode();
                self.run_admin(verb, args);
            }
            _ => return self.start_basic(Lookup::Entry(spec), args, range),
        }
        Some(Execution::Immediate)
    }

    /// Like [`Session::start`], for a conditional command. One that sends requests is timed for the slow log.
    fn start_conditional_timed(
        &mut self,
        spec: &'static CommandSpec,
        args: Args<'_>,
        range: Range<usize>,
    ) -> Option<Execution> {
        let number = self.pipeline.next_number();
        let in_flight_before = self.pipeline.in_flight();
        let has_started = self.start_conditional(spec, args);
        if !has_started {
            return None;
        }

        if self.pipeline.in_flight() > in_flight_before {
            self.timer.track(number, range);
        }
        Some(self.execution_since(in_flight_before))
    }

    /// Returns how a command has started, given the number of requests that were in flight before it.
    #[inline]
    fn execution_since(&self, in_flight_before: usize) -> Execution {
        if self.pipeline.in_flight() == in_flight_before {
            Execution::Immediate
        } else {
            Execution::InFlight
        }
    }

    /// Like [`Session::start`], for a [`Command`] that the user may run.
    fn start_basic(
        &mut self,
        search: Lookup,
        args: Args<'_>,
        range: Range<usize>,
    ) -> Option<Execution> {
        match Command::parse_as(search, args, &self.limits()) {
            Ok(command) if self.must_wait(&command) => None,
            Ok(command) => Some(self.run_one(command, range)),
            // Unlike other rejected commands, EXEC also ends its block.
            Err(CommandError::Arity("exec")) => {
                self.refuse_exec(&"wrong number of arguments for 'exec' command");
                Some(Execution::Immediate)
            }
            Err(error) => {
                self.refuse_next(&error);
                Some(Execution::Immediate)
            }
        }
    }

    /// Runs the command at `range` of the input, which the user may run.
    pub(super) fn run_one(&mut self, command: Command<'_>, range: Range<usize>) -> Execution {
        let number = self.pipeline.next_number();
        let in_flight_before = self.pipeline.in_flight();
        self.apply_reply_mode();
        self.admit(command);

        // Only a command that entered the pipeline is timed for the slow log.
        if self.pipeline.next_number() > number {
            self.timer.track(number, range);
        }
        self.execution_since(in_flight_before)
    }

    /// Runs a command if the connection's admission, the node's state and the memory limit allow it.
    pub(super) fn admit(&mut self, command: Command<'_>) {
        // An operator's connection is beyond the client limit, so a client's command on it gets that limit's error.
        let class = admission::classify(&command);
        let is_for_clients = matches!(class, CommandClass::Data | CommandClass::Connection);
        if is_for_clients && self.admission == Admission::Operator {
            return self.refuse_connection();
        }

        let needs_node = matches!(class, CommandClass::Data | CommandClass::RingChange);
        if needs_node && self.handle.is_none() {
            return self.refuse(&LOADING);
        }

        if let Some(handle) = &self.handle
            && let Err(full) = write_guard::check(&handle.server, &command)
        {
            return self.refuse(&full);
        }
        self.command(command);
    }

    /// Reports that there are too many clients, and closes the connection.
    pub(super) fn refuse_connection(&mut self) {
        self.reply_with(|out, _| reply::error(out, MAX_CLIENTS_REACHED));
        self.is_closing = true;
    }
}

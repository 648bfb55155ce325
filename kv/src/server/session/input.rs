//! Session input: parses commands, and admits or rejects each one.

use std::{fmt, io, ops::Range, time::Instant};

use bytes::BytesMut;
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tracing::warn;

use super::{
    MAX_IN_FLIGHT_BYTES, MAX_OUTPUT, Session, Stop,
    socket::{LARGE_READ, SMALL_READ, idle_timeout, next_read_size, next_replies, sleep_until},
};
use crate::{
    core::{
        quorum::Level,
        types::{Key, Limits},
    },
    resp::{
        codec::{
            args::Args,
            fast_path,
            frame::{FrameError, Parsed},
            reply,
        },
        command::{Command, access::AccessCommand, client::ReplyMode},
        error::{CommandError, MAX_CLIENTS_REACHED},
        table::{CommandDef, Search, spec::CommandId, verb::Verb},
    },
    server::{
        session::{
            admission::{self, Admission, CommandClass},
            node_handle::NodeHandle,
            pipeline::{throttle::Permission, unsent::MAX_IN_FLIGHT},
            write_guard::{self, OVERLOADED, is_write},
        },
        stats::commands::{CommandLabel, Outcome},
    },
};

/// Capacity, in commands, that an idle session keeps, to avoid reallocating for every pipeline.
const IDLE_CAPACITY: usize = 128;

/// Maximum number of commands without requests in one turn. Some of them visit every slot.
const MAX_IMMEDIATE: usize = 256;
/// The weight of one fast-path batch toward that maximum.
const LOCAL_WEIGHT: usize = 4;
impl Session {
    /// Waits for input, a reply, a share of the write budget or a deadline. Returns false if the connection must close.
    pub(super) async fn wait_for_event(
        &mut self,
        io: &mut (impl AsyncRead + Unpin),
        stop: Stop,
    ) -> io::Result<bool> {
        let may_read = self.prepare_read(stop);
        // Until the pipeline is empty, its replies make the session request a share again.
        let is_idle = self.pipeline.is_empty();
        let due = if is_idle { self.throttle.due() } else { self.pipeline.due() };
        let replies =
            next_replies(self.handle.as_ref().map(|handle| &*handle.replies), &mut self.received);
        tokio::select! {
            biased;
            () = self.memory.close_requested() => return Ok(!self.memory.must_close()),
            () = sleep_until(self.auth.deadline.or(due)) => {}
            () = self.throttle.wait(), if is_idle => {}
            open = replies => self.is_closing |= !open,
            read = io.read_buf(&mut self.input), if may_read => {
                let size = read?;
                self.input_ended = size == 0;
                self.read_size = next_read_size(self.read_size, size);
            }
            () = idle_timeout(self.admission.idle_timeout()) => self.refuse_connection(),
        }
        self.coalesce_replies().await;
        self.try_register();
        Ok(true)
    }

    /// Returns whether the session may read, and if so reserves space. It also reads ahead while commands wait for
    /// replies: only a read reveals a reset connection, whose requests must be cancelled.
    pub(super) fn prepare_read(&mut self, stop: Stop) -> bool {
        let needs_input = stop == Stop::NeedsInput;
        if self.is_closing || self.input_ended || !needs_input && self.input.len() >= LARGE_READ {
            return false;
        }
        if self.auth.user().is_none() {
            if !needs_input {
                return false;
            }
            self.read_size = self.read_size.min(SMALL_READ);
        }
        if needs_input {
            self.shrink_buffers(self.read_size);
        }
        self.input.reserve(self.read_size);
        self.input_capacity = self.input_capacity.max(self.input.capacity());
        self.memory.set_usage(self.memory_usage());
        true
    }

    /// Shrinks buffers that an earlier burst enlarged, because there may be many connections. `size` is that of the next
    /// read.
    fn shrink_buffers(&mut self, size: usize) {
        if self.input.len() < size && self.input_capacity > 4 * size.max(SMALL_READ) {
            self.input = BytesMut::from(&self.input[..]);
            self.parser.shrink();
            self.input_capacity = 0;
        }
        if self.pipeline.is_empty() {
            self.pipeline.shrink(knob!(IDLE_CAPACITY));
            self.timer.shrink(knob!(IDLE_CAPACITY));
            self.meter.shrink(knob!(IDLE_CAPACITY));
            self.received.shrink_to(knob!(IDLE_CAPACITY));
            self.replies.shrink_to(knob!(IDLE_CAPACITY));
            for handle in self.handle.iter_mut() {
                handle.batch.shrink(knob!(IDLE_CAPACITY));
            }
        }
    }

    /// Returns the number of bytes that each request in flight counts as, since it may carry a value.
    #[inline]
    pub(super) fn largest_value(&self) -> usize {
        let estimate = |it: &NodeHandle| it.server.largest_value.get(it.limits.value);
        self.handle.as_ref().map_or(Limits::MAX.value, estimate)
    }

    /// Returns the limit on in-flight requests. It is lower if the cluster has large values.
    pub(in crate::server) fn max_in_flight(&self) -> usize {
        (knob!(MAX_IN_FLIGHT_BYTES) / self.largest_value()).clamp(1, knob!(MAX_IN_FLIGHT))
    }

    /// Sets the window. One request is always allowed, so no connection waits for another.
    pub(super) fn update_window(&mut self) {
        let allowed = self.memory.in_flight_allowance() / self.largest_value();
        self.window = allowed.clamp(1, self.max_in_flight());
    }

    /// Counts each request whose reply has yet to arrive as the largest value, and returns the shares of the write budget that
    /// are no longer needed. A client that does not read its replies keeps none.
    pub(super) fn report_in_flight(&mut self) {
        let requests = self.pipeline.awaited().saturating_sub(self.received.len());
        self.memory.set_in_flight(requests * self.largest_value());
        if self.blocked.is_none() {
            self.throttle.cancel();
        }
        self.throttle.release(if requests == 0 { u64::MAX } else { self.pipeline.first_number });
    }

    pub(super) fn is_full(&self) -> bool {
        self.pipeline.expected().max(self.pipeline.len()) >= self.window
            || self.output.len() + self.pipeline.held_bytes() >= knob!(MAX_OUTPUT)
    }

    /// Returns whether the session stopped because its buffers were full, and they no longer are.
    pub(super) fn is_unblocked(&self, stop: Stop) -> bool {
        let was_full = stop == Stop::NeedsReplies && self.blocked.is_none() && !self.is_exclusive;
        was_full && !self.is_full()
    }

    /// Parses commands, and adds their requests to the batch.
    pub(super) fn run_commands(&mut self, used: &mut usize, at_once: &mut usize) -> Stop {
        self.refresh_user();
        let mut parser = std::mem::take(&mut self.parser);
        let input = std::mem::take(&mut self.input);
        let mut last = None;
        let stop = loop {
            if *at_once >= knob!(MAX_IMMEDIATE) {
                break Stop::Yield;
            }
            // Check this before `is_closing`: a large command in flight must complete even if no other starts.
            if self.is_full() || self.is_exclusive() {
                break Stop::NeedsReplies;
            }
            // The next command counts too.
            assert_bound!(
                MAX_IN_FLIGHT,
                self.pipeline.awaited().max(self.pipeline.len()) + 1,
                knob!(MAX_IN_FLIGHT)
            );
            if self.is_closing {
                self.throttle.cancel();
                break Stop::NeedsInput;
            }
            if let Some((at, name)) = self.try_fast_path(&mut parser, &input, used) {
                last = Some((at, [name, 0..0]));
                *at_once += LOCAL_WEIGHT;
                continue;
            }
            if let Some((size, is_immediate)) = self.try_plain(&mut parser, &input, *used) {
                last = Some((*used, [fast_path::NAME, 0..0]));
                *used += size;
                *at_once += usize::from(is_immediate);
                continue;
            }
            let blocked = self.blocked.take().map(|size| Ok(Parsed::Command(size)));
            match blocked.unwrap_or_else(|| parser.parse(&input[*used..])) {
                Ok(Parsed::Command(size)) => {
                    let args = parser.args(&input[*used..]);
                    // Check first, so that a large command is not parsed again after each wait.
                    if args.len() > self.window && !self.pipeline.is_empty() {
                        self.blocked = Some(size);
                        break Stop::NeedsReplies;
                    }
                    let Some(is_immediate) = self.start_measured(args, *used..*used + size) else {
                        self.blocked = Some(size);
                        break Stop::NeedsReplies;
                    };
                    *at_once += usize::from(is_immediate);
                    last = Some((*used, args.name_at()));
                    self.counters.commands += 1;
                    *used += size;
                }
                Ok(Parsed::Skipped(size, error)) => *used += self.refuse_skipped(size, &error),
                Ok(Parsed::Nothing(size)) => *used += size,
                Ok(Parsed::Incomplete) => {
                    self.limit_unauthenticated(input.len() - *used);
                    break Stop::NeedsInput;
                }
                Err(error) => self.refuse_unparsed(|session| session.protocol_error(&error)),
            }
        };
        if let Some((at, words)) = last {
            self.record_last_command(words.map(|range| &input[at + range.start..at + range.end]));
        }
        self.parser = parser;
        self.input = input;
        stop
    }

    /// Does the work of one turn, and adds it to the command statistics.
    pub(super) fn measured_work(&mut self) -> Stop {
        let start = Instant::now();
        let unparsed = self.input.len();
        let stop = self.work();
        self.report_in_flight();
        for (number, error) in self.pipeline.errors.drain(..) {
            self.meter.fail(number, error);
        }
        let turn = start..Instant::now();
        let pending = self.pipeline.first_number..self.pipeline.next_number();
        self.process.commands.update(self.connection.id, |table| {
            self.meter.end_turn(turn, pending, table);
            table.received += unparsed.saturating_sub(self.input.len()) as u64;
            table.sent += self.output.len() as u64;
        });
        stop
    }

    /// Calls [`Session::start`], and measures the command.
    fn start_measured(&mut self, args: Args<'_>, range: Range<usize>) -> Option<bool> {
        let search = CommandDef::search(args.get(0), args.from(1));
        self.measure(self.label(search), |session| session.start(search, args, range))
    }

    /// Returns the label under which a command is counted.
    fn label(&self, search: Search) -> CommandLabel {
        let (Search::Found(spec) | Search::NoSubcommand(spec)) = search else {
            return CommandLabel::UNKNOWN;
        };
        let level = match spec.verb {
            Verb::Basic(CommandId::Exec) => Some(self.write_level),
            // EXEC does the work. The immediate replies to a long block would hide its latency from a quantile.
            _ if self.multi.is_some() => None,
            Verb::Basic(CommandId::Watch) => Some(self.read_level),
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
        let written = self.output.len();
        let result = start(self)?;
        if self.pipeline.next_number() > number {
            self.meter.wait(label, number)
        } else {
            self.meter.complete(label, Outcome::of(&self.output[written..]), 1)
        }
        Some(result)
    }

    /// Rejects a command that the parser has skipped. Returns its size.
    fn refuse_skipped(&mut self, size: usize, error: &impl fmt::Display) -> usize {
        self.refuse_unparsed(|session| session.refuse_next(error));
        self.counters.commands += 1;
        size
    }

    /// Counts the rejection of input that has no command name.
    fn refuse_unparsed(&mut self, refuse: impl FnOnce(&mut Self)) {
        self.measure(CommandLabel::UNKNOWN, |session| {
            refuse(session);
            Some(())
        });
    }

    /// Records the last command for CLIENT LIST. `second` is empty if the command has no arguments.
    fn record_last_command(&self, [name, second]: [&[u8]; 2]) {
        let second = Some(second).filter(|word| !word.is_empty());
        if let Search::Found(entry) = CommandDef::search(name, second.into_iter()) {
            self.connection.record_command(entry.name);
        }
    }

    /// Returns whether this node is the key's only replica, and so runs its requests in arrival order: none has to wait
    /// for the reply to another. A LINEARIZABLE write is excluded, because the ring may be changing at this moment, and
    /// the write would then have to query the new replica first.
    pub(in crate::server) fn is_in_order(&self, key: &Key) -> bool {
        self.write_level != Level::Linearizable
            && self.handle.as_ref().is_some_and(|handle| {
                handle.routes.is_settled(&handle.server.node) && handle.routes.is_only_owner(key)
            })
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

    /// Checks, parses and runs the command at `range` of the input. Returns whether it sent no request, or `None` if it
    /// must wait.
    fn start(&mut self, search: Search, args: Args<'_>, range: Range<usize>) -> Option<bool> {
        if !self.auth.is_unrestricted() && self.deny(args) {
            self.throttle.cancel();
            return Some(true);
        }
        let spec = match search {
            Search::Found(spec) if spec.takes_count(args.len()) => spec,
            // That parser reports the error, or lists the subcommands.
            _ => return self.start_basic(search, args, range),
        };
        match self.throttle(spec, args, range.len()) {
            Permission::Granted => {}
            Permission::MustWait => return None,
            Permission::TimedOut => {
                if spec.verb == Verb::Basic(CommandId::Exec) {
                    self.multi = None;
                    self.watch = None;
                }
                self.refuse_next(&OVERLOADED);
                return Some(true);
            }
        }
        let number = self.pipeline.next_number();
        let is_immediate = self.start_valid(spec, args, range)?;
        self.throttle.hold(number..self.pipeline.next_number());
        Some(is_immediate)
    }

    /// Like [`Session::start`], for a command that the user may run, and whose arguments satisfy its arity.
    fn start_valid(
        &mut self,
        spec: &'static CommandDef,
        args: Args<'_>,
        range: Range<usize>,
    ) -> Option<bool> {
        // Only a command that is in flight goes to the slow log, so no password gets there, not even in a mistyped command.
        match spec.verb {
            _ if self.is_conditional(spec, args) => {
                let number = self.pipeline.next_number();
                let before = self.pipeline.in_flight();
                if !self.start_conditional(spec, args) {
                    return None;
                }
                if self.pipeline.in_flight() > before {
                    self.timer.track(number, range);
                }
                return Some(self.pipeline.in_flight() == before);
            }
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
            _ => return self.start_basic(Search::Found(spec), args, range),
        }
        Some(true)
    }

    /// Like [`Session::start`], for a [`Command`] that the user may run.
    fn start_basic(&mut self, search: Search, args: Args<'_>, range: Range<usize>) -> Option<bool> {
        match Command::parse_as(search, args, &self.limits()) {
            Ok(command) if self.must_wait(&command) => return None,
            Ok(command) => return Some(self.run_one(command, range)),
            Err(CommandError::Arity("exec")) => {
                self.refuse_exec(&"wrong number of arguments for 'exec' command")
            }
            Err(error) => self.refuse_next(&error),
        }
        Some(true)
    }

    /// Runs the command at `range` of the input, which the user may run. Returns true if it sent no request.
    pub(super) fn run_one(&mut self, command: Command<'_>, range: Range<usize>) -> bool {
        let number = self.pipeline.next_number();
        let before = self.pipeline.in_flight();
        self.apply_reply_mode();
        self.admit(command);
        if self.pipeline.next_number() > number {
            self.timer.track(number, range);
        }
        self.pipeline.in_flight() == before
    }

    /// Returns whether a command with many requests is in flight.
    fn is_exclusive(&mut self) -> bool {
        self.is_exclusive &= !self.pipeline.is_empty();
        self.is_exclusive
    }

    /// Handles malformed input: the connection closes after the replies to earlier commands.
    fn protocol_error(&mut self, error: &FrameError) {
        self.is_closing = true;
        self.apply_reply_mode();
        if *error == FrameError::Http {
            // Send no reply, as in Redis: a web page might be able to read it.
            self.counters.http += 1;
            return warn!(
                cause = "HTTP",
                "closed an HTTP connection to the Redis port and ignored its request; a web page may be trying to reach this node"
            );
        }
        self.reply_with(|out, _| reply::error(out, &format!("ERR {error}")));
    }

    /// Runs a command if the connection's admission, the node's state and the memory limit allow it.
    pub(super) fn admit(&mut self, command: Command<'_>) {
        match (admission::classify(&command), self.admission) {
            (CommandClass::Data | CommandClass::Connection, Admission::Operator) => {
                self.refuse_connection()
            }
            (CommandClass::Data | CommandClass::RingChange, _) if self.handle.is_none() => {
                self.refuse(&crate::server::admin::health::LOADING);
            }
            (
                CommandClass::Data
                | CommandClass::RingChange
                | CommandClass::Diagnostic
                | CommandClass::Connection,
                _,
            ) => {
                match self
                    .handle
                    .as_ref()
                    .map(|handle| write_guard::check(&handle.server, &command))
                {
                    Some(Err(full)) => self.refuse(&full),
                    Some(Ok(())) | None => self.command(command),
                }
            }
        }
    }

    /// Reports that there are too many clients, and closes the connection.
    pub(super) fn refuse_connection(&mut self) {
        self.reply_with(|out, _| reply::error(out, MAX_CLIENTS_REACHED));
        self.is_closing = true;
    }
}

//! Session input: reads and parses commands, as long as the connection's limits allow.
//!
//! A *turn* is the work that a session does between two waits. The *window* is its limit on requests in flight. A
//! *blocked* command is parsed, but waits for earlier ones or for the *write budget*, which all large writes share.

use std::{fmt, io, time::Instant};

use bytes::BytesMut;
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tracing::warn;

use super::{
    CommandPosition, Execution, MAX_IN_FLIGHT_BYTES, MAX_OUTPUT, Session, Stop, TurnProgress,
    pipeline::unsent::MAX_IN_FLIGHT,
    socket::{LARGE_READ, SMALL_READ, idle_timeout, next_read_size, next_replies, sleep_until},
};
use crate::{
    core::types::Limits,
    resp::{
        codec::{
            args::Args,
            fast_path,
            frame::{FrameError, Parsed, Parser},
            reply,
        },
        table::{Lookup, spec::CommandSpec},
    },
    server::stats::commands::CommandLabel,
};

/// Capacity, in commands, that an idle session keeps, to avoid reallocating for every pipeline.
const IDLE_CAPACITY: usize = 128;

/// Maximum number of commands without requests in one turn. Some of them visit every slot.
const MAX_IMMEDIATE: usize = 256;
/// The weight of one fast-path batch toward that maximum.
const LOCAL_WEIGHT: usize = 4;

/// The outcome of one attempt to start commands.
enum Step {
    /// One or more commands started, the last at this position.
    Started(CommandPosition),
    /// An inline command started, and is recorded as the last command.
    StartedInline,
    /// The next piece of input was empty or invalid.
    Skipped,
    /// No command can start now.
    Stopped(Stop),
}

impl TurnProgress {
    /// Moves past a command of `size` bytes that has started.
    #[inline]
    fn advance(&mut self, size: usize, execution: Execution) {
        self.offset += size;
        if execution == Execution::Immediate {
            self.immediate_commands += 1;
        }
    }
}

impl Session {
    /// Waits for input, a reply, a share of the write budget or a deadline. Returns false if the connection must close.
    pub(super) async fn wait_for_event(
        &mut self,
        io: &mut (impl AsyncRead + Unpin),
        stop: Stop,
    ) -> io::Result<bool> {
        let may_read = self.prepare_read(stop);
        // Only an idle session waits for the write budget. A busy one wakes at each reply, and requests its share again.
        let is_idle = self.pipeline.is_empty();
        let due = if is_idle { self.throttle.due() } else { self.pipeline.due() };
        let queue = self.handle.as_ref().map(|handle| handle.replies.as_ref());
        let replies = next_replies(queue, &mut self.received);

        tokio::select! {
            biased;
            () = self.memory.close_requested() => return Ok(!self.memory.must_close()),
            // The timer is the login deadline if there is one, and otherwise that of a command.
            () = sleep_until(self.auth.deadline.or(due)) => {}
            () = self.throttle.wait(), if is_idle => {}
            is_open = replies => self.is_closing |= !is_open,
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
        let is_far_ahead = !needs_input && self.input.len() >= LARGE_READ;
        if self.is_closing || self.input_ended || is_far_ahead {
            return false;
        }

        // Before its login, a connection gets only small reads, and none ahead.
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
        // Replacing the buffer copies its contents, so it must be nearly empty and several times too large.
        let is_oversized = self.input_capacity > 4 * size.max(SMALL_READ);
        if is_oversized && self.input.len() < size {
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
            if let Some(handle) = &mut self.handle {
                handle.batch.shrink(knob!(IDLE_CAPACITY));
            }
        }
    }

    /// Returns the number of bytes that each request in flight counts as, since it may carry a value.
    #[inline]
    pub(super) fn largest_value(&self) -> usize {
        let Some(handle) = &self.handle else { return Limits::MAX.value };
        handle.server.largest_value.get(handle.limits.value)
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
    /// are no longer needed.
    pub(super) fn report_in_flight(&mut self) {
        let requests = self.pipeline.awaited().saturating_sub(self.received.len());
        self.memory.set_in_flight(requests * self.largest_value());

        // Only a blocked command can still be waiting for a share.
        if self.blocked.is_none() {
            self.throttle.cancel();
        }

        // Once the node has replied to everything, release all shares, even if the client does not read its replies.
        let first_kept = if requests == 0 { u64::MAX } else { self.pipeline.first_number };
        self.throttle.release(first_kept);
    }

    /// Returns whether the window or the output has no capacity for another command.
    pub(super) fn is_full(&self) -> bool {
        let in_flight = self.pipeline.expected().max(self.pipeline.len());
        let reply_bytes = self.output.len() + self.pipeline.held_bytes();
        in_flight >= self.window || reply_bytes >= knob!(MAX_OUTPUT)
    }

    /// Returns whether the session stopped because its buffers were full, and they no longer are.
    pub(super) fn is_unblocked(&self, stop: Stop) -> bool {
        let was_full = stop == Stop::NeedsReplies && self.blocked.is_none() && !self.is_exclusive;
        was_full && !self.is_full()
    }

    /// Parses commands and adds their requests to the batch, until one cannot start.
    pub(super) fn run_commands(&mut self, progress: &mut TurnProgress) -> Stop {
        self.refresh_user();

        // A command's arguments borrow from these two while it changes the session.
        let mut parser = std::mem::take(&mut self.parser);
        let input = std::mem::take(&mut self.input);
        let mut last_command = None;

        let stop = loop {
            if let Some(stop) = self.reason_to_stop(progress) {
                break stop;
            }
            match self.start_next(&mut parser, &input, progress) {
                Step::Started(position) => last_command = Some(position),
                Step::StartedInline => last_command = None,
                Step::Skipped => {}
                Step::Stopped(stop) => break stop,
            }
        };

        if let Some(CommandPosition { offset, name, second }) = last_command {
            let command = &input[offset..];
            self.record_last_command(&command[name], &command[second]);
        }
        self.parser = parser;
        self.input = input;
        stop
    }

    /// Returns why no further command may start now, if there is a reason.
    #[inline]
    fn reason_to_stop(&mut self, progress: &TurnProgress) -> Option<Stop> {
        if progress.immediate_commands >= knob!(MAX_IMMEDIATE) {
            return Some(Stop::Yield);
        }

        // Check this before `is_closing`: a large command in flight must complete even if no other starts.
        if self.is_full() {
            return Some(Stop::NeedsReplies);
        }
        self.end_exclusive_if_complete();
        if self.is_exclusive {
            return Some(Stop::NeedsReplies);
        }

        // The next command counts too.
        assert_bound!(
            MAX_IN_FLIGHT,
            self.pipeline.awaited().max(self.pipeline.len()) + 1,
            knob!(MAX_IN_FLIGHT)
        );

        if self.is_closing {
            // A closing connection starts nothing more, as if its input were empty.
            self.throttle.cancel();
            return Some(Stop::NeedsInput);
        }
        None
    }

    /// Starts what is next in the input by the cheapest way: as a fast-path batch, as a plain GET or SET, or fully parsed.
    #[inline]
    fn start_next(
        &mut self,
        parser: &mut Parser,
        input: &[u8],
        progress: &mut TurnProgress,
    ) -> Step {
        if let Some(last) = self.try_fast_path(parser, input, &mut progress.offset) {
            progress.immediate_commands += LOCAL_WEIGHT;
            return Step::Started(last);
        }

        let offset = progress.offset;
        if let Some((size, execution)) = self.try_plain(parser, input, offset) {
            progress.advance(size, execution);
            return Step::Started(CommandPosition::without_subcommand(offset, fast_path::NAME));
        }

        let unparsed = &input[offset..];
        let parsed = match self.blocked.take() {
            // The parser still holds the arguments of a blocked command.
            Some(size) => Ok(Parsed::Command(size)),
            None => parser.parse(unparsed),
        };
        match parsed {
            Ok(Parsed::Command(size)) => {
                let args = parser.args(unparsed);
                match self.start_parsed(args, size, progress) {
                    // Its unquoted words are not in the input, and the parser keeps them only until the next line.
                    Step::Started(_) if parser.is_inline() => {
                        self.record_last_command(
                            args.get(0),
                            args.from(1).next().unwrap_or_default(),
                        );
                        Step::StartedInline
                    }
                    step => step,
                }
            }
            Ok(Parsed::Skipped(size, error)) => {
                self.refuse_skipped(&error);
                progress.offset += size;
                Step::Skipped
            }
            Ok(Parsed::Nothing(size)) => {
                progress.offset += size;
                Step::Skipped
            }
            Ok(Parsed::Incomplete) => {
                self.limit_unauthenticated(unparsed.len());
                Step::Stopped(Stop::NeedsInput)
            }
            Err(error) => {
                self.refuse_unparsed(|session| session.protocol_error(&error));
                Step::Skipped
            }
        }
    }

    /// Starts a parsed command of `size` bytes, or blocks it if it must wait.
    #[inline]
    fn start_parsed(&mut self, args: Args<'_>, size: usize, progress: &mut TurnProgress) -> Step {
        // A command that may exceed the window runs alone. Check that first, to not parse its keys after each wait.
        if args.len() > self.window && !self.pipeline.is_empty() {
            self.blocked = Some(size);
            return Step::Stopped(Stop::NeedsReplies);
        }

        let offset = progress.offset;
        let Some(execution) = self.start_measured(args, offset..offset + size) else {
            self.blocked = Some(size);
            return Step::Stopped(Stop::NeedsReplies);
        };

        self.counters.commands += 1;
        progress.advance(size, execution);
        let [name, second] = args.name_at();
        Step::Started(CommandPosition { offset, name, second })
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

    /// Lets other commands start again, once a command with many requests, which runs alone, is complete.
    fn end_exclusive_if_complete(&mut self) {
        if self.pipeline.is_empty() {
            self.is_exclusive = false;
        }
    }

    /// Rejects a command that the parser has skipped.
    fn refuse_skipped(&mut self, error: &impl fmt::Display) {
        self.refuse_unparsed(|session| session.refuse_next(error));
        self.counters.commands += 1;
    }

    /// Counts the rejection of input that has no command name.
    fn refuse_unparsed(&mut self, refuse: impl FnOnce(&mut Self)) {
        self.measure(CommandLabel::UNKNOWN, |session| {
            refuse(session);
            Some(())
        });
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

    /// Records the last command for CLIENT LIST. `second` is empty if the command has no arguments.
    fn record_last_command(&self, name: &[u8], second: &[u8]) {
        let second = if second.is_empty() { None } else { Some(second) };
        let command = match CommandSpec::lookup(name, second.into_iter()) {
            Lookup::Entry(entry) => entry.name,
            // Redis lists an unknown command like this too.
            _ => "NULL",
        };
        self.connection.record_command(command);
    }
}

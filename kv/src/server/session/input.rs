//! Session input: parses commands, and admits or rejects each one.

use std::ops::Range;

use bytes::BytesMut;
use tracing::warn;

use super::{MOST_OUTPUT, MOST_VALUES_IN_FLIGHT, Session, Stop, socket::SMALL_READ};
use crate::{
    core::{quorum::Level, types::Key},
    resp::{
        codec::{
            fast_path,
            frame::{FrameError, Parsed, TooMuch},
            reply,
        },
        command::{Command, client::Replies},
        error::{CommandError, TOO_MANY},
        table::{Found, spec::Entry},
    },
    server::session::{
        admission::{self, Admission, Concern},
        pipeline::unsent::MOST_IN_FLIGHT,
        write_guard,
    },
};

/// Capacity, in commands, that an idle session keeps, to avoid reallocating for every pipeline.
const USUAL: usize = 128;

/// Maximum number of commands without requests in one turn. Some of them visit every slot.
const MOST_AT_ONCE: usize = 256;
/// The weight of one fast-path batch toward that maximum.
const LOCAL_WEIGHT: usize = 4;

impl Session {
    /// Reserves `size` bytes for a read. First shrinks buffers that an earlier burst enlarged, because there may be
    /// many connections.
    pub(super) fn make_room(&mut self, size: usize) {
        if self.input.len() < size && self.input_capacity > 4 * size.max(SMALL_READ) {
            self.input = BytesMut::from(&self.input[..]);
            self.parser.shrink();
            self.input_capacity = 0;
        }
        if self.pipeline.is_empty() {
            self.pipeline.shrink(USUAL);
            self.awaited.shrink(USUAL);
            self.taken.shrink_to(USUAL);
            self.replies.shrink_to(USUAL);
            self.desk.iter_mut().for_each(|desk| desk.batch.shrink(USUAL));
        }
        self.input.reserve(size);
        self.input_capacity = self.input_capacity.max(self.input.capacity());
    }

    /// Returns the limit on in-flight requests. It is lower if values can be large, since each request may carry one.
    pub(in crate::server) fn most_in_flight(&self) -> usize {
        (MOST_VALUES_IN_FLIGHT / self.limits().value.max(1)).clamp(1, MOST_IN_FLIGHT)
    }

    pub(super) fn is_full(&self) -> bool {
        self.pipeline.expected().max(self.pipeline.len()) >= self.most_in_flight()
            || self.output.len() + self.pipeline.held() >= MOST_OUTPUT
    }

    /// Returns whether the session stopped because its buffers were full, and they no longer are.
    pub(super) fn has_room_again(&self, stop: Stop) -> bool {
        let waits_for_room = stop == Stop::NeedsAnswers && self.found.is_none() && !self.is_alone;
        waits_for_room && !self.is_full()
    }

    /// Parses commands, and adds their requests to the batch.
    pub(super) fn take_commands(&mut self, used: &mut usize, at_once: &mut usize) -> Stop {
        let mut parser = std::mem::take(&mut self.parser);
        let input = std::mem::take(&mut self.input);
        let mut last = None;
        let stop = loop {
            if *at_once >= MOST_AT_ONCE {
                break Stop::HadItsTurn;
            }
            // Check this before `is_closing`: a large command in flight must complete even if no other starts.
            if self.is_full() || self.is_alone() {
                break Stop::NeedsAnswers;
            }
            if self.ends {
                break Stop::NeedsInput;
            }
            if let Some(at) = self.take_local(&mut parser, &input, used) {
                (last, *at_once) = (Some((at, [fast_path::NAME, 0..0])), *at_once + LOCAL_WEIGHT);
                continue;
            }
            let parsed = match self.found.take() {
                Some(size) => Ok(Parsed::Command(size)),
                None => parser.parse(&input[*used..]),
            };
            match parsed {
                Ok(Parsed::Command(size)) => {
                    let args = parser.args(&input[*used..]);
                    // Check first, so that a large command is not parsed again after each wait.
                    if args.len() > self.most_in_flight() && !self.pipeline.is_empty() {
                        self.found = Some(size);
                        break Stop::NeedsAnswers;
                    }
                    match Command::parse(args, &self.limits()) {
                        Ok(command) if self.must_wait(&command) => {
                            self.found = Some(size);
                            break Stop::NeedsAnswers;
                        }
                        parsed => {
                            *at_once += usize::from(self.take_one(parsed, *used..*used + size));
                        }
                    }
                    last = Some((*used, args.name_at()));
                    self.outcomes.commands += 1;
                    *used += size;
                }
                Ok(Parsed::Skipped(size, why)) => {
                    self.refuse_unread(&why);
                    self.outcomes.commands += 1;
                    *used += size;
                }
                Ok(Parsed::Nothing(size)) => *used += size,
                Ok(Parsed::Incomplete) => break Stop::NeedsInput,
                Err(error) => self.protocol_error(&error),
            }
        };
        if let Some((at, words)) = last {
            self.note_last(words.map(|place| &input[at + place.start..at + place.end]));
        }
        (self.parser, self.input) = (parser, input);
        stop
    }

    /// Records the last command for CLIENT LIST. `second` is empty if the command has no arguments.
    fn note_last(&self, [name, second]: [&[u8]; 2]) {
        let second = Some(second).filter(|word| !word.is_empty());
        if let Found::Entry(entry) = Entry::of(name, second.into_iter()) {
            self.connection.did(entry.name);
        }
    }

    /// Returns whether this node is the key's only replica, and so runs its requests in arrival order: none has to wait
    /// for the reply to another. A LINEARIZABLE write is excluded, because the ring may be changing at this moment, and
    /// the write would then have to query the new replica first.
    pub(in crate::server) fn is_in_order(&self, key: &Key) -> bool {
        self.write_level != Level::Linearizable
            && self.desk.as_ref().is_some_and(|desk| {
                desk.hops.are_settled(&desk.server.node) && desk.hops.is_only_owner(key)
            })
    }

    /// Applies the CLIENT REPLY mode to the next command.
    fn mute_as_wanted(&mut self) {
        self.pipeline.mutes = self.replies_wanted != Replies::On;
        if self.replies_wanted == Replies::Skip {
            self.replies_wanted = Replies::On;
        }
    }

    /// Rejects a command that the parser skipped as too large.
    fn refuse_unread(&mut self, why: &TooMuch) {
        self.mute_as_wanted();
        self.refuse(why);
    }

    /// Runs the command at `range` of the input. Returns true if it sent no request.
    pub(super) fn take_one(
        &mut self,
        parsed: Result<Command<'_>, CommandError>,
        place: Range<usize>,
    ) -> bool {
        let (number, before) = (self.pipeline.next_number(), self.pipeline.in_flight());
        self.take(parsed);
        if self.pipeline.next_number() > number {
            self.awaited.took(number, place);
        }
        self.pipeline.in_flight() == before
    }

    /// Runs a command, or replies with its parse error.
    fn take(&mut self, parsed: Result<Command<'_>, CommandError>) {
        self.mute_as_wanted();
        match parsed {
            Ok(command) => self.judge(command),
            Err(error) => self.refuse(&error),
        }
    }

    /// Returns whether a command with many requests is in flight.
    fn is_alone(&mut self) -> bool {
        self.is_alone &= !self.pipeline.is_empty();
        self.is_alone
    }

    /// Handles malformed input: the connection closes after the replies to earlier commands.
    fn protocol_error(&mut self, error: &FrameError) {
        self.ends = true;
        self.mute_as_wanted();
        if *error == FrameError::Http {
            // Send no reply, as in Redis: a web page might be able to read it.
            self.outcomes.http += 1;
            return warn!(
                cause = "HTTP",
                "closed an HTTP connection to the Redis port and ignored its request; a web page may be trying to reach this node"
            );
        }
        self.literal(|out, _| reply::error(out, &format!("ERR {error}")));
    }

    /// Runs a command if the connection's admission, the node's state and the memory limit allow it.
    fn judge(&mut self, command: Command<'_>) {
        match (admission::concern(&command), self.admission) {
            (Concern::Data | Concern::Connection, Admission::Operator) => self.turn_away(),
            (Concern::Data | Concern::Change, _) if self.desk.is_none() => {
                self.refuse(&crate::server::admin::health::LOADING);
            }
            (Concern::Data | Concern::Change | Concern::Look | Concern::Connection, _) => {
                match self.desk.as_ref().map(|desk| write_guard::check(&desk.server, &command)) {
                    Some(Err(full)) => self.refuse(&full),
                    Some(Ok(())) | None => self.command(command),
                }
            }
        }
    }

    /// Reports that there are too many clients, and closes the connection.
    pub(super) fn turn_away(&mut self) {
        self.literal(|out, _| reply::error(out, TOO_MANY));
        self.ends = true;
    }
}

//! From what came to commands, and who may ask for which.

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

/// Room for so many commands is kept while none is under way: to allocate it again each time would cost more.
const USUAL: usize = 128;

/// So many commands that need no request are done in a turn: some of them look at all slots.
const MOST_AT_ONCE: usize = 256;
/// As how many of them the local commands count that are done together.
const LOCAL_WEIGHT: usize = 4;

impl Session {
    /// Room for a read. A connection that once sent much at a time and now sends little gives its memory back: there may be
    /// many of them.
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

    /// Requests that may be under way: fewer where values are large, since each may have one.
    pub(in crate::server) fn most_in_flight(&self) -> usize {
        (MOST_VALUES_IN_FLIGHT / self.limits().value.max(1)).clamp(1, MOST_IN_FLIGHT)
    }

    pub(super) fn is_full(&self) -> bool {
        self.pipeline.expected().max(self.pipeline.len()) >= self.most_in_flight()
            || self.output.len() + self.pipeline.held() >= MOST_OUTPUT
    }

    /// Whether there was no room for further answers, and now there is.
    pub(super) fn has_room_again(&self, stop: Stop) -> bool {
        let waits_for_room = stop == Stop::NeedsAnswers && self.found.is_none() && !self.is_alone;
        waits_for_room && !self.is_full()
    }

    /// Parses commands into the batch.
    pub(super) fn take_commands(&mut self, used: &mut usize, at_once: &mut usize) -> Stop {
        let mut parser = std::mem::take(&mut self.parser);
        let input = std::mem::take(&mut self.input);
        let mut last = None;
        let stop = loop {
            if *at_once >= MOST_AT_ONCE {
                break Stop::HadItsTurn;
            }
            // In this order: a large command that is under way is done also when no other one is taken.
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
                    // Before it is looked at in whole: that may take a while, and it may have to wait often.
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

    /// What operators are told of this connection. A command may have no second word.
    fn note_last(&self, [name, second]: [&[u8]; 2]) {
        let second = Some(second).filter(|word| !word.is_empty());
        if let Found::Entry(entry) = Entry::of(name, second.into_iter()) {
            self.connection.did(entry.name);
        }
    }

    /// Whether this node does all requests for a key in the order in which they come, for nobody else has it. Then none has
    /// to wait for the answer to another one. A write at LINEARIZABLE has to ask first if there is another owner after all: the
    /// ring may be changing at this moment.
    pub(in crate::server) fn is_in_order(&self, key: &Key) -> bool {
        self.write_level != Level::Linearizable
            && self.desk.as_ref().is_some_and(|desk| {
                desk.hops.are_settled(&desk.server.node) && desk.hops.is_only_owner(key)
            })
    }

    /// A command comes: whether it is answered.
    fn mute_as_wanted(&mut self) {
        self.pipeline.mutes = self.replies_wanted != Replies::On;
        if self.replies_wanted == Replies::Skip {
            self.replies_wanted = Replies::On;
        }
    }

    /// A command was too large to be kept.
    fn refuse_unread(&mut self, why: &TooMuch) {
        self.mute_as_wanted();
        self.refuse(why);
    }

    /// Does a command, which is in this place of the input. True: no request was sent for it.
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

    /// Does a command, or says why not.
    fn take(&mut self, parsed: Result<Command<'_>, CommandError>) {
        self.mute_as_wanted();
        match parsed {
            Ok(command) => self.judge(command),
            Err(error) => self.refuse(&error),
        }
    }

    /// Whether a command with many requests is under way.
    fn is_alone(&mut self) -> bool {
        self.is_alone &= !self.pipeline.is_empty();
        self.is_alone
    }

    /// What came is no command: the connection ends once what was asked before is answered.
    fn protocol_error(&mut self, error: &FrameError) {
        self.ends = true;
        self.mute_as_wanted();
        if *error == FrameError::Http {
            // No answer, as in Redis: it might be shown to a page.
            self.outcomes.http += 1;
            return warn!(
                cause = "HTTP",
                "an HTTP connection is closed, and its request is ignored: this is the port for Redis \
                 clients, and a web page may be trying to reach it"
            );
        }
        self.literal(|out, _| reply::error(out, &format!("ERR {error}")));
    }

    /// Does a command, if it may be asked for here and now.
    fn judge(&mut self, command: Command<'_>) {
        match (admission::concern(&command), self.admission) {
            (Concern::Data | Concern::Connection, Admission::Operator) => self.turn_away(),
            (Concern::Data | Concern::Change, _) if self.desk.is_none() => {
                self.refuse(&admission::LOADING);
            }
            (Concern::Data | Concern::Change | Concern::Look | Concern::Connection, _) => {
                match self.desk.as_ref().map(|desk| write_guard::check(&desk.server, &command)) {
                    Some(Err(full)) => self.refuse(&full),
                    Some(Ok(())) | None => self.command(command),
                }
            }
        }
    }

    /// There are too many clients.
    pub(super) fn turn_away(&mut self) {
        self.literal(|out, _| reply::error(out, TOO_MANY));
        self.ends = true;
    }
}

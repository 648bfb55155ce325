//! A client's connection: bytes in, requests to the node, answers out in order.
//!
//! What one read of the socket brings is parsed into one batch, the node runs it with one
//! lock per shard, and the answers that are there at once go straight into the output. Only
//! answers that wait for peers come through the session's queue. A GET or SET that needs no other node
//! takes a shorter path still (`session/local.rs`).

pub(super) mod admission;
mod client_command;
pub(super) mod dispatch;
pub(super) mod fanout;
mod fast_path;
pub(super) mod guarantees;
mod input;
pub(super) mod multi;
mod node_handle;
mod output;
pub(super) mod pipeline;
pub(super) mod routing;
mod socket;
mod timing;
pub(super) mod write_guard;

use std::{
    io,
    net::SocketAddr,
    sync::Arc,
    task::{Context, Poll, Waker},
    time::Instant,
};

use bytes::{Buf as _, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite};

use self::{
    admission::Admission,
    guarantees::Recall,
    node_handle::Desk,
    pipeline::{
        Access, Pipeline, Shape,
        unsent::{MOST_IN_FLIGHT, Rest},
    },
    socket::{FIRST_READ, answers, bytes_of, linger, next_read, silence, until},
    timing::Awaited,
};
use super::{
    state::{Door, Server, client_memory::Share, connections::Connection},
    stats::requests::Outcomes,
};
use crate::{
    core::{
        env::{Reply, Request},
        quorum::Level,
        types::{Limits, RequestId, Slot},
    },
    node::{Outbox, io::delivery::SessionRequest},
    resp::{
        codec::{frame::Parser, reply::Dialect},
        command::client::Replies,
    },
};

/// Bytes of values that the requests of a connection may have.
const MOST_VALUES_IN_FLIGHT: usize = 8 * 1024 * 1024;
/// Requests of a session in one turn, about: then others have theirs.
const MOST_PER_TURN: usize = 4 * MOST_IN_FLIGHT;
/// Answers that the client has not taken or that wait for their turn, in bytes; the next command is
/// read when there are fewer. A little less than a power of two: the buffer doubles as it grows.
const MOST_OUTPUT: usize = 240 * 1024;

/// A session.
pub struct Session {
    pub(super) door: Arc<Door>,
    /// What others may know of it.
    pub(super) connection: Arc<Connection>,
    admission: Admission,
    memory: Share,
    /// Since which pause of this process there is the connection: what comes over it is not run after the next one.
    since: u64,
    /// The node that serves it, and what goes between the two. None: no node serves yet.
    desk: Option<Desk>,
    outbox: Outbox,
    taken: Vec<(u32, Reply)>,
    replies: Vec<(RequestId, Reply)>,
    pub(super) pipeline: Pipeline,
    awaited: Awaited,
    /// What a large command is still to send.
    pub(super) rest: Rest,
    /// A command with many requests is under way: no other one is taken.
    pub(super) is_alone: bool,
    /// This turn has listed keys or run a command of similar cost: the next such work waits for the next turn.
    pub(super) did_bulk_work: bool,
    /// There between MULTI and what ends it.
    pub(super) block: Option<Block>,
    parser: Parser,
    /// The size of a command that was found and has to wait.
    found: Option<usize>,
    input: BytesMut,
    output: Vec<u8>,
    pub(super) dialect: Dialect,
    pub(super) read_level: Level,
    /// There while reads are at SESSION: other levels do not pay for it.
    pub(super) recall: Option<Recall>,
    pub(super) write_level: Level,
    /// Of the levels at which it wrote, the one that waits for the fewest owners.
    pub(super) weakest_write: Option<Level>,
    /// Which commands are answered.
    pub(super) replies_wanted: Replies,
    pub(super) outcomes: Outcomes,
    /// No further command is taken.
    pub(super) ends: bool,
    /// The client sends no more, and still reads: what it sent is answered.
    input_ended: bool,
    /// The size of the input's buffer.
    input_capacity: usize,
    /// What the next read may bring.
    read_size: usize,
}

/// Why commands are no longer taken from the input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stop {
    /// The rest is to come.
    NeedsInput,
    /// Answers are to come first, or to leave.
    NeedsAnswers,
    /// Nothing, but others are to have their turn.
    HadItsTurn,
}

/// What is between MULTI and EXEC.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Block {
    /// A command in it was refused.
    pub(super) is_spoilt: bool,
}

impl Drop for Session {
    fn drop(&mut self) {
        self.door.connections.end(self.connection.number);
    }
}

impl Session {
    /// A session of a new connection. It is served as soon as a node serves.
    pub fn new(door: Arc<Door>, admission: Admission) -> Self {
        let (read, write) = (door.settings.default_read, door.settings.default_write);
        let (number, most) = (door.number(), door.memory.most_of_a_command());
        Self {
            connection: door.connections.begin(number, None),
            admission,
            memory: door.memory.open(number),
            since: door.pauses(),
            desk: door.serving().map(Desk::open),
            outbox: Outbox::default(),
            taken: Vec::new(),
            replies: Vec::new(),
            pipeline: Pipeline::new(most),
            awaited: Awaited::default(),
            rest: Rest::default(),
            is_alone: false,
            did_bulk_work: false,
            block: None,
            parser: Parser::new(most),
            found: None,
            input: BytesMut::new(),
            output: Vec::new(),
            dialect: Dialect::default(),
            read_level: read,
            recall: Recall::at(read),
            write_level: write,
            weakest_write: None,
            replies_wanted: Replies::default(),
            outcomes: Outcomes::default(),
            ends: false,
            input_ended: false,
            input_capacity: 0,
            read_size: FIRST_READ,
            door,
        }
    }

    /// The same, for a client at this address.
    pub fn of(mut self, client: SocketAddr) -> Self {
        self.connection = self.door.connections.begin(self.connection.number, Some(client));
        self
    }

    /// The same, for a connection that was made after so many pauses of this process.
    pub fn taken_after(mut self, pauses: u64) -> Self {
        self.since = pauses;
        self.ends |= self.is_old();
        self
    }

    /// What lies in the socket of a process that stood still is old: no more is taken from it. What is under way is
    /// answered.
    fn end_if_due(&mut self) {
        self.ends |= self.memory.has_to_end_soon();
        self.ends |= match &self.desk {
            Some(desk) => desk.server.node.look() != desk.era,
            None => self.is_old(),
        };
    }

    /// Whether this process stood still since the connection was made.
    fn is_old(&self) -> bool {
        self.door.look() != self.since
    }

    /// How long keys and values may be. While no node serves nobody knows, and nothing is done.
    fn limits(&self) -> Limits {
        self.desk.as_ref().map_or(Limits::MOST, |desk| desk.limits)
    }

    /// The node that serves it, if one does.
    pub fn server(&self) -> Option<Arc<Server>> {
        self.desk.as_ref().map(|desk| desk.server.clone())
    }

    /// Answers what needs no node, and refuses the rest, until a node serves. False: the connection is over.
    pub async fn wait(
        &mut self,
        io: &mut (impl AsyncRead + AsyncWrite + Unpin),
    ) -> io::Result<bool> {
        while self.desk.is_none() {
            if !self.turn(io).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Serves the connection until one side ends it.
    pub async fn serve(
        &mut self,
        io: &mut (impl AsyncRead + AsyncWrite + Unpin),
    ) -> io::Result<()> {
        let ended = loop {
            match self.turn(io).await {
                Ok(true) => {}
                ended => break ended,
            }
        };
        if self.pipeline.in_flight() > 0 {
            // All of them, whatever their numbers.
            self.give_up(0, u32::MAX);
            self.run();
        }
        ended.map(drop)
    }

    /// Does what can be done now, and waits for more of it. False: the connection is over.
    async fn turn(&mut self, io: &mut (impl AsyncRead + AsyncWrite + Unpin)) -> io::Result<bool> {
        if !self.has_room().await {
            return Ok(false);
        }
        self.end_if_due();
        let stop = self.work();
        self.report_buffers();
        self.memory.holds(self.held());
        let waits = self.input.len();
        // While the client does not take its answers, nobody looks for others.
        let since = (!self.awaited.is_empty()).then(Instant::now);
        if self.memory.has_to_end() || !self.send_output(io).await? {
            return Ok(false);
        }
        self.awaited.pause(since.map(|since| since.elapsed()).unwrap_or_default());
        if self.ends && self.pipeline.is_empty() {
            self.release();
            return linger(io).await.map(|()| false);
        }
        self.report_buffers();
        if self.input.len() > waits || self.has_room_again(stop) {
            return Ok(true);
        }
        if stop == Stop::HadItsTurn {
            tokio::task::yield_now().await;
            return Ok(true);
        }
        // Where nothing is under way there is no answer to wait for.
        let waits_for_nothing = stop == Stop::NeedsAnswers && self.pipeline.in_flight() == 0;
        if self.pipeline.is_ready() || waits_for_nothing {
            return Ok(true);
        }
        if self.input_ended && self.pipeline.is_empty() && stop == Stop::NeedsInput {
            return Ok(false);
        }
        let may_read = stop == Stop::NeedsInput && !self.ends && !self.input_ended;
        if may_read {
            self.make_room(self.read_size);
            self.memory.holds(self.held());
        }
        let answers = answers(self.desk.as_ref().map(|desk| &*desk.answers), &mut self.taken);
        tokio::select! {
            biased;
            () = self.memory.end() => return Ok(!self.memory.has_to_end()),
            () = until(self.pipeline.due()) => {}
            open = answers => {
                self.ends |= !open;
            }
            read = io.read_buf(&mut self.input), if may_read => {
                let size = read?;
                self.input_ended = size == 0;
                self.read_size = next_read(self.read_size, size);
            }
            () = silence(self.admission.patience()) => self.turn_away(),
        }
        self.look_for_a_node();
        Ok(true)
    }

    /// Frees the buffers and leaves CLIENT LIST, so that nobody waits for a connection that only lingers.
    fn release(&mut self) {
        (self.input, self.output, self.input_capacity) = Default::default();
        self.memory.holds(self.held());
        self.door.connections.end(self.connection.number);
    }

    /// If there is none yet: from now on that node takes what came.
    fn look_for_a_node(&mut self) {
        if self.desk.is_none() {
            self.desk = self.door.serving().map(Desk::open);
            // After it: the desk's era may have begun when some of what is in the input was there.
            self.ends |= self.is_old();
        }
    }

    /// The bytes that the connection holds.
    fn held(&self) -> usize {
        let buffers = self.input_capacity + self.output.capacity() + self.parser.held();
        let taken: usize = self.taken.iter().map(|(_, reply)| bytes_of(reply)).sum();
        buffers + self.pipeline.held() + self.rest.held() + taken
    }

    /// Takes all answers that are there, without waiting: none of their commands is to be given up.
    fn take_what_came(&mut self) {
        let Some(desk) = &self.desk else { return };
        let mut cx = Context::from_waker(Waker::noop());
        let mut before = None;
        while before != Some(self.taken.len()) {
            before = Some(self.taken.len());
            if desk.answers.poll_take(&mut cx, &mut self.taken) == Poll::Ready(false) {
                self.ends = true;
            }
        }
    }

    /// Takes what answers came, and as many commands as may be under way.
    fn work(&mut self) -> Stop {
        self.did_bulk_work = false;
        if self.pipeline.due().is_some_and(|due| due <= Instant::now()) {
            self.take_what_came();
        }
        let mut taken = std::mem::take(&mut self.taken);
        taken.drain(..).for_each(|(sequence, reply)| self.answered(sequence, reply));
        self.taken = taken;
        for (first, count) in self.pipeline.give_up_what_is_due() {
            // If it is a large command, it is the only one, and the rest of it is not begun.
            self.rest = Rest::default();
            self.give_up(first, count);
        }
        self.pipeline.drain(&mut self.output, self.dialect, MOST_OUTPUT);
        for (took, args) in self.awaited.end(self.pipeline.left) {
            let (client, name) = self.connection.who();
            self.door.slow.command(took, args, client, name);
        }
        if self.found.is_some() && !self.output.is_empty() {
            // A command has waited for this answer. If the connection is broken, that shows now, and the command is not
            // begun.
            self.run();
            self.door.outcomes.add(&mut self.outcomes);
            return Stop::HadItsTurn;
        }
        let (mut used, mut requests, mut at_once) = (0, 0, 0);
        let stop = loop {
            self.send_rest();
            let stop = self.take_commands(&mut used, &mut at_once);
            let waited = (self.pipeline.in_flight(), self.pipeline.len());
            requests += waited.0;
            self.run();
            self.awaited.begin(self.pipeline.left, &self.input);
            // What stopped the commands may be answered already.
            let is_stuck = (self.pipeline.in_flight(), self.pipeline.len()) == waited;
            let is_full = self.output.len() >= MOST_OUTPUT;
            if self.did_bulk_work && stop == Stop::NeedsAnswers {
                break Stop::HadItsTurn;
            }
            if stop != Stop::NeedsAnswers || is_stuck && !is_full {
                break stop;
            }
            if requests >= MOST_PER_TURN || is_full {
                break Stop::HadItsTurn;
            }
        };
        self.input.advance(used);
        self.desk.iter().for_each(|desk| desk.server.charge_memory(used));
        self.door.outcomes.add(&mut self.outcomes);
        stop
    }

    /// Tells the node that nobody waits for these requests any more. It answers them at once, so that later commands
    /// that wait for them go on.
    fn give_up(&mut self, first: u32, count: u32) {
        if let Some(desk) = &mut self.desk {
            let first = SessionRequest { session: desk.session, sequence: first };
            for requests in first.id_ranges(count) {
                desk.server.node.give_up(&mut desk.batch, &requests);
            }
        }
    }

    /// Runs the batch, and takes the answers that are there at once.
    fn run(&mut self) {
        while let Some(desk) = self.desk.as_mut().filter(|desk| !desk.batch.is_empty()) {
            desk.server.node.run(&mut desk.batch, &mut self.outbox);
            self.flush();
        }
        self.pipeline.drain(&mut self.output, self.dialect, MOST_OUTPUT);
    }

    /// Takes this session's answers out of its outbox, and sends the rest.
    fn flush(&mut self) {
        let Some(ours) = self.desk.as_ref().map(|desk| desk.session) else { return };
        std::mem::swap(&mut self.replies, &mut self.outbox.replies);
        let mut replies = std::mem::take(&mut self.replies);
        for (id, reply) in replies.drain(..) {
            let request = SessionRequest::of(id);
            if request.session == ours {
                self.answered(request.sequence, reply);
            } else {
                self.outbox.replies.push((id, reply));
            }
        }
        self.replies = replies;
        if let Some(desk) = &self.desk {
            desk.server.node.flush(&mut self.outbox);
        }
    }

    fn answered(&mut self, sequence: u32, mut reply: Reply) {
        if let (Some(recall), Some(desk)) = (&mut self.recall, &self.desk) {
            reply = recall.answered(sequence, reply, || desk.server.node.ring().epoch());
        }
        self.outcomes.count(&reply);
        if let Some(next) = self.pipeline.answered(sequence, reply) {
            self.go_on(next);
        }
    }

    pub(super) fn send(&mut self, sequence: u32, request: Request, access: Access) {
        self.pipeline.sent(sequence, request.key(), access);
        if access == Access::Write {
            self.note_write();
        }
        let desk = self.desk.as_mut().expect("requests are refused where no node serves");
        desk.renew_hops();
        let node = &desk.server.node;
        if let Some(recall) = &mut self.recall {
            recall.sent(sequence, request.key(), node.epoch());
        }
        self.outcomes.passed_on += u64::from(desk.hops.is_passed_on(request.key()));
        let id = SessionRequest { session: desk.session, sequence }.id();
        node.request(&mut desk.batch, id, request);
    }

    fn note_write(&mut self) {
        let level = self.write_level;
        self.weakest_write = Some(self.weakest_write.map_or(level, |one| one.weaker(level)));
    }

    /// Asks for the keys of a slot.
    pub(super) fn send_list(&mut self, sequence: u32, slot: Slot, from: u32) {
        let desk = self.desk.as_mut().expect("requests are refused where no node serves");
        self.pipeline.sent_without_a_key();
        self.did_bulk_work = true;
        let id = SessionRequest { session: desk.session, sequence }.id();
        desk.server.node.list(&mut desk.batch, id, slot, from);
    }

    /// An answer that is known at once, in its turn.
    pub(super) fn literal(&mut self, encode: impl FnOnce(&mut Vec<u8>, Dialect)) {
        if self.pipeline.mutes {
            return;
        }
        if self.pipeline.is_empty() {
            encode(&mut self.output, self.dialect);
        } else {
            let mut bytes = Vec::new();
            encode(&mut bytes, self.dialect);
            self.pipeline.begin(Shape::Literal(bytes), 0);
        }
    }
}

#[cfg(test)]
mod tests;

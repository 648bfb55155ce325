//! Client session: parses a connection's commands, sends their requests to the node, and writes the replies in order.
//!
//! The bytes of one socket read become one batch, which the node runs with one lock acquisition per shard. Replies that
//! are ready at once go straight to the output; only those that wait for peers pass through the session's queue. A GET
//! or SET that needs no other node takes the fast path (`fast_path.rs`).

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

/// Maximum total size of the values that one connection's in-flight requests can carry, in bytes.
const MOST_VALUES_IN_FLIGHT: usize = 8 * 1024 * 1024;
/// Approximate number of requests after which a session yields to other tasks.
const MOST_PER_TURN: usize = 4 * MOST_IN_FLIGHT;
/// Buffered reply bytes at which no further command starts. Just below a power of two: the buffer grows by doubling.
const MOST_OUTPUT: usize = 240 * 1024;

/// The state of one client connection.
pub struct Session {
    pub(super) door: Arc<Door>,
    /// The connection's entry in CLIENT LIST, shared with other sessions.
    pub(super) connection: Arc<Connection>,
    admission: Admission,
    memory: Share,
    /// The process's pause count when the connection was accepted. No command runs after the next pause.
    since: u64,
    /// The session's registration at the node. `None` until a node serves.
    desk: Option<Desk>,
    outbox: Outbox,
    taken: Vec<(u32, Reply)>,
    replies: Vec<(RequestId, Reply)>,
    pub(super) pipeline: Pipeline,
    awaited: Awaited,
    /// Requests of a large command that are not sent yet.
    pub(super) rest: Rest,
    /// A command with many requests is in flight, and no other command starts until it completes.
    pub(super) is_alone: bool,
    /// This turn has listed keys or run a command of similar cost: the next such work waits for the next turn.
    pub(super) did_bulk_work: bool,
    /// Set from MULTI until EXEC, DISCARD or RESET.
    pub(super) block: Option<Block>,
    parser: Parser,
    /// The size of a parsed command that must wait for earlier ones.
    found: Option<usize>,
    input: BytesMut,
    output: Vec<u8>,
    pub(super) dialect: Dialect,
    pub(super) read_level: Level,
    /// Set only while the read level is SESSION, so that other levels do not pay for it.
    pub(super) recall: Option<Recall>,
    pub(super) write_level: Level,
    /// The weakest level at which the connection has written, for WAIT.
    pub(super) weakest_write: Option<Level>,
    /// The CLIENT REPLY mode.
    pub(super) replies_wanted: Replies,
    pub(super) outcomes: Outcomes,
    /// The connection is closing: no further command starts.
    pub(super) ends: bool,
    /// The client has closed its sending side. Commands already received still get replies.
    input_ended: bool,
    /// The allocated size of the input buffer.
    input_capacity: usize,
    /// The number of bytes to reserve for the next read.
    read_size: usize,
}

/// The reason why the session stopped executing commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stop {
    /// The input holds no complete command.
    NeedsInput,
    /// Replies must arrive or be sent first.
    NeedsAnswers,
    /// The session could continue, but yields to other tasks.
    HadItsTurn,
}

/// The state between MULTI and EXEC.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Block {
    /// A command in the block was rejected, so EXEC fails.
    pub(super) is_spoilt: bool,
}

impl Drop for Session {
    fn drop(&mut self) {
        self.door.connections.end(self.connection.number);
    }
}

impl Session {
    /// Creates the session of a new connection. Data commands work as soon as a node serves.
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

    /// Sets the client's address.
    pub fn of(mut self, client: SocketAddr) -> Self {
        self.connection = self.door.connections.begin(self.connection.number, Some(client));
        self
    }

    /// Sets the process's pause count at the time when the connection was accepted.
    pub fn taken_after(mut self, pauses: u64) -> Self {
        self.since = pauses;
        self.ends |= self.is_old();
        self
    }

    /// Starts to close the connection on request, or after a process pause, which leaves stale commands in the socket.
    /// Commands in flight still get their replies.
    fn end_if_due(&mut self) {
        self.ends |= self.memory.has_to_end_soon();
        self.ends |= match &self.desk {
            Some(desk) => desk.server.node.look() != desk.era,
            None => self.is_old(),
        };
    }

    /// Returns whether the process has paused since the connection was accepted.
    fn is_old(&self) -> bool {
        self.door.look() != self.since
    }

    /// Returns the key and value limits, or the largest possible ones while no node serves and nothing can be written.
    fn limits(&self) -> Limits {
        self.desk.as_ref().map_or(Limits::MOST, |desk| desk.limits)
    }

    /// Returns the node that serves this session, if any.
    pub fn server(&self) -> Option<Arc<Server>> {
        self.desk.as_ref().map(|desk| desk.server.clone())
    }

    /// Runs commands that need no node, and rejects the others, until a node serves. Returns false if the connection
    /// closed.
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

    /// Serves the connection until either side closes it.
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
            // Cancel the requests of all sequence numbers.
            self.give_up(0, u32::MAX);
            self.run();
        }
        ended.map(drop)
    }

    /// Does all work that is ready, then waits for more. Returns false if the connection closed.
    async fn turn(&mut self, io: &mut (impl AsyncRead + AsyncWrite + Unpin)) -> io::Result<bool> {
        if !self.has_room().await {
            return Ok(false);
        }
        self.end_if_due();
        let stop = self.work();
        self.report_buffers();
        self.memory.holds(self.held());
        let waits = self.input.len();
        // Time spent waiting for the client to read must not count toward the latency of other commands.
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
        // With no request in flight, no reply can wake the session.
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

    /// Frees the buffers and leaves CLIENT LIST, so that nothing waits for a connection that only lingers.
    fn release(&mut self) {
        (self.input, self.output, self.input_capacity) = Default::default();
        self.memory.holds(self.held());
        self.door.connections.end(self.connection.number);
    }

    /// Registers at the node if one has started to serve.
    fn look_for_a_node(&mut self) {
        if self.desk.is_none() {
            self.desk = self.door.serving().map(Desk::open);
            // Check after registering: the handle's era may be newer than some of the buffered input.
            self.ends |= self.is_old();
        }
    }

    /// Returns the connection's memory use in bytes.
    fn held(&self) -> usize {
        let buffers = self.input_capacity + self.output.capacity() + self.parser.held();
        let taken: usize = self.taken.iter().map(|(_, reply)| bytes_of(reply)).sum();
        buffers + self.pipeline.held() + self.rest.held() + taken
    }

    /// Collects all queued replies without waiting, so that commands that have completed do not time out.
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

    /// Processes the replies that have arrived, then starts as many commands as the limits allow.
    fn work(&mut self) -> Stop {
        self.did_bulk_work = false;
        if self.pipeline.due().is_some_and(|due| due <= Instant::now()) {
            self.take_what_came();
        }
        let mut taken = std::mem::take(&mut self.taken);
        taken.drain(..).for_each(|(sequence, reply)| self.answered(sequence, reply));
        self.taken = taken;
        for (first, count) in self.pipeline.give_up_what_is_due() {
            // A command with unsent requests runs alone, so those belong to the command that timed out.
            self.rest = Rest::default();
            self.give_up(first, count);
        }
        self.pipeline.drain(&mut self.output, self.dialect, MOST_OUTPUT);
        for (took, args) in self.awaited.end(self.pipeline.left) {
            let (client, name) = self.connection.who();
            self.door.slow.command(took, args, client, name);
        }
        if self.found.is_some() && !self.output.is_empty() {
            // A blocked command waited for this reply. Send the reply first: if the connection is broken, the command
            // never starts.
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
            // Running the batch may have produced the replies that blocked further commands.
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

    /// Cancels requests at the node. The node fails them at once, which unblocks later commands that wait for them.
    fn give_up(&mut self, first: u32, count: u32) {
        if let Some(desk) = &mut self.desk {
            let first = SessionRequest { session: desk.session, sequence: first };
            for requests in first.id_ranges(count) {
                desk.server.node.give_up(&mut desk.batch, &requests);
            }
        }
    }

    /// Runs the batch, and processes the replies that are ready at once.
    fn run(&mut self) {
        while let Some(desk) = self.desk.as_mut().filter(|desk| !desk.batch.is_empty()) {
            desk.server.node.run(&mut desk.batch, &mut self.outbox);
            self.flush();
        }
        self.pipeline.drain(&mut self.output, self.dialect, MOST_OUTPUT);
    }

    /// Processes this session's replies in the outbox, and sends the outbox's other contents.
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
        let desk = self.desk.as_mut().expect("admission requires a serving node");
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

    /// Requests a page of a slot's keys.
    pub(super) fn send_list(&mut self, sequence: u32, slot: Slot, from: u32) {
        let desk = self.desk.as_mut().expect("admission requires a serving node");
        self.pipeline.sent_without_a_key();
        self.did_bulk_work = true;
        let id = SessionRequest { session: desk.session, sequence }.id();
        desk.server.node.list(&mut desk.batch, id, slot, from);
    }

    /// Adds a reply that needs no request, after the replies to all earlier commands.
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

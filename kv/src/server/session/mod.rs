//! Client session: parses a connection's commands, sends their requests to the node, and writes the replies in order.
//!
//! The bytes of one socket read become one batch, which the node runs with one lock acquisition per shard. Replies that
//! are ready at once go straight to the output; only those that wait for peers pass through the session's queue. A GET
//! or SET that needs no other node takes the fast path (`fast_path.rs`).
//!
//! A *command* comes from the client, and needs any number of *requests* to the node. A *turn* is the work between
//! two waits. A *pause* is a period in which the process did not run, and an *era* the time between two pauses.

pub(super) mod admission;
mod auth;
mod client_command;
mod conditional;
pub(super) mod dispatch;
pub(super) mod fanout;
mod fast_path;
pub(super) mod guarantees;
mod input;
mod node_handle;
mod output;
pub(super) mod pipeline;
pub(super) mod routing;
mod socket;
mod start;
mod timing;
mod work;
pub(super) mod write_guard;

use std::{io, net::SocketAddr, ops::Range, sync::Arc, time::Instant};

use bytes::BytesMut;
use tokio::io::{AsyncRead, AsyncWrite};

use self::{
    admission::Admission,
    auth::state::Auth,
    conditional::state::{MultiState, Watch},
    guarantees::SessionVersions,
    node_handle::NodeHandle,
    pipeline::{
        Pipeline, ReplyKind,
        throttle::Throttle,
        unsent::{MAX_IN_FLIGHT, UnsentRequests},
    },
    socket::{FIRST_READ, linger, value_size},
    timing::CommandTimer,
};
use super::{
    shared::clients::{connections::Connection, memory::MemoryShare},
    state::{ProcessState, Server},
    stats::{meter::CommandMeter, requests::RequestCounters},
};
use crate::{
    core::{
        env::Reply,
        quorum::Level,
        types::{Limits, RequestId},
    },
    node::Outbox,
    resp::{
        codec::{frame::Parser, reply::Dialect},
        command::client::ReplyMode,
    },
};

/// Maximum total size of the values that one connection's in-flight requests can carry, in bytes.
const MAX_IN_FLIGHT_BYTES: usize = 8 * 1024 * 1024;
/// Approximate number of requests after which a session yields to other tasks.
const MAX_REQUESTS_PER_TURN: usize = 4 * MAX_IN_FLIGHT;
/// Buffered reply bytes at which no further command starts. Just below a power of two: the buffer grows by doubling.
const MAX_OUTPUT: usize = 240 * 1024;

/// The state of one client connection.
pub struct Session {
    pub(super) process: Arc<ProcessState>,
    /// The connection's entry in CLIENT LIST, shared with other sessions.
    pub(super) connection: Arc<Connection>,
    /// Whether this is a client's connection, or one of those reserved for operators.
    admission: Admission,
    auth: Auth,
    /// The connection's share of the client memory budget. Requests to close arrive through it too.
    memory: MemoryShare,
    /// The process's pause count when the connection was accepted. No command runs after the next pause.
    pause_count: u64,
    /// The session's registration at the node. `None` until a node serves.
    handle: Option<NodeHandle>,
    /// The replies and peer messages that the node has produced for the last batch.
    outbox: Outbox,
    /// Replies from the session's queue that are not processed yet, each with its sequence number.
    received: Vec<(u32, Reply)>,
    /// A spare buffer for the replies in the outbox, kept for its capacity.
    replies: Vec<(RequestId, Reply)>,
    pub(super) pipeline: Pipeline,
    /// Times commands for the slow log.
    timer: CommandTimer,
    /// Counts commands for the command statistics.
    meter: CommandMeter,
    /// This turn's limit on requests in flight. It falls while other connections use the node's budget.
    window: usize,
    /// The connection's shares of the budget for large writes.
    throttle: Throttle,
    /// Requests of a large command that are not sent yet.
    pub(super) unsent: UnsentRequests,
    /// A command with many requests is in flight, and no other command starts until it completes.
    pub(super) is_exclusive: bool,
    /// This turn has listed keys or run a command of similar cost: the next such work waits for the next turn.
    pub(super) did_bulk_work: bool,
    /// Whether the last replies on the fast path were large.
    has_large_replies: bool,
    /// Set from MULTI until EXEC, DISCARD or RESET.
    multi: Option<MultiState>,
    /// Set from WATCH until EXEC, DISCARD, UNWATCH or RESET.
    watch: Option<Watch>,
    parser: Parser,
    /// The size of a parsed command that must wait for earlier ones.
    blocked: Option<usize>,
    input: BytesMut,
    output: Vec<u8>,
    pub(super) dialect: Dialect,
    pub(super) read_level: Level,
    /// Set only while the read level is SESSION, so that other levels do not pay for it.
    pub(super) versions: Option<SessionVersions>,
    pub(super) write_level: Level,
    /// The weakest level at which the connection has written, for WAIT.
    pub(super) weakest_write: Option<Level>,
    /// The CLIENT REPLY mode.
    pub(super) reply_mode: ReplyMode,
    pub(super) counters: RequestCounters,
    /// The connection is closing: no further command starts.
    pub(super) is_closing: bool,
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
    NeedsReplies,
    /// The session could continue, but yields to other tasks.
    Yield,
}

/// How a command has started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Execution {
    /// It sent no request, so the window does not limit how many such commands a turn runs.
    Immediate,
    /// It sent at least one request.
    InFlight,
}

/// The progress of a turn.
#[derive(Default)]
struct TurnProgress {
    /// The offset in the input of the next command to start.
    offset: usize,
    /// The number of commands that sent no request. A fast-path batch counts as a few.
    immediate_commands: usize,
}

/// The position of a command's first two words, which name it in CLIENT LIST.
struct CommandPosition {
    /// The command's offset in the input. The ranges are relative to it.
    offset: usize,
    name: Range<usize>,
    /// The word that may be a subcommand, or an empty range.
    second: Range<usize>,
}

impl CommandPosition {
    fn without_subcommand(offset: usize, name: Range<usize>) -> Self {
        Self { offset, name, second: 0..0 }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.leave_lobby();
        self.process.connections.unregister(self.connection.id);
    }
}

impl Session {
    /// Creates the session of a connection without an address.
    pub fn new(process: Arc<ProcessState>, admission: Admission) -> Self {
        Self::with_address(process, admission, None)
    }

    /// Creates the session of a new connection. Data commands work as soon as a node serves.
    pub fn with_address(
        process: Arc<ProcessState>,
        admission: Admission,
        client: Option<SocketAddr>,
    ) -> Self {
        let read = process.settings.default_read;
        let write = process.settings.default_write;
        let memory = process.memory.open(process.next_connection_id());
        let max_bytes = process.memory.max_command_bytes();

        Self {
            connection: process.connections.register(&memory, client),
            admission,
            auth: Auth::new(&process.security),
            memory,
            pause_count: process.pauses.count(),
            handle: process.serving().map(NodeHandle::open),
            outbox: Outbox::default(),
            received: Vec::new(),
            replies: Vec::new(),
            pipeline: Pipeline::new(max_bytes),
            timer: CommandTimer::default(),
            meter: CommandMeter::default(),
            window: 1,
            throttle: Throttle::default(),
            unsent: UnsentRequests::default(),
            is_exclusive: false,
            did_bulk_work: false,
            has_large_replies: false,
            multi: None,
            watch: None,
            parser: Parser::new(max_bytes),
            blocked: None,
            input: BytesMut::new(),
            output: Vec::new(),
            dialect: Dialect::default(),
            read_level: read,
            versions: SessionVersions::for_level(read),
            write_level: write,
            weakest_write: None,
            reply_mode: ReplyMode::default(),
            counters: RequestCounters::default(),
            is_closing: false,
            input_ended: false,
            input_capacity: 0,
            read_size: FIRST_READ,
            process,
        }
    }

    /// Sets the process's pause count at the time when the connection was accepted.
    pub fn accepted_after(mut self, pauses: u64) -> Self {
        self.pause_count = pauses;
        self.is_closing |= self.has_paused();
        self
    }

    /// Starts to close the connection on request, if it fails to log in, or after a process pause, which leaves stale
    /// commands in the socket. Commands in flight still get their replies.
    fn check_closing(&mut self) {
        self.is_closing |= self.memory.must_drain();
        self.is_closing |= match &self.handle {
            Some(handle) => handle.server.node.check_for_pause() != handle.era,
            None => self.has_paused(),
        };
        self.check_auth_deadline();
        self.reject_tls_handshake();
    }

    /// Returns whether the process has paused since the connection was accepted.
    fn has_paused(&self) -> bool {
        self.process.poll_pauses() != self.pause_count
    }

    /// Returns the key and value limits, or the largest possible ones while no node serves and nothing can be written.
    fn limits(&self) -> Limits {
        self.handle.as_ref().map_or(Limits::MAX, |handle| handle.limits)
    }

    /// Returns the node that serves this session, if any.
    pub fn server(&self) -> Option<Arc<Server>> {
        self.handle.as_ref().map(|handle| handle.server.clone())
    }

    /// Runs commands that need no node, and rejects the others, until a node serves. Returns false if the connection
    /// closed.
    pub async fn wait_for_node(
        &mut self,
        io: &mut (impl AsyncRead + AsyncWrite + Unpin),
    ) -> io::Result<bool> {
        while self.handle.is_none() {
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
        let mut is_open = Ok(true);
        while matches!(is_open, Ok(true)) {
            is_open = self.turn(io).await;
        }

        if self.pipeline.in_flight() > 0 {
            // Cancel every request. That takes two calls, because there are `u32::MAX + 1` sequence numbers.
            self.cancel(0, u32::MAX);
            self.cancel(u32::MAX, 1);
            self.run();
        }
        is_open.map(drop)
    }

    /// Does all work that is ready, then waits for more. Returns false if the connection closed.
    async fn turn(&mut self, io: &mut (impl AsyncRead + AsyncWrite + Unpin)) -> io::Result<bool> {
        if !self.wait_for_memory().await {
            return Ok(false);
        }

        self.check_closing();
        let stop = self.measured_work();
        self.report_buffers();
        self.memory.set_usage(self.memory_usage());

        let input_len = self.input.len();
        // Time spent waiting for the client to read must not count toward the latency of other commands.
        let send_start = if self.timer.is_empty() { None } else { Some(Instant::now()) };
        if self.memory.must_close() {
            return Ok(false);
        }
        let is_sent = self.send_output(io).await?;
        if !is_sent {
            return Ok(false);
        }
        if let Some(start) = send_start {
            self.timer.pause(start.elapsed());
        }

        if self.is_closing && self.pipeline.is_empty() {
            self.release();
            linger(io).await?;
            return Ok(false);
        }

        self.report_buffers();
        // A throttled login starts again after its delay.
        if let Some(delay) = self.auth.delay.take() {
            tokio::time::sleep(delay).await;
            return Ok(true);
        }

        // Sending the output may have read more input, or freed the buffers.
        if self.input.len() > input_len || self.is_unblocked(stop) {
            return Ok(true);
        }
        if stop == Stop::Yield {
            tokio::task::yield_now().await;
            return Ok(true);
        }

        // No event would announce this work, so the next turn starts at once.
        if self.pipeline.is_ready() || self.would_wait_forever(stop) {
            return Ok(true);
        }

        // A client that has closed its sending side first gets the replies to all its commands.
        if self.input_ended && self.pipeline.is_empty() && stop == Stop::NeedsInput {
            return Ok(false);
        }
        self.wait_for_event(io, stop).await
    }

    /// Returns whether a command waits for replies, although no request is in flight whose reply could wake the session.
    fn would_wait_forever(&self, stop: Stop) -> bool {
        let waits_for_budget = self.throttle.due().is_some();
        let next_command_waits = stop == Stop::NeedsReplies && !waits_for_budget;
        let needs_replies = next_command_waits || self.pipeline.has_parked();
        needs_replies && self.pipeline.in_flight() == 0
    }

    /// Frees the buffers and leaves CLIENT LIST, so that nothing waits for a connection that only lingers.
    fn release(&mut self) {
        self.input = BytesMut::new();
        self.output = Vec::new();
        self.input_capacity = 0;
        self.memory.set_usage(self.memory_usage());
        self.process.connections.unregister(self.connection.id);
    }

    /// Registers at the node if one has started to serve.
    fn try_register(&mut self) {
        if self.handle.is_none() {
            self.handle = self.process.serving().map(NodeHandle::open);
            // Check after registering: the handle's era may be newer than some of the buffered input.
            self.is_closing |= self.has_paused();
        }
    }

    /// Returns the connection's memory use in bytes.
    fn memory_usage(&self) -> usize {
        let buffers = self.input_capacity + self.output.capacity() + self.parser.held();
        let received: usize = self.received.iter().map(|(_, reply)| value_size(reply)).sum();
        let queued = self.multi.as_ref().map_or(0, |multi| multi.bytes);
        buffers + self.pipeline.held_bytes() + self.unsent.held_bytes() + received + queued
    }

    /// Adds a reply that needs no request, after the replies to all earlier commands.
    pub(super) fn reply_with(&mut self, encode: impl FnOnce(&mut Vec<u8>, Dialect)) {
        // The client has disabled this reply with CLIENT REPLY.
        if self.pipeline.is_muted {
            return;
        }

        if self.pipeline.is_empty() {
            encode(&mut self.output, self.dialect);
        } else {
            let mut bytes = Vec::new();
            encode(&mut bytes, self.dialect);
            self.pipeline.begin(ReplyKind::Literal(bytes), 0);
        }
    }
}

#[cfg(test)]
mod tests;

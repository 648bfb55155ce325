//! The part of a node that passes the harness's requests to its program.
//!
//! A server gets them over TCP from its own host, on a pool of connections. A client program gets them on its standard input,
//! one at a time.

use std::{collections::VecDeque, io::ErrorKind, sync::Arc, time::Duration};

use harness::{
    RequestId, Spec,
    guest::{Machine, Stream},
    workload::Requests,
};

use crate::{
    launch::{assertions::without_announcements, target::Supervisor},
    protocol::{Decoded, Exchange, Protocol},
};

/// The maximum number of a node's connections, and of the requests that wait for a client program.
const MAX_CONNECTIONS: usize = 64;
const MAX_REPLY_BYTES: usize = 16 << 20;
/// The simulated time after healing within which a client program must answer. Before that, a fault may keep it waiting.
const CLIENT_LIMIT: Duration = Duration::from_secs(20);

/// A [`Protocol`], in the terms of a `Spec`.
pub(crate) trait Codec<S: Spec>: Send + Sync {
    fn encode(&self, request: &S::Request, is_first: bool) -> Option<Vec<u8>>;

    fn decode(&self, call: &Call<S>, has_ended: bool) -> Decoded<S::Response>;
}

impl<P: Protocol> Codec<Requests<P::Workload>> for P {
    fn encode(
        &self,
        request: &<Requests<P::Workload> as Spec>::Request,
        is_first: bool,
    ) -> Option<Vec<u8>> {
        Protocol::encode(self, &Exchange { request, is_first, has_ended: false })
    }

    fn decode(
        &self,
        call: &Call<Requests<P::Workload>>,
        has_ended: bool,
    ) -> Decoded<<Requests<P::Workload> as Spec>::Response> {
        Protocol::decode(
            self,
            &Exchange { request: &call.request, is_first: call.is_first, has_ended },
            &call.reply,
        )
    }
}

/// The way in which requests reach a program.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Route {
    Port(u16),
    Pipes,
}

/// The end of a request.
pub(crate) enum Answer<R> {
    /// It has not reached the program, for this reason.
    Unsent(String),
    /// The meaning of its reply. One that is incomplete will stay so.
    Reply(Decoded<R>),
}

pub(crate) type Answers<S> = Vec<(RequestId, Answer<<S as Spec>::Response>)>;

/// A request that is in flight.
pub(crate) struct Call<S: Spec> {
    id: RequestId,
    request: S::Request,
    /// Whether it is the first on its connection.
    is_first: bool,
    unsent: Vec<u8>,
    /// Whether any byte has been sent. Until then the request cannot have taken effect.
    has_sent: bool,
    reply: Vec<u8>,
    /// The uptime at which it got its connection.
    since: Duration,
}

/// A TCP connection, or the pipes if it has no stream.
struct Connection<S: Spec> {
    stream: Option<Stream>,
    call: Option<Call<S>>,
    /// Whether it has carried a request, so that the next needs no handshake.
    is_used: bool,
    is_broken: bool,
}

impl<S: Spec> Connection<S> {
    fn new(stream: Option<Stream>) -> Self {
        Self { stream, call: None, is_used: false, is_broken: false }
    }

    /// Returns whether a request can be sent. A server may have closed it, or sent bytes that no request has asked for.
    fn is_usable(&self) -> bool {
        let is_quiet = |stream: &Stream| {
            let state = stream.state();
            !state.has_ended && !state.has_failed && state.unread == 0
        };
        !self.is_broken && (self.call.is_some() || self.stream.as_ref().is_none_or(is_quiet))
    }

    /// Sends what fits, and returns what has arrived. `None` is the end of the connection.
    fn transfer(&mut self, supervisor: &mut Supervisor) -> Option<Vec<u8>> {
        let call = self.call.as_mut()?;
        if !call.unsent.is_empty() {
            let count = match &self.stream {
                Some(stream) => stream.write(&call.unsent).unwrap_or(0),
                None => supervisor.write_input(&call.unsent),
            };
            call.unsent.drain(..count);
            call.has_sent |= count > 0;
        }

        let Some(stream) = &self.stream else { return Some(supervisor.read_output()) };
        match stream.read(MAX_REPLY_BYTES, false) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => Some(Vec::new()),
            read => read.ok().filter(|bytes| !bytes.is_empty()),
        }
    }
}

pub(crate) struct Driver<S: Spec> {
    codec: Arc<dyn Codec<S>>,
    route: Route,
    waiting: VecDeque<(RequestId, S::Request)>,
    connections: VecDeque<Connection<S>>,
    pub(crate) answers: Answers<S>,
    /// The uptime at which it has noticed that the faults have healed, and that of its next poll until then.
    healed_at: Option<Duration>,
    next_poll: Duration,
}

impl<S: Spec> Driver<S> {
    pub(crate) fn new(codec: Arc<dyn Codec<S>>, route: Route) -> Self {
        let connections =
            (route == Route::Pipes).then(|| Connection::new(None)).into_iter().collect();
        Self {
            codec,
            route,
            waiting: VecDeque::new(),
            connections,
            answers: Vec::new(),
            healed_at: None,
            next_poll: Duration::ZERO,
        }
    }

    pub(crate) fn request(&mut self, id: RequestId, request: S::Request) {
        self.waiting.push_back((id, request));
        if self.waiting.len() > MAX_CONNECTIONS {
            let dropped = self.waiting.pop_front();
            self.answers.extend(
                dropped.map(|(id, _)| (id, Answer::Unsent("too many requests wait".into()))),
            );
        }
    }

    /// Returns the uptime by which a client program must have answered.
    pub(crate) fn deadline(&self) -> Option<Duration> {
        let call =
            self.connections.front().filter(|_| self.route == Route::Pipes)?.call.as_ref()?;
        Some(
            self.healed_at
                .map_or(self.next_poll, |healed_at| call.since.max(healed_at) + CLIENT_LIMIT),
        )
    }

    /// Takes the replies that have arrived, and sends requests. Returns whether it has used a client program's pipes, which
    /// must then run again. The error describes a program that does not keep to the protocol.
    pub(crate) fn exchange(
        &mut self,
        machine: &mut Machine<'_>,
        supervisor: &mut Supervisor,
    ) -> Result<bool, String> {
        self.healed_at =
            self.healed_at.or(Some(machine.uptime())).filter(|_| !machine.may_have_faults());
        self.next_poll = machine.uptime() + CLIENT_LIMIT / 4;

        // Replies come first, because they free connections for the requests that wait.
        let mut has_moved = self.serve(supervisor)?;
        if self.assign(machine) {
            has_moved |= self.serve(supervisor)?;
        }

        if self.deadline().is_some_and(|deadline| deadline <= machine.uptime()) {
            return Err(format!(
                "has not answered a request for {} simulated seconds. A client must flush its output, and give up on a server \
                 after a timeout",
                CLIENT_LIMIT.as_secs()
            ));
        }
        Ok(has_moved && self.route == Route::Pipes)
    }

    /// Gives connections to the requests that wait, and returns whether any got one.
    fn assign(&mut self, machine: &mut Machine<'_>) -> bool {
        let mut has_assigned = false;
        self.connections.retain(Connection::is_usable);

        while let Some((id, request)) = self.waiting.pop_front() {
            // A client program has one connection, so a request waits for it. A server gets another, if it listens.
            let idle = self.connections.iter().position(|connection| connection.call.is_none());
            let index = match (idle, self.route) {
                (Some(index), _) => index,
                (None, Route::Pipes) => {
                    self.waiting.push_front((id, request));
                    break;
                }
                (None, Route::Port(port)) if machine.network().is_listening(port) => {
                    self.connect(machine, port)
                }
                (None, Route::Port(port)) => {
                    self.answers
                        .push((id, Answer::Unsent(format!("nothing listens on port {port}"))));
                    continue;
                }
            };

            let connection = &mut self.connections[index];
            let is_first = !connection.is_used;
            let Some(unsent) = self.codec.encode(&request, is_first) else {
                self.answers.push((id, Answer::Unsent("the protocol has no such request".into())));
                continue;
            };

            connection.is_used = true;
            connection.call = Some(Call {
                id,
                request,
                is_first,
                unsent,
                has_sent: false,
                reply: Vec::new(),
                since: machine.uptime(),
            });
            has_assigned = true;
        }
        has_assigned
    }

    /// Opens a connection, in place of the oldest if there are too many, and returns its index.
    fn connect(&mut self, machine: &Machine<'_>, port: u16) -> usize {
        if self.connections.len() == MAX_CONNECTIONS {
            self.connections.pop_front();
        }
        self.connections
            .push_back(Connection::new(Some(machine.network().connect(machine.id(), port))));
        self.connections.len() - 1
    }

    /// Moves the bytes of every call, and ends those that have their replies. Returns whether any bytes have moved.
    fn serve(&mut self, supervisor: &mut Supervisor) -> Result<bool, String> {
        let mut has_moved = false;
        for connection in &mut self.connections {
            // Each round takes what has arrived, until nothing has or the call ends.
            while let Some(unsent) = connection.call.as_ref().map(|call| call.unsent.len()) {
                let arrived = connection.transfer(supervisor);
                let Some(call) = &mut connection.call else { break };
                has_moved |= call.unsent.len() < unsent;

                if arrived.as_ref().is_some_and(Vec::is_empty) {
                    break;
                }

                has_moved = true;
                let has_ended = arrived.is_none();
                call.reply.extend(arrived.unwrap_or_default());
                if call.reply.len() > MAX_REPLY_BYTES {
                    return Err(format!(
                        "has sent a reply of more than {} MiB",
                        MAX_REPLY_BYTES >> 20
                    ));
                }

                if connection.stream.is_none() && call.reply.ends_with(b"\n") {
                    call.reply = without_announcements(&call.reply);
                }

                let answer = match self.codec.decode(call, has_ended) {
                    _ if has_ended && !call.has_sent => {
                        Answer::Unsent("the connection has closed".into())
                    }
                    Decoded::Incomplete if !has_ended => continue,
                    Decoded::Invalid(reason) => {
                        return Err(format!("has answered {:?} wrongly: {reason}", call.request));
                    }
                    decoded => Answer::Reply(decoded),
                };

                // The server may still answer a request whose outcome is unknown, so its TCP connection is not used again.
                let is_unknown = matches!(answer, Answer::Reply(Decoded::Unknown(_)));
                connection.is_broken |= has_ended || is_unknown && connection.stream.is_some();
                self.answers.push((call.id, answer));
                connection.call = None;
            }
        }
        Ok(has_moved)
    }
}

//! The part of a node that passes the harness's requests to its program.
//!
//! A server gets them over TCP from its own host, on a pool of connections. A client program gets them on its standard input,
//! one at a time. A request that a server redirects goes from the same host to the other server, through the simulated network.

use std::{collections::VecDeque, io::ErrorKind, net::IpAddr, sync::Arc, time::Duration};

use harness::{
    NodeId, RequestId, Spec,
    guest::{Machine, Stream},
    workload::Requests,
};
use sim_linux::{
    launch::{assertions::without_announcements, target::Supervisor},
    supervision::{ipv6_of, names::NameTable},
};

use crate::protocol::{Decoded, Exchange, Protocol, Redirection};

/// The maximum number of a node's connections, and of the requests that wait for a client program.
const MAX_CONNECTIONS: usize = 64;
/// The number of redirections that a request follows. Servers that disagree would pass it around for ever.
const MAX_REDIRECTIONS: u32 = 5;
const MAX_REPLY_BYTES: usize = 16 << 20;
/// The simulated time after healing within which a client program must answer. Before that, a fault may keep it waiting.
const CLIENT_LIMIT: Duration = Duration::from_secs(20);

/// A [`Protocol`], in the terms of a `Spec`.
pub(crate) trait Codec<S: Spec>: Send + Sync {
    fn encode(&self, request: &Request<S>, is_first: bool) -> Option<Vec<u8>>;

    fn decode(&self, call: &Call<S>, has_ended: bool) -> Decoded<S::Response>;
}

impl<P: Protocol> Codec<Requests<P::Workload>> for P {
    fn encode(&self, request: &Request<Requests<P::Workload>>, is_first: bool) -> Option<Vec<u8>> {
        let exchange = Exchange {
            request: &request.content,
            is_first,
            has_ended: false,
            redirection: request.redirection.as_ref(),
        };
        Protocol::encode(self, &exchange)
    }

    fn decode(
        &self,
        call: &Call<Requests<P::Workload>>,
        has_ended: bool,
    ) -> Decoded<<Requests<P::Workload> as Spec>::Response> {
        let exchange = Exchange {
            request: &call.request.content,
            is_first: call.is_first,
            has_ended,
            redirection: call.request.redirection.as_ref(),
        };
        Protocol::decode(self, &exchange, &call.reply)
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

/// The node and the port of a server.
#[derive(Clone, Copy, PartialEq)]
struct Server {
    node: NodeId,
    port: u16,
}

/// A request that has not ended.
pub(crate) struct Request<S: Spec> {
    id: RequestId,
    content: S::Request,
    /// Its latest redirection, the server that this names, and the number of all.
    redirection: Option<Redirection>,
    server: Option<Server>,
    redirections: u32,
}

impl<S: Spec> Request<S> {
    /// Addresses it to the server that a reply of the node `from` names. The error is the request's own.
    fn redirect(
        &mut self,
        redirection: Redirection,
        from: NodeId,
        machine: &Machine<'_>,
        chosen: &NameTable,
    ) -> Result<(), String> {
        let Redirection { host, port, reason, .. } = &redirection;
        if self.redirections == MAX_REDIRECTIONS {
            return Err(format!("{reason}, after {MAX_REDIRECTIONS} redirections"));
        }
        let node = find_node(host, from, &machine.names(), chosen)
            .ok_or_else(|| format!("{reason}, which names no node"))?;

        self.server = Some(Server { node, port: *port });
        self.redirection = Some(redirection);
        self.redirections += 1;
        Ok(())
    }
}

/// Returns the node that a name or an address means on the node `from`.
fn find_node(host: &str, from: NodeId, names: &[String], chosen: &NameTable) -> Option<NodeId> {
    let address = host.parse::<IpAddr>().ok().map(|address| address.to_canonical());
    if ["", "localhost"].contains(&host) || address.is_some_and(|address| address.is_loopback()) {
        return Some(from);
    }

    let is_meant = |(node, name): &(NodeId, &String)| {
        chosen.aliases(name).chain([*name]).any(|name| name.eq_ignore_ascii_case(host))
            || address.is_some_and(|ip| ip == chosen.address(*node, names) || ip == ipv6_of(*node))
    };
    (1..).zip(names).find(is_meant).map(|(node, _)| node)
}

/// A request that is in flight.
pub(crate) struct Call<S: Spec> {
    request: Request<S>,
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

    fn server(&self) -> Option<Server> {
        self.stream.as_ref().map(|stream| Server { node: stream.peer(), port: stream.ports().1 })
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
    names: Arc<NameTable>,
    waiting: VecDeque<Request<S>>,
    connections: VecDeque<Connection<S>>,
    pub(crate) answers: Answers<S>,
    /// The requests that have been redirected, each with its new node.
    pub(crate) redirected: Vec<(RequestId, NodeId)>,
    /// The uptime at which it has noticed that the faults have healed, and that of its next poll until then.
    healed_at: Option<Duration>,
    next_poll: Duration,
}

impl<S: Spec> Driver<S> {
    pub(crate) fn new(codec: Arc<dyn Codec<S>>, route: Route, names: &Arc<NameTable>) -> Self {
        let connections =
            (route == Route::Pipes).then(|| Connection::new(None)).into_iter().collect();
        Self {
            codec,
            route,
            names: names.clone(),
            waiting: VecDeque::new(),
            connections,
            answers: Vec::new(),
            redirected: Vec::new(),
            healed_at: None,
            next_poll: Duration::ZERO,
        }
    }

    pub(crate) fn request(&mut self, id: RequestId, content: S::Request) {
        let request = Request { id, content, redirection: None, server: None, redirections: 0 };
        self.waiting.push_back(request);
        if self.waiting.len() > MAX_CONNECTIONS {
            let dropped = self.waiting.pop_front();
            self.answers.extend(
                dropped
                    .map(|request| (request.id, Answer::Unsent("too many requests wait".into()))),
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
        let mut has_moved = self.serve(machine, supervisor)?;
        if self.assign(machine) {
            has_moved |= self.serve(machine, supervisor)?;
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

        while let Some(request) = self.waiting.pop_front() {
            let id = request.id;
            let server = match self.route {
                Route::Port(port) => request.server.or(Some(Server { node: machine.id(), port })),
                Route::Pipes => None,
            };

            // A client program has one connection, so a request waits for it. A server gets another, if it may listen.
            let is_idle = |connection: &Connection<S>| {
                connection.call.is_none() && connection.server() == server
            };
            let index = match (self.connections.iter().position(is_idle), server) {
                (Some(index), _) => index,
                (None, None) => {
                    self.waiting.push_front(request);
                    break;
                }
                (None, Some(Server { node, port }))
                    if node == machine.id() && !machine.network().is_listening(port) =>
                {
                    self.answers
                        .push((id, Answer::Unsent(format!("nothing listens on port {port}"))));
                    continue;
                }
                (None, Some(server)) => self.connect(machine, server),
            };

            let connection = &mut self.connections[index];
            let is_first = !connection.is_used;
            let Some(unsent) = self.codec.encode(&request, is_first) else {
                self.answers.push((id, Answer::Unsent("the protocol has no such request".into())));
                continue;
            };

            connection.is_used = true;
            connection.call = Some(Call {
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

    /// Opens a connection, and returns its index. If there are too many, it replaces an idle one, or else the oldest.
    fn connect(&mut self, machine: &Machine<'_>, server: Server) -> usize {
        if self.connections.len() == MAX_CONNECTIONS {
            let idle = self.connections.iter().position(|connection| connection.call.is_none());
            self.connections.remove(idle.unwrap_or(0));
        }
        let stream = machine.network().connect(server.node, server.port);
        self.connections.push_back(Connection::new(Some(stream)));
        self.connections.len() - 1
    }

    /// Moves the bytes of every call, and ends those that have their replies. Returns whether any bytes have moved.
    fn serve(
        &mut self,
        machine: &Machine<'_>,
        supervisor: &mut Supervisor,
    ) -> Result<bool, String> {
        let mut has_moved = false;
        let mut ended = Vec::new();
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
                        let request = &call.request.content;
                        return Err(format!("has answered {request:?} wrongly: {reason}"));
                    }
                    decoded => Answer::Reply(decoded),
                };

                // The server may still answer a request whose outcome is unknown, so its TCP connection is not used again.
                let is_unknown = matches!(answer, Answer::Reply(Decoded::Unknown(_)));
                let is_closed = is_unknown || machine.closes_connections();
                connection.is_broken |= has_ended || is_closed && connection.stream.is_some();
                let server = connection.server();
                ended.extend(connection.call.take().map(|call| (call.request, server, answer)));
            }
        }

        for (request, server, answer) in ended {
            self.conclude(request, server, answer, machine);
        }
        Ok(has_moved)
    }

    /// Ends a request with its answer, unless that is a server's redirection which can be followed.
    fn conclude(
        &mut self,
        mut request: Request<S>,
        server: Option<Server>,
        answer: Answer<S::Response>,
        machine: &Machine<'_>,
    ) {
        let id = request.id;
        match (answer, server) {
            (Answer::Reply(Decoded::Redirected(redirection)), Some(server)) => {
                match request.redirect(redirection, server.node, machine, &self.names) {
                    Ok(()) => {
                        self.redirected.extend(request.server.map(|next| (id, next.node)));
                        self.waiting.push_back(request);
                    }
                    Err(error) => self.answers.push((id, Answer::Reply(Decoded::Failed(error)))),
                }
            }
            (answer, _) => self.answers.push((id, answer)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{NameTable, find_node};

    #[test]
    fn redirection_names_a_node_by_name_or_address() {
        let names = ["db1", "db2", "db3"].map(String::from);
        let find = |host| find_node(host, 3, &names, &NameTable::default());

        for host in ["DB2", "10.0.0.2", "::ffff:10.0.0.2", "fd00::2"] {
            assert_eq!(find(host), Some(2), "{host}");
        }
        for host in ["", "localhost", "127.0.0.1", "::1"] {
            assert_eq!(find(host), Some(3), "{host}");
        }
        for host in ["?", "db4", "10.0.0.4"] {
            assert_eq!(find(host), None, "{host}");
        }
    }
}

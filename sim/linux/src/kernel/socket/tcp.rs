//! A TCP socket, on a stream of the harness. Within the node, each call has its effect on the peer before it returns.

use std::{net::SocketAddr, rc::Rc, time::Duration};

use harness::guest::{Keepalive, Stream, StreamOptions, StreamState};
use libc::{
    IPPROTO_TCP, SO_KEEPALIVE, SO_LINGER, SO_OOBINLINE, SOL_SOCKET, TCP_KEEPCNT, TCP_KEEPIDLE,
    TCP_KEEPINTVL, TCP_SYNCNT, TCP_USER_TIMEOUT, c_int,
};
use nix::errno::Errno;

use super::{
    internet::LocalAddress,
    options::Options,
    transport::{Envelope, Message, Name, Transport, readiness_after},
};
use crate::{
    abi::{Address, EpollFlags, Linger, Shutdown, TcpState, errno_of},
    kernel::{
        file::interface::Context,
        net::{listeners::AcceptQueue, ports::Protocol},
        readiness::FileReadiness,
    },
};

/// Returns whether a stream has failed, or both its directions have ended.
fn is_closed(state: StreamState) -> bool {
    state.has_failed || state.has_ended && state.is_shut_down
}

struct Connection {
    stream: Stream,
    peer: SocketAddr,
    /// Whether a `connect` has yet to return its result.
    owes_result: bool,
    has_stopped_reading: bool,
    /// Whether it has ended its direction before the peer, so that its port will linger.
    has_ended_first: bool,
    has_reported_error: bool,
}

impl Connection {
    fn new(stream: Stream, peer: SocketAddr) -> Self {
        Self {
            owes_result: false,
            stream,
            peer,
            has_stopped_reading: false,
            has_ended_first: false,
            has_reported_error: false,
        }
    }

    /// Returns whether `EPIPE` is pending, as it is after a reset that follows the end of the peer's direction.
    fn has_broken_pipe(&self, state: StreamState) -> bool {
        state.has_failed && state.has_ended && !state.is_shut_down && !self.has_reported_error
    }

    /// Wakes the threads that may wait at the other end, if that is on this node.
    fn wake_peer(&self, context: &mut Context<'_>) {
        context.wakes_waiters |= self.stream.peer() == context.network.hosts().own();
    }

    fn readiness(&self, is_urgent_inline: bool) -> FileReadiness {
        let state = self.stream.state();
        let mut shutdown = Shutdown::empty();
        shutdown
            .set(Shutdown::READ, state.has_failed || state.has_ended || self.has_stopped_reading);
        shutdown.set(Shutdown::WRITE, state.has_failed || state.is_shut_down);

        // A write that would fail does not block either.
        let is_writable =
            shutdown.contains(Shutdown::WRITE) || !state.is_connecting && state.has_window;
        let changes = u64::from(!state.is_connecting) + u64::from(shutdown.bits());

        // An urgent byte that a read would skip is not input.
        let mark = (state.unread > 0).then(|| self.stream.bytes_before_mark()).flatten();
        let skipped = usize::from(mark == Some(0) && !is_urgent_inline);
        readiness_after(shutdown, state.received + changes)
            .with(EpollFlags::EPOLLIN, state.unread > skipped)
            .with(EpollFlags::EPOLLPRI, mark.is_some() && self.stream.read_urgent(true).is_some())
            .with(EpollFlags::EPOLLOUT, is_writable)
            .with(EpollFlags::EPOLLERR, state.has_error || self.has_broken_pipe(state))
    }

    fn shut_down(&mut self, how: Shutdown) {
        self.owes_result = false;
        if how.contains(Shutdown::READ) {
            self.has_stopped_reading = true;
            self.stream.stop_reading();
        }
        if how.contains(Shutdown::WRITE) {
            self.has_ended_first |= !self.stream.state().has_ended;
            self.stream.shut_down();
        }
    }
}

enum Association {
    None,
    Listener(Rc<AcceptQueue>),
    Connection(Connection),
}

pub(super) struct Tcp {
    local: LocalAddress,
    link: Association,
    options: StreamOptions,
    is_urgent_inline: bool,
}

impl Tcp {
    pub(super) fn new(family: c_int) -> Self {
        let local = LocalAddress::new(family, Protocol::Tcp);
        Self {
            local,
            link: Association::None,
            options: StreamOptions::default(),
            is_urgent_inline: false,
        }
    }

    fn connection(&self) -> Option<&Connection> {
        match &self.link {
            Association::Connection(connection) => Some(connection),
            Association::None | Association::Listener(_) => None,
        }
    }

    fn begin_handshake(
        &mut self,
        context: &mut Context<'_>,
        address: &Address,
    ) -> Result<(), Errno> {
        let target = self.local.parse(address)?;
        if !context.network.hosts().is_own(target.ip()) {
            context
                .recorder
                .miss_server(format_args!("a connection to {target} has no route"), None);
        }

        let (node, mut header) = self.local.route(context, target)?;
        let port = context.network.next_client_port();
        self.local.reserve(context.network, Some(port)).map_err(|_| Errno::EADDRNOTAVAIL)?;
        header.source = self.local.connect(header.source.ip());

        let stream = context.network.connect_tcp(node, header);
        stream.configure(self.options);
        if stream.state().has_failed {
            let what = format_args!("a connection to {target} was refused");
            context.recorder.miss_server(what, Some(target.port()));
        }

        let connection = Connection { owes_result: true, ..Connection::new(stream, header.target) };
        connection.wake_peer(context);
        self.link = Association::Connection(connection);
        Ok(())
    }

    /// Resets its connections, so that it can connect or listen again.
    fn disconnect(&mut self) {
        if let Association::Connection(connection) =
            std::mem::replace(&mut self.link, Association::None)
        {
            connection.stream.abort();
        }
        self.local.disconnect();
    }
}

impl Transport for Tcp {
    fn configure(&mut self, options: &Rc<Options>) {
        let number = |name| options.number(IPPROTO_TCP, name);
        let keepalive = Keepalive::new(
            number(TCP_KEEPIDLE) as u16,
            number(TCP_KEEPINTVL) as u16,
            number(TCP_KEEPCNT) as u8,
        );
        let user_timeout = Duration::from_millis(number(TCP_USER_TIMEOUT) as u64);
        let linger = options.typed(SOL_SOCKET, SO_LINGER);

        self.options.send_buffer = options.send_buffer();
        self.options.receive_buffer = options.receive_buffer();
        self.options.keepalive = options.is_on(SOL_SOCKET, SO_KEEPALIVE).then_some(keepalive);
        self.options.user_timeout = (!user_timeout.is_zero()).then_some(user_timeout);
        self.options.set_syn_retries(number(TCP_SYNCNT) as u8);
        self.options.resets_on_close = matches!(linger, Some(Linger { is_enabled: 1, seconds: 0 }));
        self.is_urgent_inline = options.is_on(SOL_SOCKET, SO_OOBINLINE);
        self.options.set_urgent_inline(self.is_urgent_inline);

        self.local.configure(options);
        if let Some(connection) = self.connection() {
            connection.stream.configure(self.options);
        }
    }

    fn local_address(&self) -> Address {
        self.local.address()
    }

    fn peer_address(&self) -> Option<Address> {
        let connection = self.connection()?;
        let state = connection.stream.state();
        (!state.is_connecting && !is_closed(state)).then(|| self.local.present(connection.peer))
    }

    fn bind(&mut self, context: &mut Context<'_>, name: &Name) -> Result<(), Errno> {
        self.local.bind(context, &name.address)
    }

    fn connect(&mut self, context: &mut Context<'_>, name: &Name) -> Result<(), Errno> {
        if name.address == Address::Unspecified {
            self.disconnect();
            context.wakes_waiters = true;
            return Ok(());
        }
        let connection = match &mut self.link {
            Association::None => {
                return self.begin_handshake(context, &name.address).and(Err(Errno::EINPROGRESS));
            }
            Association::Connection(connection) if connection.owes_result => connection,
            _ => return Err(Errno::EISCONN),
        };

        let state = connection.stream.state();
        if state.has_failed {
            let error = self.take_error().unwrap_or(Errno::ECONNABORTED);
            self.disconnect();
            return Err(error);
        }
        connection.owes_result = state.is_connecting;
        if state.is_connecting { Err(Errno::EALREADY) } else { Ok(()) }
    }

    fn listen(&mut self, context: &mut Context<'_>, capacity: usize) -> Result<(), Errno> {
        if matches!(self.link, Association::None) {
            let binding = self.local.listen(context.network)?;
            context.recorder.open_port(binding.address.port());
            self.link = Association::Listener(context.network.listen_tcp(binding));
        }

        let Association::Listener(queue) = &self.link else { return Err(Errno::EINVAL) };
        queue.set_capacity(capacity);
        Ok(())
    }

    fn is_listening(&self) -> bool {
        matches!(self.link, Association::Listener(_))
    }

    fn accept(
        &mut self,
        context: &mut Context<'_>,
    ) -> Result<(Box<dyn Transport>, Address), Errno> {
        let Association::Listener(queue) = &self.link else { return Err(Errno::EINVAL) };
        let (stream, header) = queue.pop().ok_or(Errno::EAGAIN)?;

        // The options of the accepted socket may widen the client's window.
        let connection = Connection::new(stream, header.source);
        connection.wake_peer(context);

        let accepted = Self {
            local: self.local.of_connection(context.network, header.target),
            link: Association::Connection(connection),
            options: self.options,
            is_urgent_inline: self.is_urgent_inline,
        };
        Ok((Box::new(accepted), self.local.present(header.source)))
    }

    fn shut_down(&mut self, how: Shutdown) -> Result<(), Errno> {
        match &mut self.link {
            Association::None => return Err(Errno::ENOTCONN),
            Association::Listener(_) if how.contains(Shutdown::READ) => self.disconnect(),
            Association::Listener(_) => {}
            Association::Connection(connection) => match connection.stream.state() {
                state if is_closed(state) => return Err(Errno::ENOTCONN),
                state if state.is_connecting => connection.stream.cancel(),
                _ => connection.shut_down(how),
            },
        }
        Ok(())
    }

    fn send(
        &mut self,
        context: &mut Context<'_>,
        bytes: Vec<u8>,
        envelope: &Envelope,
    ) -> Result<usize, Errno> {
        self.check_error()?;
        let connection = self.connection().ok_or(Errno::EPIPE)?;

        let write = if envelope.is_urgent { Stream::write_urgent } else { Stream::write };
        let count = write(&connection.stream, &bytes).map_err(errno_of)?;
        connection.wake_peer(context);
        Ok(count)
    }

    fn receive(
        &mut self,
        context: &mut Context<'_>,
        limit: usize,
        peeks: bool,
    ) -> Result<Message, Errno> {
        let connection = self.connection().ok_or(Errno::ENOTCONN)?;
        let earlier_segments = context.network.immediate_segments();

        // A call without a buffer still waits for a byte.
        let mut bytes =
            match connection.stream.read(limit.max(1), peeks || limit == 0).map_err(errno_of) {
                Err(Errno::EAGAIN) if connection.has_stopped_reading => Vec::new(),
                bytes => bytes?,
            };
        bytes.truncate(limit);

        // Few reads announce free space, and a writer that wakes in vain copies its bytes again.
        context.wakes_waiters |= context.network.immediate_segments() > earlier_segments;
        Ok(Message { bytes, ..Message::default() })
    }

    fn receive_urgent(&mut self, peeks: bool) -> Result<Message, Errno> {
        if self.is_listening() {
            return Err(Errno::ENOTCONN);
        }
        let connection =
            self.connection().filter(|_| !self.is_urgent_inline).ok_or(Errno::EINVAL)?;
        connection.stream.read_urgent(true).ok_or(Errno::EINVAL)?;

        // A reset ends the connection before its last bytes.
        let state = connection.stream.state();
        if state.has_failed && !state.has_ended {
            return Err(Errno::ENOTCONN);
        }
        Ok(Message {
            bytes: Vec::from_iter(connection.stream.read_urgent(peeks)),
            ..Message::default()
        })
    }

    fn is_at_mark(&self) -> bool {
        self.connection().is_some_and(|connection| connection.stream.bytes_before_mark() == Some(0))
    }

    fn readiness(&self) -> FileReadiness {
        match &self.link {
            Association::None => {
                FileReadiness::NONE.with(EpollFlags::EPOLLOUT | EpollFlags::EPOLLHUP, true)
            }
            Association::Listener(queue) => queue.readiness(),
            Association::Connection(connection) => connection.readiness(self.is_urgent_inline),
        }
    }

    fn unread(&self) -> usize {
        let Some(Connection { stream, .. }) = self.connection() else { return 0 };
        let before_mark = stream.bytes_before_mark().filter(|_| !self.is_urgent_inline);
        before_mark.unwrap_or_else(|| stream.state().unread)
    }

    fn in_flight(&self) -> usize {
        self.connection().map_or(0, |connection| connection.stream.in_flight())
    }

    fn take_error(&mut self) -> Option<Errno> {
        let Association::Connection(connection) = &mut self.link else { return None };
        if connection.has_broken_pipe(connection.stream.state()) {
            connection.has_reported_error = true;
            return Some(Errno::EPIPE);
        }
        connection.stream.take_error().map(errno_of)
    }

    fn tcp_state(&self) -> u8 {
        let state = match self.connection().map(|connection| connection.stream.state()) {
            None if self.is_listening() => TcpState::Listen,
            None => TcpState::Close,
            Some(state) if is_closed(state) => TcpState::Close,
            Some(state) if state.is_connecting => TcpState::SynSent,
            Some(state) if state.has_ended => TcpState::CloseWait,
            Some(state) if state.is_shut_down => TcpState::FinWait2,
            Some(_) => TcpState::Established,
        };
        state as u8
    }
}

impl Drop for Tcp {
    fn drop(&mut self) {
        let Some(connection) = self.connection() else { return };
        let state = connection.stream.state();

        // The end that closes first keeps its port, unless the connection ends with a reset.
        let is_reset = state.has_failed || state.unread > 0 || self.options.resets_on_close;
        let lingers = if state.has_ended {
            connection.has_ended_first
        } else {
            !state.is_connecting && !is_reset
        };
        if lingers {
            self.local.linger();
        }
    }
}

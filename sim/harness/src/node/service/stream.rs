//! The handles to streams and listeners.

use std::{
    fmt,
    future::poll_fn,
    io::{self, ErrorKind},
    pin::Pin,
    task::{Context, Poll, Waker, ready},
};

use sim_engine::platform::{
    tcp::{
        connection::{Connection, Phase, StreamError},
        sockets::{Backlog, SocketTable, Sockets, StreamKey},
    },
    topology::NodeId,
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    task::coop::poll_proceed,
};

/// A reliable, ordered byte stream between two nodes: the counterpart of `tokio::net::TcpStream`.
///
/// It retransmits with exponential backoff, and with [keepalive](crate::Sim::keepalive) probes an idle peer every second. It
/// fails with `TimedOut` after about 15 minutes without a response, and in some runs after 10 s. A paused peer still responds. A
/// writer waits while the peer has 64 KiB to read. Reads and writes may end at any byte.
///
/// Dropping a stream closes it, once the bytes that were written have been delivered; with unread bytes it is reset instead. As
/// on Linux, only one operation returns `ConnectionReset`: later reads find the end, and later writes `BrokenPipe`.
pub struct Stream {
    sockets: Sockets,
    key: StreamKey,
}

impl Stream {
    pub(super) async fn connect(sockets: Sockets, peer: NodeId, port: u16) -> io::Result<Self> {
        let key = sockets.lock().connect(peer, port);
        let stream = Self { sockets, key };

        poll_fn(|context| {
            poll_cooperatively(&stream.sockets, context, |table, context| {
                let connection = table.connection(key)?;
                if connection.phase != Phase::Connecting {
                    return Poll::Ready(Ok(()));
                }
                if let Some(error) = connection.take_error() {
                    return Poll::Ready(Err(stream.failure(error)));
                }
                connection.reader = Some(context.waker().clone());
                Poll::Pending
            })
        })
        .await?;
        Ok(stream)
    }

    /// Returns the node at the other end.
    pub fn peer(&self) -> NodeId {
        self.key.peer
    }

    fn failure(&self, error: StreamError) -> io::Error {
        let (kind, cause) = error.explain();
        io::Error::new(kind, format!("the stream to n{} has failed: {cause}", self.key.peer))
    }

    /// Returns the error of a write, if the stream takes no more bytes.
    fn write_error(&self, connection: &mut Connection) -> Option<io::Error> {
        let broken_pipe = |message| Some(io::Error::new(ErrorKind::BrokenPipe, message));
        let error = connection.error;

        match error {
            Some(error) if connection.take_error().is_some() => Some(self.failure(error)),
            Some(error) => broken_pipe(self.failure(error).to_string()),
            None if connection.is_writable() => None,
            None => broken_pipe("the stream has been shut down for writing".into()),
        }
    }
}

/// Polls an operation on a socket under the task's cooperative budget, as tokio's own sockets do.
pub(super) fn poll_cooperatively<T>(
    sockets: &Sockets,
    context: &mut Context<'_>,
    operation: impl FnOnce(&mut SocketTable, &Context<'_>) -> Poll<io::Result<T>>,
) -> Poll<io::Result<T>> {
    let budget = ready!(poll_proceed(context));
    let result = ready!(operation(&mut sockets.lock(), context));
    budget.made_progress();
    Poll::Ready(result)
}

/// Adds the task to those that wait, unless it is among them.
pub(super) fn add_waker(wakers: &mut Vec<Waker>, context: &Context<'_>) {
    if !wakers.iter().any(|waker| waker.will_wake(context.waker())) {
        wakers.push(context.waker().clone());
    }
}

/// The operations that the halves of a split stream share.
impl Stream {
    pub(super) fn node(&self) -> NodeId {
        self.sockets.lock().node
    }

    /// Returns the ports of this end and of the other.
    pub(super) fn ports(&self, server_port: u16) -> (u16, u16) {
        self.key.ports(server_port)
    }

    pub(super) fn shut_down(&self) -> io::Result<()> {
        let mut table = self.sockets.lock();
        if table.is_past_crash_point() {
            return Ok(());
        }
        table.connection(self.key).map(Connection::shut_down)
    }

    pub(super) fn poll_read_shared(
        &self,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        poll_cooperatively(&self.sockets, context, |table, context| {
            let connection = table.connection(self.key)?;
            let bytes = connection.read(buffer.remaining());
            if !bytes.is_empty() || buffer.remaining() == 0 || connection.has_ended {
                buffer.put_slice(&bytes);
                return Poll::Ready(Ok(()));
            }

            if connection.error.is_some() {
                return Poll::Ready(
                    connection.take_error().map_or(Ok(()), |error| Err(self.failure(error))),
                );
            }
            connection.reader = Some(context.waker().clone());
            Poll::Pending
        })
    }

    pub(super) fn poll_write_shared(
        &self,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        poll_cooperatively(&self.sockets, context, |table, context| {
            if table.is_past_crash_point() {
                return Poll::Pending;
            }

            let length = table.write_length(bytes.len());
            let connection = table.connection(self.key)?;
            if let Some(error) = self.write_error(connection) {
                return Poll::Ready(Err(error));
            }

            let count = connection.write(&bytes[..length]);
            if count == 0 && !bytes.is_empty() {
                connection.writer = Some(context.waker().clone());
                return Poll::Pending;
            }
            Poll::Ready(Ok(count))
        })
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.poll_read_shared(context, buffer)
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_shared(context, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(self.shut_down())
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.sockets.lock().close(self.key);
    }
}

impl fmt::Debug for Stream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Stream").field("peer", &self.key.peer).finish_non_exhaustive()
    }
}

/// A port that accepts streams: the counterpart of `tokio::net::TcpListener`.
pub struct Listener {
    sockets: Sockets,
    port: u16,
}

impl Listener {
    pub(super) fn bind(sockets: Sockets, port: u16, is_local: bool) -> io::Result<Self> {
        {
            let mut table = sockets.lock();
            if table.listeners.contains_key(&port) {
                let message = format!("n{} already listens on port {port}", table.node);
                return Err(io::Error::new(ErrorKind::AddrInUse, message));
            }
            table.listeners.insert(port, Backlog { is_local, ..Backlog::default() });
        }
        Ok(Self { sockets, port })
    }

    /// Waits for the next stream.
    ///
    /// # Errors
    ///
    /// Fails if this node has crashed.
    pub async fn accept(&mut self) -> io::Result<Stream> {
        poll_fn(|context| self.poll_accept(context)).await
    }

    /// Polls for the next stream. See [`accept`](Self::accept).
    pub fn poll_accept(&mut self, context: &mut Context<'_>) -> Poll<io::Result<Stream>> {
        self.poll_backlog(context, |backlog, context| backlog.waker = Some(context.waker().clone()))
    }

    /// Like [`poll_accept`](Self::poll_accept), for a listener on which several tasks may wait.
    pub(super) fn poll_accept_shared(&self, context: &mut Context<'_>) -> Poll<io::Result<Stream>> {
        self.poll_backlog(context, |backlog, context| {
            add_waker(&mut backlog.shared_wakers, context)
        })
    }

    fn poll_backlog(
        &self,
        context: &mut Context<'_>,
        wait: fn(&mut Backlog, &Context<'_>),
    ) -> Poll<io::Result<Stream>> {
        poll_cooperatively(&self.sockets, context, |table, context| {
            table.check_alive()?;
            let backlog =
                table.listeners.get_mut(&self.port).expect("a port outlives its listener");
            let Some(key) = backlog.streams.pop_front() else {
                wait(backlog, context);
                return Poll::Pending;
            };
            Poll::Ready(Ok(Stream { sockets: self.sockets.clone(), key }))
        })
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.sockets.lock().unbind(self.port);
    }
}

impl fmt::Debug for Listener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Listener").field("port", &self.port).finish_non_exhaustive()
    }
}

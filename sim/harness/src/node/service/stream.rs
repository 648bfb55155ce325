//! The handles to streams and listeners.

use std::{
    fmt,
    future::poll_fn,
    io::{self, ErrorKind},
    pin::Pin,
    task::{Context, Poll},
};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::{
    connection::{Connection, Phase},
    sockets::{Backlog, Sockets, StreamKey},
};
use crate::node::context::NodeId;

/// A reliable, ordered byte stream between two nodes: the counterpart of `tokio::net::TcpStream`.
///
/// It retransmits every 200 ms, and probes an idle peer every second. It fails with `ConnectionReset` if the peer has
/// restarted, and with `TimedOut` after 10 s of silence. A writer waits while the peer has 64 KiB to read. Dropping a stream
/// closes it, once the bytes that were written have been delivered.
pub struct Stream {
    sockets: Sockets,
    key: StreamKey,
}

impl Stream {
    pub(super) async fn connect(sockets: Sockets, peer: NodeId, port: u16) -> io::Result<Self> {
        let key = sockets.lock().connect(peer, port);
        let stream = Self { sockets, key };
        poll_fn(|context| {
            stream.poll(|connection| {
                if connection.phase == Phase::Connecting {
                    connection.reader = Some(context.waker().clone());
                    return Poll::Pending;
                }
                Poll::Ready(Ok(()))
            })
        })
        .await?;
        Ok(stream)
    }

    /// Returns the node at the other end.
    pub fn peer(&self) -> NodeId {
        self.key.peer
    }

    /// Tries an operation. If it would wait on a stream that has failed, it returns the failure instead.
    fn poll<T>(
        &self,
        operation: impl FnOnce(&mut Connection) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        let mut table = self.sockets.lock();
        let connection = table.connection(self.key)?;
        match (operation(connection), connection.error) {
            (Poll::Pending, Some(error)) => {
                let ((kind, cause), peer) = (error.explain(), self.key.peer);
                let message = format!("the stream to n{peer} has failed: {cause}");
                Poll::Ready(Err(io::Error::new(kind, message)))
            }
            (result, _) => result,
        }
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.poll(|connection| {
            let bytes = connection.read(buffer.remaining());
            if bytes.is_empty() && buffer.remaining() > 0 && !connection.has_ended {
                connection.reader = Some(context.waker().clone());
                return Poll::Pending;
            }
            buffer.put_slice(&bytes);
            Poll::Ready(Ok(()))
        })
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll(|connection| {
            if !connection.is_writable() {
                let message = "the stream has been shut down for writing";
                return Poll::Ready(Err(io::Error::new(ErrorKind::BrokenPipe, message)));
            }
            let count = if connection.error.is_some() { 0 } else { connection.write(bytes) };
            if count == 0 && !bytes.is_empty() {
                connection.writer = Some(context.waker().clone());
                return Poll::Pending;
            }
            Poll::Ready(Ok(count))
        })
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll(|connection| {
            connection.shut_down();
            Poll::Ready(Ok(()))
        })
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
    pub(super) fn bind(sockets: Sockets, port: u16) -> io::Result<Self> {
        {
            let mut table = sockets.lock();
            if table.listeners.contains_key(&port) {
                let message = format!("n{} already listens on port {port}", table.node);
                return Err(io::Error::new(ErrorKind::AddrInUse, message));
            }
            table.listeners.insert(port, Backlog::default());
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
        let mut table = self.sockets.lock();
        table.check_alive()?;
        let backlog = table.listeners.get_mut(&self.port).expect("a port outlives its listener");
        let Some(key) = backlog.streams.pop_front() else {
            backlog.waker = Some(context.waker().clone());
            return Poll::Pending;
        };
        Poll::Ready(Ok(Stream { sockets: self.sockets.clone(), key }))
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        let mut table = self.sockets.lock();
        let backlog = table.listeners.remove(&self.port).unwrap_or_default();
        backlog.streams.into_iter().for_each(|key| table.close(key));
    }
}

impl fmt::Debug for Listener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Listener").field("port", &self.port).finish_non_exhaustive()
    }
}

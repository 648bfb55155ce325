//! TCP sockets with tokio's names.

use std::{
    future::poll_fn,
    io,
    net::SocketAddr,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, ready},
};

use sim_engine::platform::tcp::sockets::Sockets;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::address::{
    ToSocketAddrs, address_of, address_to_bind, no_address, node_at, resolve, resolve_first,
};
use crate::node::service::stream::{Listener, Stream};

/// The counterpart of `tokio::net::TcpListener`.
#[derive(Debug)]
pub struct TcpListener {
    listener: Listener,
    address: SocketAddr,
}

impl TcpListener {
    /// Listens on an address of this node. Port 0 chooses a free one. Only the node itself reaches a loopback address.
    ///
    /// # Errors
    ///
    /// Fails with `AddrInUse` or `AddrNotAvailable`, and outside a simulated node.
    #[allow(clippy::unused_async, reason = "tokio's function is async")]
    pub async fn bind<A: ToSocketAddrs>(address: A) -> io::Result<Self> {
        Self::bind_address(resolve_first(&address)?)
    }

    fn bind_address(address: SocketAddr) -> io::Result<Self> {
        let sockets = Sockets::current()?;
        let address = address_to_bind(address, &mut sockets.lock(), |table, port| {
            !table.listeners.contains_key(&port)
        })?;
        let listener = Listener::bind(sockets, address.port(), address.ip().is_loopback())?;
        Ok(Self { listener, address })
    }

    /// Waits for the next stream, and returns it with the address of its peer.
    ///
    /// # Errors
    ///
    /// Fails if this node has crashed.
    pub async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        poll_fn(|context| self.poll_accept(context)).await
    }

    /// Polls for the next stream. See [`accept`](Self::accept).
    pub fn poll_accept(
        &self,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<(TcpStream, SocketAddr)>> {
        let stream = ready!(self.listener.poll_accept_shared(context))?;
        let stream = TcpStream::new(stream, self.address.port());
        let peer = stream.peer;
        Poll::Ready(Ok((stream, peer)))
    }

    /// Returns the address that it is bound to.
    ///
    /// # Errors
    ///
    /// It never fails.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.address)
    }
}

/// The counterpart of `tokio::net::TcpStream`. It behaves as a [`Stream`] does.
#[derive(Debug)]
pub struct TcpStream {
    stream: Stream,
    local: SocketAddr,
    peer: SocketAddr,
    is_nodelay: AtomicBool,
}

impl TcpStream {
    fn new(stream: Stream, server_port: u16) -> Self {
        let node = stream.node();
        let (local_port, peer_port) = stream.ports(server_port);
        Self {
            local: address_of(node, local_port, stream.peer()),
            peer: address_of(stream.peer(), peer_port, node),
            stream,
            is_nodelay: AtomicBool::new(false),
        }
    }

    /// Opens a stream to the first of the addresses that accepts one.
    ///
    /// # Errors
    ///
    /// Returns the error of the last address: `ConnectionRefused`, `TimedOut` after up to 127 s of silence, or `HostUnreachable`
    /// if no node has it. Fails with `NotFound` for an unknown host name.
    pub async fn connect<A: ToSocketAddrs>(address: A) -> io::Result<Self> {
        let addresses = resolve(&address)?;
        let mut result = Err(no_address());
        for address in addresses {
            result = Self::connect_address(address).await;
            if result.is_ok() {
                break;
            }
        }
        result
    }

    async fn connect_address(address: SocketAddr) -> io::Result<Self> {
        let sockets = Sockets::current()?;
        let peer = node_at(address.ip(), &sockets.lock())?;
        Ok(Self::new(Stream::connect(sockets, peer, address.port()).await?, address.port()))
    }

    /// Splits the stream into halves that borrow it.
    pub fn split(&mut self) -> (ReadHalf<'_>, WriteHalf<'_>) {
        (ReadHalf(self), WriteHalf(self))
    }

    /// Splits the stream into halves that can move to different tasks.
    pub fn into_split(self) -> (OwnedReadHalf, OwnedWriteHalf) {
        let shared = Arc::new(self);
        (OwnedReadHalf(shared.clone()), OwnedWriteHalf(shared))
    }

    /// Records the option `TCP_NODELAY`. Small writes always leave at once.
    ///
    /// # Errors
    ///
    /// It never fails.
    pub fn set_nodelay(&self, nodelay: bool) -> io::Result<()> {
        self.is_nodelay.store(nodelay, Ordering::Relaxed);
        Ok(())
    }

    /// Returns the option `TCP_NODELAY`.
    ///
    /// # Errors
    ///
    /// It never fails.
    pub fn nodelay(&self) -> io::Result<bool> {
        Ok(self.is_nodelay.load(Ordering::Relaxed))
    }
}

/// The reading half of a [`TcpStream`], from [`TcpStream::split`].
#[derive(Debug)]
pub struct ReadHalf<'a>(&'a TcpStream);

/// The writing half of a [`TcpStream`], from [`TcpStream::split`].
#[derive(Debug)]
pub struct WriteHalf<'a>(&'a TcpStream);

/// The reading half of a [`TcpStream`], from [`TcpStream::into_split`].
#[derive(Debug)]
pub struct OwnedReadHalf(Arc<TcpStream>);

/// The writing half of a [`TcpStream`], from [`TcpStream::into_split`]. Dropping it shuts the stream down for writing.
#[derive(Debug)]
pub struct OwnedWriteHalf(Arc<TcpStream>);

impl Drop for OwnedWriteHalf {
    fn drop(&mut self) {
        // It fails only after a crash, which has closed the stream.
        let _ = self.0.stream.shut_down();
    }
}

impl AsRef<TcpStream> for TcpStream {
    fn as_ref(&self) -> &TcpStream {
        self
    }
}

macro_rules! halves {
    ($($half:ty),+) => {$(
        impl AsRef<TcpStream> for $half {
            fn as_ref(&self) -> &TcpStream {
                &self.0
            }
        }
    )+};
}

macro_rules! addressed {
    ($($socket:ty),+) => {$(
        impl $socket {
            /// Returns the address of this end.
            ///
            /// # Errors
            ///
            /// It never fails.
            pub fn local_addr(&self) -> io::Result<SocketAddr> {
                Ok(self.as_ref().local)
            }

            /// Returns the address of the other end.
            ///
            /// # Errors
            ///
            /// It never fails.
            pub fn peer_addr(&self) -> io::Result<SocketAddr> {
                Ok(self.as_ref().peer)
            }
        }
    )+};
}

macro_rules! readable {
    ($($socket:ty),+) => {$(
        impl AsyncRead for $socket {
            fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
                (*self).as_ref().stream.poll_read_shared(context, buffer)
            }
        }
    )+};
}

macro_rules! writable {
    ($($socket:ty),+) => {$(
        impl AsyncWrite for $socket {
            fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
                (*self).as_ref().stream.poll_write_shared(context, bytes)
            }

            fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
                Poll::Ready(Ok(()))
            }

            fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
                Poll::Ready((*self).as_ref().stream.shut_down())
            }
        }
    )+};
}

halves!(ReadHalf<'_>, WriteHalf<'_>, OwnedReadHalf, OwnedWriteHalf);
addressed!(TcpStream, ReadHalf<'_>, WriteHalf<'_>, OwnedReadHalf, OwnedWriteHalf);
readable!(TcpStream, ReadHalf<'_>, OwnedReadHalf);
writable!(TcpStream, WriteHalf<'_>, OwnedWriteHalf);

//! The simulated TCP stream.

use std::{
    fmt, io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker},
};

use madsim::time::Sleep;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::{pipe::Pipe, tap::Tap};

/// A connection between two hosts, like tokio's `TcpStream`.
pub struct TcpStream {
    reads: Arc<Pipe>,
    writes: Arc<Pipe>,
    until: Option<Pin<Box<Sleep>>>,
    tap: Option<Tap>,
}

impl fmt::Debug for TcpStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "from {} to {}", self.writes.from, self.writes.to)
    }
}

impl TcpStream {
    /// Creates a stream from the pipes of its two directions.
    pub fn new(reads: Arc<Pipe>, writes: Arc<Pipe>) -> Self {
        Self { reads, writes, until: None, tap: None }
    }

    pub(super) fn with_tap(mut self, tap: Option<Tap>) -> Self {
        self.tap = tap;
        self
    }

    fn poll_send(&self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let polled = self.writes.poll_write(cx, bytes);
        if let (Some(tap), Poll::Ready(Ok(written))) = (&self.tap, &polled) {
            tap(&bytes[..*written]);
        }
        polled
    }

    /// Does nothing, because writes are always sent immediately.
    ///
    /// # Errors
    ///
    /// Never fails.
    pub fn set_nodelay(&self, _: bool) -> io::Result<()> {
        Ok(())
    }

    /// Writes as much as fits in the window, without waiting.
    ///
    /// # Errors
    ///
    /// [`io::ErrorKind::WouldBlock`] if the window is full. Also fails if the stream is broken.
    pub fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        nonblocking(self.poll_send(&mut Context::from_waker(Waker::noop()), bytes))
    }

    /// Reads the data that has arrived, without waiting.
    ///
    /// # Errors
    ///
    /// [`io::ErrorKind::WouldBlock`] if there is none. Also fails if the stream is broken.
    pub fn try_read(&self, into: &mut [u8]) -> io::Result<usize> {
        let mut into = ReadBuf::new(into);
        let mut cx = Context::from_waker(Waker::noop());
        nonblocking(self.reads.poll_read(&mut cx, &mut None, &mut into))?;
        Ok(into.filled().len())
    }
}

fn nonblocking<T>(polled: Poll<io::Result<T>>) -> io::Result<T> {
    match polled {
        Poll::Ready(result) => result,
        Poll::Pending => Err(io::ErrorKind::WouldBlock.into()),
    }
}

impl AsyncRead for TcpStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { reads, until, .. } = self.get_mut();
        reads.poll_read(cx, until, into)
    }
}

impl AsyncWrite for TcpStream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_send(cx, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.writes.end();
        Poll::Ready(Ok(()))
    }
}

impl Drop for TcpStream {
    fn drop(&mut self) {
        self.writes.end();
        self.reads.abandon();
    }
}

//! A listener's accept queue.

use std::{
    collections::VecDeque,
    net::SocketAddr,
    sync::{Mutex, MutexGuard},
    task::{Context, Poll, Waker},
};

use super::stream::TcpStream;

/// Established connections that have not been accepted yet.
#[derive(Debug, Default)]
pub struct Backlog {
    inner: Mutex<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    /// Each connection with its peer's address.
    waiting: VecDeque<(TcpStream, SocketAddr)>,
    acceptor: Option<Waker>,
}

impl Backlog {
    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().expect("lock is not poisoned")
    }

    /// Queues a new connection, and wakes the acceptor.
    pub fn push(&self, stream: TcpStream, from: SocketAddr) {
        let acceptor = {
            let mut inner = self.inner();
            inner.waiting.push_back((stream, from));
            inner.acceptor.take()
        };
        acceptor.into_iter().for_each(Waker::wake);
    }

    /// Closes all queued connections.
    pub fn close(&self) {
        let waiting = std::mem::take(&mut self.inner().waiting);
        // Closing a stream wakes other tasks, so do it outside the lock.
        drop(waiting);
    }

    /// Polls for the oldest queued connection.
    pub fn poll_take(&self, cx: &mut Context<'_>) -> Poll<(TcpStream, SocketAddr)> {
        let mut inner = self.inner();
        match inner.waiting.pop_front() {
            Some(taken) => Poll::Ready(taken),
            None => {
                inner.acceptor = Some(cx.waker().clone());
                Poll::Pending
            }
        }
    }
}

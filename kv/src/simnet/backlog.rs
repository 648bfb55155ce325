//! Connections that were made, and that nobody has taken yet.

use std::{
    collections::VecDeque,
    net::SocketAddr,
    sync::{Mutex, MutexGuard},
    task::{Context, Poll, Waker},
};

use super::stream::TcpStream;

/// Connections that nobody has taken yet.
#[derive(Debug, Default)]
pub struct Backlog {
    inner: Mutex<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    /// Each with the address of who made it.
    waiting: VecDeque<(TcpStream, SocketAddr)>,
    taker: Option<Waker>,
}

impl Backlog {
    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().expect("nobody panics while it is held")
    }

    /// Somebody connects.
    pub fn push(&self, stream: TcpStream, from: SocketAddr) {
        let taker = {
            let mut inner = self.inner();
            inner.waiting.push_back((stream, from));
            inner.taker.take()
        };
        taker.into_iter().for_each(Waker::wake);
    }

    /// Closes all connections that nobody has taken.
    pub fn close(&self) {
        let waiting = std::mem::take(&mut self.inner().waiting);
        // Closing them wakes others: not under the lock.
        drop(waiting);
    }

    /// Takes the first one.
    pub fn poll_take(&self, cx: &mut Context<'_>) -> Poll<(TcpStream, SocketAddr)> {
        let mut inner = self.inner();
        match inner.waiting.pop_front() {
            Some(taken) => Poll::Ready(taken),
            None => {
                inner.taker = Some(cx.waker().clone());
                Poll::Pending
            }
        }
    }
}

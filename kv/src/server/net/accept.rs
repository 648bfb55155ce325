//! An accept loop that survives descriptor exhaustion. It then uses a spare descriptor to reject each new connection,
//! at a limited rate.

use std::{fs::File, future::poll_fn, io, net::SocketAddr, sync::Arc, task::Poll, time::Duration};

use rustix::io::Errno;
use tokio::time::sleep;
use tracing::warn;

use crate::{
    resp::codec::reply,
    server::platform::{TcpListener, TcpStream},
};

/// Delay after a failed accept. It is shorter if the spare descriptor could be used to reject the connection.
const BACKOFF: Duration = Duration::from_millis(100);
const SPARE_BACKOFF: Duration = Duration::from_millis(5);

/// Accepts the connections of a listener.
pub struct Acceptor {
    listener: Arc<TcpListener>,
    /// "client" or "peer", for the log.
    whose: &'static str,
    /// The error sent to rejected connections. Empty for peers, which just retry.
    regret: &'static str,
    /// A descriptor that is released in order to accept and close one more connection.
    spare: Option<File>,
}

impl Acceptor {
    /// Wraps a listener. Rejected connections get the error `rejection`, unless it is empty.
    pub fn new(listener: Arc<TcpListener>, whose: &'static str, regret: &'static str) -> Self {
        Self { listener, whose, regret, spare: spare() }
    }

    /// Returns the next connection and its remote address.
    pub async fn next(&mut self) -> (TcpStream, SocketAddr) {
        loop {
            let why = match self.listener.accept().await {
                Ok(taken) => return taken,
                Err(why) => why,
            };
            warn!(cause = why.raw_os_error(), port = %self.whose, error = %why, "failed to accept a connection");
            let told = is_out_of_descriptors(&why) && self.turn_one_away().await;
            sleep(if told { SPARE_BACKOFF } else { BACKOFF }).await;
        }
    }

    /// Accepts and closes one pending connection with the spare descriptor. Returns whether that worked.
    async fn turn_one_away(&mut self) -> bool {
        if self.spare.take().is_none() {
            self.spare = spare();
            return false;
        }
        let listener = &self.listener;
        let taken = poll_fn(|cx| Poll::Ready(listener.poll_accept(cx))).await;
        if let Poll::Ready(Ok((stream, _))) = &taken
            && !self.regret.is_empty()
        {
            refuse(stream, self.regret);
        }
        let told = matches!(taken, Poll::Ready(Ok(_)));
        drop(taken);
        self.spare = spare();
        told
    }
}

fn spare() -> Option<File> {
    File::open("/dev/null").ok()
}

fn is_out_of_descriptors(why: &io::Error) -> bool {
    let errno = Errno::from_io_error(why);
    matches!(errno, Some(Errno::MFILE | Errno::NFILE))
}

/// Sends an error to a client that is about to be disconnected.
pub fn refuse(stream: &TcpStream, why: &str) {
    let mut out = Vec::new();
    reply::error(&mut out, why);
    // A new socket has buffer space, so there is no need to wait.
    let _ = stream.try_write(&out);
    // Closing with unread input would reset the connection, and the error could be lost.
    let mut rest = [0; 4096];
    while matches!(stream.try_read(&mut rest), Ok(size) if size > 0) {}
}

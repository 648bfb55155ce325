//! An accept loop that survives descriptor exhaustion. It then uses a spare descriptor to reject each new connection,
//! at a limited rate.

use std::{fs::File, future::poll_fn, io, net::SocketAddr, sync::Arc, task::Poll, time::Duration};

use anyhow::{Context as _, Result};
use bytes::BytesMut;
use rustix::io::Errno;
use tokio::time::{sleep, timeout};
use tracing::warn;

use super::{dial::set_peer_options, framing::HANDSHAKE_TIMEOUT, peer_auth::PeerAuth};
use crate::{
    resp::codec::reply,
    server::platform::{Stream, TcpListener, TcpStream},
};

/// Delay after a failed accept.
const BACKOFF: Duration = Duration::from_millis(100);
/// The shorter delay that applies if the spare descriptor could be used to reject the connection.
const SPARE_BACKOFF: Duration = Duration::from_millis(5);

/// Accepts the connections of a listener.
pub struct Acceptor {
    listener: Arc<TcpListener>,
    /// "client", "peer" or "HTTP", for the log.
    kind: &'static str,
    /// The error sent to rejected connections. Empty for peers, which just retry.
    rejection: &'static str,
    /// A descriptor that is released in order to accept and close one more connection.
    spare: Option<File>,
}

impl Acceptor {
    /// Wraps a listener. Rejected connections get the error `rejection`, unless it is empty.
    pub fn new(listener: Arc<TcpListener>, kind: &'static str, rejection: &'static str) -> Self {
        Self { listener, kind, rejection, spare: spare() }
    }

    /// Returns the next connection and its remote address.
    pub async fn next(&mut self) -> (TcpStream, SocketAddr) {
        loop {
            let error = match self.listener.accept().await {
                Ok(accepted) => return accepted,
                Err(error) => error,
            };

            warn!(cause = error.raw_os_error(), port = %self.kind, error = %error, "failed to accept a connection");
            let is_rejected =
                if is_out_of_descriptors(&error) { self.reject_one().await } else { false };
            sleep(if is_rejected { SPARE_BACKOFF } else { BACKOFF }).await;
        }
    }

    /// Accepts and closes one pending connection with the spare descriptor. Returns whether that worked.
    async fn reject_one(&mut self) -> bool {
        if self.spare.is_none() {
            // The spare could not be opened last time. Try again, for the next call.
            self.spare = spare();
            return false;
        }

        // Closing the spare frees a descriptor for the connection.
        self.spare = None;

        // Poll only once: the spare must be reopened before something else takes its descriptor.
        let listener = &self.listener;
        let accepted = poll_fn(|cx| Poll::Ready(listener.poll_accept(cx))).await;
        if let Poll::Ready(Ok((stream, _))) = &accepted
            && !self.rejection.is_empty()
        {
            refuse(stream, self.rejection);
        }
        let is_rejected = matches!(accepted, Poll::Ready(Ok(_)));

        drop(accepted);
        self.spare = spare();
        is_rejected
    }
}

/// An incoming connection of an authenticated peer.
pub struct AcceptedPeer {
    pub stream: Stream,
    /// The frame with its handshake.
    pub request: BytesMut,
    /// Bytes that followed the handshake.
    pub input: BytesMut,
}

/// Authenticates an incoming peer connection, and reads its handshake. Returns `None` if the other side only checks that
/// the port is open.
pub async fn accept_peer(auth: &PeerAuth, socket: TcpStream) -> Result<Option<AcceptedPeer>> {
    set_peer_options(&socket);
    let handshake = timeout(HANDSHAKE_TIMEOUT, auth.tls.accept_peer(socket)).await;
    let mut stream = match handshake.context("handshake timed out")? {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        accepted => accepted?,
    };

    let mut input = BytesMut::new();
    let admitted = timeout(HANDSHAKE_TIMEOUT, auth.admit(&mut stream, &mut input)).await;
    let request = admitted.context("handshake timed out")??;
    Ok(request.map(|request| AcceptedPeer { stream, request, input }))
}

/// Opens a file only to reserve its descriptor.
fn spare() -> Option<File> {
    File::open("/dev/null").ok()
}

fn is_out_of_descriptors(error: &io::Error) -> bool {
    let errno = Errno::from_io_error(error);
    matches!(errno, Some(Errno::MFILE | Errno::NFILE))
}

/// Sends an error to a client that is about to be disconnected.
pub fn refuse(stream: &TcpStream, message: &str) {
    let mut out = Vec::new();
    reply::error(&mut out, message);
    // A new socket has buffer space, so there is no need to wait.
    let _ = stream.try_write(&out);

    // Closing with unread input would reset the connection, and the error could be lost.
    let mut discard = [0; 4096];
    while matches!(stream.try_read(&mut discard), Ok(size) if size > 0) {}
}

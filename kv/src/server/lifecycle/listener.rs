//! The client listener, which lives as long as the process.
//!
//! It accepts connections up to the limit, and keeps them open while no node is serving: during bootstrap, a join or a
//! rejoin. They are served as soon as a node is ready.

use std::{net::SocketAddr, sync::Arc};

use tracing::warn;

use super::watchdog::Taking;
use crate::{
    node::sync::locks::atomic::Ordering,
    resp::error::TOO_MANY,
    server::{
        net::accept::{Acceptor, refuse},
        platform::{TcpListener, TcpStream, notice_absence},
        session::{Session, admission::Admission},
        state::Door,
    },
};

/// Counts a connection as open until dropped.
struct Visitor(Arc<Door>);

impl Drop for Visitor {
    fn drop(&mut self) {
        self.0.open.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Door {
    /// Accepts client connections until the process shuts down.
    pub async fn listen(self: Arc<Self>, listener: TcpListener) {
        let mut is_closed = self.is_closed.subscribe();
        let listener = Arc::new(listener);
        let mut taking = Taking::new(listener.clone());
        let mut acceptor = Acceptor::new(listener, "client", TOO_MANY);
        loop {
            tokio::select! {
                biased;
                _ = is_closed.wait_for(|is_closed| *is_closed) => return,
                () = self.paused.notified() => taking.close_old(&self),
                (stream, client) = acceptor.next() => match taking.pauses_before(&self) {
                    Some(pauses) => self.take((stream, client), pauses),
                    // Close without a reply: its requests may predate the pause, and its client may be gone.
                    None => drop(stream),
                }
            }
        }
    }

    fn take(self: &Arc<Self>, (stream, client): (TcpStream, SocketAddr), pauses: u64) {
        // The connection also works without these options.
        let _ = stream.set_nodelay(true);
        let _ = notice_absence(&stream);
        let visitor = Visitor(self.clone());
        let others = self.open.fetch_add(1, Ordering::Relaxed);
        let free = self.operators.available_permits();
        let operators = self.settings.places.operators.saturating_sub(free);
        if others.saturating_sub(operators) < self.settings.places.clients {
            let session = visitor.0.session(Admission::Client, client, pauses);
            tokio::spawn(async move { visitor.0.attend(session, stream).await });
            return;
        }
        self.rejected.fetch_add(1, Ordering::Relaxed);
        warn!(
            cause = "too many clients",
            open = others,
            limit = self.settings.places.clients,
            "rejected a client; --max-clients reached"
        );
        let Ok(place) = self.operators.clone().try_acquire_owned() else {
            return refuse(&stream, TOO_MANY);
        };
        let session = visitor.0.session(Admission::Operator, client, pauses);
        tokio::spawn(async move {
            visitor.0.attend(session, stream).await;
            drop(place);
        });
    }

    /// Creates a session. It is boxed, because the connection's future would otherwise reserve space for several
    /// copies.
    fn session(
        self: &Arc<Self>,
        admission: Admission,
        client: SocketAddr,
        pauses: u64,
    ) -> Box<Session> {
        Box::new(Session::new(self.clone(), admission).of(client).taken_after(pauses))
    }

    /// Serves a connection until it closes. I/O errors are not logged: clients often just disappear.
    async fn attend(&self, mut session: Box<Session>, mut stream: TcpStream) {
        let _ = self.serve(&mut session, &mut stream).await;
    }

    /// Waits until a node is serving, and then serves the connection for as long as that node runs.
    async fn serve(&self, session: &mut Session, stream: &mut TcpStream) -> std::io::Result<()> {
        let mut is_closed = self.is_closed.subscribe();
        tokio::select! {
            biased;
            _ = is_closed.wait_for(|is_closed| *is_closed) => return Ok(()),
            goes_on = session.wait(stream) => if !goes_on? { return Ok(()) },
        }
        let Some(server) = session.server() else { return Ok(()) };
        let mut is_over = server.is_over.subscribe();
        tokio::select! {
            biased;
            _ = is_over.wait_for(|is_over| *is_over) => Ok(()),
            ended = session.serve(stream) => ended,
        }
    }
}

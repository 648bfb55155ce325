//! The client listener, which lives as long as the process.
//!
//! It accepts connections up to the limit, and keeps them open while no node is serving: during bootstrap, a join or a
//! rejoin. They are served as soon as a node is ready.

use std::{net::SocketAddr, sync::Arc};

use tracing::warn;

use super::watchdog::PauseFilter;
use crate::{
    node::sync::locks::atomic::Ordering,
    resp::error::MAX_CLIENTS_REACHED,
    server::{
        net::accept::{Acceptor, refuse},
        platform::{TcpListener, TcpStream, set_client_keepalive},
        session::{Session, admission::Admission},
        state::ProcessState,
    },
};

/// Counts a connection as open until dropped.
struct ConnectionGuard(Arc<ProcessState>);

impl Drop for ConnectionGuard {
    fn drop(&mut self) {
        self.0.open.fetch_sub(1, Ordering::Relaxed);
    }
}

impl ProcessState {
    /// Accepts client connections until the process shuts down.
    pub async fn listen(self: Arc<Self>, listener: TcpListener) {
        let mut is_closed = self.is_closed.subscribe();
        let listener = Arc::new(listener);
        let mut pause_filter = PauseFilter::new(listener.clone());
        let mut acceptor = Acceptor::new(listener, "client", MAX_CLIENTS_REACHED);
        loop {
            tokio::select! {
                biased;
                _ = is_closed.wait_for(|is_closed| *is_closed) => return,
                () = self.paused.notified() => pause_filter.close_stale(&self),
                (stream, client) = acceptor.next() => match pause_filter.pauses_before(&self) {
                    Some(pauses) => self.admit((stream, client), pauses),
                    // Close without a reply: its requests may predate the pause, and its client may be gone.
                    None => drop(stream),
                }
            }
        }
    }

    fn admit(self: &Arc<Self>, (stream, client): (TcpStream, SocketAddr), pauses: u64) {
        // The connection also works without these options.
        let _ = stream.set_nodelay(true);
        let _ = set_client_keepalive(&stream);
        let guard = ConnectionGuard(self.clone());
        let already_open = self.open.fetch_add(1, Ordering::Relaxed);
        let free = self.operators.available_permits();
        let operators = self.settings.places.operators.saturating_sub(free);
        if already_open.saturating_sub(operators) < self.settings.places.clients {
            let session = guard.0.session(Admission::Client, client, pauses);
            tokio::spawn(async move { guard.0.run_connection(session, stream).await });
            return;
        }
        self.rejected.fetch_add(1, Ordering::Relaxed);
        warn!(
            cause = "too many clients",
            open = already_open,
            limit = self.settings.places.clients,
            "rejected a client; --max-clients reached"
        );
        let Ok(permit) = self.operators.clone().try_acquire_owned() else {
            return refuse(&stream, MAX_CLIENTS_REACHED);
        };
        let session = guard.0.session(Admission::Operator, client, pauses);
        tokio::spawn(async move {
            guard.0.run_connection(session, stream).await;
            drop(permit);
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
        Box::new(Session::new(self.clone(), admission).with_address(client).accepted_after(pauses))
    }

    /// Serves a connection until it closes. I/O errors are not logged: clients often just disappear.
    async fn run_connection(&self, mut session: Box<Session>, mut stream: TcpStream) {
        let _ = self.serve(&mut session, &mut stream).await;
    }

    /// Waits until a node is serving, and then serves the connection for as long as that node runs.
    async fn serve(&self, session: &mut Session, stream: &mut TcpStream) -> std::io::Result<()> {
        let mut is_closed = self.is_closed.subscribe();
        tokio::select! {
            biased;
            _ = is_closed.wait_for(|is_closed| *is_closed) => return Ok(()),
            is_open = session.wait_for_node(stream) => if !is_open? { return Ok(()) },
        }
        let Some(server) = session.server() else { return Ok(()) };
        let mut is_over = server.is_stopped.subscribe();
        tokio::select! {
            biased;
            _ = is_over.wait_for(|is_over| *is_over) => Ok(()),
            result = session.serve(stream) => result,
        }
    }
}

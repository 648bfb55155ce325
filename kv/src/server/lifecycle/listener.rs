//! The client listener, which lives as long as the process.
//!
//! It accepts connections up to the limit, and keeps them open while no node is serving: during bootstrap, a join or a
//! rejoin. They are served as soon as a node is ready.
//!
//! The *lobby* holds the connections that have not completed their TLS handshake or login, each with a
//! *ticket*. At the client limit, a new connection replaces the oldest of them. A few *operator* connections
//! are accepted beyond the limit, so that the node can still be diagnosed.
//!
//! Operators are recognized by their commands and not by their address, because applications often
//! share a machine with the node.

use std::{io, sync::Arc, time::Duration};

use tracing::warn;

use super::watchdog::PauseFilter;
use crate::{
    node::sync::atomic::Ordering,
    resp::error::MAX_CLIENTS_REACHED,
    server::{
        net::accept::{Acceptor, refuse},
        platform::{Stream, TcpListener, TcpStream, set_client_keepalive},
        session::{Session, admission::Admission},
        shared::clients::limit::Permit,
        state::{
            ProcessState,
            security::{Incoming, Ticket},
        },
    },
};

/// A connection that has not authenticated after this time gives way to a new client, even while an operator's connection
/// is free.
const LOBBY_GRACE: Duration = Duration::from_secs(1);

/// A connection with its session.
struct Opened {
    /// Boxed, because the connection's future would otherwise reserve space for several copies.
    session: Box<Session>,
    socket: TcpStream,
    admission: Admission,
    /// Its place in the lobby, if it needs one.
    ticket: Option<Ticket>,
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
                () = self.pauses.paused() => pause_filter.close_stale(&self),
                (stream, client) = acceptor.next() => match pause_filter.pauses_before(&self) {
                    Some(pauses) => self.admit(Incoming { socket: stream, client, pauses }),
                    // Close without a reply: its requests may predate the pause, and its client may be gone.
                    None => drop(stream),
                }
            }
        }
    }

    /// Serves a connection as a client, in place of one in the lobby, or as an operator. Failing all three, rejects it.
    fn admit(self: &Arc<Self>, incoming: Incoming) {
        // The connection also works without these options.
        let _ = incoming.socket.set_nodelay(true);
        let _ = set_client_keepalive(&incoming.socket);

        if let Some(permit) = self.clients.try_acquire() {
            return self.spawn_connection(Admission::Client, permit, incoming);
        }

        // Try to replace a connection in the lobby, whose task and permit then serve the new one. The lobby hands
        // `incoming` back if none has waited for `min_age`.
        let min_age = if self.operators.is_reached() { Duration::ZERO } else { LOBBY_GRACE };
        let Some(incoming) = self.security.lobby.replace_oldest(incoming, min_age) else { return };

        // The connection counts as a rejected client, even if it is then served as an operator.
        self.rejected.fetch_add(1, Ordering::Relaxed);
        warn!(
            cause = "too many clients",
            open = self.counts().0,
            limit = self.settings.places.clients,
            "rejected a client; --max-clients reached"
        );

        match self.operators.try_acquire() {
            Some(permit) => self.spawn_connection(Admission::Operator, permit, incoming),
            None => refuse(&incoming.socket, MAX_CLIENTS_REACHED),
        }
    }

    /// Serves a connection on a new task, which holds `permit` until it ends.
    fn spawn_connection(
        self: &Arc<Self>,
        admission: Admission,
        permit: Permit,
        incoming: Incoming,
    ) {
        let process = self.clone();
        let first = self.open_session(admission, incoming, None);
        tokio::spawn(async move {
            process.run_connections(first).await;
            drop(permit);
        });
    }

    /// Creates a connection's session. `ticket` is set if the connection has replaced another in the lobby.
    fn open_session(
        self: &Arc<Self>,
        admission: Admission,
        incoming: Incoming,
        ticket: Option<Ticket>,
    ) -> Opened {
        let Incoming { socket, client, pauses } = incoming;
        let session =
            Session::with_address(self.clone(), admission, Some(client)).accepted_after(pauses);
        let mut session = Box::new(session);
        let ticket = session.enter_lobby(ticket);
        Opened { session, socket, admission, ticket }
    }

    /// Serves a connection, and each one that replaces it in the lobby, on the same terms.
    async fn run_connections(self: &Arc<Self>, mut opened: Opened) {
        loop {
            let Opened { mut session, socket, ticket, admission } = opened;
            // Only a connection with a ticket is in the lobby, where a newer one can replace it.
            let replacement = tokio::select! {
                biased;
                Some(next) = async { ticket.as_ref()?.replacement().await } => Some(next),
                () = self.run_connection(&mut session, socket) => None,
            };

            // A connection that has ended can still be replaced, until its session leaves the lobby.
            drop(session);
            let replacement = match (replacement, ticket) {
                (None, Some(ticket)) => ticket.take_replacement(),
                (replacement, _) => replacement,
            };
            let Some((incoming, next_ticket)) = replacement else { return };
            opened = self.open_session(admission, incoming, Some(next_ticket));
        }
    }

    /// Serves a connection until it closes. Only handshake errors are logged: clients often just disappear.
    async fn run_connection(&self, session: &mut Session, socket: TcpStream) {
        let tls = self.security.tls();
        // Boxed, because a handshake has a large state, which every connection's future would otherwise keep.
        let handshake = Box::pin(session.await_handshake(tls.accept_client(socket)));
        let Some(accepted) = handshake.await else { return };

        match accepted {
            Ok(mut stream) => drop(self.serve(session, &mut stream).await),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {}
            Err(error) => {
                let (client, _) = session.connection.address_and_name();
                warn!(cause = %error.kind(), client, %error, "closed a client connection in the TLS handshake");
            }
        }
    }

    /// Waits until a node is serving, and then serves the connection for as long as that node runs.
    async fn serve(&self, session: &mut Session, stream: &mut Stream) -> io::Result<()> {
        let mut is_closed = self.is_closed.subscribe();
        tokio::select! {
            biased;
            _ = is_closed.wait_for(|is_closed| *is_closed) => return Ok(()),
            is_open = session.wait_for_node(stream) => {
                if !is_open? {
                    return Ok(());
                }
            }
        }

        let Some(server) = session.server() else { return Ok(()) };
        let mut is_stopped = server.is_stopped.subscribe();
        tokio::select! {
            biased;
            _ = is_stopped.wait_for(|is_stopped| *is_stopped) => Ok(()),
            result = session.serve(stream) => result,
        }
    }
}

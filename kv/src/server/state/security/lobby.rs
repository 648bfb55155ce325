//! The lobby: connections that have not completed their handshake or login. At the client limit, a new connection
//! replaces the oldest of them, so they cannot lock out clients or operators.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    time::{Duration, Instant},
};

use tokio::sync::oneshot;

use crate::{node::sync::locks::Mutex, server::platform::TcpStream};

/// An accepted connection.
pub struct Incoming {
    pub socket: TcpStream,
    pub client: SocketAddr,
    /// The process's pause count when it was accepted.
    pub pauses: u64,
}

/// A place in the lobby.
pub struct Ticket {
    pub number: u64,
    /// The task that serves the connection must drop it, and serve the one that arrives here instead.
    pub replacement: oneshot::Receiver<(Incoming, Ticket)>,
}

/// The connections in the lobby.
#[derive(Default)]
pub struct Lobby(Mutex<Queue>);

#[derive(Default)]
struct Queue {
    /// The number of the last ticket.
    issued: u64,
    /// By ticket number: when it was issued, and its channel.
    waiting: BTreeMap<u64, (Instant, oneshot::Sender<(Incoming, Ticket)>)>,
}

impl Queue {
    fn issue(&mut self) -> Ticket {
        let (sender, replacement) = oneshot::channel();
        self.issued += 1;
        self.waiting.insert(self.issued, (Instant::now(), sender));
        Ticket { number: self.issued, replacement }
    }
}

impl Lobby {
    pub fn enter(&self) -> Ticket {
        self.0.lock().issue()
    }

    /// Removes a connection. Returns false if it has been replaced.
    pub fn leave(&self, ticket: u64) -> bool {
        self.0.lock().waiting.remove(&ticket).is_some()
    }

    /// Replaces the oldest connection, if it has waited for `min_age`. Otherwise returns `incoming`.
    pub fn replace_oldest(&self, incoming: Incoming, min_age: Duration) -> Option<Incoming> {
        let mut queue = self.0.lock();
        let oldest =
            queue.waiting.first_entry().filter(|oldest| oldest.get().0.elapsed() >= min_age);
        let Some((_, sender)) = oldest.map(|oldest| oldest.remove()) else { return Some(incoming) };
        // The new connection enters at once. If its task had to do that, a burst could find the lobby empty.
        let (incoming, ticket) = sender.send((incoming, queue.issue())).err()?;
        queue.waiting.remove(&ticket.number);
        Some(incoming)
    }
}
